//! Evicts idle entities from memory, and reloads them before a row or read accesses them. [`super::BoundedShard`] does
//! the I/O.
//!
//! An entity's state consists of *pages*, one for each *ladder* (a series of aggregated time slices). All pages with
//! the same key hash are evicted together, as one immutable *record*. Only an entry in the range's `EvictedIndex` stays
//! in memory. A read of a few of many views only borrows their pages; see `borrowing`.
//!
//! # Choosing the victims
//!
//! Each page has a *mark*, in which every access sets the bit *used*. A *hand* cycles through all pages, as in the
//! clock algorithm. If a page has the bit, the hand clears the bit. Otherwise the entity is evicted. (The `clocks` of a
//! range are unrelated: they are the maximum event times of its sources.)
//!
//! # Snapshots
//!
//! A *scan* takes a snapshot of a range while rows still arrive, and each scan starts a new *generation*. A page's mark
//! also has the generation of its last change, and tells whether the running scan has *visited* the page. The index
//! retains a mark for each record, so that a scan can find the evicted entities that have changed.
//!
//! # Erasures
//!
//! An erasure does not rewrite records. Instead, the erased pages are skipped whenever a record from before the erasure
//! is read (trace X2 in docs/internals/protocols.md).
//!
//! `enabled(Mutation::..)` guards a deliberate bug that only the simulator turns on. In production it is false.

mod borrowing;
mod origins;

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use featuregrid_protocol::ids::{ControlIndex, SourceId};
use featuregrid_protocol::key::KeyHash;
use featuregrid_protocol::mutations::{Mutation, enabled};
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::range::RangeId;
use featuregrid_protocol::snapshot::SnapshotPage;
use featuregrid_protocol::time::Timestamp;
use hashbrown::HashTable;

use self::borrowing::ReloadCredit;
use self::origins::{OriginsId, OriginsTable, PageOrigins};
use super::frontier::FrontierTable;
use super::install::insert_page;
use super::mark::PageMark;
use super::range::{RangeState, spread};
use super::ranges::ShardRanges;
use super::slab::PageSlab;
use super::snapshot::canonical;
use super::{InstallError, Shard};
use crate::entity::EntityPage;
use crate::window::LadderBounds;

#[derive(Clone, Copy, Debug)]
struct EvictedEntity {
    hash: u64,
    /// The number of the entity's record in the eviction store.
    number: u64,
    /// The event time at which all of the entity's data has expired.
    expires_at: Timestamp,
    /// The mark of its most recently changed page.
    mark: PageMark,
    /// The number of keys with this hash, counted once for each view.
    keys: u16,
    /// Which sources the pages come from, and whether a backfill is building one of them.
    origins: OriginsId,
}

/// The evicted entities of one range.
#[derive(Debug, Default)]
pub(crate) struct EvictedIndex {
    /// Keyed by `spread(hash)`, which remixes the key hash, because all hashes of a range share their leading bits.
    entities: HashTable<EvictedEntity>,
    /// The sum of the entities' `keys`.
    keys: usize,
    /// An entry `n -> e` means that the records from number `n` on were evicted after erasure `e`. For example, with
    /// `{40 -> 7}`, record 39 may still contain data that erasure 7 removed, and record 40 cannot.
    erasures: BTreeMap<u64, ControlIndex>,
}

/// All pages of an evicted entity.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EvictedRecord {
    /// Unique within a shard instance, and increasing.
    pub number: u64,
    /// The pages as of their eviction, so they may contain data that has expired since.
    pub pages: Vec<SnapshotPage>,
}

/// The position of the clock sweep.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ClockHand {
    range: usize,
    ladder: usize,
    bucket: usize,
}

#[derive(Debug, Default)]
pub(super) struct EvictionState {
    hand: ClockHand,
    /// The number of the next record.
    next: u64,
    /// The index of the range whose pages were compacted last.
    compacted: usize,
    /// Records that can be deleted.
    obsolete: Vec<u64>,
    origins: OriginsTable,
    credit: ReloadCredit,
}

impl EvictedIndex {
    /// Bytes of the index.
    pub(crate) fn bytes(&self) -> usize {
        self.entities.allocation_size()
    }

    /// The number of evicted keys, counted once for each view.
    pub(crate) fn keys(&self) -> usize {
        self.keys
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.entities.is_empty()
    }

    pub(super) fn hashes(&self) -> impl Iterator<Item = u64> {
        self.entities.iter().map(|evicted| evicted.hash)
    }

    pub(super) fn buckets(&self) -> usize {
        self.entities.num_buckets()
    }

    /// Releases spare buckets, which count against the memory budget.
    pub(super) fn shrink(&mut self) {
        let len = self.entities.len();
        self.entities.shrink_to(len + len / 4, |evicted| spread(evicted.hash));
    }

    /// The record numbers of the entities that changed in or after `generation`, ascending, which is their order on
    /// disk.
    pub(super) fn changed_since(&self, generation: u32) -> Vec<u64> {
        self.records_where(|evicted| evicted.mark.generation() >= generation)
    }

    fn records_where(&self, is_wanted: impl Fn(&EvictedEntity) -> bool) -> Vec<u64> {
        let mut numbers: Vec<u64> =
            self.entities.iter().filter(|entity| is_wanted(entity)).map(|entity| entity.number).collect();
        numbers.sort_unstable();
        numbers
    }

    /// The latest erasure before record `number` was evicted, or index 0 if there was none.
    fn erasure_at(&self, number: u64) -> ControlIndex {
        self.erasures.range(..=number).next_back().map_or(ControlIndex(0), |(_, erasure)| *erasure)
    }

    /// Whether `plan` has erased a page of a record since its eviction.
    fn is_erased(&self, plan: &Plan, number: u64, page: &SnapshotPage) -> bool {
        let since = self.erasure_at(number);
        if plan.erasures.last_index() <= since {
            return false;
        }
        let has_erased_key = plan
            .all_views()
            .any(|view| view.id == page.view && plan.erasure_rules().erases_entity(view, &page.key, since));
        has_erased_key && !enabled(Mutation::X2EvictedReturns)
    }

    /// The pages of a record that `plan` has not erased.
    pub(super) fn live_pages(&self, plan: &Plan, mut record: EvictedRecord) -> Vec<SnapshotPage> {
        record.pages.retain(|page| !self.is_erased(plan, record.number, page));
        record.pages
    }

    /// For a split of the range: moves each entity to the child range that has its hash, with a new mark.
    pub(super) fn distribute(self, children: &mut [RangeState], child_of: impl Fn(u64) -> usize, mark: PageMark) {
        for child in children.iter_mut() {
            child.evicted.erasures.clone_from(&self.erasures);
        }
        for evicted in self.entities {
            children[child_of(evicted.hash)].evicted.insert(EvictedEntity { mark, ..evicted });
        }
    }

    fn insert(&mut self, evicted: EvictedEntity) {
        self.keys += evicted.keys as usize;
        self.entities.insert_unique(spread(evicted.hash), evicted, |evicted| spread(evicted.hash));
    }

    fn remove(&mut self, hash: KeyHash, number: u64) -> Option<EvictedEntity> {
        let found = self.entities.find_entry(spread(hash.0), |evicted| evicted.number == number).ok()?;
        let (evicted, _) = found.remove();
        self.keys -= evicted.keys as usize;
        Some(evicted)
    }
}

impl EvictionState {
    /// Like [`ShardRanges::evicted_records_in`], but only the records that contain a page of a view that a backfill is
    /// building.
    pub(super) fn prepared_records_in(&self, ranges: &ShardRanges, range: RangeId) -> Vec<u64> {
        let Some(at) = ranges.find_range(range) else { return Vec::new() };
        ranges[at].evicted.records_where(|evicted| self.origins.get(evicted.origins).is_prepared)
    }

    /// The hashes of the evicted entities of a range that have a page of `source`.
    pub(super) fn evicted_hashes_of(&self, state: &RangeState, source: SourceId) -> impl Iterator<Item = u64> {
        let has_page = move |evicted: &&EvictedEntity| self.origins.get(evicted.origins).contains(source);
        state.evicted.entities.iter().filter(has_page).map(|evicted| evicted.hash)
    }

    pub(super) fn has_ever_evicted(&self) -> bool {
        self.next > 0
    }

    /// Marks the records of a removed range for deletion.
    pub(super) fn discard_evicted(&mut self, evicted: &EvictedIndex) {
        self.obsolete.extend(evicted.entities.iter().map(|evicted| evicted.number));
    }

    /// Drops the expired entities in some buckets of a range's eviction index, and returns their number. `clocks` has
    /// the maximum event time of each source.
    pub(super) fn discard_expired(
        &mut self,
        state: &mut RangeState,
        clocks: &[Timestamp],
        buckets: Range<usize>,
    ) -> usize {
        let mut discarded = 0;
        for bucket in buckets {
            let Ok(entry) = state.evicted.entities.get_bucket_entry(bucket) else { continue };
            let evicted = *entry.get();
            // The entity may have pages of several sources, so each of these sources must have reached the expiry.
            if evicted.expires_at <= self.origins.get(evicted.origins).slowest_clock(clocks) {
                entry.remove();
                state.evicted.keys -= usize::from(evicted.keys);
                self.obsolete.push(evicted.number);
                discarded += 1;
            }
        }
        discarded
    }
}

impl ShardRanges {
    /// The record numbers of the evicted entities among `hashes`, ascending. Pass the records to
    /// [`EntityEvictor::reload`] before accessing these keys.
    pub(super) fn evicted_records(&self, hashes: impl Iterator<Item = KeyHash>) -> Vec<u64> {
        self.evicted_among(hashes).into_iter().map(|evicted| evicted.number).collect()
    }

    /// In the order of their record numbers.
    fn evicted_among(&self, hashes: impl Iterator<Item = KeyHash>) -> Vec<EvictedEntity> {
        let mut entities = Vec::new();
        if !self.has_evicted() {
            return entities;
        }

        for hash in hashes {
            let Some(at) = self.find(hash) else { continue };
            let with_hash = self[at].evicted.entities.iter_hash(spread(hash.0));
            entities.extend(with_hash.filter(|evicted| evicted.hash == hash.0));
        }
        entities.sort_unstable_by_key(|evicted: &EvictedEntity| evicted.number);
        entities.dedup_by_key(|evicted| evicted.number);
        entities
    }

    /// The record numbers of all evicted entities of a range, ascending.
    pub(super) fn evicted_records_in(&self, range: RangeId) -> Vec<u64> {
        // Every entity has changed in or after generation 0.
        self.find_range(range).map(|at| self[at].evicted.changed_since(0)).unwrap_or_default()
    }

    /// The entities of a range or its children that were evicted before an erasure, in their order on disk.
    pub(super) fn evicted_before(&self, range: RangeId, erasure: ControlIndex) -> Vec<KeyHash> {
        let mut older: Vec<&EvictedEntity> = Vec::new();
        for RangeState { evicted, .. } in self.iter().filter(|state| range.includes(state.range)) {
            older.extend(evicted.entities.iter().filter(|entity| evicted.erasure_at(entity.number) < erasure));
        }
        older.sort_unstable_by_key(|evicted| evicted.number);
        older.into_iter().map(|evicted| KeyHash(evicted.hash)).collect()
    }

    fn range_of_record(&self, record: &EvictedRecord) -> Option<&RangeState> {
        self.find(KeyHash::of(&record.pages.first()?.key)).map(|at| &self[at])
    }

    pub(super) fn has_erased_page(&self, record: &EvictedRecord) -> bool {
        let Some(RangeState { evicted, layout, .. }) = self.range_of_record(record) else { return false };
        record.pages.iter().any(|page| evicted.is_erased(&layout.plan, record.number, page))
    }

    /// The pages of a record that its range has not erased.
    pub(super) fn live_pages(&self, record: EvictedRecord) -> Vec<SnapshotPage> {
        self.range_of_record(&record)
            .map_or_else(Vec::new, |state| state.evicted.live_pages(&state.layout.plan, record))
    }

    fn has_evicted(&self) -> bool {
        self.iter().any(|state| !state.evicted.is_empty())
    }

    pub(super) fn is_scanning_records(&self) -> bool {
        self.iter().any(|state| state.scan.as_ref().is_some_and(|scan| scan.wants_records()))
    }
}

/// Moves entities between memory and eviction records.
#[derive(Debug)]
pub(super) struct EntityEvictor<'s> {
    ranges: &'s mut ShardRanges,
    frontiers: &'s FrontierTable,
    slab: &'s mut PageSlab,
    eviction: &'s mut EvictionState,
    /// Working space for merging a page's old rows into tiles.
    leaving: &'s mut Vec<u64>,
}

impl Shard {
    pub(super) fn evictor(&mut self) -> EntityEvictor<'_> {
        EntityEvictor {
            ranges: &mut self.ranges,
            frontiers: &self.frontiers,
            slab: &mut self.slab,
            eviction: &mut self.records,
            leaving: &mut self.scratch.leaving,
        }
    }
}

impl EntityEvictor<'_> {
    /// Evicts idle entities until `bytes` of pages are freed or all were examined. The caller must store the returned
    /// records until [`Self::take_obsolete_records`] lists them.
    pub(super) fn evict(&mut self, bytes: usize) -> Vec<EvictedRecord> {
        let mut records = Vec::new();
        let goal = self.slab.used_bytes().saturating_sub(bytes);
        let buckets = self.ranges.iter().flat_map(|state| &state.tables).map(HashTable::num_buckets).sum::<usize>();
        // Two rounds, because the first only clears the bit of recently used pages.
        let mut buckets_left = 2 * buckets;
        // `bounds`, the times at which rows become tiles and tiles expire, is computed for each range that the hand
        // enters.
        let mut bounds_range = None;
        let mut bounds: Vec<LadderBounds> = Vec::new();

        while buckets_left > 0 && self.slab.used_bytes() > goal {
            // The hand advances like an odometer: through the buckets of a ladder's table, then through the ladders of
            // a range, then through the ranges, and back to the start.
            let ClockHand { range, ladder, bucket } = self.eviction.hand;
            let Some(state) = self.ranges.get_mut(range) else {
                self.eviction.hand = ClockHand::default();
                continue;
            };
            let Some(table) = state.tables.get_mut(ladder) else {
                self.eviction.hand = ClockHand { range: range + 1, ..ClockHand::default() };
                continue;
            };
            if bucket >= table.num_buckets() {
                self.eviction.hand = ClockHand { range, ladder: ladder + 1, bucket: 0 };
                continue;
            }

            self.eviction.hand.bucket += 1;
            buckets_left -= 1;
            let Some(entry) = table.get_bucket_mut(bucket) else { continue };
            if entry.mark.is_used() {
                entry.mark = entry.mark.unused();
                continue;
            }

            let hash = entry.hash;
            if bounds_range != Some(range) {
                state.layout.bounds(self.frontiers.clocks(state.frontier), &mut bounds);
                bounds_range = Some(range);
            }
            records.extend(self.take_entity(range, hash, &bounds));
        }

        for state in self.ranges.iter_mut() {
            state.shrink();
        }
        records
    }

    /// Compacts the pages of the next range if the slab is fragmented. As the index of evicted entities grows, the slab
    /// must release memory, but a single remaining page pins its whole chunk.
    pub(super) fn compact_next(&mut self) {
        if self.ranges.is_empty() || !self.slab.is_fragmented() {
            return;
        }
        self.eviction.compacted = (self.eviction.compacted + 1) % self.ranges.len();
        for entry in self.ranges[self.eviction.compacted].tables.iter_mut().flatten() {
            self.slab.compact(&mut entry.slot);
        }
    }

    /// Removes all pages with this hash from memory and returns them as a record, or `None` if they are all empty.
    fn take_entity(&mut self, at: usize, hash: u64, bounds: &[LadderBounds]) -> Option<EvictedRecord> {
        let state = &mut self.ranges[at];
        let layout = Arc::clone(&state.layout);
        // `expires_at` and `mark` start at their lowest values, and each page raises them.
        let mut evicted = EvictedEntity {
            hash,
            number: self.eviction.next,
            expires_at: Timestamp::MIN,
            mark: PageMark::restored(state.generation),
            keys: 0,
            origins: OriginsId::default(),
        };
        let mut origins = PageOrigins::default();
        let mut pages: Vec<SnapshotPage> = Vec::new();

        for (ladder, shape) in layout.shapes.iter().enumerate() {
            while let Ok(found) = state.tables[ladder].find_entry(spread(hash), |entry| entry.hash == hash) {
                let (mut entry, _) = found.remove();
                // A running scan must capture the page before it disappears.
                if let Some(scan) = &mut state.scan {
                    scan.before_change(ladder, &layout, &mut entry, self.slab);
                }

                let slab = &mut *self.slab;
                // `canonical` drops the expired data and encodes the rest, or returns `None` if nothing is left.
                if let Some(page) = canonical(&layout, ladder, &bounds[ladder], &mut entry.slot, slab, self.leaving) {
                    let expires_at = EntityPage::open(shape, &mut slab.lend(&mut entry.slot)).expires_at();
                    evicted.expires_at = evicted.expires_at.max(expires_at);
                    evicted.mark = evicted.mark.later(entry.mark);
                    let is_new_key = !pages.iter().any(|other| other.view == page.view && other.key == page.key);
                    evicted.keys += u16::from(is_new_key);
                    origins.is_prepared |= layout.plan.backfill().is_some_and(|backfill| backfill.prepares(page.view));
                    origins.add(layout.view_of_ladder(ladder).source);
                    pages.push(page);
                }
                self.slab.free(entry.slot);
            }
        }
        if pages.is_empty() {
            return None;
        }

        evicted.origins = self.eviction.origins.intern(origins);
        self.eviction.next += 1;
        let last_erasure = layout.plan.erasures.last_index();
        if state.evicted.erasure_at(evicted.number) < last_erasure {
            // This is the range's first record since that erasure.
            state.evicted.erasures.insert(evicted.number, last_erasure);
        }
        state.evicted.insert(evicted);
        Some(EvictedRecord { number: evicted.number, pages })
    }

    /// Loads evicted entities back into memory.
    ///
    /// # Errors
    /// A record is damaged. The shard must not be used afterwards.
    pub(super) fn reload(&mut self, records: impl IntoIterator<Item = EvictedRecord>) -> Result<(), InstallError> {
        for EvictedRecord { number, pages } in records {
            let Some(hash) = pages.first().map(|page| KeyHash::of(&page.key)) else { continue };
            let Some(at) = self.ranges.find(hash) else { continue };
            let state = &mut self.ranges[at];
            let Some(evicted) = state.evicted.remove(hash, number) else { continue };
            self.eviction.obsolete.push(number);

            // Mark the pages as visited, because a scan that started after the eviction reads the record instead. Mark
            // them as used, so that they are not evicted again immediately.
            let mark = evicted.mark.visited(state.generation).used();
            let pages = state.evicted.live_pages(&state.layout.plan, EvictedRecord { number, pages });
            for page in &pages {
                insert_page(state, self.slab, page, mark)?;
            }
        }
        Ok(())
    }

    /// Returns the records that can be deleted, each only once.
    pub(super) fn take_obsolete_records(&mut self) -> Vec<u64> {
        // A scan may still need the record of an entity that was reloaded after it started.
        if self.ranges.is_scanning_records() { Vec::new() } else { std::mem::take(&mut self.eviction.obsolete) }
    }

    pub(super) fn has_obsolete_records(&self) -> bool {
        !self.eviction.obsolete.is_empty() && !self.ranges.is_scanning_records()
    }
}
