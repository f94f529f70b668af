//! Chunks of decoded rows, and the frames in which the replication feed sends them.
//!
//! One node decodes each partition. Every node subscribes with a set of key ranges, and receives the rows of these
//! ranges as frames that cover consecutive offset intervals.
//!
//! A row is what one event contributes to one view. A control index identifies a version of the definitions. A
//! fingerprint identifies a record, so that a rewritten log can be detected.

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::ids::{ControlIndex, Generation, Offset, PartitionId, TopicId};
use crate::mutations::{Mutation, enabled};
use crate::position::{PartitionCounters, PartitionPosition, RecordFingerprint};
use crate::row::RowBatch;
use crate::time::Timestamp;

/// A placeholder for Kafka's leader epoch in the encoding. Must stay constant, because nodes built from commit 02b0c23
/// halt the partition if it rises.
const LEADER_EPOCH: u32 = 0;

/// The rows of `[from, to)` of one partition, decoded under one control index.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DecodedChunk {
    /// The control index in force over the whole interval.
    pub index: ControlIndex,
    /// First offset covered.
    pub from: Offset,
    /// Next offset after those covered. An empty chunk (`from == to`) lets the receiver check that it has lost no
    /// frame.
    pub to: Offset,
    /// The partition's maximum event time before `from`.
    pub max_before: Timestamp,
    /// The partition's maximum event time before `to`.
    pub max_after: Timestamp,
    /// The last record before `from`, if known.
    pub last_before: Option<RecordFingerprint>,
    /// The last record before `to`. All records of the chunk have the same Kafka leader epoch as this record.
    pub last_after: Option<RecordFingerprint>,
    /// Counters of the interval, over all ranges.
    pub deltas: PartitionCounters,
    /// In order of offset, then of view.
    pub rows: RowBatch,
}

/// Asserts that `chunk` has *every* row of its interval for the whole set of ranges named by `generation`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Frame {
    /// Distinguishes a re-created topic of the same name.
    pub topic: TopicId,
    pub partition: PartitionId,
    /// The subscription that the frame belongs to.
    pub generation: Generation,
    pub chunk: DecodedChunk,
}

impl DecodedChunk {
    /// Moves a position from the beginning of the chunk to its end.
    pub fn advance(&self, position: &mut PartitionPosition) {
        position.next = self.to;
        position.max = self.max_after;
        position.counters += &self.deltas;
        // The mutation is a deliberate bug that only the simulator enables.
        position.last = if enabled(Mutation::A8FrameLacksLast) { None } else { self.last_after };
    }

    /// A frame for use without the feed.
    #[must_use]
    pub fn into_local_frame(self, partition: PartitionId) -> Frame {
        Frame { topic: TopicId::default(), partition, generation: Generation::default(), chunk: self }
    }
}

/// The released wire format interleaves the fields of frame and chunk. The fingerprints are encoded separately, after
/// the whole message.
impl Serialize for Frame {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Self { topic, partition, generation, chunk } = self;
        let DecodedChunk { index, from, to, max_before, max_after, deltas, rows, .. } = chunk;
        (topic, partition, LEADER_EPOCH, index, generation, from, to, max_before, max_after, deltas, rows)
            .serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Frame {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let (topic, partition, _, index, generation, from, to, max_before, max_after, deltas, rows) =
            <(_, _, u32, _, _, _, _, _, _, _, _)>::deserialize(deserializer)?;
        let chunk =
            DecodedChunk { index, from, to, max_before, max_after, last_before: None, last_after: None, deltas, rows };
        Ok(Self { topic, partition, generation, chunk })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::{Incarnation, NodeId};

    #[test]
    fn encoding_is_that_of_the_first_release() {
        let chunk = DecodedChunk {
            index: ControlIndex(3),
            from: 7,
            to: 8,
            max_before: Timestamp(5),
            max_after: Timestamp(6),
            last_before: None,
            last_after: None,
            deltas: PartitionCounters { records: 13, ..PartitionCounters::default() },
            rows: RowBatch::default(),
        };
        let generation = Generation { incarnation: Incarnation { node: NodeId(4), boot: 5 }, counter: 6 };
        let frame = Frame { topic: TopicId([1; 16]), partition: PartitionId(2), generation, chunk };
        let bytes = bincode::serde::encode_to_vec(&frame, bincode::config::standard()).unwrap();
        assert_eq!(bytes[15..27], [1, 2, 0, 3, 4, 5, 6, 7, 8, 10, 12, 13]);
        assert_eq!(
            bincode::serde::decode_from_slice(&bytes, bincode::config::standard()).unwrap(),
            (frame, bytes.len())
        );
    }
}
