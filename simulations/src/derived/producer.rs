//! Appends payments to their topic, and rows to the table logs.

use featuregrid_actors::decode::RecordHeaders;
use featuregrid_protocol::derived::RecordPlace;
use featuregrid_protocol::ids::{Offset, PartitionId};
use featuregrid_protocol::table_log::TableRecord;
use featuregrid_protocol::time::Span;
use serde_json::json;

use super::reference::{MerchantRow, OrderRow, PARTITIONS, PaymentOrigin, SimPayment, WAIT};
use super::world::{DerivedWorld, LoggedRecord, source_id};

/// The number of users, of merchants and of categories.
pub(super) const KEYS: u64 = 4;

#[derive(Default)]
pub(super) struct PaymentProducer {
    /// As they will be replayed.
    dead_letters: Vec<SimPayment>,
    unloaded_orders: Vec<OrderRow>,
}

fn payload(payment: &SimPayment, is_swapped: bool) -> Vec<u8> {
    let SimPayment { time, merchant, order, amount, .. } = payment;
    let user = payment.user.map(|user| user.to_string()).unwrap_or_default();
    let first = if is_swapped { format!("{amount},{user}") } else { format!("{user},{amount}") };
    format!("{first},m{merchant},o{order},{time}").into_bytes()
}

impl DerivedWorld {
    /// Lets up to `most` pass, and then appends records with the same timestamp.
    pub(super) fn produce(&mut self, most: Span) {
        self.now = self.now + self.draw_span(most);
        if self.random.chance(300) {
            self.export_merchant();
        }
        if self.random.chance(60) {
            std::mem::take(&mut self.producer.dead_letters).into_iter().for_each(|payment| self.pay(payment));
        }
        for _ in 0..self.random.below(4) {
            let payment = self.draw_payment();
            self.place_order(payment.order);
            self.pay(payment);
        }
    }

    /// Appends more purchases of one user than a page stores individually.
    pub(super) fn produce_burst(&mut self) {
        let user = Some(self.random.below(KEYS));
        for _ in 0..100 {
            self.now = self.now + self.draw_span(Span::millis(30));
            let drawn = self.draw_payment();
            self.pay(SimPayment { time: self.now, user, amount: drawn.amount.abs(), ..drawn });
        }
    }

    fn draw_span(&mut self, most: Span) -> Span {
        Span::millis(self.random.between(1, most.0 / 1000))
    }

    fn draw_user(&mut self, is_refund: bool) -> Option<u64> {
        let user = self.random.below(KEYS);
        (is_refund || self.random.chance(940)).then_some(user)
    }

    fn draw_payment(&mut self) -> SimPayment {
        let is_refund = self.random.chance(200);
        SimPayment {
            partition: self.random.below(PARTITIONS as u64) as usize,
            time: if is_refund { self.now - self.draw_span(Span::seconds(25)) } else { self.now },
            user: self.draw_user(is_refund),
            merchant: self.random.below(KEYS),
            order: self.report.events,
            amount: self.random.between(1, 99) * if is_refund { -1 } else { 1 },
            origin: PaymentOrigin::Producer,
        }
    }

    fn pay(&mut self, payment: SimPayment) {
        let payload = Some(payload(&payment, self.control.served.has("swapped")));
        let mut record = TableRecord { payload, ..TableRecord::default() };
        if let PaymentOrigin::ReplayOfRejected(offset) = payment.origin {
            record.add_header(RecordHeaders::REJECTED_OFFSET, offset.to_string());
        }
        let offset = self.append("payments", payment.partition, record, payment.origin != PaymentOrigin::Producer);
        self.report.events += 1;
        self.reference.add(payment, self.now);
        self.note(&format!("offset {offset} has {payment:?}"));
        let is_late = self.reference.records[payment.partition][offset as usize].is_late;
        let origin = match payment.origin {
            PaymentOrigin::Producer if is_late => PaymentOrigin::ReplayOfLate,
            PaymentOrigin::Producer if payment.user.is_none() => PaymentOrigin::ReplayOfRejected(offset),
            PaymentOrigin::Producer => return,
            PaymentOrigin::ReplayOfLate => return self.mark("replays_of_late"),
            PaymentOrigin::ReplayOfRejected(_) => return self.mark("replays_of_rejected"),
        };
        self.producer.dead_letters.push(SimPayment { origin, ..payment });
    }

    /// The row comes into force after its load.
    fn export_merchant(&mut self) {
        let [merchant, category, owner] = std::array::from_fn(|_| self.random.below(KEYS));
        let time = self.now + Span::seconds(1);
        self.reference.merchants.push(MerchantRow { merchant, time, category, owner });
        let row = format!(r#"{{"merchant_id":"m{merchant}","category":"{category}","owner":"{owner}","ts":"{time}"}}"#);
        self.append("merchants", 0, TableRecord { payload: Some(row.into_bytes()), ..TableRecord::default() }, false);
    }

    /// An order arrives with its payment, within `wait`, after it, or never.
    fn place_order(&mut self, order: u64) {
        let first = OrderRow { order, arrival: self.now, fee: self.random.between(1, 9) };
        let later = OrderRow { arrival: self.now + self.draw_span(WAIT), fee: first.fee + 10, ..first };
        let rows = match self.random.below(10) {
            0 => vec![],
            1 => vec![later],
            2 => vec![first, later],
            // Not even a loader that is behind may find it (trace L9).
            3 => vec![OrderRow { arrival: later.arrival + WAIT, ..first }],
            _ => vec![first],
        };
        self.reference.orders.extend(&rows);
        self.producer.unloaded_orders.extend(rows);
    }

    /// Brings the table log up to the end of its topic.
    pub(super) fn load_orders(&mut self) {
        let now = self.now;
        for row in Vec::from_iter(self.producer.unloaded_orders.extract_if(.., |row| row.arrival <= now)) {
            let key = Some(format!("o{}", row.order).into_bytes());
            let payload = Some(json!({ "fee": row.fee }).to_string().into_bytes());
            let mut record = TableRecord { key, payload, headers: Vec::new() };
            record.add_header(RecordHeaders::FIRST_TIMESTAMP, row.arrival.to_string());
            self.append("orders", 0, record, false);
        }
    }

    fn append(&mut self, source: &str, partition: usize, record: TableRecord, admit: bool) -> Offset {
        let partition = PartitionId(partition as u32).in_source(source_id(&self.plan(), source));
        let log = self.logs.entry(partition).or_default();
        let offset = log.end;
        log.records
            .insert(offset, LoggedRecord { place: RecordPlace { offset, log_timestamp: self.now, admit }, record });
        log.end += 1;
        offset
    }
}
