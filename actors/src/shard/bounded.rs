//! A shard with a memory limit. Idle entities are evicted to a store and reloaded before a row or read needs them.
//! Eviction never affects values. `cleanup` removes erased entities from the store.
//!
//! The state of an entity consists of *pages*, which are *resident* while in memory. An evicted entity is one numbered
//! *record* in the store. Long jobs run in *slices*, between which the shard handles rows and reads.

mod cleanup;

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::io;
use std::sync::Arc;

use featuregrid_protocol::frame::Frame;
use featuregrid_protocol::ids::ViewId;
use featuregrid_protocol::key::KeyHash;
use featuregrid_protocol::limits::SLICE_WORDS;
use featuregrid_protocol::limits::{EVICTED_BYTES_MIN, RELOAD_BATCH_MAX};
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::position::OffsetVector;
use featuregrid_protocol::range::RangeId;
use featuregrid_protocol::snapshot::{SnapshotPage, seal_pages, unseal_pages};

pub use self::cleanup::CleanupProgress;
use self::cleanup::EvictionCleanup;
use super::expiry::{SweepBudget, SweepProgress};
use super::{EvictedRecord, RecordQuery, ResultSelection, ScanProgress, Shard, StoredKey, StoredRow, TableSection};

/// The maximum size of one eviction batch, whose pages are in memory twice until they are written.
const EVICTED_BYTES_MAX: usize = 2 << 20;
/// The replay buffers for lookups may use the memory limit divided by this, up to `REPLAY_BYTES_MAX`.
const REPLAY_SHARE: usize = 32;
const REPLAY_BYTES_MAX: usize = 256 << 20;

/// Storage for evicted entities. Each record is written once, under an increasing number.
///
/// The store need not be durable: after any error the shard is restored from its snapshots.
pub trait EvictionStore: Debug + Send {
    fn has_room(&mut self) -> bool;

    /// Whether there is working space for a deletion, which needs far less room than new records.
    fn can_delete(&mut self) -> bool {
        true
    }

    /// The total size of the stored records.
    fn bytes(&self) -> u64;

    /// Stores `records`, whose numbers are consecutive, and deletes those in `obsolete`.
    ///
    /// # Errors
    /// An I/O error, after which the store's content is unreliable.
    fn write(&mut self, records: &[(u64, Vec<u8>)], obsolete: &[u64]) -> io::Result<()>;

    /// Reads a batch of records. `numbers` must be ascending.
    ///
    /// # Errors
    /// An I/O error or a missing record.
    fn read(&mut self, numbers: &[u64]) -> io::Result<Vec<Vec<u8>>>;

    /// Runs one slice of a compaction, which copies the live records to new storage. Returns whether more slices
    /// remain. Records that were deleted before the compaction began then leave no bytes on disk.
    ///
    /// # Errors
    /// As [`Self::write`].
    fn copy_slice(&mut self) -> io::Result<bool> {
        Ok(false)
    }
}

/// An in-memory store for simulations, which do not need a disk.
#[derive(Debug, Default)]
pub struct MemoryEvictionStore(BTreeMap<u64, Vec<u8>>);

impl EvictionStore for MemoryEvictionStore {
    fn has_room(&mut self) -> bool {
        true
    }

    fn bytes(&self) -> u64 {
        self.0.values().map(|record| record.len() as u64).sum()
    }

    fn write(&mut self, records: &[(u64, Vec<u8>)], obsolete: &[u64]) -> io::Result<()> {
        self.0.extend(records.iter().cloned());
        for number in obsolete {
            self.0.remove(number).ok_or(io::ErrorKind::NotFound)?;
        }
        Ok(())
    }

    fn read(&mut self, numbers: &[u64]) -> io::Result<Vec<Vec<u8>>> {
        let read = |number| self.0.get(number).cloned().ok_or_else(|| io::ErrorKind::NotFound.into());
        numbers.iter().map(read).collect()
    }
}

/// The store of a node that may not evict.
#[derive(Debug)]
pub struct NoEvictionStore;

impl EvictionStore for NoEvictionStore {
    fn has_room(&mut self) -> bool {
        false
    }

    fn bytes(&self) -> u64 {
        0
    }

    fn write(&mut self, _: &[(u64, Vec<u8>)], _: &[u64]) -> io::Result<()> {
        Err(io::ErrorKind::StorageFull.into())
    }

    fn read(&mut self, _: &[u64]) -> io::Result<Vec<Vec<u8>>> {
        Err(io::ErrorKind::NotFound.into())
    }
}

/// A shard's memory limit and the store to evict to.
#[derive(Debug)]
pub struct MemoryBound {
    /// The limit for pages, index and event ids. Only pages can be evicted, so it may be exceeded.
    pub bytes: usize,
    pub store: Box<dyn EvictionStore>,
}

/// A shard together with the store of its evicted entities.
#[derive(Debug)]
pub struct BoundedShard {
    shard: Shard,
    /// Without a bound, everything stays in memory.
    bound: Option<MemoryBound>,
    reloaded: u64,
    scanned_evicted: u64,
    cleanup: EvictionCleanup,
}

impl BoundedShard {
    /// `shard` must have no evicted entities.
    #[must_use]
    pub fn new(shard: Shard, bound: Option<MemoryBound>) -> Self {
        Self { shard, bound, reloaded: 0, scanned_evicted: 0, cleanup: EvictionCleanup::default() }
    }

    /// The inner shard, for operations that access no page.
    #[must_use]
    pub fn shard(&self) -> &Shard {
        &self.shard
    }

    /// The inner shard, for operations on resident pages or whole ranges.
    pub fn shard_mut(&mut self) -> &mut Shard {
        &mut self.shard
    }

    #[must_use]
    pub fn evicted_bytes(&self) -> u64 {
        self.bound.as_ref().map_or(0, |bound| bound.store.bytes())
    }

    #[must_use]
    pub fn is_evicted(&self, hash: KeyHash) -> bool {
        !self.shard.ranges.evicted_records(std::iter::once(hash)).is_empty()
    }

    /// How many times an evicted entity was brought back into memory.
    #[must_use]
    pub fn reloaded(&self) -> u64 {
        self.reloaded
    }

    /// How many times an evicted entity was read for a snapshot.
    #[must_use]
    pub fn scanned_evicted(&self) -> u64 {
        self.scanned_evicted
    }

    /// The current rows with these hashes, in ascending order, of a table without a time column. Evicted rows stay
    /// evicted.
    ///
    /// `section` names a range and an offset of the table's log. Returns `None` if the shard lacks that range, or if
    /// the range has not reached that offset.
    ///
    /// # Errors
    /// As [`BoundedShard::with_entities`].
    pub fn stored_keys(&mut self, section: TableSection, hashes: &[KeyHash]) -> io::Result<Option<Vec<StoredKey>>> {
        let numbers = self.shard.ranges.evicted_records(hashes.iter().copied());
        let records = self.read(&numbers)?;
        let pages = Vec::from_iter(records.into_iter().flat_map(|record| self.shard.ranges.live_pages(record)));
        self.shard.table_rows().rows_with(section, hashes, pages.into_iter()).map_err(io::Error::other)
    }

    /// Like [`super::TableRowReader::stored_records`], but first reloads the rows, which are about to change.
    ///
    /// # Errors
    /// As [`BoundedShard::with_entities`].
    pub fn stored_records(&mut self, query: &RecordQuery) -> io::Result<Option<Vec<StoredRow>>> {
        Ok(self.with_entities(query.hashes.iter().copied())?.table_rows().stored_records(query))
    }

    /// All pages with these hashes, including erased ones that the store still has. Evicted pages stay evicted.
    ///
    /// # Errors
    /// As [`BoundedShard::with_entities`].
    pub fn pages_with(&mut self, hashes: &[KeyHash]) -> io::Result<Vec<SnapshotPage>> {
        let evicted = self.read(&self.shard.ranges.evicted_records(hashes.iter().copied()))?;
        let resident = hashes.iter().flat_map(|hash| self.shard.resident_pages(*hash));
        Ok(resident.chain(evicted.into_iter().flat_map(|record| record.pages)).collect())
    }

    /// Reloads the entities with these hashes and returns the shard.
    ///
    /// # Errors
    /// A record is unreadable or damaged. The shard must be rebuilt.
    pub fn with_entities(&mut self, hashes: impl Iterator<Item = KeyHash>) -> io::Result<&mut Shard> {
        let numbers = self.shard.ranges.evicted_records(hashes);
        self.reload(&numbers)
    }

    /// Calls `read` while the pages that these entities have in these views are in memory. `read` must not use the shard
    /// for anything but reading them.
    ///
    /// # Errors
    /// As [`BoundedShard::with_entities`].
    pub fn read_views<T>(
        &mut self,
        hashes: impl Iterator<Item = KeyHash>,
        views: &[ResultSelection],
        read: impl FnOnce(&mut Shard) -> T,
    ) -> io::Result<T> {
        let records = self.shard.evictor().records_for_read(hashes, views.len());
        self.reload(&records.reloaded)?;

        let mut borrowed = Vec::new();
        for batch in records.borrowed.chunks(RELOAD_BATCH_MAX) {
            let planned = views.iter().filter_map(|selection| self.shard.plan().views.get(selection.view));
            let wanted = Vec::from_iter(planned.map(|view| view.id));
            for record in self.read_pages(batch, |view| wanted.contains(&view))? {
                self.shard.evictor().borrow(record, &mut borrowed).map_err(io::Error::other)?;
            }
        }

        let result = read(&mut self.shard);
        self.shard.evictor().drop_borrowed(borrowed);
        Ok(result)
    }

    /// Reloads the entities that a frame changes and returns the shard.
    ///
    /// # Errors
    /// As [`BoundedShard::with_entities`].
    pub fn with_entities_of(&mut self, frame: &Frame) -> io::Result<&mut Shard> {
        let numbers = self.shard.ranges.evicted_records(self.shard.ranges.entities_of(frame));
        self.reload(&numbers)
    }

    /// Reloads all entities of a range and returns the shard.
    ///
    /// # Errors
    /// As [`BoundedShard::with_entities`].
    pub fn with_range(&mut self, range: RangeId) -> io::Result<&mut Shard> {
        let numbers = self.shard.ranges.evicted_records_in(range);
        self.reload(&numbers)
    }

    /// Changes the limit for [`Self::enforce_limit`].
    pub fn set_limit(&mut self, bytes: usize) {
        if let Some(bound) = &mut self.bound {
            bound.bytes = bytes;
        }
    }

    /// Evicts idle entities until memory is within the limit. If that is not enough, disables the read caches. Returns
    /// the bytes then in use.
    ///
    /// # Errors
    /// The store failed. The shard must be rebuilt.
    pub fn enforce_limit(&mut self) -> io::Result<usize> {
        let share = self.bound.as_ref().map_or(usize::MAX, |bound| bound.bytes / REPLAY_SHARE);
        self.shard.limit_replay_buffers(share.min(REPLAY_BYTES_MAX));

        let mut bytes = self.shard.statistics().bytes();
        let Some(limit) = self.bound.as_ref().map(|bound| bound.bytes) else { return Ok(bytes) };

        // First free the pages of dropped ranges, which needs no I/O.
        while bytes > limit {
            let has_freed = self.shard.free_dropped(SLICE_WORDS);
            if !has_freed {
                break;
            }
            bytes = self.shard.statistics().bytes();
        }

        let needed_eviction = bytes > limit;
        let bytes = self.evict_down_to(limit, bytes)?;

        if bytes > limit {
            self.shard.set_caching(false);
            return Ok(self.shard.statistics().bytes());
        }
        // Enable the caches if eviction was enough, or if memory is well below the limit. Without that margin, the
        // caches would be built and dropped in turns.
        if needed_eviction || bytes < limit - limit / 16 {
            self.shard.set_caching(true);
        }
        Ok(bytes)
    }

    /// Evicts in batches until the `bytes` in use are within `limit`, no pages are left, or the store is full. Returns
    /// the bytes then in use.
    fn evict_down_to(&mut self, limit: usize, mut bytes: usize) -> io::Result<usize> {
        // The index cannot be evicted, so there must be bytes beyond it.
        while bytes > limit && self.shard.statistics().index_bytes() < bytes {
            let had_room = self.evict((bytes - limit).clamp(EVICTED_BYTES_MIN, EVICTED_BYTES_MAX))?;
            if !had_room {
                break;
            }
            let before = bytes;
            bytes = self.shard.statistics().bytes();
            if bytes >= before {
                // Only index and event ids are left.
                break;
            }
        }
        Ok(bytes)
    }

    /// Evicts idle entities to free `bytes` of pages. Returns whether the store had room.
    ///
    /// # Errors
    /// As [`BoundedShard::enforce_limit`].
    pub fn evict(&mut self, bytes: usize) -> io::Result<bool> {
        let Some(MemoryBound { store, .. }) = &mut self.bound else { return Ok(false) };
        if !store.has_room() {
            return Ok(false);
        }

        // Pages are allocated in chunks, and a single remaining page pins its chunk. So each eviction also moves the
        // pages of one range together, if memory is fragmented.
        self.shard.evictor().compact_next();
        let records = self.shard.evictor().evict(bytes);
        // Sealing encodes the pages with a checksum.
        let sealed: Vec<_> = records.iter().map(|record| (record.number, seal_pages(&record.pages))).collect();
        store.write(&sealed, &self.shard.evictor().take_obsolete_records())?;
        Ok(true)
    }

    /// Runs one slice of the expiry sweep. Returns the budget for the next slice, or `None` if this run has ended.
    ///
    /// # Errors
    /// As [`BoundedShard::enforce_limit`].
    pub fn sweep(&mut self, budget: SweepBudget) -> io::Result<Option<SweepBudget>> {
        let progress = self.shard.sweeper().sweep_slice();
        if let Some(MemoryBound { store, .. }) = &mut self.bound
            && self.shard.evictor().has_obsolete_records()
            && store.can_delete()
        {
            store.write(&[], &self.shard.evictor().take_obsolete_records())?;
        }

        Ok(match progress {
            SweepProgress::PassEnded => None,
            // Only slices that free little use up the budget.
            SweepProgress::FreedMany => Some(budget),
            SweepProgress::FreedFew => budget.0.checked_sub(1).map(SweepBudget),
        })
    }

    /// Activates `plan` like [`Shard::switch`], and returns the ranges that were removed because they cannot switch.
    /// The entities whose pages change are reloaded, one range at a time.
    ///
    /// # Errors
    /// As [`BoundedShard::enforce_limit`].
    pub fn switch(&mut self, plan: &Arc<Plan>, offsets: &OffsetVector) -> io::Result<Vec<RangeId>> {
        self.switch_in_slices(plan, offsets, &|slice| slice())
    }

    /// Like [`Self::switch`], but passes the conversion of each range as a closure to `run`, which must call it.
    pub(crate) fn switch_in_slices(
        &mut self,
        plan: &Arc<Plan>,
        offsets: &OffsetVector,
        run: &dyn Fn(&mut dyn FnMut()),
    ) -> io::Result<Vec<RangeId>> {
        let removed = self.shard.begin_switch(Arc::clone(plan), offsets);
        let is_older = |range: &RangeId| self.shard.index(*range).is_some_and(|index| index < plan.index);
        let ranges: Vec<RangeId> = self.shard.ranges().filter(is_older).collect();

        for range in ranges {
            // If the served views keep their pages, only the pages that a backfill has prepared need converting.
            let records_to_convert = match self.shard.keeps_pages(range, plan) {
                true => self.shard.records.prepared_records_in(&self.shard.ranges, range),
                false => self.shard.ranges.evicted_records_in(range),
            };
            self.reload(&records_to_convert)?;
            run(&mut || self.shard.switch_range(range, Arc::clone(plan)));
            self.enforce_limit()?;
        }
        Ok(removed)
    }

    /// Continues a snapshot like [`super::RangeScanner::scan`], but first adds the evicted entities that it needs.
    ///
    /// # Errors
    /// As [`BoundedShard::with_entities`].
    pub fn scan(&mut self, range: RangeId, words: usize) -> io::Result<Option<ScanProgress>> {
        // This many records take about as long as a slice of resident pages.
        let numbers = self.shard.scanner().next_scan_records(range, RELOAD_BATCH_MAX);
        if numbers.is_empty() {
            return Ok(self.shard.scanner().scan(range, words));
        }

        let records = self.read(&numbers)?;
        self.scanned_evicted += numbers.len() as u64;
        self.shard.scanner().add_scan_pages(range, records);
        Ok(Some(ScanProgress::More))
    }

    fn reload(&mut self, numbers: &[u64]) -> io::Result<&mut Shard> {
        for batch in numbers.chunks(RELOAD_BATCH_MAX) {
            let records = self.read(batch)?;
            self.shard.evictor().reload(records).map_err(io::Error::other)?;
            self.reloaded += batch.len() as u64;
        }
        Ok(&mut self.shard)
    }

    fn read(&mut self, numbers: &[u64]) -> io::Result<Vec<EvictedRecord>> {
        self.read_pages(numbers, |_| true)
    }

    fn read_pages(&mut self, numbers: &[u64], is_wanted: impl Fn(ViewId) -> bool) -> io::Result<Vec<EvictedRecord>> {
        let Some(MemoryBound { store, .. }) = &mut self.bound else { return Ok(Vec::new()) };
        if numbers.is_empty() {
            return Ok(Vec::new());
        }

        let sealed = store.read(numbers)?;
        let record = |(number, bytes): (&u64, Vec<u8>)| {
            let pages = unseal_pages(&bytes, &is_wanted).map_err(io::Error::other)?;
            Ok(EvictedRecord { number: *number, pages })
        };
        numbers.iter().zip(sealed).map(record).collect()
    }
}
