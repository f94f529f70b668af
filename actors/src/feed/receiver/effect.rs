//! The outputs of a feed receiver: its verdict on each frame of rows, and the effects for its caller to perform.

use std::sync::Arc;

use featuregrid_protocol::ids::NodeId;
use featuregrid_protocol::range::RangeSet;

use crate::feed::halt::HaltReason;
use crate::feed::messages::ToReader;

/// Whether to apply a frame. Act on it before executing the effects of the same call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FrameVerdict {
    /// Apply the frame's rows to these ranges and advance their position now. The receiver has already advanced its
    /// own.
    Apply(Arc<RangeSet>),
    Dropped(DropReason),
}

/// Why a frame is not applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DropReason {
    /// All offsets of the frame were already applied.
    Duplicate,
    /// The frame is empty and at the receiver's next offset, so nothing was lost.
    Idle,
    /// The frame begins after the receiver's next offset, or spans it. A resend was requested.
    Gap,
    /// The frame's generation (subscription id) is unknown or outdated.
    StaleGeneration,
    /// The frame was decoded under definitions that were not in force for all of its offsets.
    OtherIndex,
    /// The frame was decoded under definitions that this node does not know yet.
    NewerIndex,
    /// The frame's group of ranges is waiting for lagging ranges to catch up.
    Held,
    /// The frame's topic id, last record or maximum event time differs from the local one.
    Mismatch,
    OtherPartition,
    Halted,
}

/// An action for the caller. Effects must be performed in order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReceiverEffect {
    /// Send `message` to the reader on `to`.
    Send { to: NodeId, message: ToReader },
    /// The log reader has a different topic id, last record or maximum event time. If the reader is local, the
    /// partition halts.
    Mismatch(HaltReason),
    /// The partition is halted and needs an operator; no more rows are applied.
    Halt(HaltReason),
}
