//! What the derived views must answer, from what was produced. It shares no code with the product.
//!
//! Only refunds arrive out of order, and no looked-up feature includes them. So each lookup has one right value,
//! whenever a loader or a fill makes it.

use featuregrid_protocol::ids::Offset;
use featuregrid_protocol::time::{Span, Timestamp};

pub(super) const PARTITIONS: usize = 2;
/// As in the definitions.
pub(super) const WAIT: Span = Span::seconds(3);
const LATENESS: Span = Span::seconds(10);
const WINDOW: Span = Span::seconds(20);
const HOP: Span = Span::seconds(5);

#[derive(Clone, Copy, Debug)]
pub(super) struct SimPayment {
    pub(super) partition: usize,
    pub(super) time: Timestamp,
    pub(super) user: Option<u64>,
    pub(super) merchant: u64,
    pub(super) order: u64,
    /// Negative in a refund.
    pub(super) amount: i64,
    pub(super) origin: PaymentOrigin,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PaymentOrigin {
    Producer,
    ReplayOfLate,
    ReplayOfRejected(Offset),
}

#[derive(Clone, Copy, Debug)]
pub(super) struct MerchantRow {
    pub(super) merchant: u64,
    pub(super) time: Timestamp,
    pub(super) category: u64,
    pub(super) owner: u64,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct OrderRow {
    pub(super) order: u64,
    pub(super) arrival: Timestamp,
    pub(super) fee: i64,
}

/// A payment with its lookups. The numbers are only summed, so null is 0.
#[derive(Debug)]
pub(super) struct ReferenceRecord {
    pub(super) payment: SimPayment,
    pub(super) is_late: bool,
    category: Option<u64>,
    fee: i64,
    is_above: bool,
    spent: i64,
    largest: i64,
    owner_spent: i64,
    above_before: i64,
}

impl ReferenceRecord {
    /// Whether derived sources have it.
    pub(super) fn is_event(&self) -> bool {
        !self.is_late && !matches!(self.payment.origin, PaymentOrigin::ReplayOfRejected(_))
    }

    fn share(&self, feature: &str, as_of: Timestamp) -> i64 {
        match feature {
            "amount" => self.payment.amount,
            "above" => self.is_above.into(),
            "fees" => self.fee,
            "spent_lately" if self.payment.time.0 < (as_of - WINDOW).0 / HOP.0 * HOP.0 => 0,
            "spent" | "spent_lately" => self.spent,
            "largest" => self.largest,
            "owner_spent" => self.owner_spent,
            "streak" => self.above_before,
            _ => unreachable!("the definitions have no feature `{feature}`"),
        }
    }
}

/// A read of a derived view, after the times of all payments.
pub(super) struct ReferenceRead<'a> {
    pub(super) view: &'a str,
    pub(super) key: u64,
    pub(super) ends: [Offset; PARTITIONS],
    pub(super) as_of: Timestamp,
}

#[derive(Default)]
pub(super) struct ReferenceShop {
    /// By partition and offset.
    pub(super) records: [Vec<ReferenceRecord>; PARTITIONS],
    /// In these two, the rows of a key are in the order of their times, which may lie in the future.
    pub(super) merchants: Vec<MerchantRow>,
    pub(super) orders: Vec<OrderRow>,
}

impl ReferenceShop {
    pub(super) fn add(&mut self, payment: SimPayment, arrival: Timestamp) {
        let SimPayment { partition, time, user, .. } = payment;
        let merchant = self.merchants.iter().rfind(|row| row.merchant == payment.merchant && row.time <= time);
        let order = |until| self.orders.iter().rfind(|row| row.order == payment.order && row.arrival <= until);
        let amounts = |user| self.purchases(user, time).map(|record| record.payment.amount);
        let record = ReferenceRecord {
            payment,
            is_late: payment.origin == PaymentOrigin::Producer && time + LATENESS < self.newest(partition, Offset::MAX),
            category: merchant.map(|row| row.category),
            fee: order(arrival).or_else(|| order(arrival + WAIT)).map_or(0, |row| row.fee),
            is_above: amounts(user).any(|earlier| payment.amount > earlier),
            spent: amounts(user).sum(),
            largest: amounts(user).max().unwrap_or(0),
            owner_spent: amounts(merchant.map(|row| row.owner)).sum(),
            above_before: self.purchases(user, time).filter(|record| record.is_above).count() as i64,
        };
        self.records[partition].push(record);
    }

    fn purchases(&self, user: Option<u64>, before: Timestamp) -> impl Iterator<Item = &ReferenceRecord> {
        let own = self.records.iter().flatten().filter(move |it| user.is_some() && it.payment.user == user);
        own.filter(move |it| it.is_event() && it.payment.amount > 0 && it.payment.time < before)
    }

    fn events(&self, partition: usize, end: Offset) -> impl Iterator<Item = &ReferenceRecord> {
        self.records[partition].iter().take(end as usize).filter(|record| record.is_event())
    }

    /// The maximum event time before an offset.
    pub(super) fn newest(&self, partition: usize, end: Offset) -> Timestamp {
        self.events(partition, end).map(|record| record.payment.time).max().unwrap_or(Timestamp::MIN)
    }

    pub(super) fn value(&self, read: &ReferenceRead<'_>, feature: &str) -> i64 {
        let key = |it: &ReferenceRecord| if read.view == "by_category" { it.category } else { it.payment.user };
        let events = (0..PARTITIONS).flat_map(|partition| self.events(partition, read.ends[partition]));
        events.filter(|it| key(it) == Some(read.key)).map(|it| it.share(feature, read.as_of)).sum()
    }
}
