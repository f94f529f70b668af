//! What a source does with a record that has no timestamp in the log.

use serde::{Deserialize, Serialize};

use super::ReadingVersion;

/// `max_skew` cannot check such a record, so a wrong event time in it makes the later records of its partition late.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum UndatedPolicy {
    #[default]
    Accept,
    /// The record becomes a dead letter.
    Reject,
}

impl UndatedPolicy {
    pub const ALL: [Self; 2] = [Self::Accept, Self::Reject];

    /// The policy of a source that names none.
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
