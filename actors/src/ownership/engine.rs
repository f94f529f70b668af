//! The ownership engine runs protocols B and C for one node: it starts an incarnation, renews its lease, follows the
//! control log, and claims, commits and transfers ranges. It only sequences the state machines that implement these
//! steps.
//!
//! The caller invokes an input method with its monotonic time, executes the returned [`Effect`]s in order, and calls
//! [`Steward::tick`] at least every 50 ms. Each effect is returned once, and late replies are dropped by their id.
//!
//! Parts: `start` (boot sequence), `turn` (input dispatch), `standing`, `holdings`, `effect` and `message`.

mod holdings;
mod standing;
mod start;
mod turn;

use std::collections::BTreeMap;

use featuregrid_protocol::control::ControlChange;
use featuregrid_protocol::ids::{ControlIndex, Incarnation, NodeId, Offset, PartitionId};
use featuregrid_protocol::manifest::Manifest;
use featuregrid_protocol::position::OffsetVector;
use featuregrid_protocol::range::{RangeId, RangeSet};
pub use standing::StandError;
pub use start::{Achieved, Birth, Step};
use thiserror::Error;

use super::control::{Coordinator, Participant};
use super::garbage::{Collector, Pace};
use super::{Effect, Message};
use crate::ownership::{
    Cleared, CommitError, Lapse, LeaseHolder, MoveError, Progress, Restore, Role, Snapshot, Takeover, Tenure,
};
use crate::ports::gather::Gather;
use crate::ports::{Monotonic, Nonces, Requests, StoreReply};

/// A range's state machine has this id plus the range index; all other machines are numbered from [`LANES`] on.
const RANGE_LANES: u32 = 1 << 16;
/// See [`RANGE_LANES`].
const LANES: u32 = 1 << 17;

/// Why a proposal was refused. Nothing changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum ProposeError {
    #[error("this node is not running; propose again when it is, or at another node")]
    NotRunning,
    #[error("this node is still working on another proposal; wait until it is done, or withdraw it")]
    Busy,
}

/// The engine of one incarnation. The next incarnation needs a new engine with a new seed.
#[derive(Clone, Debug)]
pub struct Steward {
    node: NodeId,
    life: u64,
    nonces: Nonces,
    lanes: u32,
    genesis: Option<ControlChange>,
    step: Step,
    achieved: Achieved,
    /// The pending read of the leases of earlier incarnations.
    births: Option<(Gather, Requests)>,
    /// Earlier incarnations to fence once this one is running.
    predecessors: Vec<Incarnation>,
    lease: Option<LeaseHolder>,
    participant: Option<Participant>,
    proposal: Option<Proposed>,
    coordinator: Option<Coordinator>,
    /// By index; empty until genesis is known.
    tenures: Vec<Tenure>,
    v0: OffsetVector,
    takeovers: BTreeMap<Incarnation, Takeover>,
    /// Grows by one entry per completed takeover.
    cleared: Cleared,
    /// The idle ranges that the pending node record advances.
    standing: Option<Vec<RangeId>>,
    restores: BTreeMap<RangeId, Restore>,
    pace: Pace,
    /// Created once the incarnation is running.
    collector: Option<Collector>,
    ended: Option<Lapse>,
    /// The effects of a call that returned an error; the next call returns them.
    owed: Vec<Effect>,
}

#[derive(Clone, Debug)]
struct Proposed {
    change: ControlChange,
    /// The active entry that the change is based on.
    after: ControlIndex,
    overridden: bool,
    due: Monotonic,
}

impl Steward {
    /// Starts an incarnation of `node`. `seed` must be random; nonces and request ids derive from it. `genesis`
    /// initializes the cluster if the control log is empty.
    #[must_use]
    pub fn new(node: NodeId, seed: u64, genesis: Option<ControlChange>) -> Self {
        let mut steward = Self {
            node,
            life: seed,
            nonces: Nonces::new(seed),
            lanes: LANES,
            genesis,
            step: Step::FindBoot,
            achieved: Achieved::default(),
            births: None,
            predecessors: Vec::new(),
            lease: None,
            participant: None,
            proposal: None,
            coordinator: None,
            tenures: Vec::new(),
            v0: OffsetVector::default(),
            takeovers: BTreeMap::new(),
            cleared: Cleared::new(),
            standing: None,
            restores: BTreeMap::new(),
            pace: Pace::default(),
            collector: None,
            ended: None,
            owed: Vec::new(),
        };
        steward.find_boot();
        steward
    }

    #[must_use]
    pub fn collecting(mut self, pace: Pace) -> Self {
        self.pace = pace;
        self
    }

    // Queries.

    /// The incarnation, once it is leased.
    #[must_use]
    pub fn incarnation(&self) -> Option<Incarnation> {
        self.lease.as_ref().filter(|_| self.step > Step::Lease).map(LeaseHolder::holder)
    }

    #[must_use]
    pub fn step(&self) -> Step {
        self.step
    }

    /// Whether the node may send, apply and claim: it has booted and has not lost its lease.
    #[must_use]
    pub fn is_running(&self) -> bool {
        self.step == Step::Running && self.ended.is_none()
    }

    /// Why the lease was lost, if it was.
    #[must_use]
    pub fn ended(&self) -> Option<Lapse> {
        self.ended
    }

    /// Whether the lease is valid at `now`.
    #[must_use]
    pub fn is_leased(&self, now: Monotonic) -> bool {
        self.ended.is_none() && self.lease.as_ref().is_some_and(|lease| lease.is_valid(now))
    }

    /// Whether effects for this range are allowed at `now`. Check it immediately before each effect.
    #[must_use]
    pub fn may_have_effects(&self, now: Monotonic, range: RangeId) -> bool {
        self.is_running() && self.is_leased(now) && self.tenure(range).is_some_and(Tenure::may_act)
    }

    #[must_use]
    pub fn role(&self, range: RangeId) -> Role {
        self.tenure(range).filter(|_| self.is_running()).map_or(Role::None, Tenure::role)
    }

    /// The manifest of an owned range. Its positions include advances by the node record.
    #[must_use]
    pub fn manifest(&self, range: RangeId) -> Option<&Manifest> {
        self.tenure(range)?.manifest()
    }

    /// The node that a range was transferred to, as a hint for reads.
    #[must_use]
    pub fn hint(&self, range: RangeId) -> Option<Incarnation> {
        self.tenure(range)?.hint()
    }

    #[must_use]
    pub fn tenure(&self, range: RangeId) -> Option<&Tenure> {
        self.tenures.get(range.index()).filter(|_| self.tenures.len() == 1 << range.bits)
    }

    /// All ranges of the cluster; empty until genesis is known.
    #[must_use]
    pub fn ranges(&self) -> Vec<RangeId> {
        if self.tenures.is_empty() { Vec::new() } else { RangeId::split_evenly(self.tenures.len() as u32) }
    }

    /// The next offset this node may reach by sending or applying; `None` without a hold.
    #[must_use]
    pub fn limit(&self, partition: PartitionId) -> Option<Offset> {
        self.participant.as_ref().and_then(|participant| participant.limit(partition))
    }

    /// The undecided entry that holds this node.
    #[must_use]
    pub fn held_by(&self) -> Option<ControlIndex> {
        self.participant.as_ref().and_then(Participant::held_by)
    }

    // Inputs.

    pub fn tick(&mut self, now: Monotonic) -> Vec<Effect> {
        self.turn(now, |_, _| {})
    }

    pub fn reply(&mut self, now: Monotonic, reply: &StoreReply) -> Vec<Effect> {
        self.turn(now, |steward, out| {
            if reply.id().life == steward.life {
                steward.route(now, reply, out);
            }
        })
    }

    pub fn receive(&mut self, now: Monotonic, from: Incarnation, message: &Message) -> Vec<Effect> {
        self.turn(now, |steward, out| steward.take(now, from, message, out))
    }

    /// Records progress of a data path loop. The lease is renewed only if all three report.
    pub fn progressed(&mut self, what: Progress) {
        if let Some(lease) = &mut self.lease {
            lease.progressed(what);
        }
    }

    /// Confirms [`Effect::Restore`]: all state built without a lease has been dropped.
    pub fn restored(&mut self, now: Monotonic) -> Vec<Effect> {
        self.turn(now, |steward, _| steward.achieved.restored = true)
    }

    /// Confirms [`Effect::Hold`]: nothing is sent or applied past these next offsets.
    pub fn held(&mut self, now: Monotonic, index: ControlIndex, frontier: OffsetVector) -> Vec<Effect> {
        self.turn(now, |steward, out| {
            if let Some(participant) = &mut steward.participant {
                participant.held(now, index, frontier, out);
            }
        })
    }

    /// A frame or a reply named a control index this node does not know.
    pub fn saw_index(&mut self, now: Monotonic, index: ControlIndex) -> Vec<Effect> {
        self.turn(now, |steward, out| {
            if let Some(participant) = &mut steward.participant {
                participant.hint(now, index, out);
            }
        })
    }

    /// Proposes a change and retries until it is activated, withdrawn or superseded. A change is valid only for the
    /// definitions that it is based on.
    pub fn propose(
        &mut self,
        now: Monotonic,
        change: ControlChange,
        overridden: bool,
    ) -> Result<Vec<Effect>, ProposeError> {
        if !self.is_running() {
            return Err(ProposeError::NotRunning);
        }
        if self.proposal.is_some() {
            return Err(ProposeError::Busy);
        }
        self.proposal = Some(Proposed { change, after: self.index(), overridden, due: now });
        Ok(self.tick(now))
    }

    /// Stops retrying the proposal. An attempt in progress still runs to its end.
    pub fn withdraw(&mut self) {
        self.proposal = None;
    }

    /// Sets the ranges that placement assigns to this node. Ranges with a live owner arrive only by transfer.
    pub fn wish(&mut self, now: Monotonic, ranges: &RangeSet) -> Vec<Effect> {
        let all = self.ranges();
        self.turn(now, |steward, _| {
            for (tenure, range) in steward.tenures.iter_mut().zip(all) {
                tenure.wish(ranges.contains(range));
            }
        })
    }

    /// Sets the next offsets of a local replica. Must be called at least during a transfer.
    pub fn applied(&mut self, range: RangeId, v: OffsetVector) {
        if let Some(tenure) = self.tenure_mut(range) {
            tenure.applied(v);
        }
    }

    /// Starts the transfer of an owned range.
    pub fn give(&mut self, now: Monotonic, range: RangeId, to: Incarnation) -> Result<Vec<Effect>, MoveError> {
        let mut result = Err(MoveError::NotOwner(range));
        let effects = self.turn(now, |steward, out| {
            if steward.is_running() {
                let given = steward.with(now, range, |tenure, with| tenure.give(with, to, out));
                result = given.unwrap_or(Err(MoveError::NotOwner(range)));
            }
        });
        self.unless_refused(result, effects)
    }

    /// Commits a snapshot of an owned range.
    pub fn commit(&mut self, now: Monotonic, range: RangeId, snapshot: Snapshot) -> Result<Vec<Effect>, CommitError> {
        self.commit_by(now, range, |tenure, with, out| tenure.commit(with, snapshot, out))
    }

    /// Responds to [`Effect::StopEffects`] with the final snapshot, from which the transfer target continues.
    pub fn cut(&mut self, now: Monotonic, range: RangeId, snapshot: Snapshot) -> Result<Vec<Effect>, CommitError> {
        self.commit_by(now, range, |tenure, with, out| tenure.cut(with, snapshot, out))
    }

    /// Reads the newest durable state of a range; answered by [`Effect::Restored`].
    pub fn restore(&mut self, now: Monotonic, range: RangeId) -> Vec<Effect> {
        self.turn(now, |steward, _| {
            let requests = steward.lane();
            let manifest = steward.manifest(range).cloned();
            steward.restores.insert(range, Restore::new(range, requests, manifest));
        })
    }

    /// Starts polling the lease of a suspected incarnation, which shortens a later takeover.
    pub fn suspect(&mut self, now: Monotonic, life: Incarnation) -> Vec<Effect> {
        self.turn(now, |steward, _| {
            steward.takeover(now, life);
        })
    }

    /// Fences a failed incarnation and waits for its lease to expire. Repeat the call while the failure detector
    /// reports it as down.
    pub fn down(&mut self, now: Monotonic, life: Incarnation) -> Vec<Effect> {
        self.turn(now, |steward, _| {
            if let Some(takeover) = steward.takeover(now, life) {
                takeover.down(now);
            }
        })
    }

    /// Releases the lease. All ranges must have been transferred; the engine does nothing afterwards.
    pub fn leave(&mut self, now: Monotonic) -> Vec<Effect> {
        self.turn(now, |steward, out| {
            if let Some(lease) = &mut steward.lease {
                lease.leave(now, out);
            }
        })
    }
}

#[cfg(test)]
mod tests;
