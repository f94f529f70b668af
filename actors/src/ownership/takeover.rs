//! Makes sure that a failed process has stopped, so that its key ranges can be claimed.
//!
//! Each run of a node's process, an *incarnation*, may act only while it renews its *lease*, an object in the store.
//! The failed incarnation is the *victim*, and the node that takes over is the *successor*. The successor *fences* the
//! lease by overwriting it with the state FENCED, which prevents further renewals. Then the successor waits until the
//! last renewal has expired.
//!
//! A node that gossip reports as down is not fenced while it renews its lease; otherwise the two sides of a network
//! partition would fence each other. A node fences only its own earlier incarnations immediately.
//!
//! A holder renews its lease in one of two ways: by rewriting it, or by reading it and finding it unchanged. Renewals
//! by reading leave no sign. So the successor writes the state ASKED as a *question*, and fences the lease unless the
//! holder answers by writing ACTIVE.
//!
//! A holder trusts a renewal for `LEASE_HOLDER` (2 s), and a successor waits for the longer `LEASE_SUCCESSOR` (3 s). A
//! takeover from a dead holder therefore runs like this:
//!
//! ```text
//!         renewal by rewriting                   renewal by reading
//! 0 s     the last version is first seen         ASKED is written
//! 1.2 s   no change (LEASE_STALE_AFTER): fence
//! 2 s                                            no answer: fence
//! 3 s     complete                               complete
//! ```
//!
//! Invariant: once [`LeaseTakeover::is_complete`], the victim has stopped all effects and can never renew its lease.
//! The victim's last renewal was sent before a version that was first observed at least [`LEASE_SUCCESSOR`] ago.
//!
//! `enabled(Mutation::..)` guards a deliberate bug that only the simulator turns on. In production it is false.
//!
//! A *trace* is a failure scenario listed in `docs/internals/protocols.md`.

use std::collections::BTreeMap;

use featuregrid_protocol::ids::{Incarnation, Nonce};
use featuregrid_protocol::lease::{Lease, LeaseRenewal, LeaseState};
use featuregrid_protocol::limits::{LEASE_HOLDER, LEASE_STALE_AFTER, LEASE_SUCCESSOR, RECONCILE_EVERY};
use featuregrid_protocol::mutations::{Mutation, enabled};
use featuregrid_protocol::node_record::NodeRecord;

use super::control::participant::{decode_or_report, encode_or_report};
use super::{LeaseObserver, OwnershipEffect};
use crate::ports::write::{ConditionalWrite, WriteVerdict};
use crate::ports::{
    GetOutcome, MonotonicTime, NonceGenerator, ObjectKey, PutCondition, RequestId, RequestIdAllocator, StoreReply,
    StoreRequest, StoredObject,
};

/// Incarnations that are known to have stopped, each with the final *node record* of its lease. The record has the
/// offsets reached by those ranges that got no rows since their last snapshot.
pub type FencedNodes = BTreeMap<Incarnation, NodeRecord>;

/// The takeover of one incarnation.
#[derive(Clone, Debug)]
pub struct LeaseTakeover {
    victim: Incarnation,
    requests: RequestIdAllocator,
    nonces: NonceGenerator,
    /// Measures for how long the lease has had its current version.
    observer: LeaseObserver,
    /// The node record in the last observed version of the victim's lease.
    record: Option<NodeRecord>,
    /// Identifies the open question, if the last observed version is ASKED. Every write has a random number, its
    /// *nonce*. A fence over a question repeats the question's nonce. Another successor that saw the question can thus
    /// tell that no answer came in between, and need not restart its wait.
    question: Option<Nonce>,
    /// When the victim was last suspected.
    suspected: MonotonicTime,
    /// When the victim was last reported as down, or `MonotonicTime::MIN` if never.
    down: MonotonicTime,
    /// Whether the node has a newer incarnation; the victim is then fenced even if it is alive.
    is_replaced: bool,
    phase: TakeoverPhase,
}

#[derive(Clone, Debug)]
enum TakeoverPhase {
    /// Polls the lease while the victim is only suspected.
    Polling { reading: Option<RequestId>, due: MonotonicTime },
    /// Writes ASKED with this nonce over the version seen last.
    Asking(ConditionalWrite, Nonce),
    /// Writes FENCED over the version seen last.
    Fencing {
        write: ConditionalWrite,
        /// Whether the victim can renew the lease without leaving a sign, until the write lands.
        may_renew_unseen: bool,
    },
    /// The lease is fenced but may not have expired yet.
    Waiting,
    /// The victim has stopped.
    Complete,
    /// The lease was renewed before the fence.
    Alive,
}

impl LeaseTakeover {
    /// Starts polling the lease of a suspected incarnation. An early start shortens the later wait.
    #[must_use]
    pub fn new(victim: Incarnation, requests: RequestIdAllocator, nonces: NonceGenerator) -> Self {
        let phase = TakeoverPhase::Polling { reading: None, due: MonotonicTime::MIN };
        let observer = LeaseObserver::default();
        let suspected = MonotonicTime::MIN;
        Self {
            victim,
            requests,
            nonces,
            observer,
            record: None,
            question: None,
            suspected,
            down: MonotonicTime::MIN,
            is_replaced: false,
            phase,
        }
    }

    /// Renews the suspicion, which keeps the polling active.
    pub fn suspected(&mut self, now: MonotonicTime) {
        self.suspected = now;
    }

    /// Whether the takeover is only polling and the suspicion has not been renewed for [`LEASE_SUCCESSOR`].
    #[must_use]
    pub fn is_idle(&self, now: MonotonicTime) -> bool {
        matches!(self.phase, TakeoverPhase::Polling { .. })
            && !self.is_down(now)
            && now - self.suspected > LEASE_SUCCESSOR
    }

    /// Whether the victim must be fenced. Old reports are ignored, because it may have recovered.
    fn is_down(&self, now: MonotonicTime) -> bool {
        self.is_replaced || (self.down > MonotonicTime::MIN && now - self.down <= LEASE_STALE_AFTER)
    }

    /// Records that the failure detector reports the victim as down. Repeat the call while it does.
    pub fn down(&mut self, now: MonotonicTime) {
        self.down = now;
        // Poll immediately if the lease has not been read yet.
        if let (TakeoverPhase::Polling { due, .. }, None) = (&mut self.phase, self.observer.last()) {
            *due = MonotonicTime::MIN;
        }
    }

    /// Records that the node has a newer incarnation, so the victim is fenced even if it is alive.
    pub fn replaced(&mut self, now: MonotonicTime) {
        self.is_replaced = true;
        self.down(now);
    }

    /// Whether the victim has stopped, so that its ranges may be claimed.
    #[must_use]
    pub fn is_complete(&self) -> bool {
        matches!(self.phase, TakeoverPhase::Complete)
    }

    /// The positions of the victim's idle ranges; final once the takeover is complete.
    #[must_use]
    pub fn record(&self) -> NodeRecord {
        self.record.clone().unwrap_or_default()
    }

    /// Whether a renewal won against the fence. The takeover is cancelled until the victim is reported as down again.
    #[must_use]
    pub fn is_alive(&self) -> bool {
        matches!(self.phase, TakeoverPhase::Alive)
    }

    /// Handles a store reply. Returns whether it belongs to a pending request.
    pub fn reply(&mut self, now: MonotonicTime, reply: &StoreReply, out: &mut Vec<OwnershipEffect>) -> bool {
        let awaited = match (&mut self.phase, reply) {
            (TakeoverPhase::Polling { reading, .. }, StoreReply::Get { id, outcome }) if *reading == Some(*id) => {
                *reading = None;
                match outcome {
                    GetOutcome::Found(object) => self.on_lease(now, object, out),
                    GetOutcome::Absent => self.fence_if_down(now, None, out),
                    GetOutcome::Unavailable => {}
                }
                true
            }
            (TakeoverPhase::Asking(write, _) | TakeoverPhase::Fencing { write, .. }, _) => write.accept(now, reply),
            _ => false,
        };
        if awaited {
            self.advance(now, out);
        }
        awaited
    }

    /// Applies the result of a finished write, completes the takeover if the wait is over, and issues due requests.
    pub fn advance(&mut self, now: MonotonicTime, out: &mut Vec<OwnershipEffect>) {
        if let TakeoverPhase::Asking(write, _) | TakeoverPhase::Fencing { write, .. } = &self.phase
            && let Some(verdict) = write.verdict().cloned()
        {
            self.on_verdict(now, verdict, out);
        }
        if matches!(self.phase, TakeoverPhase::Waiting)
            && (self.observer.has_expired(now) || enabled(Mutation::ClaimWithoutWaiting))
        {
            self.phase = TakeoverPhase::Complete;
        }

        match &mut self.phase {
            TakeoverPhase::Polling { reading: reading @ None, due } if *due <= now => {
                let id = self.requests.next_id();
                *reading = Some(id);
                *due = now + RECONCILE_EVERY;
                out.push(OwnershipEffect::Store(StoreRequest::Get {
                    id,
                    key: ObjectKey::Lease(self.victim),
                    bytes: None,
                }));
            }
            TakeoverPhase::Asking(write, _) | TakeoverPhase::Fencing { write, .. } => {
                out.extend(write.poll(now, &mut self.requests).map(OwnershipEffect::Store))
            }
            _ => {}
        }
    }

    /// Decides the next step after a poll has returned the victim's lease.
    fn on_lease(&mut self, now: MonotonicTime, object: &StoredObject, out: &mut Vec<OwnershipEffect>) {
        let is_first_read = self.observer.last().is_none();
        let Some(lease) = self.observe(now, object, out) else { return };

        let is_unchanged_for = |span| self.observer.is_unchanged_for(now, span);
        match lease.state {
            LeaseState::Fenced => self.phase = TakeoverPhase::Waiting,
            // A holder stops before it releases its lease.
            LeaseState::Released => self.phase = TakeoverPhase::Complete,
            LeaseState::Asked => {
                let is_unanswered = is_unchanged_for(LEASE_HOLDER);
                if self.is_replaced || is_unanswered {
                    self.fence_if_down(now, Some((lease, object)), out);
                }
            }
            LeaseState::Active => {
                let is_stale = is_unchanged_for(LEASE_STALE_AFTER);
                // A stale lease proves nothing if its renewals are invisible, so such a holder is asked first.
                let renews_unseen = is_renewed_by_reading(&lease);
                if self.is_replaced || (is_stale && !renews_unseen) {
                    self.fence_if_down(now, Some((lease, object)), out);
                } else if renews_unseen && (is_first_read || is_stale) {
                    self.ask(lease, object, out);
                }
            }
        }
    }

    /// Decodes and records a stored version of the lease. A new version normally restarts the wait for its expiry.
    fn observe(&mut self, now: MonotonicTime, object: &StoredObject, out: &mut Vec<OwnershipEffect>) -> Option<Lease> {
        let lease: Lease = decode_or_report(&ObjectKey::Lease(self.victim), object, out)?;
        // The victim cannot have renewed since a question that it never answered, so the wait counts from that
        // question.
        let fences_known_question = lease.state == LeaseState::Fenced && self.question == Some(lease.nonce);
        if !fences_known_question {
            self.observer.observe(now, &object.etag);
        }
        self.question = (lease.state == LeaseState::Asked).then_some(lease.nonce);
        self.update_record(lease.record.clone());
        Some(lease)
    }

    fn ask(&mut self, lease: Lease, object: &StoredObject, out: &mut Vec<OwnershipEffect>) {
        let nonce = self.nonces.next_nonce();
        let key = ObjectKey::Lease(self.victim);
        if let Some(body) = encode_or_report(&key, &Lease { state: LeaseState::Asked, nonce, ..lease }, out) {
            let write = ConditionalWrite::new(key, body, PutCondition::Matches(object.etag.clone()));
            self.phase = TakeoverPhase::Asking(write, nonce);
        }
    }

    /// Starts to write FENCED over `found`, or to create a fenced lease if there is none. Does nothing while the victim
    /// is only suspected.
    fn fence_if_down(
        &mut self,
        now: MonotonicTime,
        found: Option<(Lease, &StoredObject)>,
        out: &mut Vec<OwnershipEffect>,
    ) {
        if !self.is_down(now) {
            return;
        }

        let (sequence, renewal, condition) = match &found {
            Some((lease, object)) => (lease.sequence, lease.renewal, PutCondition::Matches(object.etag.clone())),
            None => (0, LeaseRenewal::Rewrite, PutCondition::Absent),
        };
        let may_renew_unseen = match &found {
            Some((lease, _)) => lease.state == LeaseState::Active && is_renewed_by_reading(lease),
            // Without a lease, nothing shows when the victim last renewed, so the wait must count from the fence.
            None => true,
        };

        let nonce = self.question.unwrap_or_else(|| self.nonces.next_nonce());
        let record = self.record();
        let lease = Lease { holder: self.victim, sequence, state: LeaseState::Fenced, nonce, record, renewal };
        let key = ObjectKey::Lease(self.victim);
        if let Some(body) = encode_or_report(&key, &lease, out) {
            self.phase =
                TakeoverPhase::Fencing { write: ConditionalWrite::new(key, body, condition), may_renew_unseen };
        }
    }

    fn on_verdict(&mut self, now: MonotonicTime, verdict: WriteVerdict, out: &mut Vec<OwnershipEffect>) {
        let polling = TakeoverPhase::Polling { reading: None, due: now + RECONCILE_EVERY };
        self.phase = match (verdict, &self.phase) {
            (WriteVerdict::Done { etag, .. }, &TakeoverPhase::Asking(_, nonce)) => {
                self.observer.observe(now, &etag);
                self.question = Some(nonce);
                polling
            }
            // The fence is written. The wait restarts if the victim could renew until now, and otherwise counts from
            // the version before the fence.
            (WriteVerdict::Done { etag, .. }, phase) => {
                if matches!(phase, TakeoverPhase::Fencing { may_renew_unseen: true, .. }) {
                    self.observer.observe(now, &etag);
                }
                TakeoverPhase::Waiting
            }
            // Another write came first, and the stored state decides what follows.
            (WriteVerdict::Lost { found }, phase) => {
                let was_asking = matches!(phase, TakeoverPhase::Asking(..));
                match found.and_then(|object| self.observe(now, &object, out)).map(|lease| lease.state) {
                    Some(LeaseState::Fenced) => TakeoverPhase::Waiting,
                    Some(LeaseState::Released) => TakeoverPhase::Complete,
                    Some(LeaseState::Asked) => polling,
                    // A lost question only resumes the polling, whereas a lost fence cancels the takeover.
                    Some(LeaseState::Active) | None if was_asking => polling,
                    Some(LeaseState::Active) | None => TakeoverPhase::Alive,
                }
            }
        };
    }

    /// Keeps the latest record, because the victim may advance its ranges until it is fenced (trace C5).
    fn update_record(&mut self, record: NodeRecord) {
        if self.record.is_none() || !enabled(Mutation::C5RecordOutsideFence) {
            self.record = Some(record);
        }
    }
}

/// Whether the holder renews by reading. The lease itself tells, because a successor may not know the format level yet
/// (trace C12).
fn is_renewed_by_reading(lease: &Lease) -> bool {
    lease.renewal == LeaseRenewal::Read && !enabled(Mutation::C12RulesOfOwnLevel)
}

#[cfg(test)]
mod tests;
