//! The size-bounded file of the snapshot cache, a redb database of *parts* (the objects that make up a snapshot). The
//! oldest parts are evicted first.
//!
//! On any damage (a wrong checksum, a redb error or panic) the file is replaced by an empty one, and reads fall back to
//! the store. A full disk only suspends caching.

use std::collections::BTreeMap;
use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::sync::Arc;

use featuregrid_actors::ports::{MonotonicTime, ObjectKey};
use featuregrid_base::memory;
use featuregrid_protocol::ids::ControlIndex;
use featuregrid_protocol::manifest::SnapshotPart;
use featuregrid_protocol::time::Span;
use parking_lot::{RwLock, RwLockReadGuard, RwLockWriteGuard};
use redb::{Builder, Database};

use super::pieces::{self, CacheEntry, CacheFileError};

/// The size of redb's page cache, which can be small because each part is read only once.
const CACHE_BYTES_MAX: usize = 8 << 20;
/// How long caching is suspended after a failed write.
pub(super) const WRITE_BACKOFF: Span = Span::seconds(60);

pub(super) type CachedPart = (ObjectKey, Arc<[u8]>);
/// Opens the file; with `true`, replaces it with an empty one first.
type Open = Box<dyn Fn(bool) -> Result<Database, redb::Error> + Send + Sync>;

pub(super) struct PartFile {
    open: Open,
    budget: u64,
    state: RwLock<State>,
}

/// The index of the readable parts.
#[derive(Default)]
struct State {
    /// The open database, or `None` if the file cannot be opened.
    database: Option<Database>,
    /// Incremented on each open, so that a thread that has released the lock can tell whether the file was reopened
    /// meanwhile.
    generation: u64,
    held: BTreeMap<ObjectKey, CacheEntry>,
    /// The keys by entry number, and thus oldest first.
    ages: BTreeMap<u64, ObjectKey>,
    bytes: u64,
    /// The number of the next entry.
    next: u64,
    /// Parts to delete with the next write.
    forgotten: Vec<CacheEntry>,
    /// The time of the last failed write. A successful write clears it.
    failed: Option<MonotonicTime>,
    /// The number of the latest erasure (a requested deletion of all data of some keys). Older parts may still be
    /// queued, and must not be cached because they may contain erased entities.
    erasure: ControlIndex,
}

impl std::fmt::Debug for PartFile {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("PartFile").field("budget", &self.budget).finish_non_exhaustive()
    }
}

impl PartFile {
    /// Opens the file at `path`, keeping its contents.
    pub(super) fn at(path: &Path, budget: u64) -> Self {
        let path = path.to_owned();
        let open = move |anew: bool| {
            if anew && path.exists() {
                std::fs::remove_file(&path).map_err(redb::Error::Io)?;
            }
            Ok(builder().create(&path)?)
        };
        Self::new(Box::new(open), budget)
    }

    /// Opens the file through `open`, keeping its contents.
    pub(super) fn new(open: Open, budget: u64) -> Self {
        let file = Self { open, budget, state: RwLock::default() };
        file.reopen(&mut file.write_state());
        file
    }

    /// Bytes of the parts that are held.
    pub(super) fn bytes(&self) -> u64 {
        self.read_state().bytes
    }

    pub(super) fn holds(&self, key: &ObjectKey) -> bool {
        self.read_state().held.contains_key(key)
    }

    pub(super) fn keys(&self) -> Vec<ObjectKey> {
        self.read_state().held.keys().cloned().collect()
    }

    /// Replaces the file with an empty one, and from now on rejects parts that predate `erasure`.
    pub(super) fn clear(&self, erasure: ControlIndex) -> Result<(), String> {
        let mut state = self.write_state();
        state.erasure = state.erasure.max(erasure);
        self.open_and_index(&mut state, true)
    }

    /// Removes a part from the index; the next write deletes it.
    pub(super) fn forget(&self, key: &ObjectKey) {
        self.write_state().forget(key);
    }

    /// The bytes of a part, limited to `range` if given; `None` if it is not cached.
    pub(super) fn read(&self, key: &ObjectKey, range: Option<Range<u64>>) -> Option<Arc<[u8]>> {
        let state = self.read_state();
        let held = *state.held.get(key)?;
        let database = state.database.as_ref()?;
        let requested = range.unwrap_or(0..held.bytes);
        let start = requested.start.min(held.bytes);
        let end = requested.end.clamp(start, held.bytes);

        match guarded(|| pieces::read(database, key, held, start..end)) {
            Ok(bytes) => Some(bytes.into()),
            Err(error) => {
                let generation = state.generation;
                drop(state);
                self.discard(generation, &error);
                None
            }
        }
    }

    /// Adds parts, evicting the oldest to stay within the budget. Must be called by only one thread.
    ///
    /// The lock is taken three times, so that reads can continue during the slow second step:
    /// 1. Exclusively, to remove the evicted parts from the index.
    /// 2. Shared, to write the file. Reads do not interfere, because the index has neither the evicted nor the new
    ///    parts.
    /// 3. Exclusively, to add the new parts to the index.
    pub(super) fn write(&self, now: MonotonicTime, parts: &[CachedPart]) {
        let mut state = self.write_state();
        if state.failed.is_some_and(|failed| now - failed < WRITE_BACKOFF) {
            return;
        }
        if state.database.is_none() {
            self.reopen(&mut state);
        }

        let new = state.make_room(parts, self.budget);
        let gone = std::mem::take(&mut state.forgotten);
        let generation = state.generation;
        drop(state);

        let state = self.read_state();
        if state.generation != generation {
            return;
        }
        let written = match &state.database {
            Some(database) => guarded(|| pieces::write(database, &gone, &new)),
            None => Err("the cache file cannot be opened".to_owned()),
        };
        drop(state);

        let mut state = self.write_state();
        if state.generation != generation {
            // The file was cleared, or found to be damaged, during the write.
            return;
        }
        match written {
            Ok(()) => {
                let was_failing = state.failed.take().is_some();
                if was_failing {
                    tracing::info!("the snapshot cache is writable again");
                }
                for (entry, key, _) in new {
                    state.hold(key.clone(), entry);
                }
            }
            Err(error) => self.suspend_caching(&mut state, now, &error),
        }
    }

    /// Starts the backoff after a failed write.
    fn suspend_caching(&self, state: &mut State, now: MonotonicTime, error: &str) {
        let is_first_failure = state.failed.replace(now).is_none();
        if is_first_failure {
            let advice = "check the disk of node.data; until then, a restart reads more from the object store";
            tracing::warn!(error, advice, "cannot write the snapshot cache");
        }
        // After an error redb refuses everything until the file is opened again, with what was there before.
        self.reopen(state);
    }

    /// Replaces a damaged file, unless it was reopened meanwhile.
    fn discard(&self, generation: u64, error: &str) {
        let mut state = self.write_state();
        if state.generation == generation {
            tracing::warn!(
                error,
                "the snapshot cache is damaged and was deleted; snapshots are read from the object store"
            );
            self.recreate(&mut state);
        }
    }

    /// Opens the file with what it holds, or an empty one where that fails.
    fn reopen(&self, state: &mut State) {
        if let Err(error) = self.open_and_index(state, false) {
            tracing::warn!(error, "the snapshot cache cannot be opened and was deleted");
            self.recreate(state);
        }
    }

    fn recreate(&self, state: &mut State) {
        if let Err(error) = self.open_and_index(state, true) {
            // The next write tries again.
            tracing::warn!(error, "cannot create the snapshot cache");
        }
    }

    /// Closes the database, opens it again (empty if `anew`), and rebuilds the index.
    fn open_and_index(&self, state: &mut State, anew: bool) -> Result<(), String> {
        let State { database, generation, failed, erasure, .. } = std::mem::take(state);
        *state = State { generation: generation + 1, failed, erasure, ..State::default() };

        let close = move || {
            drop(database);
            Ok::<_, CacheFileError>(())
        };
        // Closing a damaged database may fail or panic; it is not used again.
        let _ = guarded(close);

        let (database, held) = guarded(|| {
            let database = (self.open)(anew)?;
            let held = pieces::list(&database)?;
            Ok::<_, CacheFileError>((database, held))
        })?;
        state.database = Some(database);
        for (key, entry) in held {
            state.hold(key, entry);
        }
        Ok(())
    }

    fn read_state(&self) -> RwLockReadGuard<'_, State> {
        self.state.read()
    }

    fn write_state(&self) -> RwLockWriteGuard<'_, State> {
        self.state.write()
    }
}

impl State {
    /// Selects the parts to add and evicts the oldest to make room for them.
    fn make_room<'c>(
        &mut self,
        parts: &'c [CachedPart],
        budget: u64,
    ) -> Vec<(CacheEntry, &'c ObjectKey, &'c Arc<[u8]>)> {
        let mut new = Vec::new();
        let mut added_bytes = 0;
        for (key, body) in parts {
            let bytes = body.len() as u64;
            // A part's name ends with the number of the last erasure that was applied to it.
            let predates_erasure =
                matches!(key, ObjectKey::Part(_, name) if SnapshotPart::erasure_in(name) < self.erasure);
            if added_bytes + bytes <= budget && !predates_erasure && !self.held.contains_key(key) {
                added_bytes += bytes;
                new.push((CacheEntry { number: self.next, bytes }, key, body));
                self.next += 1;
            }
        }

        while self.bytes + added_bytes > budget
            && let Some(oldest) = self.ages.values().next().cloned()
        {
            self.forget(&oldest);
        }
        new
    }

    /// Adds a part to the index.
    fn hold(&mut self, key: ObjectKey, held: CacheEntry) {
        self.forget(&key);
        self.next = self.next.max(held.number + 1);
        self.bytes += held.bytes;
        self.ages.insert(held.number, key.clone());
        self.held.insert(key, held);
    }

    fn forget(&mut self, key: &ObjectKey) {
        let Some(held) = self.held.remove(key) else { return };
        self.ages.remove(&held.number);
        self.bytes -= held.bytes;
        self.forgotten.push(held);
    }
}

/// Checks every page on open, because redb trusts them afterwards. This also warms the OS page cache for the restore
/// that follows.
pub(super) fn builder() -> Builder {
    let mut builder = Builder::new();
    // 1/256 of the memory limit, up to `CACHE_BYTES_MAX`.
    builder.set_cache_size(memory::share(256, CACHE_BYTES_MAX)).set_check_integrity_on_open(true);
    builder
}

/// Runs `work` and turns a panic into an error. redb trusts its file, and may panic if the file is damaged.
fn guarded<T, E: std::fmt::Display>(work: impl FnOnce() -> Result<T, E>) -> Result<T, String> {
    match catch_unwind(AssertUnwindSafe(work)) {
        Ok(done) => done.map_err(|error| error.to_string()),
        Err(_) => Err("the database panicked".to_owned()),
    }
}
