//! A local disk cache of snapshot *parts* (the objects that make up a snapshot), so that a restarting node need not
//! download them. `file` manages the cache file and `pieces` defines its format.
//!
//! Parts are immutable and randomly named, so a cached part is never stale. A background thread writes the cache after
//! the reply. The store remains the source of truth: a cache failure costs only a request. Parts that are damaged in
//! the store are not cached, so repairing them there is enough.

mod file;
mod pieces;
#[cfg(test)]
mod tests;

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::time::Duration;

use featuregrid_actors::ports::{
    GetOutcome, ObjectEtag, ObjectKey, PutOutcome, StoreReply, StoreRequest, StoredObject,
};
use featuregrid_base::clock;
use featuregrid_base::memory;
use featuregrid_base::tasks::{self, TaskKind, ThreadHandle};
use featuregrid_protocol::ids::ControlIndex;
use featuregrid_protocol::snapshot::read_part;

use self::file::{CachedPart, PartFile};
use super::bulk::BulkRequests;
use super::meter::StoreUsage;
use super::object::{BoxFuture, ObjectStore};
use super::selftest::is_trial;

/// Capacity of the write queue: more than the parts of one snapshot round.
const WAITING_MAX: usize = 1024;
/// Capacity in bytes, for a cold start that downloads faster than the disk writes. Excess parts are not cached.
const WAITING_BYTES_MAX: usize = 256 << 20;
/// Parts written per transaction.
const BATCH_MAX: usize = 64;

/// A part that waits to be cached.
struct QueuedPart {
    key: ObjectKey,
    body: Arc<[u8]>,
    /// Whether this node wrote the part, in which case it needs no validation.
    is_own: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SnapshotCacheStats {
    /// Bytes of parts that are on the disk.
    pub bytes: u64,
    /// Part reads served from the cache.
    pub hits: u64,
    /// Reads of parts that went to the store.
    pub misses: u64,
}

/// An object store wrapper that caches parts on local disk.
#[derive(Debug)]
pub struct SnapshotCache {
    inner: Arc<dyn ObjectStore>,
    file: Arc<PartFile>,
    /// `None` only during drop.
    queue: Option<SyncSender<QueuedPart>>,
    writer: ThreadHandle,
    /// The total bytes of the queued parts.
    waiting: Arc<AtomicU64>,
    hits: AtomicU64,
    misses: AtomicU64,
}

impl SnapshotCache {
    /// Caches up to `budget` bytes of parts of `inner` in the file at `path`, reusing its existing contents.
    ///
    /// # Errors
    /// When no thread can be started.
    pub fn open(inner: Arc<dyn ObjectStore>, path: &Path, budget: u64) -> std::io::Result<Self> {
        let file = Arc::new(PartFile::at(path, budget));
        let (queue, receiver) = sync_channel(WAITING_MAX);
        let waiting = Arc::new(AtomicU64::default());
        let writer_file = Arc::clone(&file);
        let writer_waiting = Arc::clone(&waiting);
        let writer =
            tasks::spawn_thread(TaskKind::SnapshotCache, move |_| write(&writer_file, &receiver, &writer_waiting))?;
        let (hits, misses) = Default::default();
        Ok(Self { inner, file, queue: Some(queue), writer, waiting, hits, misses })
    }

    /// Empties the cache after an erasure (a requested deletion of all data of some keys). From now on, parts that
    /// predate `erasure` are rejected, because they may contain erased entities. Does blocking I/O.
    pub fn clear(&self, erasure: ControlIndex) -> std::io::Result<()> {
        self.file.clear(erasure).map_err(std::io::Error::other)
    }

    /// Reads the cached parts, one at a time. Does blocking I/O.
    pub fn parts(&self) -> impl Iterator<Item = Arc<[u8]>> {
        self.file.keys().into_iter().filter_map(|key| self.file.read(&key, None))
    }

    /// Queues a part for caching, unless the queue is full.
    fn enqueue(&self, part: QueuedPart) {
        let bytes = part.body.len() as u64;
        let waiting_bytes = self.waiting.fetch_add(bytes, Ordering::Relaxed) + bytes;
        // The queue may use 1/32 of the memory limit, up to `WAITING_BYTES_MAX`.
        let has_room = waiting_bytes <= memory::share(32, WAITING_BYTES_MAX) as u64;

        let is_queued = match &self.queue {
            Some(queue) if has_room => queue.try_send(part).is_ok(),
            _ => false,
        };
        if !is_queued {
            self.waiting.fetch_sub(bytes, Ordering::Relaxed);
        }
    }

    /// Serves the read of a part from the cache. Returns `None` on a miss.
    async fn read(&self, request: &StoreRequest) -> Option<StoreReply> {
        let StoreRequest::Get { id, key, bytes: range } = request else { return None };
        let ObjectKey::Part(_, name) = key else { return None };
        // A part never changes, so its name can serve as its etag.
        let etag = ObjectEtag(name.clone());
        let id = *id;

        let mut found = None;
        if self.file.holds(key) {
            let file = Arc::clone(&self.file);
            let key = key.clone();
            let range = range.clone();
            found = tokio::task::spawn_blocking(move || file.read(&key, range)).await.ok().flatten();
        }

        let counter = if found.is_some() { &self.hits } else { &self.misses };
        counter.fetch_add(1, Ordering::Relaxed);
        found.map(|bytes| StoreReply::Get { id, outcome: GetOutcome::Found(StoredObject { bytes, etag }) })
    }
}

/// Joins the writer, so that the file is closed before it is opened again.
impl Drop for SnapshotCache {
    fn drop(&mut self) {
        self.queue = None;
        self.writer.join();
    }
}

impl ObjectStore for SnapshotCache {
    fn perform_within(&self, request: StoreRequest, timeout: Duration) -> BoxFuture<'_, StoreReply> {
        match &request {
            // The objects of the store's self-test are named like parts but are overwritten, so they bypass the cache.
            StoreRequest::Get { key, .. } | StoreRequest::Put { key, .. } if is_trial(key) => {
                self.inner.perform_within(request, timeout)
            }
            StoreRequest::Get { key: key @ ObjectKey::Part(..), bytes, .. } => {
                // Only reads of a whole part fill the cache.
                let key_to_cache = bytes.is_none().then(|| key.clone());
                Box::pin(async move {
                    if let Some(reply) = self.read(&request).await {
                        return reply;
                    }
                    let reply = self.inner.perform_within(request, timeout).await;
                    if let Some(key) = key_to_cache
                        && let StoreReply::Get { outcome: GetOutcome::Found(object), .. } = &reply
                    {
                        self.enqueue(QueuedPart { key, body: Arc::clone(&object.bytes), is_own: false });
                    }
                    reply
                })
            }
            StoreRequest::Put { key: key @ ObjectKey::Part(..), body, .. } => {
                let key = key.clone();
                let body = Arc::clone(body);
                let answer = self.inner.perform_within(request, timeout);
                Box::pin(async move {
                    let reply = answer.await;
                    if let StoreReply::Put { outcome: PutOutcome::Done(_), .. } = reply {
                        self.enqueue(QueuedPart { key, body, is_own: true });
                    }
                    reply
                })
            }
            StoreRequest::Delete { key: key @ ObjectKey::Part(..), .. } => {
                self.file.forget(key);
                self.inner.perform_within(request, timeout)
            }
            _ => self.inner.perform_within(request, timeout),
        }
    }

    fn last_failure(&self) -> Option<String> {
        self.inner.last_failure()
    }

    fn bulk(&self) -> Option<&dyn BulkRequests> {
        self.inner.bulk()
    }

    fn location(&self) -> String {
        self.inner.location()
    }

    fn usage(&self) -> StoreUsage {
        self.inner.usage()
    }

    fn snapshot_cache(&self) -> Option<&SnapshotCache> {
        Some(self)
    }

    fn cache_stats(&self) -> SnapshotCacheStats {
        let count = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        SnapshotCacheStats { bytes: self.file.bytes(), hits: count(&self.hits), misses: count(&self.misses) }
    }
}

/// Writes queued parts until the channel is closed.
fn write(file: &PartFile, receiver: &Receiver<QueuedPart>, waiting: &AtomicU64) {
    while let Ok(first) = receiver.recv() {
        let batch: Vec<QueuedPart> = std::iter::once(first).chain(receiver.try_iter().take(BATCH_MAX - 1)).collect();
        let bytes = batch.iter().map(|part| part.body.len() as u64).sum();
        let valid = batch.into_iter().filter(|part| part.is_own || read_part(&part.body).is_ok());
        file.write(clock::monotonic(), &valid.map(|part| (part.key, part.body)).collect::<Vec<CachedPart>>());
        waiting.fetch_sub(bytes, Ordering::Relaxed);
    }
}
