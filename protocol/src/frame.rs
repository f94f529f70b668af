//! The frame: the unit in which the replication feed sends rows.

use serde::{Deserialize, Serialize};

use crate::ids::{ControlIndex, Generation, LeaderEpoch, Offset, PartitionId, TopicId};
use crate::position::PartitionCounters;
use crate::row::RowBatch;
use crate::time::Timestamp;

/// Asserts that `rows` is *every* row of `[from, to)` for the whole set named by `generation`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Frame {
    /// Distinguishes a re-created topic of the same name.
    pub topic: TopicId,
    pub partition: PartitionId,
    /// The epoch of the partition leader that the records were read from.
    pub leader_epoch: LeaderEpoch,
    /// The control index in force over the whole interval.
    pub index: ControlIndex,
    /// The subscription that the frame belongs to.
    pub generation: Generation,
    /// First offset covered.
    pub from: Offset,
    /// Next offset after those covered; `from == to` proves only that nothing was lost.
    pub to: Offset,
    /// The partition's maximum event time before `from`.
    pub max_before: Timestamp,
    /// The partition's maximum event time before `to`.
    pub max_after: Timestamp,
    /// Counters of the interval, over all ranges.
    pub deltas: PartitionCounters,
    /// In order of offset.
    pub rows: RowBatch,
}
