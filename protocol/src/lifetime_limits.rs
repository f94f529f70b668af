//! The limits that a cluster uses up over its life, and that no deletion frees again.

use crate::format_level::FormatLevel;
use crate::limits::{ERASED_KEYS_MAX, SOURCES_EVER_MAX, SOURCES_MAX};
use crate::plan::Plan;

/// The alert `FeaturegridLifetimeLimitNear` has the same threshold.
const WARNING_PERCENT: u64 = 80;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LifetimeLimit {
    ErasedKeys,
    /// Includes tables and removed sources, which keep their ids.
    Sources,
    /// Includes imports and repairs.
    Backfills,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LimitUsage {
    pub limit: LifetimeLimit,
    pub used: u64,
    pub allowed: u64,
}

impl LifetimeLimit {
    pub const ALL: [Self; 3] = [Self::ErasedKeys, Self::Sources, Self::Backfills];

    /// The name in `status` and in the metric's label.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::ErasedKeys => "erased_keys",
            Self::Sources => "sources",
            Self::Backfills => "backfills",
        }
    }

    #[must_use]
    pub fn usage(self, plan: &Plan, level: FormatLevel) -> LimitUsage {
        let (used, allowed) = match self {
            Self::ErasedKeys => (plan.erasures.key_count() as u64, ERASED_KEYS_MAX as u64),
            Self::Sources => {
                let allowed = if level >= FormatLevel::SOURCE_CHANGES { SOURCES_EVER_MAX } else { SOURCES_MAX };
                (plan.sources.ids().filter(|id| !id.is_reserved()).count() as u64, allowed as u64)
            }
            Self::Backfills => (plan.backfills.count, plan.backfills.count + plan.backfills.remaining(level)),
        };
        LimitUsage { limit: self, used, allowed }
    }
}

impl LimitUsage {
    #[must_use]
    pub fn ratio(self) -> f64 {
        self.used as f64 / self.allowed as f64
    }

    /// A warning if the usage is near the limit.
    #[must_use]
    pub fn warning(self) -> Option<String> {
        let Self { limit, used, allowed } = self;
        if used * 100 < allowed * WARNING_PERCENT {
            return None;
        }
        let what = match limit {
            LifetimeLimit::ErasedKeys => "erased keys",
            LifetimeLimit::Sources => "sources and tables, including removed ones",
            LifetimeLimit::Backfills => "backfills, imports and repairs",
        };
        Some(format!(
            "the cluster has used {used} of its lifetime limit of {allowed} {what}; see docs/start/limits.md#lifetime-limits"
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::BackfillLog;

    #[test]
    fn warning_begins_at_four_fifths() {
        let warns = |used| LimitUsage { limit: LifetimeLimit::ErasedKeys, used, allowed: 1000 }.warning().is_some();
        assert_eq!([0, 799, 800, 1000].map(warns), [false, false, true, true]);
    }

    #[test]
    fn remaining_backfills_depend_on_the_format_level() {
        let mut log = BackfillLog::default();
        assert!(log.remaining(FormatLevel::FOUR) > 8_000_000);
        for remaining in (0..=4095).rev() {
            assert_eq!((log.remaining(FormatLevel::THREE), log.has_room()), (remaining, remaining > 0));
            log.begin(FormatLevel::THREE, 0);
        }
    }
}
