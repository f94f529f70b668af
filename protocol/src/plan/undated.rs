//! What a source does with a record that has no timestamp in the log.

use serde::{Deserialize, Serialize};

use super::ReadingVersion;

/// A source's `max_skew` normally rejects an event time that is far ahead of the record's log timestamp. Without a log
/// timestamp, that check is impossible, and one event time in the future makes the partition's later records late.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum UndatedPolicy {
    #[default]
    Accept,
    /// The record becomes a dead letter.
    Reject,
}

impl UndatedPolicy {
    pub const ALL: [Self; 2] = [Self::Accept, Self::Reject];

    /// The policy of a source that declares none. `reading` is the version of the source's default decoding rules.
    #[must_use]
    pub fn default_of(reading: ReadingVersion) -> Self {
        match reading {
            ReadingVersion::One => Self::Accept,
            ReadingVersion::Two => Self::Reject,
        }
    }

    /// The name in definitions.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Accept => "accept",
            Self::Reject => "reject",
        }
    }
}
