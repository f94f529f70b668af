//! Adds a restored range in slices, and frees a dropped one in slices, so that rows and reads wait for neither.
//!
//! A [`RangeAssembler`] runs outside the shard: it validates and converts the pages. Until the last slice, the range is
//! *loading*: its entities may be evicted, but it counts as absent.
//!
//! A *page* is the state of one entity in one *ladder*, a series of tiles that each aggregate a slice of time. A
//! snapshot consists of *parts*, in which later pages replace earlier ones. Parts may have been written under different
//! *plans* (compiled definitions), so each entity is converted from plan to plan. Sizes are in 64-bit *words*.
//!
//! `enabled(Mutation::..)` guards a deliberate bug that only the simulator turns on. In production it is false.

use std::sync::Arc;

use featuregrid_protocol::key::KeyHash;
use featuregrid_protocol::limits::SLICE_WORDS;
use featuregrid_protocol::mutations::{Mutation, enabled};
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::position::{OffsetVector, PartitionPositions};
use featuregrid_protocol::range::RangeId;
use featuregrid_protocol::snapshot::SnapshotPage;

use super::install::decode_page;
use super::known_plans::KnownPlans;
use super::layout::PlanLayout;
use super::mark::PageMark;
use super::range::{PageEntry, PageTable, RangeState, spread};
use super::scan::FIRST_GENERATION;
use super::switch::{LadderMove, ladder_moves};
use super::{InstallError, Shard};
use crate::entity::{EntityPage, StandalonePage, remap, tail_words};
use crate::window::LadderBounds;

#[derive(Debug)]
struct DecodedPage {
    ladder: usize,
    hash: KeyHash,
    key: Vec<u8>,
    page: StandalonePage,
}

impl DecodedPage {
    fn words(&self) -> usize {
        self.page.words.len() + self.page.heap.bytes() / size_of::<u64>()
    }
}

/// The state of a range without its pages. The shard only moves it, so the cost does not depend on the number of event
/// ids.
#[derive(Debug)]
struct RangeStart {
    state: RangeState,
    positions: PartitionPositions,
    plans: KnownPlans,
}

/// A slice of a restored range: whole entities with a total size of about [`SLICE_WORDS`] words.
#[derive(Debug)]
pub struct RestoreSlice {
    range: RangeId,
    /// The range's initial state, only in the first slice.
    start: Option<Box<RangeStart>>,
    pages: Vec<DecodedPage>,
    is_last: bool,
    /// The offsets of the snapshot, only in the last slice.
    reached: Option<OffsetVector>,
}

impl RestoreSlice {
    /// The size of each entity in words.
    pub fn entities(&self) -> impl Iterator<Item = usize> {
        self.pages.chunk_by(|one, other| one.hash == other.hash).map(|pages| pages.iter().map(DecodedPage::words).sum())
    }
}

/// One of the successive plans through which the restored pages are converted.
#[derive(Debug)]
struct RestoreStage {
    layout: Arc<PlanLayout>,
    /// How the ladders of the previous stage map to this one, if the layouts differ.
    moves: Option<Vec<LadderMove>>,
    /// The ladder bounds of `layout` at the range's positions.
    bounds: Vec<LadderBounds>,
}

impl RestoreStage {
    /// Converts the pages of an entity from the layout of the stage before. Drops the pages of removed ladders and of
    /// erased keys.
    fn convert(&self, before: &PlanLayout, entity: &mut Vec<DecodedPage>) {
        let Some(moves) = &self.moves else { return };
        for mut decoded in std::mem::take(entity) {
            let Some(LadderMove { from, to, columns }) = moves.iter().find(|moved| moved.from == decoded.ladder) else {
                continue;
            };
            let since = before.plan.index;
            // `erased_view` returns the ladder's view only if an erasure between the two plans may affect its keys.
            if let Some(view) = self.layout.erased_view(*to, since)
                && self.layout.plan.erasure_rules().erases_entity(view, &decoded.key, since)
            {
                continue;
            }

            let old = &before.shapes[*from];
            let new = &self.layout.shapes[*to];
            if !columns.is_identity(old, new) {
                decoded.page = remap(&EntityPage::open(old, &mut decoded.page), new, columns);
            }
            // An import that adds events builds them in a hidden copy of each ladder. Both the ladder and its copy then
            // map to one new ladder, and their pages are merged.
            match entity.iter_mut().find(|other| other.ladder == *to && other.key == decoded.key) {
                Some(other) => {
                    let added = &mut EntityPage::open(new, &mut decoded.page);
                    EntityPage::open(new, &mut other.page).absorb(added, &self.bounds[*to], &mut Vec::new());
                }
                None => entity.push(DecodedPage { ladder: *to, ..decoded }),
            }
        }
    }
}

#[derive(Debug)]
pub struct RangeAssembler {
    range: RangeId,
    /// The range's initial state, until the first slice takes it.
    start: Option<Box<RangeStart>>,
    /// One stage for each snapshot part, then one for each later plan.
    stages: Vec<RestoreStage>,
    /// The pages of the entity that is being converted.
    entity: Vec<DecodedPage>,
    /// The finished pages of the next slice, whose size is `words`.
    pages: Vec<DecodedPage>,
    words: usize,
    /// The offsets of the snapshot, if the shard is to check them.
    pub(crate) reached: Option<OffsetVector>,
}

impl RangeAssembler {
    /// `shard` is a temporary shard, from which the assembler takes the range's initial state. This shard must contain
    /// only the range, without pages. `plans` lists the plan of each part, then the plans to which the range was
    /// switched.
    #[must_use]
    pub fn new(mut shard: Shard, plans: Vec<Arc<Plan>>) -> Option<Self> {
        // The newest event times that the range has applied, from which each ladder's time limits (bounds) follow.
        let clocks = shard.frontiers.clocks(shard.ranges.first()?.frontier);
        let mut stages: Vec<RestoreStage> = Vec::new();
        for plan in plans {
            let (layout, moves) = match stages.last().map(|stage| &stage.layout) {
                // The plan is not newer than the previous stage's, so nothing needs converting.
                Some(before) if plan.index <= before.plan.index => (Arc::clone(before), None),
                Some(before) => {
                    let layout = shard.layout_of(plan);
                    let moves = ladder_moves(before, &layout);
                    (layout, Some(moves))
                }
                None => (shard.layout_of(plan), None),
            };
            let mut bounds = Vec::new();
            layout.bounds(clocks, &mut bounds);
            stages.push(RestoreStage { layout, moves, bounds });
        }

        let state = shard.ranges.remove(0);
        let range = state.range;
        let positions = shard.frontiers.positions(state.frontier).clone();
        let start = Some(Box::new(RangeStart { state, positions, plans: shard.plans }));
        Some(Self { range, start, stages, entity: Vec::new(), pages: Vec::new(), words: 0, reached: None })
    }

    /// Adds all pages with one hash, each with the number of its part, in the order of the parts.
    ///
    /// For example, part 0 has plan 3, part 1 has plan 4, and the node runs plan 5. The pages of part 0 are converted
    /// to plan 4. The pages of part 1 replace those of the same ladders, and all are then converted to plan 5.
    ///
    /// # Errors
    /// A page is invalid.
    pub fn add_entity(
        &mut self,
        hash: KeyHash,
        versions: impl Iterator<Item = (usize, SnapshotPage)>,
    ) -> Result<(), InstallError> {
        let mut versions = versions.peekable();
        for (number, stage) in self.stages.iter().enumerate() {
            if let Some(before) = number.checked_sub(1) {
                stage.convert(&self.stages[before].layout, &mut self.entity);
            }
            // The pages of this stage's part replace those of earlier parts.
            while let Some((_, stored)) = versions.next_if(|(part, _)| *part == number) {
                let (ladder, page) = decode_page(self.range, &stage.layout, &stored)?;
                self.entity.retain(|older| (older.ladder, &older.key) != (ladder, &stored.key));
                self.entity.push(DecodedPage { ladder, hash, key: stored.key, page });
            }
        }

        self.words += self.entity.iter().map(DecodedPage::words).sum::<usize>();
        self.pages.append(&mut self.entity);
        Ok(())
    }

    #[must_use]
    pub fn is_full(&self) -> bool {
        self.words >= SLICE_WORDS
    }

    pub fn take_slice(&mut self, is_last: bool) -> RestoreSlice {
        self.words = 0;
        let next = Vec::with_capacity(self.pages.len());
        let pages = std::mem::replace(&mut self.pages, next);
        RestoreSlice {
            range: self.range,
            start: self.start.take(),
            pages,
            is_last,
            reached: if is_last { self.reached.take() } else { None },
        }
    }
}

impl Shard {
    /// Loads the next slice of a range. The first slice replaces any existing state.
    ///
    /// # Errors
    /// [`InstallError::Outdated`]. The caller must remove the range.
    pub fn load(&mut self, slice: RestoreSlice) -> Result<(), InstallError> {
        let RestoreSlice { range, start, pages, is_last, reached } = slice;
        if let Some(start) = start {
            let RangeStart { state, positions, plans } = *start;
            self.remove_range(range);
            self.plans.merge(plans);
            let layout = self.layout_of(Arc::clone(&state.layout.plan));
            // Ranges at the same log positions share one record of them, a frontier.
            let state = RangeState { layout, frontier: self.frontiers.join(positions), is_loading: true, ..state };
            self.ranges.insert(state);
        }

        if let Some(reached) = reached {
            self.check_backfills(range, &reached)?;
        }
        let found = self.ranges.binary_search_by_key(&range, |state| state.range).ok();
        let Some(at) = found.filter(|at| self.ranges[*at].is_loading) else {
            return Err(InstallError::Outdated { range });
        };

        let state = &mut self.ranges[at];
        // Restored pages are marked as unchanged, so the next incremental snapshot omits them.
        let mark = PageMark::restored(FIRST_GENERATION);
        for DecodedPage { ladder, hash: KeyHash(hash), page, .. } in pages {
            // The raw rows at the end of a page must stay at the end of its slot, which may be larger.
            let tail = tail_words(&state.layout.shapes[ladder], &page.words);
            let entry = PageEntry { hash, slot: self.slab.store(page, tail), mark };
            // All keys of a range share the leading bits of their hashes, so `spread` mixes lower bits into these.
            state.tables[ladder].insert_unique(spread(hash), entry, |entry| spread(entry.hash));
        }

        if is_last {
            self.ranges.finish_loading(at);
        }
        Ok(())
    }

    /// # Errors
    /// [`InstallError::Outdated`] if a snapshot at these offsets lacks rows of a backfill that has ended.
    pub fn check_backfills(&self, range: RangeId, reached: &OffsetVector) -> Result<(), InstallError> {
        let is_complete = reached.covers(&self.plan().backfills.required) || enabled(Mutation::G2IncompleteReplica);
        if is_complete { Ok(()) } else { Err(InstallError::Outdated { range }) }
    }

    /// Like [`Shard::remove_range`], but leaves its pages to [`Shard::free_dropped`].
    pub fn drop_range(&mut self, range: RangeId) -> bool {
        // If the shard still has the larger range that `range` was split from, split that one first.
        self.split_for(range);
        let removed = self.ranges.remove_overlapping(range);
        let was_present = !removed.is_empty();
        for state in removed {
            self.records.discard_evicted(&state.evicted);
            self.frontiers.leave(state.frontier);
            self.dropped.extend(state.tables.into_iter().map(PageTable::into_iter));
        }
        was_present
    }

    /// Frees about `words` words of the pages of dropped ranges. Returns whether there were any left.
    pub fn free_dropped(&mut self, words: usize) -> bool {
        let had_pages = !self.dropped.is_empty();
        let mut freed = 0;
        while freed < words
            && let Some(pages) = self.dropped.last_mut()
        {
            match pages.next() {
                Some(entry) => {
                    freed += self.slab.words(entry.slot).len();
                    self.slab.free(entry.slot);
                }
                None => {
                    self.dropped.pop();
                }
            }
        }
        had_pages
    }
}
