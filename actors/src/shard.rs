//! A shard holds the state of the entities of several ranges, applies rows to it, and reads features from it.
//!
//! State is stored in *pages*, one for each entity and *ladder* (a series of time tiles, from fine and recent to coarse
//! and old). Rows arrive in *frames*, each of which covers an interval of offsets. The *frontier* of a range is its
//! position in each partition.
//!
//! Frames are applied unchecked, because `feed::FeedReceiver` has already checked their order. Each range has its own
//! *plan* (compiled definitions) and frontier, because a replaying range may lag behind.
//!
//! [`Shard`] owns the state, and adds, removes and converts whole ranges. Other jobs belong to types that borrow only
//! the fields that they need, such as [`ShardReader`], [`RangeScanner`] and [`ShardStatistics`].
//!
//! - `ranges`, `range`, `slab`, `router`, `frontier`, `layout`, `buffers`: data structures.
//! - `lookahead`: prefetching.
//! - `assignment`, `frame_batch`: which rows go to a shard, and how they are collected for it.
//! - `apply`, `read`: applying frames and reading features. `answers`: the results of a batch of reads.
//! - `entities`: additional queries for sinks. `table`: the rows of tables.
//! - `replay_buffer`, `lookup_replay`: the recent past of entities, for exact lookups.
//! - `switch`, `translate`: plan changes. `backfill`: past rows for the prepared views.
//! - `scan`, `mark`, `snapshot`, `install`, `loading`: taking and restoring snapshots. `split`: splitting ranges.
//! - `bounded`, `eviction`: the memory limit and eviction to disk. `expiry`: freeing expired entities.
//! - `statistics`, `digest`, `explain`, `inspect`, `hot_keys`, `copies`, `page_owners`: diagnostics.

mod answers;
mod apply;
mod assignment;
mod backfill;
mod bounded;
mod buffers;
mod copies;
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
mod lookup_replay;
mod mark;
mod eviction;
mod page_owners;
mod range;
mod ranges;
mod read;
mod replay_buffer;
mod router;
mod slab;
mod snapshot;
mod split;
mod statistics;
mod switch;
mod table;
mod translate;
mod scan;

use std::sync::Arc;

pub use answers::{AnswerTable, PackedAnswers, ViewAnswer};
pub use assignment::{GroupedRows, ShardAssignment};
pub use bounded::{BoundedShard, CleanupProgress, EvictionStore, MemoryBound, MemoryEvictionStore, NoEvictionStore};
pub use copies::PartitionCopies;
pub use digest::{Digest, DigestBuilder, IDS, PageBytes};
pub use entities::EntityDirectory;
pub use eviction::EvictedRecord;
pub use expiry::SweepBudget;
pub use explain::{EntityExplanation, ExplainQuery, FeatureWindows, TileFacts, VersionFacts};
use featuregrid_protocol::ids::ControlIndex;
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
pub use read::{ReadingContext, ResultSelection, ShardReader, ViewReading};
pub use scan::{RangeScanner, ScanProgress, ScannedRange, SnapshotScope};
pub use snapshot::RangeSnapshot;
pub use statistics::ShardStatistics;
#[cfg(feature = "host")]
pub(crate) use table::ascending;
pub use table::{RecordQuery, StoredKey, StoredRow, TableRowReader, TableSection};

pub use self::apply::AppliedFrame;
use self::buffers::{ReadBuffers, WriteBuffers};
use self::eviction::EvictionState;
use self::expiry::SweepCursor;
use self::frontier::FrontierTable;
use self::known_plans::KnownPlans;
use self::layout::PlanLayout;
use self::range::{PageEntry, RangeState};
use self::ranges::ShardRanges;
use self::scan::GenerationStarts;
use self::slab::PageSlab;
pub use crate::entity::{LastApplied, LevelFacts, PageFacts};
use crate::view_cpu::ViewSampler;

/// The entities of a set of ranges that do not overlap.
#[derive(Debug)]
pub struct Shard {
    /// The newest plan, prepared for execution.
    layout: Arc<PlanLayout>,
    plans: KnownPlans,
    ranges: ShardRanges,
    /// The frontiers of all ranges. Ranges at the same positions can share one entry.
    frontiers: FrontierTable,
    /// The memory of all pages.
    slab: PageSlab,
    /// The pages of dropped ranges that are still to be freed.
    dropped: Vec<hashbrown::hash_table::IntoIter<PageEntry>>,
    /// The bookkeeping for the records of evicted entities.
    records: EvictionState,
    /// Where the search for expired entities continues.
    sweep: SweepCursor,
    scratch: WriteBuffers,
    read_buffers: ReadBuffers,
    view_sampler: ViewSampler,
    /// Whether reads may cache merged tiles in their pages.
    is_caching: bool,
}

impl Shard {
    /// A shard without ranges; ranges are added under `plan`.
    #[must_use]
    pub fn new(plan: Arc<Plan>) -> Self {
        Self::with_layout(Arc::new(PlanLayout::new(plan)))
    }

    fn with_layout(layout: Arc<PlanLayout>) -> Self {
        let mut plans = KnownPlans::default();
        plans.add(Arc::clone(&layout.plan));
        Self {
            plans,
            layout,
            ranges: ShardRanges::default(),
            frontiers: FrontierTable::default(),
            slab: PageSlab::default(),
            dropped: Vec::new(),
            records: EvictionState::default(),
            sweep: SweepCursor::default(),
            scratch: WriteBuffers::default(),
            read_buffers: ReadBuffers::default(),
            view_sampler: ViewSampler::default(),
            is_caching: true,
        }
    }

    /// Sets what times the rows that are applied.
    pub fn set_view_sampler(&mut self, sampler: ViewSampler) {
        self.view_sampler = sampler;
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
        // A range tracks its progress in a backfill like that in a partition, with an entry in `positions`. The new
        // range has nothing to read from backfills that are already over, so move those entries to their ends.
        lookup_marks::pass_ended_backfills(&self.layout.plan, &mut positions);
        self.layout.plan.skip_lost_records(&mut positions);
        // Incremental snapshots track changes from these positions on.
        let generation_starts = GenerationStarts::at(&positions);
        let frontier = self.frontiers.join(positions);
        self.ranges.insert(RangeState::new(range, Arc::clone(&self.layout), frontier, generation_starts));
    }

    /// Removes a range and frees all its pages immediately, whereas `drop_range` only queues them in `dropped`. Returns
    /// whether the range was present.
    pub fn remove_range(&mut self, range: RangeId) -> bool {
        let was_present = self.drop_range(range);
        if was_present {
            self.free_dropped(usize::MAX);
        }
        was_present
    }

    /// The shard's ranges, in ascending order of their key hashes. Omits ranges that are still loading a snapshot.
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
        self.ranges.find(hash).map(|at| self.ranges[at].range)
    }

    #[must_use]
    pub fn positions(&self, range: RangeId) -> Option<&PartitionPositions> {
        let state = &self.ranges[self.ranges.find_range(range)?];
        Some(self.frontiers.positions(state.frontier))
    }

    /// The id of the frontier of a key's range. Two ranges share an id only while they have the same positions.
    #[must_use]
    pub fn frontier_of(&self, hash: KeyHash) -> Option<usize> {
        self.ranges.find(hash).map(|at| self.ranges[at].frontier)
    }

    /// The control index whose plan a range's pages follow.
    #[must_use]
    pub fn index(&self, range: RangeId) -> Option<ControlIndex> {
        self.ranges.find_range(range).map(|at| self.ranges[at].layout.plan.index)
    }

    /// The newest plan.
    #[must_use]
    pub fn plan(&self) -> &Arc<Plan> {
        &self.layout.plan
    }

    /// Allows reads to cache merged tiles, or drops all such caches.
    pub(crate) fn set_caching(&mut self, is_caching: bool) {
        let was_caching = std::mem::replace(&mut self.is_caching, is_caching);
        if was_caching && !is_caching {
            self.slab.drop_caches();
        }
    }
}

#[cfg(test)]
mod tests;
