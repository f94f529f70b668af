//! The messages between nodes for definitions activation and range ownership (PROTOCOLS B and C). Messages may be lost,
//! duplicated or delayed: each is either repeated or only a hint, and none decides ownership (law 5).

use featuregrid_protocol::ids::{ControlIndex, Epoch};
use featuregrid_protocol::position::{ActivationPoint, OffsetVector};
use featuregrid_protocol::range::RangeId;
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum OwnershipMessage {
    /// From the coordinator to all nodes: the entry or its decision was written, poll now.
    PollControlLog { index: ControlIndex },
    /// To the coordinator, repeated until the decision: the offsets at which this node has stopped.
    Report {
        index: ControlIndex,
        /// The next offset of each partition. A missing partition has stopped at offset 0.
        frontier: OffsetVector,
    },
    /// From transfer source to target, repeated: become a standby of the range.
    Prepare {
        range: RangeId,
        /// The source's epoch.
        epoch: Epoch,
    },
    /// From target to source, in reply to each `Prepare`: the progress of its replica.
    CatchingUp {
        range: RangeId,
        /// The source's epoch.
        epoch: Epoch,
        /// The replica's next offsets.
        v: OffsetVector,
    },
    /// From source to target, repeated: the range is released, claim it.
    Released {
        range: RangeId,
        /// The epoch that ended.
        epoch: Epoch,
    },
    /// From target to source: the claim succeeded.
    Claimed {
        range: RangeId,
        /// The target's epoch.
        epoch: Epoch,
    },
    /// From source to target: the transfer is cancelled.
    Cancelled {
        range: RangeId,
        /// The source's epoch.
        epoch: Epoch,
    },
    /// Replaces [`Self::Report`] from format level 2 on.
    ReportAt { index: ControlIndex, frontier: ActivationPoint },
}
