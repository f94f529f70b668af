//! Retry budget: in the long run at most 10 % of requests are hedged, or repeated after a node has refused them, so
//! that clients add little load to an overloaded cluster.
//!
//! Dean and Barroso, "The Tail at Scale" (2013).

/// Credits that one further attempt costs. Each request earns one.
const RETRY_COST: u32 = 10;
/// Burst allowance. When a node stops, all requests in flight to it, direct or forwarded, are hedged at once: 50 ms of
/// traffic at thousands of requests per second.
const CREDITS_MAX: u32 = 200 * RETRY_COST;

#[derive(Clone, Copy, Debug)]
pub(super) struct RetryBudget(u32);

impl Default for RetryBudget {
    fn default() -> Self {
        Self(CREDITS_MAX)
    }
}

impl RetryBudget {
    /// Adds the credit for one request.
    pub(super) fn earn(&mut self) {
        self.0 = (self.0 + 1).min(CREDITS_MAX);
    }

    /// Takes the credits for one further attempt; `false` if there are too few.
    pub(super) fn spend(&mut self) -> bool {
        let Some(left) = self.0.checked_sub(RETRY_COST) else { return false };
        self.0 = left;
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_request_in_ten_is_hedged() {
        let mut budget = RetryBudget::default();
        let hedged = (0..10_000).filter(|_| {
            budget.earn();
            budget.spend()
        });
        // The burst allowance plus a tenth of the requests after the first.
        assert_eq!(hedged.count(), 1199);
    }
}
