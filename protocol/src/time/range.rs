//! Closed intervals of time.

use serde::{Deserialize, Serialize};

use super::Timestamp;

/// An interval of time that includes both bounds. The default is empty.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TimeRange {
    pub oldest: Timestamp,
    pub newest: Timestamp,
}

impl Default for TimeRange {
    fn default() -> Self {
        Self { oldest: Timestamp::MAX, newest: Timestamp::MIN }
    }
}

impl TimeRange {
    pub const ALL: Self = Self { oldest: Timestamp::MIN, newest: Timestamp::MAX };

    #[must_use]
    pub fn at(time: Timestamp) -> Self {
        Self { oldest: time, newest: time }
    }

    #[must_use]
    pub fn is_empty(self) -> bool {
        self.oldest > self.newest
    }

    #[must_use]
    pub fn contains(self, time: Timestamp) -> bool {
        (self.oldest..=self.newest).contains(&time)
    }

    #[must_use]
    pub fn overlaps(self, other: Self) -> bool {
        self.oldest.max(other.oldest) <= self.newest.min(other.newest)
    }

    pub fn extend(&mut self, other: Self) {
        *self = Self { oldest: self.oldest.min(other.oldest), newest: self.newest.max(other.newest) };
    }
}
