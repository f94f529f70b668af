//! The state of one key range in a shard: its pages, its event ids and its row counts.
//!
//! A view aggregates rows into *tiles* (time slices), and a series of tiles is a *ladder*. A *page* is the state of one
//! entity in one ladder. The pages of all ranges are stored in the shard's allocator, the *slab*. A range only has hash
//! tables that lead from a key to the *slot* of its page in the slab.
//!
//! A *scan* takes a snapshot while rows still arrive. Each scan starts a new *generation*, and each page is marked with
//! the generation of its last change. An incremental snapshot can therefore omit the unchanged pages.
//!
//! Event ids are retained for deduplication until they fall behind a *horizon* of time and offset.
//!
//! `enabled(Mutation::..)` guards a deliberate bug that only the simulator turns on. In production it is false.

use std::collections::BTreeMap;
use std::sync::Arc;

use featuregrid_protocol::ids::SourceId;
use featuregrid_protocol::ids::{PartitionId, ViewId};
use featuregrid_protocol::key::KeyHash;
use featuregrid_protocol::mutations::{Mutation, enabled};
use featuregrid_protocol::plan::IdRules;
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::position::OffsetVector;
use featuregrid_protocol::position::PartitionPositions;
use featuregrid_protocol::range::RangeId;
use featuregrid_protocol::row::RowPlace;
use featuregrid_protocol::snapshot::{KnownId, RowCounts};
use featuregrid_protocol::time::{Span, Timestamp};
use hashbrown::HashTable;
use hashbrown::hash_table::Entry as TableEntry;

use super::backfill::LiveTail;
use super::eviction::EvictedIndex;
use super::hot_keys::HotKeyTracker;
use super::layout::PlanLayout;
use super::mark::PageMark;
use super::replay_buffer::ReplayBuffer;
use super::scan::{BaseStart, FIRST_GENERATION, GenerationStarts, SnapshotScan};
use super::slab::{PageSlab, SlabSlot};
use crate::dedup::recent::RecentDuplicates;
use crate::dedup::{DedupHorizon, KnownIds};
use crate::entity::{EntityPage, IncomingRow, UnmatchedRetraction, append_row, has_key, initial_words};
use crate::window::{LadderBounds, LadderShape};

#[derive(Clone, Copy, Debug)]
pub(crate) struct PageEntry {
    pub(crate) hash: u64,
    pub(crate) slot: SlabSlot,
    /// The generation of the page's last change, and flags for scans and eviction.
    pub(crate) mark: PageMark,
}

/// The page index of one ladder of one range. Separate tables keep each rehash short.
pub(crate) type PageTable = HashTable<PageEntry>;

#[derive(Debug)]
pub(crate) struct RangeState {
    pub(crate) range: RangeId,
    /// Whether the range is still being restored, slice by slice.
    pub(crate) is_loading: bool,
    pub(crate) layout: Arc<PlanLayout>,
    /// Identifies how far the range has applied each partition. Ranges at equal positions share one record of them,
    /// called a *frontier*, and this is its index in the shard.
    pub(crate) frontier: usize,
    /// The hash table of each ladder, parallel to [`PlanLayout::shapes`]. These are unrelated to *table sources*, which
    /// hold the current row of each key.
    pub(crate) tables: Vec<PageTable>,
    /// Evicted entities, which are in none of the hash tables.
    pub(crate) evicted: EvictedIndex,
    /// Retained event ids, including those of removed views.
    pub(crate) ids: KnownIds,
    /// Recent duplicate rows, which must not trigger sinks. Empty if the plan has no sinks.
    pub(crate) duplicates: RecentDuplicates,
    /// Rows by view of the layout.
    pub(crate) rows: Vec<RowCounts>,
    /// Row counts of removed views.
    pub(crate) retired: BTreeMap<ViewId, RowCounts>,
    /// Incremented by each snapshot scan; see [`super::scan`].
    pub(crate) generation: u32,
    /// The generation in which the last row arrived.
    pub(crate) changed: u32,
    /// The offsets at which the recent generations began. Unrelated to the `mark` of a page.
    pub(crate) marks: GenerationStarts,
    /// Where the last full snapshot began, as long as one incremental snapshot can describe all changes since then.
    pub(crate) base: Option<BaseStart>,
    pub(crate) scan: Option<Box<SnapshotScan>>,
    /// The busiest keys. Replicas may differ in this field, because they sample different rows.
    pub(crate) hot_keys: HotKeyTracker,
    /// Live rows that are buffered until a backfill catches up. Replicas may differ in this field too.
    pub(crate) tails: BTreeMap<PartitionId, LiveTail>,
    pub(crate) replay_buffer: ReplayBuffer,
    /// For each generation and table source: the event time at which its first tombstone (deleted row) expires. An
    /// incremental snapshot cannot remove a page. So if a tombstone expires before a snapshot has stored it, the next
    /// snapshot must be a full one (docs/internals/protocols.md, section T, rule R9).
    pub(crate) deletions: BTreeMap<(u32, SourceId), Timestamp>,
    /// The source clocks when the expiry sweep last entered the range. Nothing more expires until one advances.
    pub(crate) swept_at: Vec<Timestamp>,
}

/// The hash that page tables use. All keys of a range share their leading bits, which a table compares first, so lower
/// bits are mixed into them.
#[inline]
pub(crate) fn spread(hash: u64) -> u64 {
    hash ^ (hash << 24)
}

impl RangeState {
    /// An empty range. `marks` holds its snapshot or start offsets.
    pub(crate) fn new(range: RangeId, layout: Arc<PlanLayout>, frontier: usize, marks: GenerationStarts) -> Self {
        let tables = layout.shapes.iter().map(|_| PageTable::new()).collect();
        let rows = vec![RowCounts::default(); layout.views.len()];
        Self {
            range,
            is_loading: false,
            layout,
            frontier,
            tables,
            evicted: EvictedIndex::default(),
            ids: KnownIds::default(),
            duplicates: RecentDuplicates::default(),
            rows,
            retired: BTreeMap::new(),
            generation: FIRST_GENERATION,
            changed: 0,
            marks,
            base: None,
            scan: None,
            hot_keys: HotKeyTracker::default(),
            tails: BTreeMap::new(),
            replay_buffer: ReplayBuffer::default(),
            deletions: BTreeMap::new(),
            swept_at: Vec::new(),
        }
    }

    pub(crate) fn count_duplicate(&mut self, view: usize, partition: PartitionId, place: RowPlace) {
        self.rows[view].duplicate += 1;
        self.remember_duplicate(self.layout.views[view].id, partition, place);
    }

    pub(crate) fn remember_duplicate(&mut self, view: ViewId, partition: PartitionId, place: RowPlace) {
        if !self.layout.plan.sinks.is_empty() {
            self.duplicates.insert((partition, view, place));
        }
    }

    pub(crate) fn rows_of(&self, view: ViewId) -> RowCounts {
        let present = self.layout.view(view).map(|at| self.rows[at]);
        present.unwrap_or_else(|| self.retired.get(&view).copied().unwrap_or_default())
    }

    /// Row counts of the views that have rows.
    pub(crate) fn rows_by_view(&self) -> BTreeMap<ViewId, RowCounts> {
        let present = self.layout.views.iter().map(|view| view.id).zip(self.rows.iter().copied());
        let all = self.retired.iter().map(|(view, rows)| (*view, *rows)).chain(present);
        all.filter(|(_, rows)| *rows != RowCounts::default()).collect()
    }

    pub(crate) fn set_rows(&mut self, mut rows: BTreeMap<ViewId, RowCounts>) {
        for (view, counts) in self.layout.views.iter().zip(&mut self.rows) {
            *counts = rows.remove(&view.id).unwrap_or_default();
        }
        self.retired = rows;
    }

    /// The event ids retained at the range's current `positions`.
    pub(crate) fn known_ids(
        &self,
        positions: &PartitionPositions,
    ) -> impl Iterator<Item = (PartitionId, ViewId, KnownId)> {
        self.ids.known(|partition, view| horizon_of(&self.layout.plan, partition, view, positions))
    }

    pub(crate) fn expire_ids(&mut self, partition: PartitionId, positions: &PartitionPositions) {
        self.ids.expire(partition, |view| horizon_of(&self.layout.plan, partition, view, positions));
    }

    pub(crate) fn free_pages(&mut self, slab: &mut PageSlab) {
        for entry in self.tables.iter_mut().flat_map(PageTable::drain) {
            slab.free(entry.slot);
        }
    }

    /// Shrinks the tables that are less than a quarter full.
    pub(crate) fn shrink(&mut self) {
        for table in self.tables.iter_mut().filter(|table| table.len() < table.capacity() / 4) {
            table.shrink_to(table.len() * 2, |entry| spread(entry.hash));
        }
    }

    pub(crate) fn index_bytes(&self) -> usize {
        let tables: usize = self.tables.iter().map(PageTable::allocation_size).sum();
        tables + self.evicted.bytes() + self.ids.bytes() + self.replay_buffer.bytes()
    }

    /// The number of keys, counted once per view. A key may have a page in each ladder, so the fullest ladder is used.
    pub(crate) fn entities(&self) -> usize {
        let pages =
            |view: &super::layout::ViewLayout| self.tables[view.ladders.clone()].iter().map(PageTable::len).max();
        self.layout.views.iter().filter_map(pages).sum::<usize>() + self.evicted.keys()
    }

    /// Applies a row to its key's page in `ladder`. `hint` comes from [`bucket_hint`].
    ///
    /// The page may also be *folded*: its old rows are merged into tiles, and expired data is dropped. `bounds` has the
    /// times that decide what is old, and `leaving` is working space.
    #[inline]
    pub(crate) fn apply_row(
        &mut self,
        ladder: usize,
        slab: &mut PageSlab,
        bounds: &LadderBounds,
        leaving: &mut Vec<u64>,
        arrival: IncomingRow<'_>,
        hint: Option<usize>,
    ) -> Result<(), UnmatchedRetraction> {
        let pages = &mut self.tables[ladder];
        let shape = &self.layout.shapes[ladder];
        let row = arrival.row;
        let mark = PageMark::changed(self.generation);
        let bucket = find_or_create(pages, shape, slab, row.head.hash, row.key, hint, mark);
        let Some(entry) = pages.get_bucket_mut(bucket) else { return Ok(()) };

        // A running scan must capture the page before it changes.
        if let Some(scan) = &mut self.scan {
            scan.before_change(ladder, &self.layout, entry, slab);
        }
        entry.mark = mark;

        // If the source's rows can change, the incoming row may be a *retraction*, which subtracts an earlier version.
        if shape.has_retractions {
            // `lend` borrows the page's memory, and updates the slot if the page has to move.
            return EntityPage::open(shape, &mut slab.lend(&mut entry.slot)).apply_change(bounds, leaving, arrival);
        }

        // Try the fast path, which appends in place without opening the page.
        let is_appended = append_row(shape, slab.words_mut(entry.slot), arrival);
        if is_appended {
            return Ok(());
        }

        // In a table source, a row without values is a deletion. If the source has no time column (is not dated), note
        // when the tombstone expires.
        if shape.table.as_ref().is_some_and(|table| !table.is_dated) && row.numbers.is_empty() {
            let expires_at = row.head.ts + shape.slack;
            let earliest =
                self.deletions.entry((self.generation, arrival.partition.source())).or_insert(Timestamp::MAX);
            *earliest = expires_at.min(*earliest);
        }
        EntityPage::open(shape, &mut slab.lend(&mut entry.slot)).apply_row(bounds, leaving, arrival);
        Ok(())
    }

    /// Folds every page of a ladder to `bounds` and removes the empty ones.
    pub(crate) fn sweep(&mut self, ladder: usize, bounds: &LadderBounds, slab: &mut PageSlab, leaving: &mut Vec<u64>) {
        let shape = &self.layout.shapes[ladder];
        self.tables[ladder].retain(|entry| {
            let empty = {
                let mut memory = slab.lend(&mut entry.slot);
                let mut page = EntityPage::open(shape, &mut memory);
                page.fold(bounds, leaving);
                page.is_empty()
            };
            if empty {
                slab.free(entry.slot);
            }
            !empty
        });
    }
}

pub(crate) fn id_rules(plan: &Plan, partition: PartitionId) -> IdRules<'_> {
    // The source always exists, because later plans never remove one.
    plan.source(partition.source()).map_or(Span(0).into(), |source| source.id_rules(partition))
}

/// The deduplication horizon at `positions` for the ids of a partition that are listed under `view`.
pub(crate) fn horizon_of(
    plan: &Plan,
    partition: PartitionId,
    view: ViewId,
    positions: &PartitionPositions,
) -> DedupHorizon {
    let backfill = plan.backfill().filter(|backfill| backfill.prepares(view));
    let (max_time, next_offset) = match backfill.and_then(|backfill| backfill.cursor(partition, positions)) {
        // A backfill is still building this view, so its position applies.
        Some(cursor) => (cursor.max, cursor.next),
        // An import that is not being read needs no ids, so let all of them expire.
        None if partition.is_import() => (Timestamp::MAX, u64::MAX),
        None => positions.get(&partition).map_or((Timestamp::MIN, 0), |position| (position.max, position.next)),
    };
    DedupHorizon::of(max_time, next_offset, id_rules(plan, partition))
}

/// The first offset from which a range at the offsets `all` records new event ids under `view`. `all` includes the
/// offsets of backfills.
pub(crate) fn first_id_after(plan: &Plan, partition: PartitionId, view: ViewId, all: &OffsetVector) -> u64 {
    if let Some(backfill) = plan.backfill()
        && backfill.prepares(view)
        && !enabled(Mutation::G6DeltaLacksIds)
        && let Some(offset) = backfill.next_offset(partition, all)
    {
        // A backfill is still building this view, so its offset applies.
        return offset;
    }
    all.get(partition)
}

/// The bucket of a key's page.
#[inline]
pub(crate) fn find(
    table: &PageTable,
    shape: &LadderShape,
    slab: &PageSlab,
    hash: KeyHash,
    key: &[u8],
) -> Option<usize> {
    table.find_bucket_index(spread(hash.0), |entry| entry.hash == hash.0 && has_key(shape, slab.words(entry.slot), key))
}

/// Guesses the bucket of a key's page for [`find_or_create`], without loading an entry. The table stores a few bits of
/// each hash apart from the entries, and the first bucket that matches in these is nearly always right.
#[inline]
pub(crate) fn bucket_hint(table: &PageTable, hash: KeyHash) -> Option<usize> {
    table.find_bucket_index(spread(hash.0), |_| true)
}

/// The bucket of a key's page, which is created if missing. A stale hint is harmless.
#[inline]
fn find_or_create(
    table: &mut PageTable,
    shape: &LadderShape,
    slab: &mut PageSlab,
    hash: KeyHash,
    key: &[u8],
    hint: Option<usize>,
    mark: PageMark,
) -> usize {
    let is_match = |entry: &PageEntry| entry.hash == hash.0 && has_key(shape, slab.words(entry.slot), key);
    if let Some(bucket) = hint.filter(|bucket| table.get_bucket(*bucket).is_some_and(is_match)) {
        return bucket;
    }
    match table.entry(spread(hash.0), is_match, |entry| spread(entry.hash)) {
        TableEntry::Occupied(found) => found.bucket_index(),
        TableEntry::Vacant(place) => {
            let mut slot = slab.allocate(initial_words(shape, key));
            EntityPage::create(shape, &mut slab.lend(&mut slot), key);
            place.insert(PageEntry { hash: hash.0, slot, mark }).bucket_index()
        }
    }
}
