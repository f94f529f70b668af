//! Drives one conditional write until its outcome is certain (PROTOCOLS C2). The body carries a nonce, so reading back
//! equal bytes proves that the write succeeded.
//!
//! | outcome | action |
//! |---|---|
//! | done | finished |
//! | 412 (`Lost`) | read back: equal bytes mean that an earlier attempt landed; anything else means lost |
//! | 409 (`Retry`) | retry later |
//! | unknown | retry later; reading back would prove nothing, because the attempt may still land |
//!
//! The caller must assume neither outcome until [`ConditionalWrite::verdict`] returns one.
//!
//! `enabled(Mutation::..)` guards a deliberate bug that only the simulator turns on. In production it is false.
//!
//! PROTOCOLS is `docs/internals/protocols.md`, and a *trace* is a failure scenario listed there.

use std::sync::Arc;

use featuregrid_protocol::limits::STORE_RETRY_AFTER;
use featuregrid_protocol::mutations::{Mutation, enabled};

use super::{
    GetOutcome, MonotonicTime, ObjectEtag, ObjectKey, PutCondition, PutOutcome, RequestId, RequestIdAllocator,
    StoreReply, StoreRequest, StoredObject,
};

/// The final outcome of a conditional write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WriteVerdict {
    Done {
        etag: ObjectEtag,
        /// The successful attempt was sent no earlier than this. Lease validity counts from it.
        sent: MonotonicTime,
    },
    /// The write will never land, or has already been overwritten. Either way the stored object is authoritative.
    Lost {
        /// The currently stored object.
        found: Option<StoredObject>,
    },
}

#[derive(Clone, Debug)]
pub struct ConditionalWrite {
    key: ObjectKey,
    body: Arc<[u8]>,
    condition: PutCondition,
    state: WriteState,
    /// When the first attempt was sent: the earliest time at which the write can have landed.
    first_sent: Option<MonotonicTime>,
    /// Whether to read back after an unknown outcome instead of retrying. Set only by the deliberate bug of trace C1.
    reads_back_unknown: bool,
}

#[derive(Clone, Debug)]
enum WriteState {
    /// To be sent (again) when due.
    Send {
        due: MonotonicTime,
    },
    Sent {
        id: RequestId,
        at: MonotonicTime,
    },
    /// To be read back when due.
    Read {
        due: MonotonicTime,
    },
    /// Being read back.
    Reading {
        id: RequestId,
    },
    Decided(WriteVerdict),
}

impl ConditionalWrite {
    /// `body` must contain a unique nonce, or be the same for all writers.
    #[must_use]
    pub fn new(key: ObjectKey, body: Arc<[u8]>, condition: PutCondition) -> Self {
        Self {
            key,
            body,
            condition,
            state: WriteState::Send { due: MonotonicTime::MIN },
            first_sent: None,
            reads_back_unknown: false,
        }
    }

    /// The write that releases a range. Equal to [`Self::new`], unless the deliberate bug of trace C1 is enabled.
    #[must_use]
    pub fn release(key: ObjectKey, body: Arc<[u8]>, condition: PutCondition) -> Self {
        Self { reads_back_unknown: enabled(Mutation::C1UnknownRelease), ..Self::new(key, body, condition) }
    }

    /// The outcome, once it is certain.
    #[must_use]
    pub fn verdict(&self) -> Option<&WriteVerdict> {
        match &self.state {
            WriteState::Decided(verdict) => Some(verdict),
            _ => None,
        }
    }

    /// Whether the write has been sent. From then on it must not be abandoned before it has a verdict.
    #[must_use]
    pub fn was_sent(&self) -> bool {
        self.first_sent.is_some()
    }

    /// The next request, if one is due.
    pub fn poll(&mut self, now: MonotonicTime, requests: &mut RequestIdAllocator) -> Option<StoreRequest> {
        match self.state {
            WriteState::Send { due } if due <= now => {
                let id = requests.next_id();
                self.first_sent.get_or_insert(now);
                self.state = WriteState::Sent { id, at: now };
                let key = self.key.clone();
                let body = Arc::clone(&self.body);
                let condition = self.condition.clone();
                Some(StoreRequest::Put { id, key, body, condition })
            }
            WriteState::Read { due } if due <= now => {
                let id = requests.next_id();
                self.state = WriteState::Reading { id };
                Some(StoreRequest::Get { id, key: self.key.clone(), bytes: None })
            }
            _ => None,
        }
    }

    /// Handles a store reply. Returns whether it belongs to the pending request. Call [`Self::verdict`] and
    /// [`Self::poll`] afterwards.
    pub fn accept(&mut self, now: MonotonicTime, reply: &StoreReply) -> bool {
        match (&self.state, reply) {
            (WriteState::Sent { id, at }, StoreReply::Put { id: answered, outcome }) if id == answered => {
                self.state = self.after_put(now, *at, outcome);
                true
            }
            (WriteState::Reading { id }, StoreReply::Get { id: answered, outcome }) if id == answered => {
                self.state = self.after_get(now, outcome);
                true
            }
            _ => false,
        }
    }

    fn after_put(&self, now: MonotonicTime, sent: MonotonicTime, outcome: &PutOutcome) -> WriteState {
        let later = now + STORE_RETRY_AFTER;
        match outcome {
            // Only this attempt can have created this version, so the lease may count from it.
            PutOutcome::Done(etag) => WriteState::Decided(WriteVerdict::Done { etag: etag.clone(), sent }),
            PutOutcome::Lost => WriteState::Read { due: now },
            PutOutcome::Unknown if self.reads_back_unknown => WriteState::Read { due: now },
            PutOutcome::Retry | PutOutcome::Unknown => WriteState::Send { due: later },
        }
    }

    fn after_get(&mut self, now: MonotonicTime, outcome: &GetOutcome) -> WriteState {
        let found = match outcome {
            GetOutcome::Unavailable => return WriteState::Read { due: now + STORE_RETRY_AFTER },
            GetOutcome::Absent => None,
            GetOutcome::Found(object) => Some(object.clone()),
        };
        match (found, self.first_sent) {
            (Some(object), Some(sent)) if object.bytes == self.body => {
                WriteState::Decided(WriteVerdict::Done { etag: object.etag, sent })
            }
            (Some(object), _) if enabled(Mutation::LostTakenAsRetry) => {
                self.condition = PutCondition::Matches(object.etag);
                WriteState::Send { due: now }
            }
            (found, _) => WriteState::Decided(WriteVerdict::Lost { found }),
        }
    }
}

#[cfg(test)]
mod tests;
