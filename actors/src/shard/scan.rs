//! The snapshot scan captures a range as it was at the start of the scan, while rows are still applied. The scan works
//! in short *slices*. If a row is about to change state that no slice has visited yet, that state is encoded first.
//!
//! A *page* is the state of one entity in one *ladder*, a series of tiles that each aggregate a slice of time.
//! *Folding* a page merges its old rows into tiles and drops what has expired. A snapshot *part* is either a *base*
//! with all pages, or a *delta* with the changed ones.
//!
//! To know which pages have changed, a range divides its history into *generations*. Each scan starts a new one and
//! records its start offsets. Each page carries the generation of its last change.
//!
//! A delta includes all generations since the last *committed* snapshot, not just since the last scan. So a failed
//! commit only enlarges the next delta. Likewise, a replica that becomes the owner includes the rows that it applied
//! before (trace C3 in docs/internals/protocols.md).
//!
//! For example, scans at the offsets 100, 200 and 300 start the generations 2, 3 and 4. If the first is committed and
//! the second is not, the third writes a delta since offset 100, with the pages of the generations 2 and 3.
//!
//! A range's `marks` are the starts of its generations. A page's `mark` has the generation of its last change, and
//! tells whether the running scan has visited the page. An *evicted* entity has no pages in memory: they are in a
//! numbered *record* on disk, which the scan reads separately.
//!
//! `enabled(Mutation::..)` guards a deliberate bug that only the simulator turns on. In production it is false.

use std::sync::Arc;

use featuregrid_protocol::ids::ControlIndex;
use featuregrid_protocol::key::KeyHash;
use featuregrid_protocol::mutations;
use featuregrid_protocol::mutations::Mutation;
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::position::t_max;
use featuregrid_protocol::position::{OffsetVector, PartitionPositions, all_offsets};
use featuregrid_protocol::range::RangeId;
use featuregrid_protocol::snapshot::{IdList, RangeHead, SnapshotPage};

use super::eviction::EvictionState;
use super::frontier::FrontierTable;
use super::layout::PlanLayout;
use super::range::first_id_after;
use super::range::{PageEntry, PageTable, RangeState};
use super::ranges::ShardRanges;
use super::slab::PageSlab;
use super::snapshot::{RangeSnapshot, canonical};
use super::{EvictedRecord, Shard};
use crate::window::LadderBounds;

/// Generation starts retained besides the oldest. After more consecutive failed commits, the next delta may be larger
/// than necessary.
const GENERATION_STARTS_MAX: usize = 16;

/// The start offsets of a range's generations, oldest first. Never empty.
#[derive(Clone, Debug)]
pub(crate) struct GenerationStarts(Vec<(u32, OffsetVector)>);

impl GenerationStarts {
    /// The first generation of a range that is restored, or empty, at `positions`.
    pub(crate) fn at(positions: &PartitionPositions) -> Self {
        Self(vec![(FIRST_GENERATION, all_offsets(positions))])
    }

    /// Returns the newest generation that started at or before `committed`. Drops older ones, because committed offsets
    /// never decrease.
    fn trim_to(&mut self, committed: &OffsetVector) -> Option<(u32, OffsetVector)> {
        let found = self.0.iter().rposition(|(_, at)| committed.covers(at))?;
        self.0.drain(..found);
        self.0.first().cloned()
    }

    fn begin(&mut self, generation: u32, at: OffsetVector) {
        if self.0.len() > GENERATION_STARTS_MAX {
            // Retain the oldest start, from which a delta is always possible.
            self.0.remove(1);
        }
        self.0.push((generation, at));
    }
}

/// Which pages a snapshot should contain. If the shard no longer knows what has changed, it includes all pages.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SnapshotScope {
    All,
    /// The pages that have changed after these offsets.
    Since(OffsetVector),
    /// The pages that have changed after the base at these offsets. The part replaces all deltas.
    SinceBase(OffsetVector),
}

impl From<Option<OffsetVector>> for SnapshotScope {
    fn from(since: Option<OffsetVector>) -> Self {
        since.map_or(Self::All, Self::Since)
    }
}

/// The start of the generation of the last full scan.
#[derive(Clone, Debug)]
pub(crate) struct BaseStart {
    generation: u32,
    offsets: OffsetVector,
    /// The version of the plan under which that scan ran.
    index: ControlIndex,
}

pub(crate) const FIRST_GENERATION: u32 = 1;

/// A running snapshot scan.
#[derive(Debug)]
pub(crate) struct SnapshotScan {
    head: RangeHead,
    /// The plan at the start of the scan. The range may switch to a later one before all evicted records are read.
    plan: Arc<Plan>,
    /// Whether the scan is a delta since the base, which replaces all earlier deltas.
    replaces_deltas: bool,
    /// The index of the last erasure that the range has passed, or 0.
    erasure: ControlIndex,
    /// The generation that this scan has started, with which it marks pages as visited.
    generation: u32,
    /// The scan includes pages changed in or after this generation.
    oldest_included: u32,
    /// The time limits to which the pages of each ladder are folded, fixed at the start of the scan.
    bounds: Vec<LadderBounds>,
    /// The number of pages still to visit in each ladder.
    unvisited: Vec<usize>,
    /// Each ladder has a hash table of pages. `ladder` and `bucket` are where the next slice continues in these tables.
    ladder: usize,
    bucket: usize,
    pages: Vec<(KeyHash, SnapshotPage)>,
    /// Records of evicted entities that the scan still needs.
    records: Vec<u64>,
    pub(super) bytes: usize,
    /// Working space for folding a page.
    leaving: Vec<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ScanProgress {
    More,
    /// The result is ready to be taken.
    Done,
}

/// The result of a scan, with unsorted pages.
#[derive(Debug)]
pub struct ScannedRange {
    head: RangeHead,
    /// See [`SnapshotScope::SinceBase`].
    pub replaces_deltas: bool,
    /// The index of the last erasure that the range has passed, or 0.
    pub erasure: ControlIndex,
    pages: Vec<(KeyHash, SnapshotPage)>,
}

impl ScannedRange {
    /// The approximate size of the pages.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.pages.iter().map(|(_, page)| page.key.len() + page.bytes.len()).sum()
    }

    #[must_use]
    pub fn head(&self) -> &RangeHead {
        &self.head
    }

    /// Sorts the pages. This can be slow, so do not call it on the shard's thread.
    #[must_use]
    pub fn into_snapshot(mut self) -> RangeSnapshot {
        self.pages.sort_unstable_by(|(a, left), (b, right)| {
            (a, left.view, &left.key, left.ladder).cmp(&(b, right.view, &right.key, right.ladder))
        });
        RangeSnapshot { head: self.head, pages: self.pages.into_iter().map(|(_, page)| page).collect() }
    }
}

/// Starts, continues and ends the snapshot scans of a shard.
#[derive(Debug)]
pub struct RangeScanner<'s> {
    ranges: &'s mut ShardRanges,
    /// The positions of each range in the log, and its *clocks*: the maximum event time of each source.
    frontiers: &'s FrontierTable,
    /// The memory of all pages.
    slab: &'s mut PageSlab,
    eviction: &'s mut EvictionState,
}

impl Shard {
    #[must_use]
    pub fn scanner(&mut self) -> RangeScanner<'_> {
        RangeScanner {
            ranges: &mut self.ranges,
            frontiers: &self.frontiers,
            slab: &mut self.slab,
            eviction: &mut self.records,
        }
    }

    /// Whether a range received rows after `offsets`; `None` if that is no longer known or the range is absent.
    #[must_use]
    pub fn has_changed_since(&self, range: RangeId, offsets: &OffsetVector) -> Option<bool> {
        let state = &self.ranges[self.ranges.find_range(range)?];
        let (generation, _) = state.marks.0.iter().rev().find(|(_, at)| offsets.covers(at))?;
        let generation_of_last_row = state.changed;
        Some(generation_of_last_row >= *generation)
    }
}

impl<'s> RangeScanner<'s> {
    /// Starts a scan of a range at its current offsets. With `since`, the committed manifest's offsets, it is
    /// incremental, unless the changes since then are no longer known. `None` if the range is absent or already being
    /// scanned.
    pub fn begin_scan(self, range: RangeId, since: Option<&OffsetVector>) -> Option<&'s RangeHead> {
        self.begin_scan_of(range, &since.cloned().into())
    }

    /// Like [`Self::begin_scan`], for any scope.
    pub fn begin_scan_of(self, range: RangeId, scope: &SnapshotScope) -> Option<&'s RangeHead> {
        let at = self.ranges.find_range(range)?;
        if self.ranges[at].scan.is_some() {
            return None;
        }

        let state = &mut self.ranges[at];
        let clocks = self.frontiers.clocks(state.frontier);
        let all_buckets = 0..state.evicted.buckets();
        self.eviction.discard_expired(state, clocks, all_buckets);

        let positions = self.frontiers.positions(state.frontier).clone();
        let mut bounds = Vec::new();
        state.layout.bounds(clocks, &mut bounds);
        let scan = SnapshotScan::begin(state, positions, bounds, scope);
        Some(&state.scan.insert(Box::new(scan)).head)
    }

    /// Continues a range's scan for about `words` words of pages.
    pub fn scan(&mut self, range: RangeId, words: usize) -> Option<ScanProgress> {
        let at = self.ranges.find_range(range)?;
        let state = &mut self.ranges[at];
        let mut scan = state.scan.take()?;
        let progress = scan.slice(&state.layout, &mut state.tables, self.slab, words);
        state.scan = Some(scan);
        Some(progress)
    }

    /// Takes up to `most` numbers of evicted records that the scan needs. Pass their pages to
    /// [`Self::add_scan_pages`].
    pub(super) fn next_scan_records(&mut self, range: RangeId, most: usize) -> Vec<u64> {
        let Some(at) = self.ranges.find_range(range) else { return Vec::new() };
        let Some(scan) = &mut self.ranges[at].scan else { return Vec::new() };
        scan.records.split_off(scan.records.len().saturating_sub(most))
    }

    /// Adds the pages of evicted records to the scan. These pages were last folded at their eviction, so they may
    /// contain expired data, which a part allows.
    pub(super) fn add_scan_pages(&mut self, range: RangeId, records: Vec<EvictedRecord>) {
        let Some(at) = self.ranges.find_range(range) else { return };
        let RangeState { scan: Some(scan), evicted, .. } = &mut self.ranges[at] else { return };
        for page in records.into_iter().flat_map(|record| evicted.live_pages(&scan.plan, record)) {
            scan.bytes += page.key.len() + page.bytes.len();
            scan.pages.push((KeyHash::of(&page.key), page));
        }
    }

    /// Takes the result of a finished scan.
    pub fn take_scan(&mut self, range: RangeId) -> Option<ScannedRange> {
        let at = self.ranges.find_range(range)?;
        let scan = self.ranges[at].scan.take_if(|scan| scan.is_done())?;
        Some(ScannedRange {
            head: scan.head,
            replaces_deltas: scan.replaces_deltas,
            erasure: scan.erasure,
            pages: scan.pages,
        })
    }
}

impl RangeState {
    /// Visits all remaining pages of the running scan. Required before pages change other than by a row.
    pub(super) fn complete_scan(&mut self, slab: &mut PageSlab) {
        if let Some(scan) = &mut self.scan {
            scan.slice(&self.layout, &mut self.tables, slab, usize::MAX);
        }
    }
}

/// Stops tracking the deletions before `first_generation`, which are in committed parts already.
///
/// A deleted table row leaves a *tombstone*, a page that hides the row in older parts and later expires. `deletions`
/// has the expiry times by generation and table.
fn forget_stored_deletions(state: &mut RangeState, first_generation: u32) {
    let forgotten = state.deletions.extract_if(.., |(generation, _), _| *generation < first_generation).count();
    if forgotten > 0 {
        // Only the stored deltas record these deletions now, so a single delta since the base cannot replace them.
        state.base = None;
    }
}

impl SnapshotScan {
    /// The generation and the offsets from which a delta starts, or `None` if the snapshot must be a base. Also forgets
    /// the generation starts and the deletions from before that generation.
    fn choose_delta_start(
        state: &mut RangeState,
        positions: &PartitionPositions,
        scope: &SnapshotScope,
    ) -> Option<(u32, OffsetVector)> {
        let index = state.layout.plan.index;
        let delta_start = match scope {
            SnapshotScope::All => None,
            SnapshotScope::Since(since) => state.marks.trim_to(since),
            // The base must have the current plan. A switch of plans changes pages without marking them, so no delta
            // has these changes. A restore reproduces them by switching between the same two parts, which it could not
            // do if one delta replaced those parts.
            SnapshotScope::SinceBase(offsets) => state
                .base
                .clone()
                .filter(|base| base.offsets == *offsets && base.index == index)
                .map(|base| (base.generation, base.offsets)),
        };

        if let Some((first_generation, _)) = &delta_start {
            forget_stored_deletions(state, *first_generation);
        }

        // A delta can replace a page, but cannot remove one. If a tombstone has expired before any part stored it, a
        // restore would bring the deleted row back, so a base is needed (trace T7 in docs/internals/protocols.md).
        // Expiry is measured by `t_max`, the table's maximum event time.
        let has_expired_tombstone =
            state.deletions.iter().any(|((_, table), expires_at)| *expires_at <= t_max(positions, *table));
        if has_expired_tombstone && !mutations::enabled(Mutation::T7DeltaLacksDeletion) {
            return None;
        }
        delta_start
    }

    fn begin(
        state: &mut RangeState,
        positions: PartitionPositions,
        bounds: Vec<LadderBounds>,
        scope: &SnapshotScope,
    ) -> Self {
        let index = state.layout.plan.index;
        let delta_start = Self::choose_delta_start(state, &positions, scope);

        state.generation += 1;
        state.marks.begin(state.generation, all_offsets(&positions));
        if delta_start.is_none() {
            state.base = Some(BaseStart { generation: state.generation, offsets: all_offsets(&positions), index });
        }

        let replaces_deltas = delta_start.is_some() && matches!(scope, SnapshotScope::SinceBase(_));
        let (mut oldest_included, since) = match delta_start {
            Some((generation, offsets)) => (generation, Some(offsets)),
            // Generation 0 includes all pages.
            None => (0, None),
        };
        let is_first_delta = state.generation == FIRST_GENERATION + 1 && since.is_some();
        if mutations::enabled(Mutation::C3DirtySincePromotion) && is_first_delta {
            oldest_included = state.generation;
        }

        let ids = retained_event_ids(state, &positions, since.as_ref());
        let mut head = RangeHead { range: state.range, index, positions, since, rows: state.rows_by_view(), ids };
        if mutations::enabled(Mutation::TornSnapshot)
            && let Some(position) = head.positions.values_mut().find(|position| position.next > 0)
        {
            position.next += 1;
        }

        Self {
            erasure: state.layout.plan.erasures.last_passed(&all_offsets(&head.positions)),
            head,
            plan: Arc::clone(&state.layout.plan),
            replaces_deltas,
            generation: state.generation,
            oldest_included,
            bounds,
            unvisited: state.tables.iter().map(PageTable::len).collect(),
            ladder: 0,
            bucket: 0,
            pages: Vec::new(),
            records: state.evicted.changed_since(oldest_included),
            bytes: 0,
            leaving: Vec::new(),
        }
    }

    fn is_done(&self) -> bool {
        self.ladder >= self.unvisited.len() && self.records.is_empty()
    }

    /// Whether the scan still needs records of evicted entities.
    pub(super) fn wants_records(&self) -> bool {
        !self.records.is_empty()
    }

    /// Visits a page that is about to change, unless it was already visited.
    #[inline]
    pub(crate) fn before_change(
        &mut self,
        ladder: usize,
        layout: &PlanLayout,
        entry: &mut PageEntry,
        slab: &mut PageSlab,
    ) {
        // Check the count first. After the scan has visited all pages, the range may switch plans or start another
        // scan, and then neither `ladder` nor the page's mark is meaningful here.
        let has_unvisited = self.unvisited.get(ladder).is_some_and(|count| *count > 0);
        if has_unvisited && !entry.mark.is_visited(self.generation) {
            self.visit(ladder, layout, entry, slab);
            self.unvisited[ladder] -= 1;
        }
    }

    /// Visits further pages until the budget of `words` is spent, and frees those that folding leaves empty.
    fn slice(
        &mut self,
        layout: &PlanLayout,
        tables: &mut [PageTable],
        slab: &mut PageSlab,
        words: usize,
    ) -> ScanProgress {
        // The cost is one word per bucket, plus the in-memory size of each encoded page.
        let mut spent = 0;
        // A finished scan may be given the tables of a later plan, so the two lists can differ in length.
        while let (Some(unvisited), Some(table)) = (self.unvisited.get(self.ladder), tables.get_mut(self.ladder)) {
            if *unvisited == 0 {
                self.ladder += 1;
                self.bucket = 0;
                continue;
            }
            if self.bucket >= table.num_buckets() {
                // Pages remain although the end is reached: the table has grown, and moved them to buckets already
                // passed.
                self.bucket = 0;
            }

            if let Ok(mut occupied) = table.get_bucket_entry(self.bucket)
                && !occupied.get().mark.is_visited(self.generation)
            {
                self.unvisited[self.ladder] -= 1;
                let page_words = slab.words(occupied.get().slot).len();
                let before = self.bytes;
                let is_empty = self.visit(self.ladder, layout, occupied.get_mut(), slab);
                let was_encoded = self.bytes > before;
                if is_empty || was_encoded {
                    spent += page_words;
                }
                if is_empty {
                    slab.free(occupied.remove().0.slot);
                }
            }

            self.bucket += 1;
            spent += 1;
            if spent >= words {
                break;
            }
        }
        if self.is_done() { ScanProgress::Done } else { ScanProgress::More }
    }

    /// Encodes a page if it belongs to the scan. Returns true if folding left it empty.
    fn visit(&mut self, ladder: usize, layout: &PlanLayout, entry: &mut PageEntry, slab: &mut PageSlab) -> bool {
        let is_included = entry.mark.generation() >= self.oldest_included;
        entry.mark = entry.mark.visited(self.generation);
        if !is_included {
            return false;
        }

        let bounds = &self.bounds[ladder];
        // `canonical` folds and encodes the page, and returns `None` if nothing remains.
        let Some(page) = canonical(layout, ladder, bounds, &mut entry.slot, slab, &mut self.leaving) else {
            return true;
        };
        self.bytes += page.key.len() + page.bytes.len();
        self.pages.push((KeyHash(entry.hash), page));
        false
    }
}

/// The event ids that the range remembers at `positions` to detect duplicates, grouped by partition and view. A delta
/// needs only those of the log records at or after `since`.
fn retained_event_ids(state: &RangeState, positions: &PartitionPositions, since: Option<&OffsetVector>) -> Vec<IdList> {
    let mut ids: Vec<IdList> = Vec::new();
    for (partition, view, known) in state.known_ids(positions) {
        if since.is_some_and(|since| known.place.offset() < first_id_after(&state.layout.plan, partition, view, since))
        {
            continue;
        }
        match ids.last_mut().filter(|last| (last.partition, last.view) == (partition, view)) {
            Some(last) => last.known.push(known),
            None => ids.push(IdList { partition, view, known: vec![known] }),
        }
    }
    ids
}
