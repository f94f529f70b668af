//! The messages that nodes exchange to change the definitions and to move key ranges (sections B and C of
//! `docs/internals/protocols.md`).
//!
//! - A change of the definitions is an *entry* of the control log, numbered by `index`. The node that proposes the
//!   entry is its *coordinator*. All nodes pause ingest and report their offsets, and the coordinator then stores a
//!   *decision* that activates or aborts the entry.
//! - A *transfer* moves a range from its owner, the *source*, to a *target* node. A range's *epoch* rises with each new
//!   owner.
//!
//! Messages may be lost, duplicated or delayed, so each is either repeated or only a hint. Ownership changes only
//! through writes to the object store.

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
    /// From source to target, repeated: load a replica of the range and catch up.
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
    /// From source to target, repeated: the source has given up the range, so the target can claim it (store itself as
    /// the owner).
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
    /// Like [`Self::Report`], with the maximum event times as well as the offsets. Sent instead of it from format level
    /// 2 on (the cluster-wide version of stored data).
    ReportAt { index: ControlIndex, frontier: ActivationPoint },
}
