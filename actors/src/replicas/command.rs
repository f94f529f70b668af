//! The commands that the replica table sends to shards and log readers, and the events that they report back.
//!
//! A *replica* is this node's copy of the state of a key range, and the replica table decides which ones to load or
//! drop. Shards hold the replicas in memory, and log readers *feed* them with new rows.

use featuregrid_protocol::position::{OffsetVector, RangePositions};
use featuregrid_protocol::range::{RangeId, RangeSet};

use crate::ownership::EncodedSnapshot;

/// Identifies a restore. Ids are never reused, so a late report cannot be mistaken for one about a newer replica.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct RestoreId(pub u64);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RestoreCause {
    /// The node has started, or has lost a shard.
    Recovery,
    /// Placement or ownership have changed.
    Assignment,
}

/// Commands must be begun in order. Their replies may come in any order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReplicaCommand {
    /// Load these ranges into their shards. Reply: [`ReplicaEvent::Restored`].
    Restore { id: RestoreId, ranges: RangeSet, cause: RestoreCause },
    /// Let the log readers feed these ranges. Reply: [`ReplicaEvent::CaughtUp`], unless their shard is lost.
    Attach { id: RestoreId, positions: RangePositions },
    /// Stop feeding these ranges. Reply: [`ReplicaEvent::Detached`].
    Detach(RangeSet),
    /// Remove these ranges from their shards.
    Drop(RangeSet),
    /// Split the ranges in all shards into their children of this many bits.
    Split(u8),
    /// Ask the shard for the offsets of a range in transfer. The reply, [`ReplicaEvent::Offsets`], may be lost.
    ReportOffsets(RangeId),
    /// Take the final snapshot of a transfer: the changes after `since`, or the whole state for `None`. Reply:
    /// [`ReplicaEvent::Cut`].
    Cut { range: RangeId, since: Option<OffsetVector> },
}

#[derive(Clone, Debug)]
pub enum ReplicaEvent {
    /// The restore has ended and no longer changes its ranges. It has failed unless all of them have positions.
    Restored { id: RestoreId, positions: RangePositions },
    /// These ranges have reached all offsets that this node, or its previous process, may have served.
    CaughtUp { id: RestoreId, ranges: RangeSet },
    /// No log reader feeds these ranges any more.
    Detached(RangeSet),
    /// The shard for these ranges has stopped.
    ShardLost(RangeSet),
    /// An empty shard has replaced the lost shard of these ranges.
    ShardBack(RangeSet),
    /// The next offsets of a range's replica.
    Offsets(RangeId, OffsetVector),
    /// The final snapshot of a transfer, or `None` if it could not be taken.
    Cut(RangeId, Option<Box<EncodedSnapshot>>),
}
