//! The effects that the ownership engine asks its caller to perform, in the order of a node's lifecycle. The engine
//! runs the activation of definitions (protocol B) and range ownership (protocol C).
//!
//! An *incarnation* is one run of a node's process, and its *lease* is its time-limited right to write. A *hold* pauses
//! ingest until an entry of the control log is activated or aborted. A *manifest* stores a range's owner and snapshot.
//!
//! The "effects of a range" are not `OwnershipEffect`s, but what the range's owner does outside the node, such as
//! sending sink records.
//!
//! The protocols and their *traces* (failure scenarios) are specified in `docs/internals/protocols.md`.

use std::sync::Arc;

use featuregrid_protocol::codec::CodecError;
use featuregrid_protocol::control::{ControlDecision, ControlEntry};
use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::ids::{ControlIndex, Epoch, Incarnation};
use featuregrid_protocol::manifest::Manifest;
use featuregrid_protocol::position::{ActivationPoint, OffsetVector};
use featuregrid_protocol::range::RangeId;

use super::OwnershipMessage;
use crate::ownership::LeaseLoss;
use crate::ports::{ObjectKey, StoreRequest};

/// The caller executes effects in order. If a variant names a response, the engine waits for it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OwnershipEffect {
    /// Execute a store request and respond with `OwnershipEngine::reply`.
    Store(StoreRequest),
    /// Send a message to an incarnation; delivery is best effort.
    Send { to: Incarnation, message: OwnershipMessage },
    /// A stored object is undecodable and needs an operator. The operation that depends on it is retried.
    Damaged { key: ObjectKey, error: CodecError },

    /// The lease of this incarnation was created. Nothing may be sent or applied yet.
    Leased(Incarnation),
    /// Another node has asked, through the lease, whether this one is alive. The engine answers by itself.
    Asked,
    /// Drop all state built without a lease, restore the required ranges from their manifests, and respond with
    /// `OwnershipEngine::on_restored` (trace B7).
    Restore,
    /// Send, apply and serve from now on, but not past a hold.
    Run,
    /// The lease is lost for good. Continuing requires a new engine; until that emits [`OwnershipEffect::Restore`],
    /// applied and served state is provisional.
    End(LeaseLoss),

    /// Pause ingest until the entry is decided, and respond with `OwnershipEngine::on_held` and the next offsets after
    /// everything sent or applied.
    Hold { index: ControlIndex },
    /// The entry is in force from `at` on: compile it, add it to the
    /// [`ActivationHistory`](crate::ownership::control::ActivationHistory), and switch at these offsets. Ends its hold.
    /// `level` is the format level from now on.
    Activate { entry: ControlEntry, at: ActivationPoint, level: FormatLevel },
    /// The entry that was just activated has replaced all ranges by their children of `bits` bits. None of these is
    /// owned yet, and the commits, transfers and restores of their parents have ended without a result.
    Split { bits: u8 },
    /// The entry was aborted. Ends its hold.
    Abort { index: ControlIndex },
    /// The entry is an amendment, which is in force without a hold.
    Amend { entry: ControlEntry },
    /// This node's proposal ended, or will be tried again.
    Proposed { index: ControlIndex, conclusion: ProposalOutcome },

    /// Maintain and serve a replica of this range, which is about to be transferred to this node.
    StandBy { range: RangeId },
    /// The transfer was cancelled; the replica may be dropped.
    LeaveStandby { range: RangeId },
    /// This node now owns the range. State behind the manifest's positions must catch up or be restored before a
    /// commit. Effects are allowed while `OwnershipEngine::may_have_effects` is true.
    Promote { range: RangeId, manifest: Arc<Manifest> },
    /// Pass a final snapshot of this range to `OwnershipEngine::commit_and_release`. Its effects continue meanwhile.
    Cut { range: RangeId },
    /// The transfer was cancelled before the release.
    CancelCut { range: RangeId },
    /// The final snapshot is uploaded, and the release follows: stop the effects of this range.
    StopEffects { range: RangeId },
    /// The state up to the offsets `v` is durable.
    Committed { range: RangeId, epoch: Epoch, v: OffsetVector },
    /// The positions of these idle ranges were stored in the lease, so the ranges are durable up to their positions in
    /// `OwnershipEngine::manifest`.
    Recorded { ranges: Vec<RangeId> },
    /// This node no longer owns the range. Its replica continues as a standby until [`OwnershipEffect::Forget`].
    Demote {
        range: RangeId,
        /// The epoch that ended here.
        epoch: Epoch,
        /// The new owner, if known.
        to: Option<Incarnation>,
    },
    /// The transfer is complete.
    Moved { range: RangeId, to: Incarnation },
    /// All nodes have had time to learn the new owner; the replica may be dropped.
    Forget { range: RangeId },
    /// The result of `OwnershipEngine::restore`: the latest durable state.
    Restored {
        range: RangeId,
        /// The manifest, or `None` if the range was never claimed and so begins at the cluster's start offsets.
        manifest: Option<Arc<Manifest>>,
        /// The bytes of the snapshot's parts, oldest first.
        parts: Vec<Arc<[u8]>>,
    },
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ProposalOutcome {
    Decided(ControlDecision),
    /// The amendment exists, and needs no decision.
    Amended,
    /// Another proposal took the index or was activated first. Review it, and propose again if needed.
    Superseded,
    /// A range's manifest stores an older index than the one in force, because its owner is behind or there is none.
    /// The proposal is retried. An operator may override the check, except for a split or a range that results from
    /// one.
    NotReady(RangeId),
}
