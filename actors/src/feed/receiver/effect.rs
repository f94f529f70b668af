//! The outputs of a receiver: frame verdicts and effects.

use std::sync::Arc;

use featuregrid_protocol::ids::{ControlIndex, LeaderEpoch, NodeId, Offset};
use featuregrid_protocol::position::PartitionPosition;
use featuregrid_protocol::range::RangeSet;

use crate::feed::halt::HaltReason;
use crate::feed::messages::ToReader;

/// Whether to apply a frame. Act on it before executing the effects of the same call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FrameVerdict {
    /// Apply its rows to these ranges and advance their position now; the receiver has already advanced its own.
    Apply(Arc<RangeSet>),
    Dropped(DropReason),
}

/// Why a frame is not applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DropReason {
    /// Everything it covers was applied.
    Duplicate,
    /// It is empty and at `v`: nothing was lost.
    Idle,
    /// It begins after `v` or spans it; a resend was requested.
    Gap,
    /// Its generation is unknown or outdated.
    StaleGeneration,
    /// It was read from an older leader.
    LowerLeaderEpoch,
    /// It was read from a newer leader that was not checked for truncation yet.
    LeaderUnchecked,
    /// It was decoded under an index that was not in force over all of its interval.
    OtherIndex,
    /// It was decoded under an index this node does not know yet.
    NewerIndex,
    /// Its group waits: for a decision of the control log, or for ranges that are to join.
    Held,
    /// Its topic id or maximum event time differs from the local one; a cross-check is requested.
    Mismatch,
    OtherPartition,
    Halted,
}

/// To be performed in order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReceiverEffect {
    /// Send `message` to the reader on `to`.
    Send { to: NodeId, message: ToReader },
    /// Read the control log up to `index` at least, then call
    /// [`FeedReceiver::on_control`](super::FeedReceiver::on_control).
    FetchControl {
        /// The control index of the frame.
        index: ControlIndex,
    },
    /// Ask the broker, as `leader`, where the log of leader `since` ends, then call
    /// [`FeedReceiver::on_leader_checked`](super::FeedReceiver::on_leader_checked).
    CheckTruncation {
        /// The newer leader.
        leader: LeaderEpoch,
        /// The leader everything applied came from.
        since: LeaderEpoch,
    },
    /// Have a second log reader compute the position at `at.next`, starting from [`start_of`](crate::feed::start_of)
    /// the latest manifest position at or before it, then call
    /// [`FeedReceiver::on_cross_check`](super::FeedReceiver::on_cross_check).
    RequestCrossCheck {
        /// The local position.
        at: PartitionPosition,
        /// The log reader that disagrees; it should not perform the cross-check.
        first: Option<NodeId>,
        /// The end offset of the frame, for diagnostics.
        frame_to: Offset,
    },
    /// The partition is halted and needs an operator; no more rows are applied.
    Halt(HaltReason),
}
