//! A decoded interval of one partition, with the rows of all views and keys.

use featuregrid_protocol::frame::Frame;
use featuregrid_protocol::ids::{ControlIndex, Generation, LeaderEpoch, Offset, PartitionId, TopicId};
use featuregrid_protocol::position::PartitionCounters;
use featuregrid_protocol::row::RowBatch;
use featuregrid_protocol::time::Timestamp;

/// Every row of `[from, to)`, decoded under one control index.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DecodedChunk {
    /// The control index in force over the interval.
    pub index: ControlIndex,
    /// First offset covered.
    pub from: Offset,
    /// Next offset after those covered.
    pub to: Offset,
    /// The partition's maximum event time before `from`.
    pub max_before: Timestamp,
    /// The partition's maximum event time before `to`.
    pub max_after: Timestamp,
    /// Accounting of the interval.
    pub deltas: PartitionCounters,
    /// In order of offset, then of view.
    pub rows: RowBatch,
}

impl DecodedChunk {
    /// Converts to a frame for use without the feed: it has all rows, and no leader epoch or generation.
    #[must_use]
    pub fn into_local_frame(self, partition: PartitionId) -> Frame {
        let Self { index, from, to, max_before, max_after, deltas, rows } = self;
        Frame {
            topic: TopicId::default(),
            partition,
            leader_epoch: LeaderEpoch(0),
            index,
            generation: Generation::default(),
            from,
            to,
            max_before,
            max_after,
            deltas,
            rows,
        }
    }
}
