//! List prices of object store requests, without discounts or free tiers.

use std::time::Duration;

use super::meter::{MARK_EVERY, StoreUsage, UsageCounts};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PriceList {
    /// S3 Standard in us-east-1, as Amazon lists it (2026). DELETE is free, and so are bytes between S3 and machines of
    /// its region; storage is not counted here.
    UsEast1,
}

/// A billing month of 30 days.
const MONTH: Duration = Duration::from_secs(30 * 24 * 60 * 60);

impl PriceList {
    /// The display name.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::UsEast1 => "S3 Standard, us-east-1",
        }
    }

    /// The dollars per thousand writes (PUT, POST and LIST) and per thousand reads (GET and HEAD).
    fn per_thousand(self) -> (f64, f64) {
        match self {
            Self::UsEast1 => (0.005, 0.0004),
        }
    }

    /// The cost of these requests in dollars.
    #[must_use]
    pub fn dollars(self, amount: &UsageCounts) -> f64 {
        let (writes, reads) = self.per_thousand();
        (amount.billed_writes as f64 * writes + amount.billed_reads as f64 * reads) / 1000.0
    }

    /// The dollars per month for this many writes and reads per minute.
    #[must_use]
    pub fn monthly_at(self, writes: f64, reads: f64) -> f64 {
        let (per_thousand_writes, per_thousand_reads) = self.per_thousand();
        (writes * per_thousand_writes + reads * per_thousand_reads) / 1000.0 * MONTH.as_secs_f64() / 60.0
    }

    /// Projects recent usage to dollars per month; `None` while it still includes node startup, which is not
    /// representative.
    #[must_use]
    pub fn monthly(self, used: &StoreUsage) -> Option<f64> {
        let seconds = used.recent.time.as_secs_f64();
        let includes_startup = used.recent.time >= used.total.time;
        // The recent period normally lasts one to two times `MARK_EVERY`.
        let is_too_short = seconds < MARK_EVERY.as_secs_f64() / 2.0;
        if includes_startup || is_too_short {
            return None;
        }
        Some(self.dollars(&used.recent) * MONTH.as_secs_f64() / seconds)
    }
}

#[cfg(test)]
mod tests {
    //! A lease renewed twice a second for a month.
    use super::*;

    #[test]
    fn monthly_cost_follows_list_prices() {
        let recent = UsageCounts { time: MARK_EVERY, billed_writes: 120, billed_reads: 60, ..UsageCounts::default() };
        assert!((PriceList::UsEast1.dollars(&recent) - 0.000_624).abs() < 1e-9);
        let used =
            StoreUsage { recent, total: UsageCounts { time: MARK_EVERY * 5, ..recent }, ..StoreUsage::default() };
        assert!((PriceList::UsEast1.monthly(&used).unwrap() - 26.956_8).abs() < 1e-6);
        assert_eq!(PriceList::UsEast1.monthly(&StoreUsage { total: recent, ..used }), None);
    }
}
