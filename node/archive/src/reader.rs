//! Prefetches stored files for backfills, training sets, erasures and verification.
//!
//! [`ReadAhead`] fetches any sequence of objects. `history_files` checks history files with it, `history` reads offsets
//! of a partition, and `import` opens the files of an import.

mod history;
mod history_files;
mod import;

use std::collections::VecDeque;
use std::sync::Arc;

use featuregrid_actors::ports::{ListedObject, ObjectKey, StoredObject};
use featuregrid_base::error::StoreTimeoutError;
use featuregrid_base::memory;
use featuregrid_object_store::object::ObjectStore;
use featuregrid_object_store::read::get;
use futures_util::future::join_all;
use tokio::runtime::Handle;
use tokio::task::JoinSet;

pub use self::history::{HistoryPiece, HistoryScan, ScanLength};
pub use self::history_files::HistoryFiles;
pub use self::import::{ListedImportFile, open_import, open_import_from};
use crate::ListedHistoryFile;
use crate::catalog::REQUESTS_MAX;

/// An object whose size is known before it is read.
pub trait SizedObject {
    fn key(&self) -> ObjectKey;
    fn bytes(&self) -> u64;
}

impl SizedObject for ListedObject {
    fn key(&self) -> ObjectKey {
        self.key.clone()
    }

    fn bytes(&self) -> u64 {
        self.bytes
    }
}

impl SizedObject for ListedHistoryFile {
    fn key(&self) -> ObjectKey {
        Self::key(self)
    }

    fn bytes(&self) -> u64 {
        self.bytes
    }
}

/// The content of an object; `None` if it does not exist.
pub type FetchResult = Result<Option<StoredObject>, StoreTimeoutError>;

/// Whether a batch of concurrent requests is full. The byte limit is 1/128 of the memory limit, and at most 32 MiB.
#[must_use]
pub fn is_full_batch(objects: usize, bytes: u64) -> bool {
    objects >= REQUESTS_MAX || bytes >= memory::share(128, 32 << 20) as u64
}

fn take_batch<T: SizedObject>(objects: &mut impl Iterator<Item = T>) -> Vec<T> {
    let mut batch = Vec::new();
    let mut bytes = 0;
    while !is_full_batch(batch.len(), bytes) {
        let Some(object) = objects.next() else { break };
        bytes += object.bytes();
        batch.push(object);
    }
    batch
}

/// Returns objects in their order. While the caller works on one batch, the next one is fetched, so at most two are in
/// memory. Dropping the reader cancels its requests.
///
/// As an [`Iterator`], the reader blocks. Async callers use [`Self::fetch_next`].
pub struct ReadAhead<'a, T> {
    store: Arc<dyn ObjectStore>,
    runtime: Handle,
    unrequested: Box<dyn Iterator<Item = T> + Send + 'a>,
    requested: Vec<T>,
    /// At most one task, which fetches `requested`. Unlike a plain future, a task runs while the caller is busy, so its
    /// requests do not time out.
    request: JoinSet<Vec<FetchResult>>,
    fetched: VecDeque<(T, FetchResult)>,
}

impl<'a, T: SizedObject> ReadAhead<'a, T> {
    pub fn new(store: &Arc<dyn ObjectStore>, runtime: &Handle, objects: impl Iterator<Item = T> + Send + 'a) -> Self {
        let mut reader = Self {
            store: Arc::clone(store),
            runtime: runtime.clone(),
            unrequested: Box::new(objects.fuse()),
            requested: Vec::new(),
            request: JoinSet::new(),
            fetched: VecDeque::new(),
        };
        reader.request_batch();
        reader
    }

    pub async fn fetch_next(&mut self) -> Option<(T, FetchResult)> {
        if self.fetched.is_empty() {
            // Without a task, all objects have been returned.
            let ended = self.request.join_next().await?;
            let results = ended.unwrap_or_else(|error| match error.try_into_panic() {
                Ok(panic) => std::panic::resume_unwind(panic),
                // A cancelled task must yield errors, or the caller would mistake it for the end of the sequence.
                Err(_) => self.requested.iter().map(|object| Err(self.interrupted(object))).collect(),
            });
            self.fetched.extend(self.requested.drain(..).zip(results));
            self.request_batch();
        }
        self.fetched.pop_front()
    }

    fn request_batch(&mut self) {
        self.requested = take_batch(&mut self.unrequested);
        if self.requested.is_empty() {
            return;
        }

        let keys: Vec<ObjectKey> = self.requested.iter().map(T::key).collect();
        let store = Arc::clone(&self.store);
        let fetch = async move { join_all(keys.iter().map(|key| get(&*store, key, None))).await };
        self.request.spawn_on(fetch, &self.runtime);
    }

    /// The error for a request whose runtime has shut down.
    fn interrupted(&self, object: &T) -> StoreTimeoutError {
        StoreTimeoutError { place: self.store.location(), what: object.key().path(), timeout: Default::default() }
    }
}

impl<T: SizedObject> Iterator for ReadAhead<'_, T> {
    type Item = (T, FetchResult);

    fn next(&mut self) -> Option<Self::Item> {
        self.runtime.clone().block_on(self.fetch_next())
    }
}

#[cfg(test)]
mod tests {
    use featuregrid_protocol::time::Span;

    use super::*;

    #[test]
    fn batch_is_bounded_by_requests_and_by_bytes_but_never_empty() {
        let batch_of = |bytes| {
            take_batch(&mut std::iter::repeat(ListedObject { key: ObjectKey::Usage, bytes, age: Span(0) })).len()
        };
        assert_eq!([batch_of(1), batch_of(1 << 30)], [REQUESTS_MAX, 1]);
        assert!(batch_of(8 << 20) <= 4);
    }
}
