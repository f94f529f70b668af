//! What has happened to the stream of a source: whether it is read, from which topic, and which events it has lost
//! (`docs/internals/protocols.md`, section M).
//!
//! A source *ends* when it is removed for good. It keeps its id, because tokens, dead letters and stored objects refer
//! to it, but no node reads it any more. If the definitions declare its name again, that is a new source with a new id.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use xxhash_rust::xxh3::Xxh3;

use super::{Plan, SourcePlan, SourceSuccession};
use crate::ids::{ControlIndex, Offset, PartitionId, SourceId, TopicId};
use crate::manifest::Manifest;
use crate::position::{OffsetVector, PartitionPosition, PartitionPositions};
use crate::range::RangeId;
use crate::source_change::{Continuation, PartitionBinding, PartitionResumption};
use crate::time::Timestamp;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SourceStream {
    pub state: StreamState,
    /// `None` for a source that has never been stopped, which reads its declared topic with the offsets of Kafka.
    pub binding: Option<TopicBinding>,
    /// Whether the source is stopped, and its topic did not answer then.
    pub has_unknown_end: bool,
    /// The positions to which the ranges skip, after a gap or the end of the source.
    pub skips: PartitionPositions,
    /// Oldest first.
    pub gaps: Vec<SourceGap>,
    /// The topics that the source has read before its present one.
    pub former_topics: BTreeSet<String>,
    /// Set if an earlier source had the same name. See [`SourcePlan::stored_name`].
    pub stored_name: Option<String>,
    /// The `stored_name` of a derived source's parent.
    pub stored_parent: Option<String>,
    /// See [`SourcePlan::topic_record`].
    pub topic_record: Option<String>,
    /// Set if the source replaces another, or reads the topic of a removed one.
    pub succession: Option<SourceSuccession>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum StreamState {
    #[default]
    Open,
    /// No record at or after these offsets is read.
    Stopped(OffsetVector),
    /// The source has ended, and its history stays.
    Removed,
    /// The source has ended, and its history may be deleted.
    Purged,
}

/// The topic that a source reads. While the source is stopped, the definitions may already name another one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TopicBinding {
    pub topic: String,
    /// Takes the place of the topic id that was recorded when the source began.
    pub id: Option<TopicId>,
    /// The control entry that last resumed the source.
    pub resumed: Option<ControlIndex>,
    /// By partition number. Any other partition has the offsets of Kafka.
    pub partitions: BTreeMap<u32, PartitionResumption>,
}

/// Events that a source has lost when it was resumed.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct SourceGap {
    /// An upper bound on the times of the lost events.
    pub newest: Timestamp,
    /// The offset after the gap, by partition number.
    pub ends: BTreeMap<u32, Offset>,
}

impl TopicBinding {
    #[must_use]
    pub fn of(&self, partition: PartitionId) -> PartitionBinding {
        self.partitions.get(&partition.number()).map(|resumed| resumed.binding).unwrap_or_default()
    }
}

impl SourcePlan {
    #[must_use]
    pub fn stream(&self) -> &SourceStream {
        &self.past.stream
    }

    pub fn stream_mut(&mut self) -> &mut SourceStream {
        Arc::make_mut(&mut self.past.stream)
    }

    #[must_use]
    pub fn has_ended(&self) -> bool {
        matches!(self.stream().state, StreamState::Removed | StreamState::Purged)
    }

    #[must_use]
    pub fn is_purged(&self) -> bool {
        self.stream().state == StreamState::Purged
    }

    /// The offsets up to which a stopped source is read; `None` if it is not stopped.
    #[must_use]
    pub fn stop_offsets(&self) -> Option<&OffsetVector> {
        if let StreamState::Stopped(offsets) = &self.stream().state { Some(offsets) } else { None }
    }

    /// The control entry that last resumed the source.
    #[must_use]
    pub fn resumed_at(&self) -> Option<ControlIndex> {
        self.stream().binding.as_ref()?.resumed
    }

    /// The topic that the source reads. Differs from `topic` between a change of the definitions and `sources resume`.
    #[must_use]
    pub fn bound_topic(&self) -> &str {
        self.stream().binding.as_ref().map_or(&self.topic, |binding| &binding.topic)
    }

    /// How the offsets of one of its partitions map to those of Kafka.
    #[must_use]
    pub fn binding_of(&self, partition: PartitionId) -> PartitionBinding {
        self.stream().binding.as_ref().map(|binding| binding.of(partition)).unwrap_or_default()
    }

    /// Whether the source reads a topic of this name, or has done so.
    #[must_use]
    pub fn has_read(&self, topic: &str) -> bool {
        self.bound_topic() == topic || self.stream().former_topics.contains(topic)
    }

    /// The name under which the id of the source's first topic is stored. That is the name of the topic, unless an
    /// earlier source has read a topic of that name, which may have been another one.
    #[must_use]
    pub fn topic_record(&self) -> &str {
        self.stream().topic_record.as_deref().unwrap_or(&self.topic)
    }

    /// The name of the source's folders in the object store. That is `NAME.ENTRY` if an earlier source had its name.
    #[must_use]
    pub fn stored_name(&self) -> &str {
        self.stream().stored_name.as_deref().unwrap_or(&self.name)
    }

    /// An upper bound on the times of the events in all gaps; `Timestamp::MIN` if there is none.
    #[must_use]
    pub fn newest_in_gaps(&self) -> Timestamp {
        self.stream().gaps.iter().map(|gap| gap.newest).fold(Timestamp::MIN, Timestamp::max)
    }
}

impl Plan {
    /// Identifies how the offsets of a source map to records of Kafka; `None` unless the source was resumed.
    #[must_use]
    pub fn binding_id(&self, source: SourceId) -> Option<u64> {
        let binding = self.sources[self.sources.root_source(source)].stream().binding.as_ref()?;
        let mut hasher = Xxh3::new();
        hasher.update(&binding.resumed?.0.to_le_bytes());
        for (number, resumption) in &binding.partitions {
            hasher.update(&number.to_le_bytes());
            hasher.update(&resumption.binding.first.to_le_bytes());
            hasher.update(&resumption.binding.shift.to_le_bytes());
        }
        Some(hasher.digest())
    }

    /// Moves the positions of a range past the records that it will never get.
    pub fn skip_lost_records(&self, positions: &mut PartitionPositions) {
        for (partition, skip) in self.skips() {
            if positions.get(partition).is_none_or(|position| position.next <= skip.next) {
                positions.insert(*partition, skip.clone());
            }
        }
    }

    /// The positions to which ranges skip, of all sources.
    pub fn skips(&self) -> impl Iterator<Item = (&PartitionId, &PartitionPosition)> {
        self.sources.iter().flat_map(|source| &source.stream().skips)
    }

    /// Whether a replica at `positions` may continue with the sources that the entry of this plan resumes.
    #[must_use]
    pub fn admits_replica(&self, range: RangeId, positions: &PartitionPositions) -> bool {
        positions.iter().all(|(partition, position)| {
            let resumed = self.continuation(*partition).filter(|(index, _)| *index == self.index);
            resumed.is_none_or(|(_, continuation)| continuation.admits(range, position.next))
        })
    }

    /// Whether a source was resumed from a later snapshot of the range than this one (trace M5).
    #[must_use]
    pub fn has_resumed_after(&self, manifest: &Manifest) -> bool {
        manifest.positions.iter().any(|(partition, position)| {
            let resumed = self.continuation(*partition).filter(|(index, _)| *index > manifest.index);
            resumed.is_some_and(|(_, continuation)| position.next < *continuation.offsets(manifest.range).start())
        })
    }

    /// How the partition was last resumed, and by which entry.
    fn continuation(&self, partition: PartitionId) -> Option<(ControlIndex, &Continuation)> {
        let binding = self.source(partition.source())?.stream().binding.as_ref()?;
        Some((binding.resumed?, &binding.partitions.get(&partition.number())?.continuation))
    }
}
