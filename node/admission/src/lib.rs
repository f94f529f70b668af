//! Admission control for reads: an overloaded node answers as many as it can in time, and refuses the others early.
//!
//! Through its [`ReadTicket`], a read holds a *slot* (a place among the reads in flight), a *turn* (the right to run)
//! and *memory* for its reply:
//!
//! | resource | held from | held until | if none is free |
//! |---|---|---|---|
//! | a slot | its first byte | its reply is built | it is refused at once |
//! | a turn | before it is decoded | its reply is built, or it waits for offsets or another node | it waits |
//! | memory | before it reaches a shard | its client has received the reply | it returns its turn, and waits |
//!
//! A read that waits long for offsets or for another node returns its memory too, and reserves it again afterwards.
//!
//! No read waits for more than two thirds of its timeout. Each of the three resources is a `pool`, which wraps a pure
//! `queue` and is sized by `limits`. `body` sends a reply, and `unsent` drops the replies of a client that does not
//! read them.

mod body;
mod limits;
mod pool;
mod queue;
mod refusal;
mod ticket;
mod unsent;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

pub use self::body::{ReplyBody, ReplyProtocol};
pub use self::limits::{AdmissionLimits, MAX_READS, ReadClass};
use self::pool::PermitPool;
pub use self::refusal::ReadRefusal;
pub use self::ticket::{ReadTicket, ReplySize};
pub use self::unsent::{StallWatch, UnsentReplies};

#[derive(Debug)]
pub struct ReadAdmission {
    limits: AdmissionLimits,
    slots: Arc<PermitPool>,
    turns: Arc<PermitPool>,
    memory: Arc<PermitPool>,
    refused: [AtomicU64; ReadRefusal::REASONS.len()],
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AdmissionStatus {
    /// The slots in use. A read with a large request takes several.
    pub in_flight: usize,
    pub reply_bytes: usize,
    /// Parallel to [`ReadRefusal::REASONS`].
    pub refused: [u64; ReadRefusal::REASONS.len()],
}

impl ReadAdmission {
    #[must_use]
    pub fn new(limits: AdmissionLimits) -> Arc<Self> {
        let [slots, turns, memory] = [limits.all_slots(), limits.turns, limits.all_bytes()].map(PermitPool::new);
        Arc::new(Self { limits, slots, turns, memory, refused: Default::default() })
    }

    #[must_use]
    pub fn status(&self) -> AdmissionStatus {
        AdmissionStatus {
            in_flight: self.slots.taken(),
            reply_bytes: self.memory.taken(),
            refused: self.refused.each_ref().map(|count| count.load(Ordering::Relaxed)),
        }
    }

    fn count(&self, refusal: ReadRefusal) -> ReadRefusal {
        self.refused[refusal.reason()].fetch_add(1, Ordering::Relaxed);
        refusal
    }
}

#[cfg(test)]
mod tests;
