//! A shard holds the state of the entities of several ranges, applies rows to it, and reads features from it.
//!
//! State is stored in *pages*, one for each entity and *ladder* (a series of time tiles, from fine and recent to coarse
//! and old). Rows arrive in *frames*, each of which covers an interval of offsets. The *frontier* of a range is its
//! position in each partition.
//!
//! Frames are applied unchecked, because `feed::FeedReceiver` has admitted them. Each range has its own plan and
//! frontier, because a replaying range may lag behind.
//!
//! - `range`, `slab`, `router`, `frontier`, `layout`: data structures. `lookahead`: prefetching.
//! - `assignment`, `frame_batch`: which rows go to a shard, and how they are collected for it.
//! - `apply`, `read`: applying frames and reading features. `answers`: the results of a batch of reads.
//! - `entities`: additional queries for sinks. `table`: the rows of tables.
//! - `switch`, `translate`: plan changes. `backfill`: past rows for the prepared views.
//! - `scan`, `mark`, `snapshot`, `install`, `loading`: taking and restoring snapshots. `split`: splitting ranges.
//! - `bounded`, `eviction`: the memory limit and eviction to disk. `expiry`: freeing expired entities.
//! - `digest`, `explain`, `inspect`, `hot_keys`, `page_owners`: diagnostics.

mod answers;
mod apply;
mod assignment;
mod backfill;
mod bounded;
mod hot_keys;
mod derivation;
mod digest;
mod entities;
mod expiry;
mod explain;
mod frame_batch;
mod frontier;
mod inspect;
mod install;
mod known_plans;
mod layout;
mod loading;
mod lookahead;
mod lookup_marks;
mod mark;
mod eviction;
mod page_owners;
mod range;
mod read;
mod router;
mod slab;
mod snapshot;
mod split;
mod switch;
mod table;
mod translate;
mod scan;

use std::sync::Arc;

pub use answers::{AnswerTable, PackedAnswers, ViewAnswer};
pub use assignment::{GroupedRows, ShardAssignment};
pub use bounded::{BoundedShard, CleanupProgress, EvictionStore, MemoryBound, MemoryEvictionStore, NoEvictionStore};
pub use digest::{Digest, DigestBuilder, IDS, PageBytes};
pub use eviction::EvictedRecord;
pub use expiry::SweepBudget;
pub use explain::{EntityExplanation, ExplainQuery, FeatureWindows, TileFacts, VersionFacts};
use featuregrid_protocol::ids::{ControlIndex, ViewId};
use featuregrid_protocol::key::KeyHash;
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::position::PartitionPositions;
use featuregrid_protocol::range::RangeId;
use featuregrid_protocol::shared::SharedList;
pub use featuregrid_protocol::snapshot::RowCounts;

pub use frame_batch::{FrameBatch, FrameShare};
pub use hot_keys::HotKey;
pub use inspect::ActorFacts;
pub use install::InstallError;
pub use loading::{RangeAssembler, RestoreSlice};
pub use page_owners::PageOwners;
pub(crate) use read::HashedKey;
pub use read::{ReadingContext, ResultSelection, ViewReading};
pub use scan::{ScanProgress, ScannedRange, SnapshotScope};
use smallvec::SmallVec;
pub use snapshot::RangeSnapshot;
#[cfg(feature = "host")]
pub(crate) use table::ascending;
pub use table::{RecordQuery, StoredKey, StoredRow, TableSection};

pub use self::apply::AppliedFrame;
use self::eviction::EvictionState;
use self::expiry::SweepCursor;
use self::frontier::FrontierTable;
use self::known_plans::KnownPlans;
use self::layout::{PlanLayout, ViewBoundsCache};
use self::range::{PageEntry, RangeState};
use self::router::{RangeLookup, RangeLookupTable};
use self::scan::GenerationStarts;
use self::slab::PageSlab;
use self::translate::{RowTranslation, TranslatedValues};
pub use crate::entity::{LastApplied, LevelFacts, PageFacts};
use crate::window::{LadderBounds, WindowResults};

/// The entities of a set of ranges that do not overlap.
#[derive(Debug)]
pub struct Shard {
    layout: Arc<PlanLayout>,
    plans: KnownPlans,
    /// In ascending order of prefix.
    ranges: Vec<RangeState>,
    /// Index over [`Shard::ranges`], rebuilt lazily after they change.
    router: Option<RangeLookupTable>,
    frontiers: FrontierTable,
    slab: PageSlab,
    /// The pages of dropped ranges that are still to be freed.
    dropped: Vec<hashbrown::hash_table::IntoIter<PageEntry>>,
    records: EvictionState,
    sweep: SweepCursor,
    scratch: ScratchBuffers,
    /// Whether reads may cache merged tiles in their pages.
    is_caching: bool,
}

/// Buffers reused between calls, so that neither updates nor reads allocate.
#[derive(Debug, Default)]
struct ScratchBuffers {
    unmatched_retractions: u64,
    leaving: Vec<u64>,
    /// One per group of the view being read. Only those in [`ScratchBuffers::wanted`] are valid.
    window_results: Vec<WindowResults>,
    wanted: Vec<bool>,
    /// The index bucket of each ladder's page, for the entity being read.
    buckets: SmallVec<[Option<usize>; 4]>,
    derivation: derivation::DerivationState,
    /// Whether the entity that was read last has a row in a window.
    has_rows: bool,
    /// Whether the current read differs from the last one only in its request values.
    is_repeat: bool,
    /// The bounds of all ladders, for the current frame or snapshot.
    bounds: Vec<LadderBounds>,
    view_bounds: ViewBoundsCache,
    /// Per range: whether the frame advances it.
    moving: Vec<bool>,
    /// Cached row translations for the pair of plans in `translated`.
    translations: Vec<Option<(usize, Vec<Option<RowTranslation>>)>>,
    translated: Option<(ControlIndex, ControlIndex)>,
    values: TranslatedValues,
    /// Rows since the last hot-key sample.
    rows_since_sample: u32,
}

impl Shard {
    /// A shard without ranges; ranges are added under `plan`.
    #[must_use]
    pub fn new(plan: Arc<Plan>) -> Self {
        let mut plans = KnownPlans::default();
        plans.add(Arc::clone(&plan));
        let layout = Arc::new(PlanLayout::new(plan));
        Self {
            plans,
            layout,
            ranges: Vec::new(),
            router: None,
            frontiers: FrontierTable::default(),
            slab: PageSlab::default(),
            dropped: Vec::new(),
            records: EvictionState::default(),
            sweep: SweepCursor::default(),
            scratch: ScratchBuffers::default(),
            is_caching: true,
        }
    }

    /// Registers an older plan, for frames from before an activation.
    pub fn register_plan(&mut self, plan: Arc<Plan>) {
        self.plans.add(plan);
    }

    /// Registers all plans of the control log, oldest first, in constant time.
    pub fn register_history(&mut self, plans: SharedList<Arc<Plan>>) {
        self.plans.add_history(plans);
    }

    /// Adds an empty range at `positions` under the newest plan, replacing any existing one.
    pub fn add_range(&mut self, range: RangeId, mut positions: PartitionPositions) {
        self.remove_range(range);
        lookup_marks::pass_ended_backfills(&self.layout.plan, &mut positions);
        let marks = GenerationStarts::at(&positions);
        let frontier = self.frontiers.join(positions);
        self.insert_range(RangeState::new(range, Arc::clone(&self.layout), frontier, marks));
    }

    fn insert_range(&mut self, state: RangeState) {
        let at = self.ranges.partition_point(|other| other.range < state.range);
        self.ranges.insert(at, state);
        self.router = None;
    }

    /// Removes a range and returns whether it was present.
    pub fn remove_range(&mut self, range: RangeId) -> bool {
        let was_present = self.drop_range(range);
        if was_present {
            self.free_dropped(usize::MAX);
        }
        was_present
    }

    /// The shard's ranges, in ascending order of prefix.
    pub fn ranges(&self) -> impl DoubleEndedIterator<Item = RangeId> + '_ {
        self.ranges.iter().filter(|state| !state.is_loading).map(|state| state.range)
    }

    /// The shard's ranges that equal `range` or lie within it.
    pub fn ranges_within(&self, range: RangeId) -> impl Iterator<Item = RangeId> + '_ {
        let later = &self.ranges[self.ranges.partition_point(|state| state.range < range)..];
        let within = later.iter().take_while(move |state| range.includes(state.range));
        within.filter(|state| !state.is_loading).map(|state| state.range)
    }

    /// The shard's range that contains `hash`, if any.
    #[must_use]
    pub fn range_of(&self, hash: KeyHash) -> Option<RangeId> {
        self.find(hash).map(|at| self.ranges[at].range)
    }

    #[must_use]
    pub fn positions(&self, range: RangeId) -> Option<&PartitionPositions> {
        let state = &self.ranges[self.find_range(range)?];
        Some(self.frontiers.positions(state.frontier))
    }

    /// The id of the frontier of a key's range. Two ranges share an id only while they have the same positions.
    #[must_use]
    pub fn frontier_of(&self, hash: KeyHash) -> Option<usize> {
        self.find(hash).map(|at| self.ranges[at].frontier)
    }

    /// The control index whose plan a range's pages follow.
    #[must_use]
    pub fn index(&self, range: RangeId) -> Option<ControlIndex> {
        self.find_range(range).map(|at| self.ranges[at].layout.plan.index)
    }

    /// The newest plan.
    #[must_use]
    pub fn plan(&self) -> &Arc<Plan> {
        &self.layout.plan
    }

    /// Rows of a view, over all ranges.
    #[must_use]
    pub fn rows(&self, view: ViewId) -> RowCounts {
        let all = self.ranges.iter().map(|state| state.rows_of(view));
        all.fold(RowCounts::default(), |sum, rows| RowCounts {
            applied: sum.applied + rows.applied,
            duplicate: sum.duplicate + rows.duplicate,
        })
    }

    /// Bytes of the slots in use, of the index and of event ids.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.page_bytes() + self.index_bytes()
    }

    /// The part of [`Shard::bytes`] in pages, with their caches of merged tiles.
    #[must_use]
    pub fn page_bytes(&self) -> usize {
        self.slab.used_bytes()
    }

    /// Allows reads to cache merged tiles, or drops all such caches.
    pub(crate) fn set_caching(&mut self, is_caching: bool) {
        let was_caching = std::mem::replace(&mut self.is_caching, is_caching);
        if was_caching && !is_caching {
            self.slab.drop_caches();
        }
    }

    /// How many times reads have merged the collections of a closed tile.
    #[must_use]
    pub fn merged_tiles(&self) -> u64 {
        self.scratch.window_results.iter().map(|results| results.merged_tiles).sum()
    }

    /// The part of [`Shard::bytes`] that cannot be evicted: the index and event ids.
    #[must_use]
    pub fn index_bytes(&self) -> usize {
        self.ranges.iter().map(RangeState::index_bytes).sum()
    }

    /// The part of [`Shard::bytes`] used by event ids.
    #[must_use]
    pub fn id_bytes(&self) -> usize {
        self.ranges.iter().map(|state| state.ids.bytes()).sum()
    }

    /// Allocated bytes, including free slots.
    #[must_use]
    pub fn reserved_bytes(&self) -> usize {
        self.slab.reserved_bytes() + self.ranges.iter().map(RangeState::index_bytes).sum::<usize>()
    }

    /// Keys that have a page, in memory or not, counted once for each view.
    #[must_use]
    pub fn entities(&self) -> usize {
        self.ranges.iter().map(RangeState::entities).sum()
    }

    #[must_use]
    pub fn bytes_per_entity(&self) -> usize {
        self.bytes().div_ceil(self.entities().max(1))
    }

    /// The recent hot keys of a range, hottest first. Empty if no key dominates.
    #[must_use]
    pub fn hot_keys(&self, range: RangeId) -> Vec<HotKey> {
        self.find_range(range).map_or_else(Vec::new, |at| self.ranges[at].hot_keys.hot_keys())
    }

    fn find_range(&self, range: RangeId) -> Option<usize> {
        self.ranges.binary_search_by_key(&range, |state| state.range).ok().filter(|at| !self.ranges[*at].is_loading)
    }

    /// The index of the range that contains a hash.
    #[inline]
    fn find(&self, hash: KeyHash) -> Option<usize> {
        match self.router.as_ref().map_or(RangeLookup::Search, |router| router.route(hash)) {
            RangeLookup::Absent => None,
            RangeLookup::Found(at) => Some(at),
            RangeLookup::Search => self.search(hash),
        }
    }

    /// Like `find`, by binary search. Ranges do not overlap, so only the last one that starts at or before the hash can
    /// contain it.
    fn search(&self, hash: KeyHash) -> Option<usize> {
        let after = self.ranges.partition_point(|state| state.range.prefix <= hash.0);
        after.checked_sub(1).filter(|at| self.ranges[*at].range.contains(hash) && !self.ranges[*at].is_loading)
    }
}

#[cfg(test)]
mod tests;
