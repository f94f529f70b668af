//! The loader state that is stored with each segment of a derived log (`docs/internals/protocols.md`, section L, rule
//! R1).
//!
//! A derived source has the events of another source, its parent, enriched with looked-up values. The loader copies the
//! parent's records into the derived log, together with these values. A segment is one file of that log.
//!
//! A value that could not be looked up exactly is marked, and a later repair recomputes it. A value is unfilled if its
//! view was not ready.

use std::collections::BTreeMap;
use std::ops::AddAssign;

use serde::{Deserialize, Serialize};

use super::LookupId;
use crate::ids::{ControlIndex, Offset};
use crate::time::Timestamp;

/// All that the loader of a partition needs to continue at the end of a segment.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DerivedCursor {
    /// The version of the definitions under which the segment's lookups were made.
    pub index: ControlIndex,
    /// The maximum event time of the parent, which decides lateness (trace L2 in `docs/internals/protocols.md`).
    pub max: Timestamp,
    pub counts: LoaderCounts,
    /// For each value, the offset after the last record in which it needs a repair.
    pub marked_until: BTreeMap<LookupId, Offset>,
    /// The offset after the last record with an unfilled value.
    pub unfilled_until: Offset,
}

impl Default for DerivedCursor {
    fn default() -> Self {
        Self {
            index: ControlIndex(0),
            max: Timestamp::MIN,
            counts: LoaderCounts::default(),
            marked_until: BTreeMap::new(),
            unfilled_until: 0,
        }
    }
}

/// Counters since the derived log began. Invariant: records of the parent = copied + refused.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LoaderCounts {
    pub copied: u64,
    pub refused: u64,
    /// Lookups that were read at the current time, because the event's time was out of range.
    pub later: u64,
    /// Lookups whose evaluation time was rounded down.
    pub rounded: u64,
    /// Lookups whose view was not ready (`Unfilled`), or whose result was itself flagged (`Inherited`).
    pub unfilled: u64,
    /// Lookups that had a key but found nothing.
    pub missed: u64,
}

impl AddAssign for LoaderCounts {
    fn add_assign(&mut self, other: Self) {
        self.copied += other.copied;
        self.refused += other.refused;
        self.later += other.later;
        self.rounded += other.rounded;
        self.unfilled += other.unfilled;
        self.missed += other.missed;
    }
}

/// Where and how a record was appended to the parent's log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecordPlace {
    pub offset: Offset,
    pub log_timestamp: Timestamp,
    /// Whether the record bypasses the lateness check, as a replayed dead letter does.
    pub admit: bool,
}
