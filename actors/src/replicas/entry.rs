//! What a node knows about its *replica* of one key range, that is, its local copy of the range's state.
//!
//! Several nodes may hold a replica of a range. *Placement* chooses these nodes, and sets the `demand` of an entry. The
//! ownership protocol makes one node the owner, and sets the `role`. Only the owner has *effects*: actions outside the
//! node, such as sending sink records.
//!
//! `enabled(Mutation::..)` guards a deliberate bug that only the simulator turns on. In production it is false.

use featuregrid_protocol::ids::Epoch;
use featuregrid_protocol::mutations::{Mutation, enabled};
use featuregrid_protocol::range::RangeId;

use super::{ReplicaState, RestoreId};

/// What the ownership protocol requires of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplicaRole {
    None,
    /// The range is being transferred to this node, or has just left it.
    Standby,
    Owner(Epoch),
    /// Still the owner, but effects are stopped for a transfer.
    Releasing,
}

/// What placement requires of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplicaDemand {
    /// The range is placed on this node.
    Hold,
    /// The range is placed elsewhere, but an existing replica is still useful.
    Retain,
    /// The replica may be dropped, because all nodes on which the range is placed serve it.
    Release,
}

/// The progress of a replica. Other threads see the coarser `ReplicaState`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ReplicaStage {
    Absent,
    Restoring(RestoreId),
    CatchingUp(RestoreId),
    Serving,
    /// The replica will be dropped, once the log readers have stopped feeding it.
    Draining,
    /// The replica must be restored again, once the log readers have stopped feeding it.
    Detaching,
}

#[derive(Clone, Debug)]
pub(super) struct ReplicaEntry {
    pub(super) range: RangeId,
    pub(super) stage: ReplicaStage,
    pub(super) role: ReplicaRole,
    pub(super) demand: ReplicaDemand,
    /// False from the loss of the range's shard until its replacement has started.
    pub(super) has_shard: bool,
    /// Whether the range is needed here, but has not served since the start of the node or the loss of its shard.
    pub(super) is_recovering: bool,
}

impl ReplicaEntry {
    pub(super) fn new(range: RangeId) -> Self {
        Self {
            range,
            stage: ReplicaStage::Absent,
            role: ReplicaRole::None,
            demand: ReplicaDemand::Retain,
            has_shard: true,
            is_recovering: false,
        }
    }

    pub(super) fn state(&self) -> ReplicaState {
        match self.stage {
            ReplicaStage::Absent if !self.is_recovering => ReplicaState::Absent,
            // An absent replica that is recovering is about to be restored, and so is a detaching one.
            ReplicaStage::Absent | ReplicaStage::Restoring(_) | ReplicaStage::Detaching => ReplicaState::Restoring,
            ReplicaStage::CatchingUp(_) => ReplicaState::CatchingUp,
            ReplicaStage::Serving => ReplicaState::Serving,
            ReplicaStage::Draining => ReplicaState::Draining,
        }
    }

    /// Whether the log readers send rows to the replica.
    pub(super) fn is_fed(&self) -> bool {
        matches!(self.stage, ReplicaStage::CatchingUp(_) | ReplicaStage::Serving)
    }

    pub(super) fn is_owned(&self) -> bool {
        matches!(self.role, ReplicaRole::Owner(_) | ReplicaRole::Releasing)
    }

    pub(super) fn may_restore(&self) -> bool {
        self.stage == ReplicaStage::Absent && self.has_shard
    }

    pub(super) fn may_drain(&self) -> bool {
        let is_free = self.role == ReplicaRole::None || enabled(Mutation::OwnedRangeDrains);
        is_free && self.stage == ReplicaStage::Serving && self.demand == ReplicaDemand::Release
    }

    /// The owner's epoch, if external effects are allowed. Sinks need effects while a backlog is applied, before the
    /// replica serves.
    pub(super) fn effects(&self) -> Option<Epoch> {
        let ReplicaRole::Owner(epoch) = self.role else { return None };
        (self.is_fed() || enabled(Mutation::EffectsBeforeRestore)).then_some(epoch)
    }
}
