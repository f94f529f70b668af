//! Drives one conditional write until its outcome is certain (PROTOCOLS C2). The body carries a nonce, so reading back
//! equal bytes proves that the write succeeded.
//!
//! | outcome | action |
//! |---|---|
//! | done | finished |
//! | 412 | read back: equal bytes mean that an earlier attempt landed; anything else means lost |
//! | 409 | retry later |
//! | unknown | retry later; reading back would prove nothing, because the attempt may still land |
//!
//! The caller must assume neither outcome until [`Write::verdict`] returns one.

use std::sync::Arc;

use featuregrid_protocol::limits::STORE_RETRY_AFTER;
use featuregrid_protocol::mutations::{Plant, enabled};

use super::{
    Etag, GetOutcome, Key, Monotonic, Object, PutCondition, PutOutcome, RequestId, Requests, StoreReply, StoreRequest,
};

/// The final outcome of a conditional write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    Done {
        etag: Etag,
        /// The successful attempt was sent no earlier than this. Lease validity counts from it.
        sent: Monotonic,
    },
    /// The write will never land, or has already been overwritten. Either way the stored object is authoritative.
    Lost {
        /// The currently stored object.
        found: Option<Object>,
    },
}

#[derive(Clone, Debug)]
pub struct Write {
    key: Key,
    body: Arc<[u8]>,
    condition: PutCondition,
    state: State,
    /// When the first attempt was sent: the earliest time at which the write can have landed.
    first_sent: Option<Monotonic>,
    /// Whether to read back after an unknown outcome instead of retrying: the mutation of trace C1.
    peeks: bool,
}

#[derive(Clone, Debug)]
enum State {
    /// To be sent (again) when due.
    Send {
        due: Monotonic,
    },
    Sent {
        id: RequestId,
        at: Monotonic,
    },
    /// To be read back when due.
    Read {
        due: Monotonic,
    },
    /// Being read back.
    Reading {
        id: RequestId,
    },
    Decided(Verdict),
}

impl Write {
    /// `body` must contain a unique nonce, or be the same for all writers.
    #[must_use]
    pub fn new(key: Key, body: Arc<[u8]>, condition: PutCondition) -> Self {
        Self { key, body, condition, state: State::Send { due: Monotonic::MIN }, first_sent: None, peeks: false }
    }

    /// Like [`Self::new`], for the release of a range, to which the mutation of trace C1 applies.
    #[must_use]
    pub fn release(key: Key, body: Arc<[u8]>, condition: PutCondition) -> Self {
        Self { peeks: enabled(Plant::C1UnknownRelease), ..Self::new(key, body, condition) }
    }

    /// The outcome, once it is certain.
    #[must_use]
    pub fn verdict(&self) -> Option<&Verdict> {
        match &self.state {
            State::Decided(verdict) => Some(verdict),
            _ => None,
        }
    }

    /// Whether it was sent at least once: from then on only a verdict ends it.
    #[must_use]
    pub fn was_sent(&self) -> bool {
        self.first_sent.is_some()
    }

    /// The next request, if one is due.
    pub fn poll(&mut self, now: Monotonic, requests: &mut Requests) -> Option<StoreRequest> {
        match self.state {
            State::Send { due } if due <= now => {
                let id = requests.next_id();
                self.first_sent.get_or_insert(now);
                self.state = State::Sent { id, at: now };
                let key = self.key.clone();
                let body = Arc::clone(&self.body);
                let condition = self.condition.clone();
                Some(StoreRequest::Put { id, key, body, condition })
            }
            State::Read { due } if due <= now => {
                let id = requests.next_id();
                self.state = State::Reading { id };
                Some(StoreRequest::Get { id, key: self.key.clone(), bytes: None })
            }
            _ => None,
        }
    }

    /// Handles a store reply. Returns whether it belongs to the pending request. Call [`Self::verdict`] and
    /// [`Self::poll`] afterwards.
    pub fn accept(&mut self, now: Monotonic, reply: &StoreReply) -> bool {
        match (&self.state, reply) {
            (State::Sent { id, at }, StoreReply::Put { id: answered, outcome }) if id == answered => {
                self.state = self.after_put(now, *at, outcome);
                true
            }
            (State::Reading { id }, StoreReply::Get { id: answered, outcome }) if id == answered => {
                self.state = self.after_get(now, outcome);
                true
            }
            _ => false,
        }
    }

    fn after_put(&self, now: Monotonic, sent: Monotonic, outcome: &PutOutcome) -> State {
        let later = now + STORE_RETRY_AFTER;
        match outcome {
            // Only this attempt can have created this version, so the lease may count from it.
            PutOutcome::Done(etag) => State::Decided(Verdict::Done { etag: etag.clone(), sent }),
            PutOutcome::Lost => State::Read { due: now },
            PutOutcome::Unknown if self.peeks => State::Read { due: now },
            PutOutcome::Retry | PutOutcome::Unknown => State::Send { due: later },
        }
    }

    fn after_get(&mut self, now: Monotonic, outcome: &GetOutcome) -> State {
        let found = match outcome {
            GetOutcome::Unavailable => return State::Read { due: now + STORE_RETRY_AFTER },
            GetOutcome::Absent => None,
            GetOutcome::Found(object) => Some(object.clone()),
        };
        match (found, self.first_sent) {
            (Some(object), Some(sent)) if object.bytes == self.body => {
                State::Decided(Verdict::Done { etag: object.etag, sent })
            }
            (Some(object), _) if enabled(Plant::LostTakenAsRetry) => {
                self.condition = PutCondition::Matches(object.etag);
                State::Send { due: now }
            }
            (found, _) => State::Decided(Verdict::Lost { found }),
        }
    }
}

#[cfg(test)]
mod tests;
