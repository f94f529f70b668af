//! Moves single objects from one store to another, within a bound on memory, and counts them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use anyhow::Context;
use featuregrid_actors::ports::{ListedObject, ObjectKey};
use featuregrid_base::memory;
use featuregrid_erasure::is_valid_replacement;
use featuregrid_object_store::object::ObjectStore;
use featuregrid_object_store::read::get;
use featuregrid_object_store::write::overwrite;
use parking_lot::Mutex;
use tokio::sync::Semaphore;

use super::erasures::RewriteWindow;

/// Objects in flight: enough to hide the latency of S3 behind small files.
pub(super) const OBJECTS_MAX: usize = 64;
/// Bytes in flight. A larger object is copied alone.
const BYTES_MAX: usize = 256 << 20;
/// Long enough for two attempts to write the largest object.
const WRITE_TIMEOUT: Duration = Duration::from_secs(120);

/// Lets another task follow a copy.
#[derive(Debug, Default)]
pub struct CopyProgress {
    objects: AtomicU64,
    bytes: AtomicU64,
    is_verifying: AtomicBool,
}

impl CopyProgress {
    /// The number of objects written so far.
    #[must_use]
    pub fn objects(&self) -> u64 {
        self.objects.load(Ordering::Relaxed)
    }

    /// The total size of the objects written so far.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    #[must_use]
    pub fn is_verifying(&self) -> bool {
        self.is_verifying.load(Ordering::Relaxed)
    }

    pub(super) fn set_verifying(&self, is_verifying: bool) {
        self.is_verifying.store(is_verifying, Ordering::Relaxed);
    }
}

pub(super) struct ObjectTransfer<'p> {
    pub(super) source: Arc<dyn ObjectStore>,
    pub(super) target: Arc<dyn ObjectStore>,
    /// The objects in the target with their sizes, except history files and sink files.
    present: Mutex<BTreeMap<ObjectKey, u64>>,
    /// The objects that differ from their copy, but were not written because they failed their checks.
    unrefreshed: Mutex<BTreeSet<ObjectKey>>,
    /// One permit for each byte that may be in flight.
    memory: Semaphore,
    progress: &'p CopyProgress,
}

impl<'p> ObjectTransfer<'p> {
    pub(super) fn new(
        source: Arc<dyn ObjectStore>,
        target: Arc<dyn ObjectStore>,
        present: &[ListedObject],
        progress: &'p CopyProgress,
    ) -> Self {
        Self {
            source,
            target,
            present: Mutex::new(present.iter().map(|listed| (listed.key.clone(), listed.bytes)).collect()),
            unrefreshed: Mutex::default(),
            memory: Semaphore::new(bytes_in_flight()),
            progress,
        }
    }

    pub(super) fn present(&self) -> BTreeSet<ObjectKey> {
        self.present.lock().keys().cloned().collect()
    }

    /// The size of an object in the target, or `None` if it is not in `present`.
    pub(super) fn copied_bytes(&self, key: &ObjectKey) -> Option<u64> {
        self.present.lock().get(key).copied()
    }

    /// Transfers one object. Returns `false` if the source no longer has it.
    pub(super) async fn copy(&self, key: &ObjectKey, bytes: u64) -> anyhow::Result<bool> {
        let _reserved = self.memory.acquire_many(bytes.min(bytes_in_flight() as u64) as u32).await?;
        let Some(object) = get(&*self.source, key, None).await? else { return Ok(false) };
        self.write(key, object.bytes).await.map(|()| true)
    }

    /// Like [`Self::copy`], but skips a write-once object that the target already has. `copied_bytes` is the object's
    /// size in the target, or `None` if it is absent there.
    pub(super) async fn update(
        &self,
        listed: &ListedObject,
        copied_bytes: Option<u64>,
        rewrites: &RewriteWindow,
    ) -> anyhow::Result<bool> {
        let ListedObject { key, bytes, .. } = listed;
        let Some(copied_bytes) = copied_bytes else { return self.copy(key, *bytes).await };
        if !key.is_write_once() {
            return self.copy(key, *bytes).await;
        }

        // An erasure, which removes the records of some keys, may rewrite even a write-once object.
        let may_be_rewritten = key.is_erasable() && (copied_bytes != *bytes || rewrites.includes(listed));
        if may_be_rewritten { self.refresh(key, *bytes).await } else { Ok(true) }
    }

    /// Like [`Self::copy`], but writes the object only if it has changed and is valid, so that damage in the source
    /// does not spread to the target.
    pub(super) async fn refresh(&self, key: &ObjectKey, bytes: u64) -> anyhow::Result<bool> {
        // Both the original and its copy are held in memory.
        let _reserved = self.memory.acquire_many((2 * bytes).min(bytes_in_flight() as u64) as u32).await?;
        let Some(object) = get(&*self.source, key, None).await? else { return Ok(false) };
        let is_unchanged = get(&*self.target, key, None).await?.is_some_and(|copied| copied.bytes == object.bytes);
        if is_unchanged {
            return Ok(true);
        }

        if is_valid_replacement(key, &object.bytes) {
            self.write(key, object.bytes).await?;
        } else {
            self.unrefreshed.lock().insert(key.clone());
        }
        Ok(true)
    }

    /// A line for each object that [`Self::refresh`] has left as it was.
    pub(super) fn unrefreshed(&self) -> Vec<String> {
        let describe = |key| {
            format!(
                "{}/{key} differs from its copy, which may have erased records, and one of them is damaged; `featuregrid snapshot verify` shows which",
                self.source.location()
            )
        };
        self.unrefreshed.lock().clone().into_iter().map(describe).collect()
    }

    pub(super) async fn write(&self, key: &ObjectKey, body: Arc<[u8]>) -> anyhow::Result<()> {
        let bytes = body.len() as u64;
        put(&*self.target, key, body).await?;

        if !matches!(key, ObjectKey::History(_) | ObjectKey::SinkFile(..)) {
            self.present.lock().insert(key.clone(), bytes);
        }
        self.progress.objects.fetch_add(1, Ordering::Relaxed);
        self.progress.bytes.fetch_add(bytes, Ordering::Relaxed);
        Ok(())
    }
}

/// An eighth of the memory limit, up to `BYTES_MAX`.
fn bytes_in_flight() -> usize {
    memory::share(8, BYTES_MAX)
}

pub(super) async fn put(store: &dyn ObjectStore, key: &ObjectKey, body: Arc<[u8]>) -> anyhow::Result<()> {
    overwrite(store, key, body, None, WRITE_TIMEOUT).await.map(drop).with_context(|| {
        let why = store.last_failure().unwrap_or_else(|| "no answer".to_owned());
        format!("cannot write {}/{key}: {why}", store.location())
    })
}
