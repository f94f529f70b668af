//! Moves single objects from one store to another, within a bound on memory, and counts them.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use anyhow::Context;
use featuregrid_actors::ports::ObjectKey;
use featuregrid_erasure::is_valid_replacement;
use featuregrid_object_store::object::ObjectStore;
use featuregrid_object_store::read::get;
use featuregrid_object_store::write::{delete, overwrite};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use parking_lot::Mutex;
use tokio::sync::Semaphore;

/// Objects in flight: enough to hide the latency of S3 behind small files.
pub(super) const OBJECTS_MAX: usize = 16;
/// Bytes in flight. A larger object is copied alone.
const BYTES_MAX: u32 = 256 << 20;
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
    /// The objects that were written so far.
    #[must_use]
    pub fn objects(&self) -> u64 {
        self.objects.load(Ordering::Relaxed)
    }

    /// Their size.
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
    /// The objects of the target.
    present: Mutex<BTreeSet<ObjectKey>>,
    unrefreshed: Mutex<BTreeSet<ObjectKey>>,
    memory: Semaphore,
    progress: &'p CopyProgress,
}

impl<'p> ObjectTransfer<'p> {
    pub(super) fn new(
        source: Arc<dyn ObjectStore>,
        target: Arc<dyn ObjectStore>,
        present: BTreeSet<ObjectKey>,
        progress: &'p CopyProgress,
    ) -> Self {
        Self {
            source,
            target,
            present: Mutex::new(present),
            unrefreshed: Mutex::default(),
            memory: Semaphore::new(BYTES_MAX as usize),
            progress,
        }
    }

    pub(super) fn present(&self) -> BTreeSet<ObjectKey> {
        self.present.lock().clone()
    }

    /// Returns `false` if neither store has the object. A write-once object of the target stays, so that damage in the
    /// source never spreads to it.
    pub(super) async fn copy(&self, key: &ObjectKey, bytes: u64) -> anyhow::Result<bool> {
        if key.is_write_once() && self.present.lock().contains(key) {
            return Ok(true);
        }
        let _reserved = self.memory.acquire_many(bytes.min(BYTES_MAX.into()) as u32).await?;
        let Some(object) = get(&*self.source, key, None).await? else { return Ok(false) };
        self.write(key, object.bytes).await.map(|()| true)
    }

    /// Like [`Self::copy`], for an object that an erasure may have rewritten since the target got it.
    pub(super) async fn refresh(&self, key: &ObjectKey, bytes: u64) -> anyhow::Result<bool> {
        if !key.is_erasable() || !key.is_write_once() || !self.present.lock().contains(key) {
            return self.copy(key, bytes).await;
        }
        let _reserved = self.memory.acquire_many((2 * bytes).min(BYTES_MAX.into()) as u32).await?;
        let Some(object) = get(&*self.source, key, None).await? else { return Ok(false) };
        if get(&*self.target, key, None).await?.is_none_or(|copied| copied.bytes != object.bytes) {
            match is_valid_replacement(key, &object.bytes) {
                true => self.write(key, object.bytes).await?,
                false => _ = self.unrefreshed.lock().insert(key.clone()),
            }
        }
        Ok(true)
    }

    /// A line for each object that [`Self::refresh`] has left as it was.
    pub(super) fn unrefreshed(&self) -> Vec<String> {
        let describe = |key| {
            format!(
                "{}/{key} differs from its copy, which may have erased records, and one of them is damaged; `featuregrid store verify` tells which",
                self.source.location()
            )
        };
        self.unrefreshed.lock().clone().into_iter().map(describe).collect()
    }

    pub(super) async fn write(&self, key: &ObjectKey, body: Arc<[u8]>) -> anyhow::Result<()> {
        let bytes = body.len() as u64;
        put(&*self.target, key, body).await?;
        self.present.lock().insert(key.clone());
        self.progress.objects.fetch_add(1, Ordering::Relaxed);
        self.progress.bytes.fetch_add(bytes, Ordering::Relaxed);
        Ok(())
    }

    /// Deletes objects of the target.
    pub(super) async fn delete(&self, keys: &BTreeSet<ObjectKey>) -> anyhow::Result<()> {
        let deletes = keys.iter().map(|key| delete(&*self.target, key));
        Ok(stream::iter(deletes).buffer_unordered(OBJECTS_MAX).try_collect().await?)
    }
}

pub(super) async fn put(store: &dyn ObjectStore, key: &ObjectKey, body: Arc<[u8]>) -> anyhow::Result<()> {
    overwrite(store, key, body, None, WRITE_TIMEOUT).await.map(drop).with_context(|| {
        let why = store.last_failure().unwrap_or_else(|| "no answer".to_owned());
        format!("cannot write {}/{key}: {why}", store.location())
    })
}
