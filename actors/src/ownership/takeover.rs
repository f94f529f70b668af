//! Fences the lease of a failed incarnation and waits until it has expired. Its ranges can then be claimed.
//!
//! A node that gossip reports as down is not fenced while it renews its lease; otherwise the two sides of a network
//! partition would fence each other. A node fences only its own earlier incarnations immediately.
//!
//! Invariant: once [`Takeover::is_cleared`], the victim has stopped all effects and can never renew its lease. The
//! fenced version is the last that it wrote, and was first observed at least [`LEASE_SUCCESSOR`] ago.

use std::collections::BTreeMap;

use featuregrid_protocol::ids::Incarnation;
use featuregrid_protocol::lease::{Lease, LeaseState};
use featuregrid_protocol::limits::{LEASE_STALE_AFTER, LEASE_SUCCESSOR, RECONCILE_EVERY};
use featuregrid_protocol::mutations::{Plant, enabled};
use featuregrid_protocol::node_record::NodeRecord;

use super::control::participant::{decoded, encoded};
use super::{Effect, Observer};
use crate::ports::write::{Verdict, Write};
use crate::ports::{
    GetOutcome, Key, Monotonic, Nonces, Object, PutCondition, RequestId, Requests, StoreReply, StoreRequest,
};

/// Incarnations that are known to have stopped, each with the final node record of its lease.
pub type Cleared = BTreeMap<Incarnation, NodeRecord>;

/// The takeover of one incarnation.
#[derive(Clone, Debug)]
pub struct Takeover {
    victim: Incarnation,
    requests: Requests,
    nonces: Nonces,
    observer: Observer,
    /// The node record in the last observed version of the victim's lease.
    record: Option<NodeRecord>,
    /// When the victim was last suspected.
    suspected: Monotonic,
    /// When the victim was last reported as down.
    down: Monotonic,
    /// Whether the node has a newer incarnation; the victim is then fenced even if it is alive.
    is_replaced: bool,
    phase: Phase,
}

#[derive(Clone, Debug)]
enum Phase {
    /// Polls the lease while the victim is only suspected.
    Looking { reading: Option<RequestId>, due: Monotonic },
    /// Writes FENCED over the version seen last.
    Fencing(Write),
    /// The lease is fenced but may not have expired yet.
    Waiting,
    /// The victim has stopped.
    Cleared,
    /// The lease was renewed before the fence.
    Alive,
}

impl Takeover {
    /// Starts polling the lease of a suspected incarnation. An early start shortens the later wait.
    #[must_use]
    pub fn new(victim: Incarnation, requests: Requests, nonces: Nonces) -> Self {
        let phase = Phase::Looking { reading: None, due: Monotonic::MIN };
        let observer = Observer::default();
        let suspected = Monotonic::MIN;
        Self {
            victim,
            requests,
            nonces,
            observer,
            record: None,
            suspected,
            down: Monotonic::MIN,
            is_replaced: false,
            phase,
        }
    }

    /// Renews the suspicion, which keeps the polling active.
    pub fn suspected(&mut self, now: Monotonic) {
        self.suspected = now;
    }

    /// Whether it is only polling and the suspicion has not been renewed for [`LEASE_SUCCESSOR`].
    #[must_use]
    pub fn is_idle(&self, now: Monotonic) -> bool {
        matches!(self.phase, Phase::Looking { .. }) && !self.is_down(now) && now - self.suspected > LEASE_SUCCESSOR
    }

    /// Whether the victim must be fenced. Old reports are ignored, because it may have recovered.
    fn is_down(&self, now: Monotonic) -> bool {
        self.is_replaced || (self.down > Monotonic::MIN && now - self.down <= LEASE_STALE_AFTER)
    }

    /// Records that the failure detector reports the victim as down. Repeat the call while it does.
    pub fn down(&mut self, now: Monotonic) {
        self.down = now;
        if let (Phase::Looking { due, .. }, None) = (&mut self.phase, self.observer.last()) {
            *due = Monotonic::MIN;
        }
    }

    /// Records that the node has a newer incarnation, so the victim is fenced even if it is alive.
    pub fn replaced(&mut self, now: Monotonic) {
        self.is_replaced = true;
        self.down(now);
    }

    /// Whether its ranges may be claimed.
    #[must_use]
    pub fn is_cleared(&self) -> bool {
        matches!(self.phase, Phase::Cleared)
    }

    /// The positions of the victim's idle ranges; final once the takeover is complete.
    #[must_use]
    pub fn record(&self) -> NodeRecord {
        self.record.clone().unwrap_or_default()
    }

    /// Whether a renewal won against the fence. The takeover is cancelled until the victim is reported as down again.
    #[must_use]
    pub fn is_alive(&self) -> bool {
        matches!(self.phase, Phase::Alive)
    }

    /// Handles a store reply. Returns whether it belongs to a pending request.
    pub fn reply(&mut self, now: Monotonic, reply: &StoreReply, out: &mut Vec<Effect>) -> bool {
        let awaited = match (&mut self.phase, reply) {
            (Phase::Looking { reading, .. }, StoreReply::Get { id, outcome }) if *reading == Some(*id) => {
                *reading = None;
                match outcome {
                    GetOutcome::Found(object) => self.saw(now, object, out),
                    GetOutcome::Absent => self.fence(now, PutCondition::Absent, 0, out),
                    GetOutcome::Unavailable => {}
                }
                true
            }
            (Phase::Fencing(write), _) => write.accept(now, reply),
            _ => false,
        };
        if awaited {
            self.advance(now, out);
        }
        awaited
    }

    pub fn advance(&mut self, now: Monotonic, out: &mut Vec<Effect>) {
        if let Phase::Fencing(write) = &self.phase
            && let Some(verdict) = write.verdict().cloned()
        {
            self.fenced(now, verdict, out);
        }
        if matches!(self.phase, Phase::Waiting)
            && (self.observer.has_run_out(now) || enabled(Plant::ClaimWithoutWaiting))
        {
            self.phase = Phase::Cleared;
        }
        match &mut self.phase {
            Phase::Looking { reading: reading @ None, due } if *due <= now => {
                let id = self.requests.next_id();
                *reading = Some(id);
                *due = now + RECONCILE_EVERY;
                out.push(Effect::Store(StoreRequest::Get { id, key: Key::Lease(self.victim), bytes: None }));
            }
            Phase::Fencing(write) => out.extend(write.poll(now, &mut self.requests).map(Effect::Store)),
            _ => {}
        }
    }

    fn saw(&mut self, now: Monotonic, object: &Object, out: &mut Vec<Effect>) {
        let Some(lease) = decoded::<Lease>(&Key::Lease(self.victim), object, out) else { return };
        self.observer.observe(now, &object.etag);
        self.remember(lease.record);
        match lease.state {
            LeaseState::Active if !self.is_replaced && !self.observer.is_still(now) => {}
            LeaseState::Active => self.fence(now, PutCondition::Matches(object.etag.clone()), lease.sequence, out),
            LeaseState::Fenced => self.phase = Phase::Waiting,
            // A holder stops before it releases its lease.
            LeaseState::Released => self.phase = Phase::Cleared,
        }
    }

    fn fence(&mut self, now: Monotonic, condition: PutCondition, sequence: u64, out: &mut Vec<Effect>) {
        if !self.is_down(now) {
            return;
        }
        let holder = self.victim;
        let nonce = self.nonces.next_nonce();
        let record = self.record();
        let lease = Lease { holder, sequence, state: LeaseState::Fenced, nonce, record };
        let key = Key::Lease(self.victim);
        if let Some(body) = encoded(&key, &lease, out) {
            self.phase = Phase::Fencing(Write::new(key, body, condition));
        }
    }

    fn fenced(&mut self, now: Monotonic, verdict: Verdict, out: &mut Vec<Effect>) {
        match verdict {
            // The fence is not a renewal: the wait counts from the victim's last write.
            Verdict::Done { etag, .. } => {
                if self.observer.last().is_none() {
                    self.observer.observe(now, &etag);
                }
                self.phase = Phase::Waiting;
            }
            Verdict::Lost { found } => {
                let lease = found.and_then(|object| {
                    self.observer.observe(now, &object.etag);
                    decoded::<Lease>(&Key::Lease(self.victim), &object, out)
                });
                self.phase = match lease.as_ref().map(|lease| lease.state) {
                    Some(LeaseState::Fenced) => Phase::Waiting,
                    Some(LeaseState::Released) => Phase::Cleared,
                    Some(LeaseState::Active) | None => Phase::Alive,
                };
                lease.into_iter().for_each(|lease| self.remember(lease.record));
            }
        }
    }

    /// Keeps the latest record, because the victim may advance its ranges until it is fenced (trace C5).
    fn remember(&mut self, record: NodeRecord) {
        if self.record.is_none() || !enabled(Plant::C5RecordOutsideFence) {
            self.record = Some(record);
        }
    }
}

#[cfg(test)]
mod tests;
