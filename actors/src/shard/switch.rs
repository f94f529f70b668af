//! Activates a new plan (compiled definitions) by converting the stored aggregates to its columns.
//!
//! # What is stored
//!
//! A *ladder* is a series of tiles, each of which aggregates a slice of time. Each *column* of a ladder aggregates one
//! *measure*, which is a filter and an input. A column's `since` is the index of the plan that added the column. The
//! first column counts the rows.
//!
//! A *page* is the state of one entity in one ladder. Each key range has one hash table of pages for each ladder. The
//! memory of the pages comes from the shard's allocator, the *slab*. A *layout* is a plan together with the memory
//! *shape* of each ladder's pages.
//!
//! # What a switch retains
//!
//! Ladders and columns that both plans have retain their data. New ones start empty. For example, if the columns (rows,
//! amount, tip) become (rows, tip, fee), each page drops `amount`, moves `tip` and gets an empty `fee`.
//!
//! The event ids for deduplication are retained too, because they apply to all ladders.
//!
//! # Backfills
//!
//! A backfill builds its ladders in a hidden *prepared* view. The switch that completes the backfill moves these
//! ladders to the served view. A backfill that only adds imported rows is an *addition*. In that case the served view
//! has the same ladders already, so the pages of both views are merged.
//!
//! `enabled(Mutation::..)` guards a deliberate bug that only the simulator turns on. In production it is false.

use std::sync::Arc;

use featuregrid_protocol::ids::ControlIndex;
use featuregrid_protocol::key::KeyHash;
use featuregrid_protocol::mutations;
use featuregrid_protocol::mutations::Mutation;
use featuregrid_protocol::plan::{LadderPlan, Plan, ViewPlan};
use featuregrid_protocol::position::OffsetVector;
use featuregrid_protocol::position::{all_offsets, offsets};
use featuregrid_protocol::range::RangeId;
use featuregrid_protocol::snapshot::RowCounts;

use super::Shard;
use super::hot_keys::HotKeyTracker;
use super::layout::PlanLayout;
use super::range::{PageEntry, PageTable, RangeState, find, spread};
use super::slab::PageSlab;
use crate::entity::{ColumnRemap, EntityPage, StandalonePage, key_in, remap, tail_words};
use crate::window::{LadderBounds, LadderShape};

impl Shard {
    /// Activates `plan` at the offsets `at`, for all ranges with an older plan, and for ranges added later.
    ///
    /// Removes and returns the ranges that cannot switch, which must be restored from their snapshots:
    /// - A range that is already past `at`. The new columns would lack the rows that it has applied since then.
    /// - A range whose backfill is not complete.
    /// - A range that cannot continue with a source that the plan resumes.
    ///
    /// See rule 6 of protocol B and trace G2 in `docs/internals/protocols.md`.
    #[must_use = "a removed range must no longer be fed"]
    pub fn switch(&mut self, plan: Arc<Plan>, at: &OffsetVector) -> Vec<RangeId> {
        let removed = self.begin_switch(plan, at);
        let ranges: Vec<RangeId> = self.ranges().collect();
        for range in ranges {
            self.switch_range_to(range, Arc::clone(&self.layout));
        }
        removed
    }

    /// Like [`Shard::switch`], but leaves converting the remaining ranges to [`Shard::switch_range`].
    pub(super) fn begin_switch(&mut self, plan: Arc<Plan>, at: &OffsetVector) -> Vec<RangeId> {
        self.register_plan(Arc::clone(&plan));
        let removed: Vec<RangeId> = self.ranges().filter(|range| self.is_unfit(*range, &plan, at)).collect();
        // Every feeder of the shard sends the activation, so it may be repeated or late.
        if plan.index > self.layout.plan.index {
            self.layout = Arc::new(PlanLayout::new(plan));
        }
        for range in &removed {
            self.remove_range(*range);
        }
        removed
    }

    /// Whether `plan` leaves the pages of a range's served views unchanged, apart from absorbing prepared pages.
    pub(super) fn keeps_pages(&self, range: RangeId, plan: &Arc<Plan>) -> bool {
        let Some(range_index) = self.ranges.find_range(range) else { return true };
        let old = &self.ranges[range_index].layout;
        let new = self.layout_of(Arc::clone(plan));

        for (old_view_plan, old_view) in old.plan.served_views().zip(&old.views) {
            let Some(new_view_index) = new.view(old_view.id) else { return false };
            let Some((new_view_plan, _source)) = new.plan.view_of_rows(new_view_index) else { return false };
            let old_shapes = &old.shapes[old_view.ladders.clone()];
            let new_shapes = &new.shapes[new.views[new_view_index].ladders.clone()];

            // Each ladder must stay at the same index in its view, with the same columns.
            for (ladder, old_shape) in old_shapes.iter().enumerate() {
                let Some(new_shape) = new_shapes.get(ladder) else { return false };
                let Some((old_ladder, columns)) = ancestor(old_view_plan, new_view_plan, ladder) else { return false };
                if old_ladder != ladder || !columns.is_identity(old_shape, new_shape) {
                    return false;
                }
            }
        }
        true
    }

    /// Whether a range cannot switch to the plan `newer`, which is active from `at` on: the range has already applied
    /// later rows under its older plan, lacks rows of a backfill, or is not where a resumed source continues.
    fn is_unfit(&self, range: RangeId, newer: &Plan, at: &OffsetVector) -> bool {
        let is_older = self.index(range).is_some_and(|index| index < newer.index);
        if !is_older {
            return false;
        }
        let Some(positions) = self.positions(range) else { return false };
        // A backfill tracks its progress in partitions of its own, which `all_offsets` includes and `offsets` omits.
        // `a.covers(b)` means that `a` is at or past `b` in every partition.
        // A skip passes no rows, and may have happened after the node reported its offsets.
        let mut limit = OffsetVector(newer.skips().map(|(partition, skip)| (*partition, skip.next)).collect());
        limit.raise(at);
        let is_past = !limit.covers(&offsets(positions)) && !mutations::enabled(Mutation::B7NoRestore);
        let is_incomplete = !all_offsets(positions).covers(&newer.backfills.required);
        let cannot_resume = !newer.admits_replica(range, positions) && !mutations::enabled(Mutation::M1ReplicaSkips);
        is_past || cannot_resume || (is_incomplete && !mutations::enabled(Mutation::G2IncompleteReplica))
    }

    /// Activates `plan` for one range with an older index that was replayed up to the activation.
    pub fn switch_range(&mut self, range: RangeId, plan: Arc<Plan>) {
        self.register_plan(Arc::clone(&plan));
        let layout = self.layout_of(plan);
        self.switch_range_to(range, layout);
    }

    /// A known layout of this plan, or a new one.
    pub(super) fn layout_of(&self, plan: Arc<Plan>) -> Arc<PlanLayout> {
        let mut known = std::iter::once(&self.layout).chain(self.ranges.iter().map(|state| &state.layout));
        known.find(|layout| layout.plan == plan).map_or_else(|| Arc::new(PlanLayout::new(plan)), Arc::clone)
    }

    fn switch_range_to(&mut self, range: RangeId, layout: Arc<PlanLayout>) {
        let Some(range_index) = self.ranges.find_range(range) else { return };
        self.read_buffers.replay = None;
        // A running snapshot scan must capture the pages before they are converted.
        self.ranges[range_index].complete_scan(&mut self.slab);
        let state = &mut self.ranges[range_index];
        if state.layout.plan.index < layout.plan.index {
            let moves_positions = !layout.plan.backfills.ended.0.is_empty() || layout.plan.skips().next().is_some();
            // The range's frontier has its log positions, and the newest event time (clock) of each source.
            let mut bounds = Vec::new();
            layout.bounds(self.frontiers.clocks(state.frontier), &mut bounds);
            switch_state(state, &mut self.slab, layout, &bounds);
            if moves_positions {
                // Advancing the range to where it already is moves it past the records that are lost, and past each
                // ended backfill, which tracks its progress as positions in partitions of its own.
                let positions = self.frontiers.positions(state.frontier).clone();
                self.advance_to(range, &positions);
            }
        }
    }
}

/// Converts a range to the layout `new`, in place, so that whatever does not depend on the layout stays. `bounds` has
/// the current time boundaries of each new ladder, which are needed to merge pages.
fn switch_state(state: &mut RangeState, slab: &mut PageSlab, new: Arc<PlanLayout>, bounds: &[LadderBounds]) {
    // The row counters are stored by view index, which may change, so carry them over by view id.
    let rows = state.rows_by_view();
    let old = std::mem::replace(&mut state.layout, Arc::clone(&new));
    state.rows = vec![RowCounts::default(); new.views.len()];
    state.set_rows(rows);

    state.replay_buffer.switch(&old, &new);
    // The hot keys may belong to a removed view.
    state.hot_keys = HotKeyTracker::default();
    // The tails are live rows that were buffered for a backfill.
    state.tails.clear();
    // A backfill that has ended without a switch was cancelled, so drop the event ids of its prepared views.
    if let Some(backfill) = old.plan.backfill()
        && !new.plan.backfills.has_switched(backfill.index)
    {
        for view in &backfill.views {
            state.ids.remove_view(view.id);
        }
    }

    convert_tables(state, slab, &old, &new, bounds);
    drop_erased(state, slab, old.plan.index);
}

/// Replaces the page tables of the layout `old` with those of `new`.
///
/// Only the pages in memory are converted. So if any page changes, the caller must have reloaded all evicted entities.
fn convert_tables(
    state: &mut RangeState,
    slab: &mut PageSlab,
    old: &PlanLayout,
    new: &PlanLayout,
    bounds: &[LadderBounds],
) {
    let mut tables: Vec<_> = new.shapes.iter().map(|_| PageTable::new()).collect();
    for LadderMove { from, to, columns } in ladder_moves(old, new) {
        let pages = std::mem::take(&mut state.tables[from]);
        let pages = move_pages(pages, slab, &old.shapes[from], &new.shapes[to], &columns);
        match tables[to].is_empty() {
            true => tables[to] = pages,
            // After an addition, the prepared pages join the served ones.
            false => add_pages(&mut tables[to], pages, slab, &new.shapes[to], &bounds[to]),
        }
    }

    // Only the pages of ladders that were not retained are left in the old tables.
    state.free_pages(slab);
    state.tables = tables;
}

/// Drops the pages in memory whose keys were erased after entry `since` (docs/internals/protocols.md, section X, rule
/// R2).
fn drop_erased(RangeState { layout, tables, .. }: &mut RangeState, slab: &mut PageSlab, since: ControlIndex) {
    for (ladder, (table, shape)) in tables.iter_mut().zip(&layout.shapes).enumerate() {
        let Some(view) = layout.erased_view(ladder, since) else { continue };
        let is_erased = |entry: &mut PageEntry| {
            layout.plan.erasure_rules().erases_entity(view, &key_in(shape, slab.words(entry.slot)), since)
        };
        for entry in Vec::from_iter(table.extract_if(is_erased)) {
            slab.free(entry.slot);
        }
    }
}

/// How the pages of a ladder become those of a ladder in a later layout.
#[derive(Debug)]
pub(super) struct LadderMove {
    pub(super) from: usize,
    pub(super) to: usize,
    pub(super) columns: ColumnRemap,
}

/// Lists the ladders that are retained; the pages of all others are dropped. After an addition, two ladders have the
/// same target, and the served one comes first.
pub(super) fn ladder_moves(old: &PlanLayout, new: &PlanLayout) -> Vec<LadderMove> {
    let mut moves = Vec::new();
    for (view_index, (before, old_view)) in old.plan.all_views().zip(&old.views).enumerate() {
        // The views from `first_view` on are prepared views, which are dropped if their backfill was cancelled.
        let id = match old.plan.backfill().filter(|backfill| view_index >= backfill.first_view) {
            Some(backfill) if new.plan.backfills.has_switched(backfill.index) => backfill.served_id(before),
            Some(_) => continue,
            None => before.id,
        };
        let Some((view, layout)) = new.plan.served_views().zip(&new.views).find(|(view, _)| view.id == id) else {
            continue;
        };
        for (index, to) in layout.ladders.clone().enumerate() {
            let Some((from, columns)) = ancestor(before, view, index) else { continue };
            moves.push(LadderMove { from: old_view.ladders.start + from, to, columns });
        }
    }
    moves
}

/// The index of the ladder of `old` that is the same as ladder `index` of `new`.
///
/// The slack (how long the newest rows stay separate) is not compared. A plan never raises the slack of a retained
/// ladder, since rows that were merged into tiles cannot be separated again.
fn same_ladder(old: &ViewPlan, new: &ViewPlan, index: usize) -> Option<usize> {
    let identity = |view: &ViewPlan, ladder: &LadderPlan| {
        let row_column = ladder.columns.first().map(|column| (view.measures[column.measure].id, column.since));
        (ladder.levels.clone(), ladder.lifetime, ladder.exact, row_column)
    };
    let wanted = identity(new, &new.ladders[index]);
    // Identical ladders should not occur; if they do, match them in order.
    let rank = new.ladders[..index].iter().filter(|ladder| identity(new, ladder) == wanted).count();
    let mut equal = (0..old.ladders.len()).filter(|ladder| identity(old, &old.ladders[*ladder]) == wanted);
    equal.nth(rank)
}

/// The ladder of `old` that becomes ladder `index` of `new`, and the old column, if any, of each new column.
fn ancestor(old: &ViewPlan, new: &ViewPlan, index: usize) -> Option<(usize, ColumnRemap)> {
    let from = same_ladder(old, new, index)?;
    let column_of = |column: &featuregrid_protocol::plan::ColumnPlan| {
        old.ladders[from].columns.iter().position(|other| {
            let is_same = old.measures[other.measure].id == new.measures[column.measure].id;
            is_same && other.since == column.since && other.accumulators.has(column.accumulators)
        })
    };
    Some((from, ColumnRemap(new.ladders[index].columns.iter().map(column_of).collect())))
}

/// Converts pages from the shape `before` to the shape `after`.
fn move_pages(
    mut pages: PageTable,
    slab: &mut PageSlab,
    before: &LadderShape,
    after: &LadderShape,
    map: &ColumnRemap,
) -> PageTable {
    if map.is_identity(before, after) {
        return pages;
    }

    let mut moved = PageTable::with_capacity(pages.len());
    for mut entry in pages.drain() {
        let page = remap(&EntityPage::open(before, &mut slab.lend(&mut entry.slot)), after, map);
        slab.free(entry.slot);
        // The page's newest, unmerged rows are its last words, and must stay at the end of the new slot.
        let raw_row_words = tail_words(after, &page.words);
        let slot = slab.store(page, raw_row_words);
        moved.insert_unique(spread(entry.hash), PageEntry { slot, ..entry }, |entry| spread(entry.hash));
    }
    moved
}

/// Merges `pages` into the pages with the same keys in `table`.
fn add_pages(table: &mut PageTable, pages: PageTable, slab: &mut PageSlab, shape: &LadderShape, bounds: &LadderBounds) {
    let mut scratch = Vec::new();
    for mut added in pages {
        let key = key_in(shape, slab.words(added.slot));
        let found = find(table, shape, slab, KeyHash(added.hash), &key);
        let Some(entry) = found.and_then(|bucket| table.get_bucket_mut(bucket)) else {
            table.insert_unique(spread(added.hash), added, |entry| spread(entry.hash));
            continue;
        };

        // The slab lends one page at a time.
        let mut page = StandalonePage::take(&mut slab.lend(&mut added.slot));
        slab.free(added.slot);
        let other = &mut EntityPage::open(shape, &mut page);
        EntityPage::open(shape, &mut slab.lend(&mut entry.slot)).absorb(other, bounds, &mut scratch);
    }
}
