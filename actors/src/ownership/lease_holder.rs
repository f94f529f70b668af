//! Creates and renews a node's own lease, which grants the right to write and proves that the node is alive.
//!
//! Each *incarnation* (run of a node's process) has one lease in the object store. A *successor* is an incarnation that
//! wants to take over the holder's ranges, and *fences* the lease by marking it as ended. The lease also carries the
//! *node record*: the durable offsets of the holder's idle ranges.
//!
//! Invariant: the holder stops writing before a successor starts (trace C8). The holder trusts the lease for
//! [`LEASE_HOLDER`] (2 s) after *sending* a successful renewal. A successor waits [`LEASE_SUCCESSOR`] (3 s) after the
//! last change that it observed, and cannot observe a renewal before it was sent. Each uses its own clock. Even if the
//! holder's clock is 5 % slow and the successor's 5 % fast, the holder stops after about 2.1 s of real time, and the
//! successor acts after about 2.85 s.
//!
//! A renewal is normally a write. From format level 3 on (the cluster-wide version of stored data), it is enough to
//! read the lease and find it unchanged. A successor cannot observe such reads, so it first sets the lease's state to
//! `Asked`, and only then starts to wait. The holder's next read finds a changed lease, and so renews nothing. A holder
//! that is alive answers by writing the lease again.
//!
//! `enabled(Mutation::..)` guards a deliberate bug that only the simulator turns on. In production it is false.
//!
//! A *trace* is a failure scenario listed in `docs/internals/protocols.md`.

use featuregrid_protocol::codec;
use featuregrid_protocol::ids::Incarnation;
use featuregrid_protocol::lease::{Lease, LeaseRenewal, LeaseState};
use featuregrid_protocol::limits::{
    LEASE_HOLDER, LEASE_RENEW_EVERY, LEASE_SUCCESSOR, NODE_RECORD_BYTES_MAX, STORE_RETRY_AFTER,
};
use featuregrid_protocol::mutations::{Mutation, enabled};
use featuregrid_protocol::node_record::NodeRecord;

use super::OwnershipEffect;
use super::control::participant::{decode_or_report, encode_or_report};
use crate::ports::write::{ConditionalWrite, WriteVerdict};
use crate::ports::{
    GetOutcome, MonotonicTime, NonceGenerator, ObjectEtag, ObjectKey, PutCondition, RequestId, RequestIdAllocator,
    StoreReply, StoreRequest, StoredObject,
};

/// A loop of the data path that must report progress, even when idle.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ProgressSource {
    /// Polls the log.
    Reader,
    /// Applies rows.
    Fold,
    /// Reads or writes local storage.
    Disk,
}

/// Why an incarnation lost its lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeaseLoss {
    /// A successor fenced the lease.
    Fenced,
    /// Another process has, or had, the same incarnation.
    Foreign,
    /// The node released the lease.
    Left,
    /// Another process of the same incarnation wrote a manifest: neither can be trusted.
    DuplicateProcess,
}

/// The lease of one incarnation.
#[derive(Clone, Debug)]
pub struct LeaseHolder {
    /// The version of the lease that this node has last written to the store.
    lease: Lease,
    /// The newest node record. While this differs from the stored `lease.record`, a renewal must be a write.
    record: NodeRecord,
    /// The renewal method that the next written version declares.
    renewal: LeaseRenewal,
    requests: RequestIdAllocator,
    nonces: NonceGenerator,
    state: HolderState,
    /// For each `ProgressSource`, whether it has reported progress since the last renewal was sent.
    has_progressed: [bool; 3],
    /// When the last renewal was sent, successful or not.
    last_attempt: MonotonicTime,
    /// Whether the next write releases the lease.
    leaving: bool,
}

#[derive(Clone, Debug)]
enum HolderState {
    Creating(ConditionalWrite),
    /// The lease exists, and no foreign write has been observed.
    Held {
        etag: ObjectEtag,
        /// When the last successful renewal was sent.
        renewed: MonotonicTime,
        renewing: Option<PendingRenewal>,
    },
    /// The final state.
    Lost(LeaseLoss),
}

#[derive(Clone, Debug)]
enum PendingRenewal {
    /// A write, and the version of the lease that it stores.
    Write(ConditionalWrite, Lease),
    /// A read that is to be sent, or sent again.
    ReadDue { due: MonotonicTime },
    /// A read that is in flight.
    Read { id: RequestId, sent: MonotonicTime },
}

impl LeaseHolder {
    /// Creates the lease of a new incarnation.
    #[must_use]
    pub fn new(
        me: Incarnation,
        requests: RequestIdAllocator,
        mut nonces: NonceGenerator,
        out: &mut Vec<OwnershipEffect>,
    ) -> Self {
        let nonce = nonces.next_nonce();
        let record = NodeRecord::default();
        // The format level is not known yet.
        let renewal = LeaseRenewal::Rewrite;
        let lease =
            Lease { holder: me, sequence: 0, state: LeaseState::Active, nonce, record: record.clone(), renewal };

        let key = ObjectKey::Lease(me);
        let state = match encode_or_report(&key, &lease, out) {
            Some(body) => HolderState::Creating(ConditionalWrite::new(key, body, PutCondition::Absent)),
            // The encoding error has been reported. `LeaseLoss` has no variant for this case, so `Foreign` stands in.
            None => HolderState::Lost(LeaseLoss::Foreign),
        };
        Self {
            lease,
            record,
            renewal,
            requests,
            nonces,
            state,
            has_progressed: [false; 3],
            last_attempt: MonotonicTime::MIN,
            leaving: false,
        }
    }

    /// Continues the lease of the previous process. Used only by the deliberate bug of trace C9.
    #[must_use]
    pub fn adopt(lease: Lease, etag: ObjectEtag, requests: RequestIdAllocator, nonces: NonceGenerator) -> Self {
        let state = HolderState::Held { etag, renewed: MonotonicTime::MIN, renewing: None };
        let record = lease.record.clone();
        Self {
            renewal: lease.renewal,
            lease,
            record,
            requests,
            nonces,
            state,
            has_progressed: [true; 3],
            last_attempt: MonotonicTime::MIN,
            leaving: false,
        }
    }

    #[must_use]
    pub fn holder(&self) -> Incarnation {
        self.lease.holder
    }

    /// Whether the lease was created and has not been lost.
    #[must_use]
    pub fn is_held(&self) -> bool {
        matches!(self.state, HolderState::Held { .. })
    }

    /// Whether external effects, such as writes, are allowed at `now`. Check it immediately before each effect.
    #[must_use]
    pub fn is_valid(&self, now: MonotonicTime) -> bool {
        now < self.valid_until()
    }

    /// When the lease expires, or `MonotonicTime::MIN` if it is not held or is being released.
    #[must_use]
    pub fn valid_until(&self) -> MonotonicTime {
        let length = if enabled(Mutation::C8EqualClocks) { LEASE_SUCCESSOR } else { LEASE_HOLDER };
        match &self.state {
            HolderState::Held { renewed, .. } if !self.leaving => *renewed + length,
            _ => MonotonicTime::MIN,
        }
    }

    #[must_use]
    pub fn loss(&self) -> Option<LeaseLoss> {
        match self.state {
            HolderState::Lost(loss) => Some(loss),
            _ => None,
        }
    }

    /// When the next renewal is due, unless one is under way.
    #[must_use]
    pub fn rests_until(&self) -> Option<MonotonicTime> {
        matches!(self.state, HolderState::Held { renewing: None, .. }).then(|| self.last_attempt + LEASE_RENEW_EVERY)
    }

    /// Switches to renewal by reading, which requires format level 3. The next renewal is the last that needs a write.
    pub fn renew_by_reading(&mut self) {
        self.renewal = LeaseRenewal::Read;
    }

    /// Sets the node record for the following renewals. Returns `false` if it is too large.
    #[must_use]
    pub fn set_record(&mut self, record: NodeRecord) -> bool {
        let lease = Lease { record, renewal: self.renewal, ..self.lease.clone() };
        let fits = codec::encode(&lease).is_ok_and(|bytes| bytes.len() <= NODE_RECORD_BYTES_MAX);
        if fits {
            self.record = lease.record;
        }
        fits
    }

    /// Whether the latest node record has been stored.
    #[must_use]
    pub fn has_recorded(&self) -> bool {
        self.is_held() && self.lease.record == self.record
    }

    pub fn report_progress(&mut self, source: ProgressSource) {
        self.has_progressed[source as usize] = true;
    }

    /// Releases the lease, so that successors need not wait. Effects must have stopped and all ranges must be released.
    pub fn leave(&mut self, now: MonotonicTime, out: &mut Vec<OwnershipEffect>) {
        self.leaving = true;
        self.advance(now, out);
    }

    /// Ends the lease after a duplicate process or a later incarnation of this node was detected.
    pub fn end(&mut self, loss: LeaseLoss) {
        self.state = HolderState::Lost(loss);
    }

    /// Handles a store reply. Returns whether it belongs to a pending request.
    pub fn reply(&mut self, now: MonotonicTime, reply: &StoreReply, out: &mut Vec<OwnershipEffect>) -> bool {
        match (&mut self.state, reply) {
            // A write is pending, which creates, renews or releases the lease.
            (
                HolderState::Creating(write)
                | HolderState::Held { renewing: Some(PendingRenewal::Write(write, _)), .. },
                _,
            ) => {
                if !write.accept(now, reply) {
                    return false;
                }
                if let Some(verdict) = write.verdict().cloned() {
                    self.apply_verdict(verdict, out);
                }
            }
            // The reply answers the pending renewal by reading.
            (
                &mut HolderState::Held { renewing: Some(PendingRenewal::Read { id: awaited, sent }), .. },
                StoreReply::Get { id, outcome },
            ) if *id == awaited => self.apply_read(now, sent, outcome, out),
            _ => return false,
        }

        self.advance(now, out);
        true
    }

    /// Starts a renewal or the release if one is due, and issues the pending store request.
    pub fn advance(&mut self, now: MonotonicTime, out: &mut Vec<OwnershipEffect>) {
        self.start_renewal_or_release(now, out);
        if let Some(request) = self.poll(now) {
            self.last_attempt = now;
            out.push(OwnershipEffect::Store(request));
        }
    }

    fn start_renewal_or_release(&mut self, now: MonotonicTime, out: &mut Vec<OwnershipEffect>) {
        let HolderState::Held { renewing, .. } = &mut self.state else { return };
        // A release waits for a pending write, but replaces a pending read.
        if matches!(renewing, Some(PendingRenewal::Write(..))) {
            return;
        }
        if self.leaving {
            self.write(LeaseState::Released, out);
            return;
        }

        let is_due = renewing.is_none() && now - self.last_attempt >= LEASE_RENEW_EVERY;
        // A node with a stalled data path must not keep renewing its lease.
        let is_stalled = self.has_progressed.contains(&false);
        if !is_due || is_stalled {
            return;
        }

        self.has_progressed = [false; 3];
        let may_renew_by_reading = self.lease.renewal == LeaseRenewal::Read && self.lease.record == self.record;
        if may_renew_by_reading {
            *renewing = Some(PendingRenewal::ReadDue { due: now });
        } else {
            self.write(LeaseState::Active, out);
        }
    }

    fn poll(&mut self, now: MonotonicTime) -> Option<StoreRequest> {
        match &mut self.state {
            HolderState::Creating(write)
            | HolderState::Held { renewing: Some(PendingRenewal::Write(write, _)), .. } => {
                write.poll(now, &mut self.requests)
            }
            HolderState::Held { renewing, .. } => {
                if !matches!(renewing, Some(PendingRenewal::ReadDue { due }) if *due <= now) {
                    return None;
                }
                let id = self.requests.next_id();
                *renewing = Some(PendingRenewal::Read { id, sent: now });
                Some(StoreRequest::Get { id, key: ObjectKey::Lease(self.lease.holder), bytes: None })
            }
            HolderState::Lost(_) => None,
        }
    }

    fn write(&mut self, state: LeaseState, out: &mut Vec<OwnershipEffect>) {
        let HolderState::Held { etag, renewing, .. } = &mut self.state else { return };
        let sequence = self.lease.sequence + 1;
        let nonce = self.nonces.next_nonce();
        let record = self.record.clone();
        let next = Lease { holder: self.lease.holder, sequence, state, nonce, record, renewal: self.renewal };

        let key = ObjectKey::Lease(next.holder);
        if let Some(body) = encode_or_report(&key, &next, out) {
            let write = ConditionalWrite::new(key, body, PutCondition::Matches(etag.clone()));
            *renewing = Some(PendingRenewal::Write(write, next));
        }
    }

    /// Completes a renewal by reading. An unchanged lease counts as renewed at the time when the read was `sent`.
    fn apply_read(
        &mut self,
        now: MonotonicTime,
        sent: MonotonicTime,
        outcome: &GetOutcome,
        out: &mut Vec<OwnershipEffect>,
    ) {
        let HolderState::Held { etag, renewed, renewing } = &mut self.state else { return };
        *renewing = None;
        match outcome {
            GetOutcome::Found(object) if object.etag == *etag => *renewed = sent,
            GetOutcome::Found(object) => self.on_foreign_version(Some(object), out),
            GetOutcome::Absent => self.on_foreign_version(None, out),
            GetOutcome::Unavailable => *renewing = Some(PendingRenewal::ReadDue { due: now + STORE_RETRY_AFTER }),
        }
    }

    /// Completes a write. `WriteVerdict::Lost` means that its condition failed, because another process wrote first.
    fn apply_verdict(&mut self, verdict: WriteVerdict, out: &mut Vec<OwnershipEffect>) {
        let (etag, sent) = match verdict {
            WriteVerdict::Done { etag, sent } => (etag, sent),
            WriteVerdict::Lost { found } => return self.on_foreign_version(found.as_ref(), out),
        };

        if let HolderState::Held { renewing: Some(PendingRenewal::Write(_, written)), .. } = &self.state {
            self.lease = written.clone();
        }
        self.state = match self.lease.state {
            LeaseState::Released => HolderState::Lost(LeaseLoss::Left),
            _ => HolderState::Held { etag, renewed: sent, renewing: None },
        };
    }

    /// Handles a version of the lease that another process wrote. A node that suspects this one writes `Asked`, which
    /// the holder answers by rewriting the lease. Any other foreign version ends the lease.
    fn on_foreign_version(&mut self, object: Option<&StoredObject>, out: &mut Vec<OwnershipEffect>) {
        let key = ObjectKey::Lease(self.lease.holder);
        let state = object.and_then(|object| decode_or_report::<Lease>(&key, object, out)).map(|lease| lease.state);
        let is_asked = state == Some(LeaseState::Asked)
            || (state == Some(LeaseState::Fenced) && enabled(Mutation::C10AnswersFence));

        if is_asked
            && let Some(object) = object
            && let HolderState::Held { etag, renewing, .. } = &mut self.state
        {
            *renewing = None;
            if enabled(Mutation::C11IgnoresQuestion) {
                return;
            }
            // The answer must replace exactly the version that asks.
            etag.clone_from(&object.etag);
            out.push(OwnershipEffect::Asked);
            self.write(if self.leaving { LeaseState::Released } else { LeaseState::Active }, out);
            return;
        }

        let loss = if state == Some(LeaseState::Fenced) { LeaseLoss::Fenced } else { LeaseLoss::Foreign };
        self.state = HolderState::Lost(loss);
    }
}

#[cfg(test)]
mod tests;
