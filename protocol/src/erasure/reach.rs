//! What an erasure covers besides the earlier records of its keys (`docs/internals/protocols.md`, section X, rules R8
//! to R11). The reach follows from the entry, the definitions and the format level, and is never stored.

use std::collections::{BTreeMap, BTreeSet};

use crate::ids::{PartitionId, SourceId};
use crate::time::Timestamp;

#[derive(Debug, Default, PartialEq, Eq)]
pub struct ErasureReach {
    /// The sources whose before images stay, because a field read them; `None` if all images stay.
    pub(crate) before_readers: Option<BTreeSet<String>>,
    /// For each partition with event ids, the newest time that an erased event can have.
    pub(crate) newest_events: BTreeMap<PartitionId, Timestamp>,
    /// The sources with event ids that had events dated after the erasure, each with its newest event time. The copy
    /// of such an event is not covered.
    pub events_ahead: BTreeMap<SourceId, Timestamp>,
    /// The sources that could not be read to their ends. Their records are also erased if they were logged before the
    /// erasure, and no step waits for their offsets.
    pub unread: BTreeSet<SourceId>,
    /// Whether its entities are deleted from the Redis of sinks.
    pub covers_redis: bool,
}

impl ErasureReach {
    /// Whether the erasure removes the before images of its keys from the records of this source.
    #[must_use]
    pub fn removes_before(&self, source: &str) -> bool {
        self.before_readers.as_ref().is_some_and(|readers| !readers.contains(source))
    }

    /// The event time up to which a later event of an erased key may be the copy of an erased event.
    #[must_use]
    pub fn copies_until(&self, partition: PartitionId) -> Option<Timestamp> {
        self.newest_events.get(&partition).copied()
    }
}
