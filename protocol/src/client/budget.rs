//! Hedging budget: in the long run at most 10 % of requests are hedged, so that hedging adds little load to an
//! overloaded cluster.
//!
//! Dean and Barroso, "The Tail at Scale" (2013).

/// Credits that one hedged request costs. Each request earns one.
const HEDGE_COST: u32 = 10;
/// Burst allowance. When a node stops, all requests in flight to it, direct or forwarded, are hedged at once: 50 ms of
/// traffic at thousands of requests per second.
const CREDITS_MAX: u32 = 200 * HEDGE_COST;

#[derive(Clone, Copy, Debug)]
pub(super) struct HedgingBudget(u32);

impl Default for HedgingBudget {
    fn default() -> Self {
        Self(CREDITS_MAX)
    }
}

impl HedgingBudget {
    /// Adds the credit for one request.
    pub(super) fn earn(&mut self) {
        self.0 = (self.0 + 1).min(CREDITS_MAX);
    }

    /// Takes the credits for one hedged request; `false` if there are too few.
    pub(super) fn spend(&mut self) -> bool {
        let left = self.0.checked_sub(HEDGE_COST);
        self.0 = left.unwrap_or(self.0);
        left.is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_request_in_ten_is_hedged() {
        let mut budget = HedgingBudget::default();
        let hedged = (0..10_000).filter(|_| {
            budget.earn();
            budget.spend()
        });
        // The burst allowance plus a tenth of the requests after the first.
        assert_eq!(hedged.count(), 1199);
    }
}
