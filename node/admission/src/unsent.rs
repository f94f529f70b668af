//! The replies that the client of one connection has not received yet.
//!
//! A large reply that makes no progress is dropped, which ends only its own call. What the transport holds can be freed
//! only with the connection, which is closed if none of its replies makes progress.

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
/// With more in the transport, the further reads of a connection cannot take the reserve of small replies.
const BACKLOG_BYTES: usize = 2 << 20;
/// Checks are counted instead of time, so that a pause of the node is not taken for one of its clients.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// The checks without progress at which a reply is dropped. A connection gets twice as many.
fn idle_checks_max(is_memory_short: bool) -> u32 {
    if is_memory_short { 4 } else { 120 }
}

#[derive(Debug, Default)]
pub struct UnsentReplies {
    /// Those in the transport.
    bytes: AtomicUsize,
    idle_checks: AtomicU32,
    large: Mutex<Vec<Weak<LargeReply>>>,
}

#[derive(Debug)]
pub(crate) struct LargeReply {
    connection: Arc<UnsentReplies>,
    expires: Instant,
    /// `None` when it is sent or dropped.
    rest: Mutex<Option<ReplyRest>>,
}

#[derive(Debug)]
struct ReplyRest {
    bytes: Bytes,
    memory: HeldPermits,
    idle_checks: u32,
}

struct UnsentChunk {
    bytes: Vec<u8>,
    connection: Arc<UnsentReplies>,
    _memory: HeldPermits,
}

impl UnsentReplies {
    /// That of the connection's next read.
    #[must_use]
    pub fn class(&self) -> ReadClass {
        if self.bytes.load(Relaxed) > BACKLOG_BYTES { ReadClass::Bulk } else { ReadClass::Client }
    }

    pub(crate) fn chunk(self: Arc<Self>, memory: HeldPermits, bytes: Vec<u8>) -> Bytes {
        self.bytes.fetch_add(bytes.len(), Relaxed);
        Bytes::from_owner(UnsentChunk { bytes, connection: self, _memory: memory })
    }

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
        let most = idle_checks_max(is_memory_short);
        for reply in self.large.lock().iter().filter_map(Weak::upgrade) {
            let is_stuck = |rest: &mut ReplyRest| {
                rest.idle_checks += 1;
                rest.idle_checks >= most || is_memory_short && now > reply.expires
            };
            if reply.rest.lock().take_if(is_stuck).is_some() {
                admission.count(ReadRefusal::SlowClient);
            }
        }
        self.bytes.load(Relaxed) > 0 && self.idle_checks.fetch_add(1, Relaxed) + 1 >= 2 * most
    }
}

impl LargeReply {
    pub(crate) fn next_chunk(&self) -> Option<Bytes> {
        let mut rest = self.rest.lock();
        let ReplyRest { bytes, memory, idle_checks } = rest.as_mut()?;
        *idle_checks = 0;
        let copy = bytes.split_to(bytes.len().min(CHUNK_BYTES)).to_vec();
        let chunk = Arc::clone(&self.connection).chunk(memory.overdraw(copy.len()), copy);
        rest.take_if(|rest| rest.bytes.is_empty());
        Some(chunk)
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
    seen_waiters: u64,
}

impl StallWatch {
    #[must_use]
    pub fn new(admission: Arc<ReadAdmission>, unsent: Arc<UnsentReplies>) -> Self {
        Self { admission, unsent, timer: None, seen_waiters: 0 }
    }

    /// Ready when the connection must be closed. The task that polls the bodies must call it after them.
    pub fn poll_stalled(&mut self, context: &mut Context<'_>) -> Poll<()> {
        let Self { admission, unsent, timer, seen_waiters } = self;
        while unsent.bytes.load(Relaxed) > 0 {
            let start = || {
                admission.memory.was_short(seen_waiters);
                Box::pin(tokio::time::sleep(CHECK_INTERVAL))
            };
            ready!(timer.get_or_insert_with(start).as_mut().poll(context));
            *timer = None;
            if unsent.check(admission, admission.memory.was_short(seen_waiters), Instant::now()) {
                admission.count(ReadRefusal::SlowClient);
                return Poll::Ready(());
            }
        }
        Poll::Pending
    }
}
