//! The thresholds for memory pressure. As a node's process nears its limit, the node first evicts more entities to
//! disk, then pauses backfills, and finally pauses ingest.

/// The share of the limit from which entities are evicted although their budget has room.
const EVICT_PERCENT: usize = 70;
/// The share of the limit from which backfills and large loads wait, and paused ingest does not resume.
pub const SHORT_PERCENT: usize = 80;
/// The share of the limit from which ingest pauses and restores wait. The rest is for work in progress and the kernel.
pub const FULL_PERCENT: usize = 85;
/// The share of the state budget at which entities are evicted.
const STATE_EVICT_PERCENT: usize = 75;
/// A recommended limit is rounded up to a multiple of this size.
const ADVICE_STEP: usize = 128 << 20;

/// A node's memory limits and usage, in bytes.
#[derive(Clone, Copy, Debug)]
pub struct MemoryLoad {
    /// The memory limit of the process, of which `used` is in use.
    pub limit: usize,
    pub used: usize,
    /// The budget for entity state, of which `state` is in use.
    pub budget: usize,
    pub state: usize,
}

/// The size at which entities are evicted while the process has memory to spare.
#[must_use]
pub fn eviction_threshold(budget: usize) -> usize {
    budget / 100 * STATE_EVICT_PERCENT
}

impl MemoryLoad {
    /// The state size at which entities are evicted now. The state may grow, or must shrink, until the process uses
    /// `EVICT_PERCENT` of its limit, but never exceeds the threshold of its own budget.
    #[must_use]
    pub fn state_allowed(&self) -> usize {
        let process_target = self.limit / 100 * EVICT_PERCENT;
        let state_at_target = (self.state + process_target).saturating_sub(self.used);
        state_at_target.min(eviction_threshold(self.budget))
    }

    /// A process limit under which this load would cause no eviction, assuming the default state budget of half the
    /// limit.
    #[must_use]
    pub fn needed_limit(&self) -> usize {
        let needed_budget = self.state / STATE_EVICT_PERCENT * 100;
        let limit_for_state = needed_budget * 2;
        let limit_for_process = self.used / EVICT_PERCENT * 100;
        limit_for_state.max(limit_for_process).next_multiple_of(ADVICE_STEP)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1 << 20;

    fn load(limit: usize, used: usize, state: usize) -> MemoryLoad {
        MemoryLoad { limit: limit * MIB, used: used * MIB, budget: limit * MIB / 2, state: state * MIB }
    }

    #[test]
    fn state_yields_to_other_uses() {
        let allowed = |used, state| load(1000, used, state).state_allowed().div_ceil(MIB);
        assert_eq!([allowed(100, 0), allowed(600, 375), allowed(750, 375), allowed(900, 100)], [375, 375, 325, 0]);
    }

    #[test]
    fn under_the_needed_limit_nothing_is_evicted() {
        for (used, state) in [(300, 256), (450, 20), (1000, 999)] {
            let needed = load(512, used, state).needed_limit() / MIB;
            assert!(needed > 512 && load(needed, used, state).state_allowed() >= state * MIB, "{needed}");
        }
    }
}
