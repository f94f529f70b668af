//! Creates and renews a node's own lease, which grants the right to write and proves that the node is alive.
//!
//! Invariant: the holder treats the lease as valid for [`LEASE_HOLDER`] after *sending* a successful renewal; a
//! successor waits [`LEASE_SUCCESSOR`] after the last change that it observed. Each uses its own clock. The change is
//! observed after it was sent, so with 5 % clock drift the holder stops (2.11 s) before the successor acts (2.85 s):
//! trace C8.

use featuregrid_protocol::codec;
use featuregrid_protocol::ids::Incarnation;
use featuregrid_protocol::lease::{Lease, LeaseState};
use featuregrid_protocol::limits::{LEASE_HOLDER, LEASE_RENEW_EVERY, LEASE_SUCCESSOR, NODE_RECORD_BYTES_MAX};
use featuregrid_protocol::mutations::{Mutation, enabled};
use featuregrid_protocol::node_record::NodeRecord;

use super::OwnershipEffect;
use super::control::participant::{decode_or_report, encode_or_report};
use crate::ports::write::{ConditionalWrite, WriteVerdict};
use crate::ports::{
    MonotonicTime, NonceGenerator, ObjectEtag, ObjectKey, PutCondition, RequestIdAllocator, StoreReply, StoredObject,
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
    lease: Lease,
    /// The node record for all following renewals.
    record: NodeRecord,
    requests: RequestIdAllocator,
    nonces: NonceGenerator,
    state: HolderState,
    /// The loops that reported progress since the last renewal was sent.
    fresh: [bool; 3],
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
        renewing: Option<(ConditionalWrite, Lease)>,
    },
    /// The final state.
    Lost(LeaseLoss),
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
        let lease = Lease { holder: me, sequence: 0, state: LeaseState::Active, nonce, record: record.clone() };
        let key = ObjectKey::Lease(me);
        let state = match encode_or_report(&key, &lease, out) {
            Some(body) => HolderState::Creating(ConditionalWrite::new(key, body, PutCondition::Absent)),
            None => HolderState::Lost(LeaseLoss::Foreign),
        };
        Self {
            lease,
            record,
            requests,
            nonces,
            state,
            fresh: [false; 3],
            last_attempt: MonotonicTime::MIN,
            leaving: false,
        }
    }

    /// Continues the lease of the previous process: the mutation of trace C9.
    #[must_use]
    pub fn adopt(lease: Lease, etag: ObjectEtag, requests: RequestIdAllocator, nonces: NonceGenerator) -> Self {
        let state = HolderState::Held { etag, renewed: MonotonicTime::MIN, renewing: None };
        let record = lease.record.clone();
        Self {
            lease,
            record,
            requests,
            nonces,
            state,
            fresh: [true; 3],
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

    /// Whether effects are allowed at `now`. Check it immediately before each effect.
    #[must_use]
    pub fn is_valid(&self, now: MonotonicTime) -> bool {
        now < self.valid_until()
    }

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

    /// Sets the node record for the following renewals. Returns `false` if it is too large.
    #[must_use]
    pub fn set_record(&mut self, record: NodeRecord) -> bool {
        let lease = Lease { record, ..self.lease.clone() };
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
        self.fresh[source as usize] = true;
    }

    /// Releases the lease, so that successors need not wait. Effects must have stopped and all ranges must be released.
    pub fn leave(&mut self, now: MonotonicTime, out: &mut Vec<OwnershipEffect>) {
        self.leaving = true;
        self.advance(now, out);
    }

    /// Ends the lease after a duplicate process of this incarnation was detected.
    pub fn end(&mut self, loss: LeaseLoss) {
        self.state = HolderState::Lost(loss);
    }

    /// Handles a store reply. Returns whether it belongs to a pending request.
    pub fn reply(&mut self, now: MonotonicTime, reply: &StoreReply, out: &mut Vec<OwnershipEffect>) -> bool {
        let write = match &mut self.state {
            HolderState::Creating(write) | HolderState::Held { renewing: Some((write, _)), .. } => write,
            HolderState::Held { renewing: None, .. } | HolderState::Lost(_) => return false,
        };
        if !write.accept(now, reply) {
            return false;
        }
        if let Some(verdict) = write.verdict().cloned() {
            self.apply_verdict(verdict, out);
        }
        self.advance(now, out);
        true
    }

    pub fn advance(&mut self, now: MonotonicTime, out: &mut Vec<OwnershipEffect>) {
        if matches!(self.state, HolderState::Held { renewing: None, .. }) {
            // A node with a stalled data path must not keep renewing its lease.
            if self.leaving {
                self.write(LeaseState::Released, out);
            } else if now - self.last_attempt >= LEASE_RENEW_EVERY && self.fresh == [true; 3] {
                self.write(LeaseState::Active, out);
            }
        }
        if let HolderState::Creating(write) | HolderState::Held { renewing: Some((write, _)), .. } = &mut self.state
            && let Some(request) = write.poll(now, &mut self.requests)
        {
            self.last_attempt = now;
            out.push(OwnershipEffect::Store(request));
        }
    }

    fn write(&mut self, state: LeaseState, out: &mut Vec<OwnershipEffect>) {
        let HolderState::Held { etag, renewing, .. } = &mut self.state else { return };
        let sequence = self.lease.sequence + 1;
        let nonce = self.nonces.next_nonce();
        let record = self.record.clone();
        let next = Lease { holder: self.lease.holder, sequence, state, nonce, record };
        let key = ObjectKey::Lease(next.holder);
        if let Some(body) = encode_or_report(&key, &next, out) {
            *renewing = Some((ConditionalWrite::new(key, body, PutCondition::Matches(etag.clone())), next));
            self.fresh = [false; 3];
        }
    }

    fn apply_verdict(&mut self, verdict: WriteVerdict, out: &mut Vec<OwnershipEffect>) {
        let next = match &mut self.state {
            HolderState::Held { renewing, .. } => renewing.take().map(|(_, next)| next),
            HolderState::Creating(_) | HolderState::Lost(_) => None,
        };
        self.lease = next.unwrap_or_else(|| self.lease.clone());
        self.state = match verdict {
            WriteVerdict::Done { .. } if self.lease.state == LeaseState::Released => HolderState::Lost(LeaseLoss::Left),
            WriteVerdict::Done { etag, sent } => HolderState::Held { etag, renewed: sent, renewing: None },
            WriteVerdict::Lost { found } => HolderState::Lost(self.classify_loss(found.as_ref(), out)),
        };
    }

    fn classify_loss(&self, found: Option<&StoredObject>, out: &mut Vec<OwnershipEffect>) -> LeaseLoss {
        let found: Option<Lease> =
            found.and_then(|object| decode_or_report(&ObjectKey::Lease(self.lease.holder), object, out));
        match found.map(|lease| lease.state) {
            Some(LeaseState::Fenced) => LeaseLoss::Fenced,
            Some(LeaseState::Active | LeaseState::Released) | None => LeaseLoss::Foreign,
        }
    }
}

#[cfg(test)]
mod tests;
