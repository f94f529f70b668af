//! Stored formats of the control entries that stop, resume and purge sources (`docs/internals/protocols.md`, section M).
//!
//! A partition keeps its id and its rising offsets for the life of its source, even if the source moves to another
//! topic. A *binding* maps these offsets to those of Kafka. Only the Kafka client applies it, so state, tokens, the
//! event history and sinks continue as if nothing had changed.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use serde::{Deserialize, Serialize};

use crate::ids::{Offset, SourceId, TopicId};
use crate::mutations::{Mutation, enabled};
use crate::position::{OffsetVector, PartitionPosition, PartitionPositions, RecordFingerprint};
use crate::range::RangeId;
use crate::time::Timestamp;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SourceChange {
    /// The sources are read up to the activation offsets, or up to `until` where that is further.
    /// The topics of those in `unreachable` did not answer, so nothing is known about their last records.
    Stop { sources: BTreeSet<SourceId>, until: OffsetVector, unreachable: BTreeSet<SourceId> },
    /// Stopped sources are read again.
    Resume(BTreeMap<SourceId, Resumption>),
    /// The stored past of sources that the definitions no longer have may be deleted.
    Purge(BTreeSet<SourceId>),
}

/// Where a stopped source continues.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Resumption {
    pub topic: String,
    /// `None` if the brokers have no topic ids.
    pub id: Option<TopicId>,
    /// By partition number. Further partitions of the topic are discovered as usual.
    pub partitions: BTreeMap<u32, PartitionResumption>,
    /// If events may have been lost, an upper bound on their times.
    pub newest_lost: Option<Timestamp>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionResumption {
    pub binding: PartitionBinding,
    pub continuation: Continuation,
}

/// Maps the offsets of one partition to those of Kafka. The default is the identity.
///
/// ```text
///     0            from          first
///     |    gone     |  no records  |  the record at Kafka's offset `offset - shift` ...
/// ```
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionBinding {
    /// A reader can start at this offset or at any later one.
    pub from: Offset,
    /// The first offset that can have a record.
    pub first: Offset,
    pub shift: i64,
    /// Records before this offset may have been read from another topic, where they had other leader epochs.
    pub foreign_before: Offset,
}

/// How the ranges get from their positions to the records of the resumed partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Continuation {
    /// A range at one of these offsets reads on. All snapshots are among them.
    From(RangeInclusive<Offset>),
    /// Records are lost, and every range before `position` skips to it.
    Skip {
        position: PartitionPosition,
        /// The offset of most snapshots.
        usual: Offset,
        /// The offsets of the other snapshots.
        exceptions: BTreeMap<RangeId, Offset>,
    },
}

impl SourceChange {
    /// Whether the snapshot of `range` has advanced since this resumption was decided. Replicas that are restored from
    /// it would then differ from those that continue (trace M4).
    #[must_use]
    pub fn is_overtaken_by(&self, range: RangeId, positions: &PartitionPositions) -> bool {
        let Self::Resume(sources) = self else { return false };
        positions.iter().any(|(partition, position)| {
            let resumed =
                sources.get(&partition.source()).and_then(|source| source.partitions.get(&partition.number()));
            resumed.is_some_and(|resumed| position.next > *resumed.continuation.offsets(range).end())
        })
    }
}

impl PartitionBinding {
    /// The offset in Kafka from which a reader at `next` fetches.
    #[must_use]
    pub fn kafka_offset(self, next: Offset) -> Offset {
        next.max(self.first).saturating_add_signed(-self.shift)
    }

    /// The leader epoch that counts for the record at `offset`, to which its topic gives `in_topic` (trace M6).
    #[must_use]
    pub fn leader_epoch(self, offset: Offset, in_topic: i32) -> i32 {
        let is_foreign = offset < self.foreign_before && !enabled(Mutation::M6ComparesEpochs);
        if is_foreign { RecordFingerprint::ANY_EPOCH } else { in_topic }
    }

    /// The offset of a record that Kafka has at `kafka_offset`. Also maps the end of the partition.
    #[must_use]
    pub fn offset(self, kafka_offset: Offset) -> Offset {
        kafka_offset.saturating_add_signed(self.shift).max(self.first)
    }

    /// The first offset at which a reader can start, if Kafka has deleted the records before `kafka_earliest`.
    #[must_use]
    pub fn earliest(self, kafka_earliest: Offset) -> Offset {
        let earliest = self.offset(kafka_earliest);
        if earliest == self.first { self.from } else { earliest }
    }
}

impl Continuation {
    /// Whether a replica of `range` that is at `next` may continue. Any other replica must be restored from its
    /// snapshot: it cannot read on, or it would skip other records than the remaining replicas do (trace M1).
    #[must_use]
    pub fn admits(&self, range: RangeId, next: Offset) -> bool {
        self.offsets(range).contains(&next)
    }

    /// The offsets from which a replica of `range` may continue.
    #[must_use]
    pub fn offsets(&self, range: RangeId) -> RangeInclusive<Offset> {
        match self {
            Self::From(offsets) => offsets.clone(),
            Self::Skip { position, usual, exceptions } => {
                let of_snapshot = exceptions.get(&range).copied().unwrap_or(*usual);
                of_snapshot..=if of_snapshot < position.next { of_snapshot } else { Offset::MAX }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reader_before_the_first_record_fetches_it() {
        let binding = PartitionBinding { from: 100, first: 1000, shift: 993, foreign_before: 1000 };
        assert_eq!([100, 1000, 1002].map(|next| binding.kafka_offset(next)), [7, 7, 9]);
        assert_eq!([0, 7, 9].map(|offset| binding.offset(offset)), [1000, 1000, 1002]);
        assert_eq!([0, 7, 8].map(|earliest| binding.earliest(earliest)), [100, 100, 1001]);
    }

    #[test]
    fn mirror_may_be_ahead_of_the_offsets() {
        let binding = PartitionBinding { from: 10, first: 10, shift: -500, foreign_before: 20 };
        assert_eq!((binding.kafka_offset(12), binding.offset(512), binding.earliest(0)), (512, 12, 10));
    }

    #[test]
    fn only_replicas_that_equal_their_snapshots_skip() {
        let [behind, other] = RangeId::split_evenly(2)[..] else { unreachable!() };
        let position = PartitionPosition::start(100);
        let skip = Continuation::Skip { position, usual: 100, exceptions: [(behind, 95)].into() };
        assert_eq!([90, 95, 100].map(|next| skip.admits(behind, next)), [false, true, false]);
        assert_eq!([95, 100, 105].map(|next| skip.admits(other, next)), [false, true, true]);
    }
}
