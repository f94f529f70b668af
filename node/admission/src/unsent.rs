//! Tracks the replies that the client of one connection has not received yet, so that a slow client cannot hold the
//! node's reply memory forever.
//!
//! A large reply is passed to the transport in chunks. If it makes no progress, it is dropped, which ends only its own
//! call. Chunks that the transport already holds can be freed only by closing the connection, which happens if none of
//! its replies makes progress.

use std::pin::Pin;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU32, AtomicUsize};
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::time::Sleep;

use crate::pool::HeldPermits;
use crate::{ReadAdmission, ReadClass, ReadRefusal};

const CHUNK_BYTES: usize = 64 << 10;
/// While the transport holds more bytes than this, the connection's reads cannot use the memory reserved for small
/// replies.
const BACKLOG_BYTES: usize = 2 << 20;
/// Stalls are measured in checks instead of elapsed time, so that a pause of the node is not blamed on its clients.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// The number of checks without progress after which a reply is dropped. A connection gets twice as many.
fn idle_checks_max(is_memory_short: bool) -> u32 {
    if is_memory_short { 4 } else { 120 }
}

#[derive(Debug, Default)]
pub struct UnsentReplies {
    /// The bytes that the transport holds.
    bytes: AtomicUsize,
    /// The number of checks since the transport last released a chunk.
    idle_checks: AtomicU32,
    large: Mutex<Vec<Weak<LargeReply>>>,
}

#[derive(Debug)]
pub(crate) struct LargeReply {
    connection: Arc<UnsentReplies>,
    expires: Instant,
    /// The part that has not been passed to the transport; `None` after the reply was sent or dropped.
    rest: Mutex<Option<ReplyRest>>,
}

#[derive(Debug)]
struct ReplyRest {
    bytes: Bytes,
    memory: HeldPermits,
    idle_checks: u32,
}

/// A buffer owned by the transport. Dropping it releases its memory permits and counts as progress of the connection.
struct UnsentChunk {
    bytes: Vec<u8>,
    connection: Arc<UnsentReplies>,
    _memory: HeldPermits,
}

impl UnsentReplies {
    /// The class of the connection's next read.
    #[must_use]
    pub fn class(&self) -> ReadClass {
        if self.bytes.load(Relaxed) > BACKLOG_BYTES { ReadClass::Bulk } else { ReadClass::Client }
    }

    /// Wraps `bytes` for the transport, and counts them as unsent until the transport drops them.
    pub(crate) fn chunk(self: Arc<Self>, memory: HeldPermits, bytes: Vec<u8>) -> Bytes {
        self.bytes.fetch_add(bytes.len(), Relaxed);
        Bytes::from_owner(UnsentChunk { bytes, connection: self, _memory: memory })
    }

    /// Registers a reply that will be sent in chunks.
    pub(crate) fn large(self: Arc<Self>, memory: HeldPermits, bytes: Vec<u8>, expires: Instant) -> Arc<LargeReply> {
        let rest = Mutex::new(Some(ReplyRest { bytes: bytes.into(), memory, idle_checks: 0 }));
        let reply = Arc::new(LargeReply { connection: Arc::clone(&self), expires, rest });
        let mut all = self.large.lock();
        all.retain(|other| other.strong_count() > 0);
        all.push(Arc::downgrade(&reply));
        reply
    }

    /// Drops the large replies that are stuck. Returns whether the connection must be closed.
    pub(crate) fn check(&self, admission: &ReadAdmission, is_memory_short: bool, now: Instant) -> bool {
        let checks_max = idle_checks_max(is_memory_short);
        for reply in self.large.lock().iter().filter_map(Weak::upgrade) {
            let was_dropped = reply.drop_if_stuck(checks_max, is_memory_short && now > reply.expires);
            if was_dropped {
                admission.count(ReadRefusal::SlowClient);
            }
        }

        if self.bytes.load(Relaxed) == 0 {
            return false;
        }
        let idle_checks = self.idle_checks.fetch_add(1, Relaxed) + 1;
        idle_checks >= 2 * checks_max
    }
}

impl LargeReply {
    pub(crate) fn next_chunk(&self) -> Option<Bytes> {
        let mut rest = self.rest.lock();
        let ReplyRest { bytes, memory, idle_checks } = rest.as_mut()?;
        *idle_checks = 0;

        // The chunk is a copy, because a slice would keep the whole reply allocated after it is dropped. The copy is
        // charged on top of the reply, even if that exceeds the memory budget.
        let copy = bytes.split_to(bytes.len().min(CHUNK_BYTES)).to_vec();
        let chunk = Arc::clone(&self.connection).chunk(memory.overdraw(copy.len()), copy);
        if bytes.is_empty() {
            *rest = None;
        }
        Some(chunk)
    }

    /// Counts one check, and drops the rest of the reply if it is overdue or has been idle for `checks_max` checks.
    /// Returns whether it was dropped.
    fn drop_if_stuck(&self, checks_max: u32, is_overdue: bool) -> bool {
        let mut rest = self.rest.lock();
        let Some(ReplyRest { idle_checks, .. }) = rest.as_mut() else { return false };
        *idle_checks += 1;

        let is_stuck = *idle_checks >= checks_max || is_overdue;
        if is_stuck {
            *rest = None;
        }
        is_stuck
    }
}

impl AsRef<[u8]> for UnsentChunk {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Drop for UnsentChunk {
    fn drop(&mut self) {
        self.connection.bytes.fetch_sub(self.bytes.len(), Relaxed);
        self.connection.idle_checks.store(0, Relaxed);
    }
}

/// Checks the replies of a connection, for as long as it has any.
#[derive(Debug)]
pub struct StallWatch {
    admission: Arc<ReadAdmission>,
    unsent: Arc<UnsentReplies>,
    timer: Option<Pin<Box<Sleep>>>,
    /// How many reads had waited for memory at the last check. An increase means that memory was short since.
    seen_waiters: u64,
}

impl StallWatch {
    #[must_use]
    pub fn new(admission: Arc<ReadAdmission>, unsent: Arc<UnsentReplies>) -> Self {
        Self { admission, unsent, timer: None, seen_waiters: 0 }
    }

    /// Becomes ready when the connection must be closed. The connection's task must call this after polling the reply
    /// bodies.
    pub fn poll_stalled(&mut self, context: &mut Context<'_>) -> Poll<()> {
        let Self { admission, unsent, timer, seen_waiters } = self;
        while unsent.bytes.load(Relaxed) > 0 {
            let start = || {
                // Updates `seen_waiters`, so that only a shortage during this interval counts.
                admission.memory.was_short(seen_waiters);
                Box::pin(tokio::time::sleep(CHECK_INTERVAL))
            };
            ready!(timer.get_or_insert_with(start).as_mut().poll(context));
            *timer = None;

            let is_memory_short = admission.memory.was_short(seen_waiters);
            let must_close = unsent.check(admission, is_memory_short, Instant::now());
            if must_close {
                admission.count(ReadRefusal::SlowClient);
                return Poll::Ready(());
            }
        }
        Poll::Pending
    }
}
