//! Applies a *frame*, the rows of an interval of offsets, to the key ranges of a shard.
//!
//! A live frame is applied in four steps:
//! 1. Select the *moving* ranges, those for which the frame is meant. The shard may hold others too.
//! 2. Advance the *frontier* of each moving range. A frontier has the range's position in each partition, and the
//!    maximum event time T of each source.
//! 3. Add each row to its entity's *pages*, unless the range's recent event `ids` show that the row is a duplicate.
//! 4. Expire old event ids.
//!
//! A page is the state of one entity in one *ladder*, a series of tiles that each aggregate a slice of time. T
//! determines the ladder's *bounds*: the times before which rows are merged into tiles.
//!
//! A row names its view by number. The *served* views of `plan.views` come first. Hidden views follow, among them the
//! *prepared* views that a backfill is building.
//!
//! `enabled(Mutation::..)` guards a deliberate bug that only the simulator turns on. In production it is false.

use std::sync::Arc;

use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::frame::Frame;
use featuregrid_protocol::ids::{PartitionId, ViewId};
use featuregrid_protocol::mutations::{Mutation, enabled};
use featuregrid_protocol::plan::{Plan, SourcePlan};
use featuregrid_protocol::position::PartitionPositions;
use featuregrid_protocol::range::{RangeId, RangeSet};
use featuregrid_protocol::row::Row;
use featuregrid_protocol::time::Timestamp;

use super::Shard;
use super::buffers::WriteBuffers;
use super::frontier::FrontierTable;
use super::hot_keys::SAMPLE_INTERVAL;
use super::known_plans::KnownPlans;
use super::lookahead::{CACHED_BYTES, PageAccess, PageLocation, PageLookahead};
use super::range::{RangeState, id_rules};
use super::ranges::ShardRanges;
use super::slab::PageSlab;
use super::translate::{TranslatedValues, translations};
use crate::dedup::KnownIds;
use crate::entity::IncomingRow;
use crate::view_cpu::{ViewSampler, ViewWork};

/// The bit mask with which a row updates every column of a ladder.
const ALL_COLUMNS: u64 = u64::MAX;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AppliedFrame {
    /// The number of rows that belonged to the ranges.
    pub rows: usize,
}

/// Applies live frames and backfill frames to the ranges of a shard.
#[derive(Debug)]
pub(super) struct FrameApplier<'s> {
    plans: &'s KnownPlans,
    pub(super) ranges: &'s mut ShardRanges,
    pub(super) frontiers: &'s mut FrontierTable,
    pub(super) slab: &'s mut PageSlab,
    pub(super) scratch: &'s mut WriteBuffers,
    view_sampler: &'s mut ViewSampler,
}

impl Shard {
    fn applier(&mut self) -> FrameApplier<'_> {
        FrameApplier {
            plans: &self.plans,
            ranges: &mut self.ranges,
            frontiers: &mut self.frontiers,
            slab: &mut self.slab,
            scratch: &mut self.scratch,
            view_sampler: &mut self.view_sampler,
        }
    }

    /// Applies the rows of `frame` that lie in `ranges`, and advances those ranges to the frame's end.
    /// `feed::FeedReceiver` must have admitted the frame for exactly these ranges. If the frame precedes a range's
    /// activation, its older plan must be registered.
    pub fn apply(&mut self, frame: &Frame, ranges: &RangeSet) -> AppliedFrame {
        self.read_buffers.replay = None;
        if frame.partition.is_backfill() {
            return AppliedFrame { rows: self.applier().apply_backfill(frame, ranges) };
        }

        // After a split, `ranges` may name a child of a range that this shard still holds whole. Split such ranges
        // until the selection succeeds.
        while let Err(child) = self.applier().select_moving(ranges) {
            self.split_for(child);
        }
        if self.layout.plan.sources.has_row_key(frame.partition.source()) {
            self.applier().begin_buffering();
        }
        self.applier().apply_live(frame)
    }

    /// Raises T to `clock`, and applies rows of one view without deduplicating them. Training uses this: its shard has
    /// one range and is read every few rows, so the bookkeeping of a frame would cost more than its rows.
    #[inline]
    pub(crate) fn apply_admitted<'r>(
        &mut self,
        view: usize,
        clock: Timestamp,
        rows: impl Iterator<Item = (PartitionId, &'r Row<'r>)>,
    ) {
        let [state] = &mut self.ranges[..] else { unreachable!("a replay has one range") };
        let view_layout = &self.layout.views[view];
        self.frontiers.raise_clock(state.frontier, view_layout.source, clock);
        let t_max = view_layout.t_max(self.frontiers.clocks(state.frontier));
        let bounds_by_ladder = self.read_buffers.view_bounds.get(&self.layout, view_layout, t_max);
        for (partition, row) in rows {
            for (ladder, bounds) in view_layout.ladders.clone().zip(bounds_by_ladder) {
                let arrival = IncomingRow { partition, row, columns: ALL_COLUMNS };
                // An unmatched retraction is no error here: its addition may have been skipped, because no window
                // reaches it.
                let _ = state.apply_row(ladder, &mut self.slab, bounds, &mut self.scratch.leaving, arrival, None);
            }
        }
    }
}

impl FrameApplier<'_> {
    /// Applies a live frame to the ranges that `select_moving` has selected.
    fn apply_live(&mut self, frame: &Frame) -> AppliedFrame {
        // Advancing T before the rows is safe: a row that T merges into a tile would be merged by the end of the frame
        // anyway.
        let last_frontier = self.advance_moving(frame);
        let rows = self.apply_rows(frame);
        self.expire_moving_ids(frame.partition);
        self.merge_frontiers(last_frontier);
        AppliedFrame { rows }
    }

    /// Notes from when the replay buffers have all changes. This must precede the frame, which advances the clock.
    fn begin_buffering(&mut self) {
        for (state, _) in self.ranges.iter_mut().zip(&self.scratch.moving).filter(|(_, moving)| **moving) {
            for view in state.layout.replayed_changes.iter().map(|view| &state.layout.views[*view]) {
                state.replay_buffer.begin(view.id, view.t_max(self.frontiers.clocks(state.frontier)));
            }
        }
    }

    /// Advances the moving ranges to the end of `frame`, and returns the new frontier of the last one.
    #[inline]
    fn advance_moving(&mut self, frame: &Frame) -> Option<usize> {
        // Ranges at equal positions share a frontier. Count the moving ranges of each frontier first: if only some of
        // them move, `advance` forks the frontier, and `moved` returns the fork.
        for (state, _) in self.ranges.iter().zip(&self.scratch.moving).filter(|(_, moving)| **moving) {
            self.frontiers.mark(state.frontier);
        }
        self.frontiers.advance(frame);
        let mut last_frontier = None;
        for (state, _) in self.ranges.iter_mut().zip(&self.scratch.moving).filter(|(_, moving)| **moving) {
            state.frontier = self.frontiers.moved(state.frontier);
            last_frontier = Some(state.frontier);
            // The tail buffers live rows for a backfill that is still behind.
            state.extend_tail(frame, self.frontiers.positions(state.frontier));
        }
        last_frontier
    }

    #[inline]
    fn expire_moving_ids(&mut self, partition: PartitionId) {
        for (state, _) in self.ranges.iter_mut().zip(&self.scratch.moving).filter(|(_, moving)| **moving) {
            if !state.ids.is_empty() {
                state.expire_ids(partition, self.frontiers.positions(state.frontier));
            }
        }
    }

    /// Sets `scratch.moving` for the shard's ranges that are in `ranges`. If `ranges` has a child (a part after a
    /// split) of one of them, fails with that child: the shard must split first.
    fn select_moving(&mut self, ranges: &RangeSet) -> Result<(), RangeId> {
        let moving = &mut self.scratch.moving;
        moving.clear();
        moving.resize(self.ranges.len(), false);
        let Some(first) = self.ranges.first() else { return Ok(()) };
        // Both are sorted, so one merge pass finds every range of the set.
        let mut wanted = ranges.iter_from(first.range).peekable();
        for (state, is_moving) in self.ranges.iter().zip(moving).filter(|(state, _)| !state.is_loading) {
            // Skip the ranges of the set that end before this one begins.
            while wanted.next_if(|range| range.last() < state.range.prefix).is_some() {}
            let Some(&next) = wanted.peek() else { break };
            *is_moving = next.includes(state.range);
            if !*is_moving && state.range.includes(next) {
                return Err(next);
            }
        }
        Ok(())
    }

    /// Applies the rows that lie in the ranges marked in `scratch.moving`, and returns their number.
    fn apply_rows(&mut self, frame: &Frame) -> usize {
        self.ranges.build_router();

        let mut rows = 0;
        // The frontier and the plan for which `scratch.bounds` was computed. Most ranges share both.
        let mut bounds_of: Option<(usize, *const super::layout::PlanLayout)> = None;
        let heads = frame.chunk.rows.heads();
        let key_of = |at: usize| (usize::from(heads[at].view), heads[at].hash);
        // If the pages exceed the CPU cache, the lookahead prefetches those of the coming rows.
        let fits_cpu_cache = self.slab.used_bytes() < CACHED_BYTES;
        let mut lookahead = (!fits_cpu_cache).then(|| PageLookahead::new(PageAccess::APPEND, heads.len()));
        for (index, row) in frame.chunk.rows.iter().enumerate() {
            let location = match &mut lookahead {
                Some(lookahead) => lookahead.locate(self.ranges, self.slab, index, key_of),
                None => self.ranges.locate(usize::from(row.head.view), row.head.hash),
            };
            let Some(PageLocation { range, hint, .. }) = location else { continue };
            if !self.scratch.moving[range] {
                continue;
            }

            let state = &mut self.ranges[range];
            // Note that the range has changed since its last snapshot began.
            state.changed = state.generation;
            sample_hot_key(state, self.scratch, frame, &row);
            if let Some(id) = row.id {
                let sources = &state.layout.plan.sources;
                let has_new_times =
                    sources.by_id(frame.partition.source()).is_some_and(|source| source.has_append_times());
                let time = (!has_new_times).then_some(row.head.ts);
                self.scratch.copies.observe(sources.root_partition(frame.partition), row.head, id, time);
            }

            let wanted = (state.frontier, Arc::as_ptr(&state.layout));
            if bounds_of != Some(wanted) {
                state.layout.bounds(self.frontiers.clocks(state.frontier), &mut self.scratch.bounds);
                bounds_of = Some(wanted);
            }

            // `chunk.index` identifies the plan under which the rows were decoded.
            if frame.chunk.index == state.layout.plan.index {
                let is_deferred = defer_row(state, frame.partition, &row, self.frontiers.positions(state.frontier));
                if !is_deferred {
                    let sample = self.view_sampler.begin();
                    let is_handled = apply_row(state, self.slab, self.scratch, frame.partition, &row, hint);
                    rows += usize::from(is_handled);
                    if let Some(sample) = sample {
                        sample.end(&state.layout.plan, usize::from(row.head.view), ViewWork::Ingest);
                    }
                }
            } else if let Some(plan) = self.plans.get(frame.chunk.index) {
                let is_handled = apply_older(plan, state, self.slab, self.scratch, frame, &row);
                rows += usize::from(is_handled);
            } else {
                // Continuing would lose these rows. After a panic the shard is rebuilt from the log.
                unreachable!("rows of {}, for which this shard has no plan", frame.chunk.index);
            }
        }
        rows
    }

    /// If the frontier `moved` now equals another, lets their ranges share one.
    fn merge_frontiers(&mut self, moved: Option<usize>) {
        let Some((from, to)) = moved.and_then(|moved| self.frontiers.merge_equal(moved)) else { return };
        for state in self.ranges.iter_mut() {
            if state.frontier == from {
                state.frontier = to;
            }
        }
    }
}

/// Passes the key of one row in every `SAMPLE_INTERVAL` to the range's tracker of hot keys.
#[inline(always)]
fn sample_hot_key(state: &mut RangeState, scratch: &mut WriteBuffers, frame: &Frame, row: &Row<'_>) {
    scratch.rows_since_sample += 1;
    if scratch.rows_since_sample == SAMPLE_INTERVAL {
        scratch.rows_since_sample = 0;
        // A row of an older plan is not sampled, because its key may have been erased since.
        if frame.chunk.index == state.layout.plan.index {
            state.hot_keys.sample(row.key);
        }
    }
}

/// Returns `true` if the row must not be applied yet, because it belongs to a prepared view whose backfill is still
/// behind. Such a row is copied to the partition's *tail*, a buffer of live rows for the backfill, if there is one.
fn defer_row(state: &mut RangeState, partition: PartitionId, row: &Row<'_>, positions: &PartitionPositions) -> bool {
    let Some(backfill) = state.layout.plan.backfill() else { return false };
    let is_prepared = (backfill.first_view..state.layout.views.len()).contains(&usize::from(row.head.view));
    // The backfill has a cursor only until it has caught up with the live frames.
    let is_deferred = is_prepared && backfill.cursor(partition, positions).is_some();
    if is_deferred && let Some(tail) = state.tails.get_mut(&partition) {
        tail.rows.copy(row);
    }
    is_deferred
}

/// Records the event id of a row under `view`. Returns whether to aggregate the row: `false` if it is a duplicate or an
/// import has replaced it. An import supplies the events of an interval of time from files.
#[inline(always)]
pub(super) fn admit(
    ids: &mut KnownIds,
    plan: &Plan,
    source: &SourcePlan,
    view: ViewId,
    partition: PartitionId,
    row: &Row<'_>,
) -> bool {
    let is_replaced = source.is_replaced(partition, row.head.place.offset(), row.head.ts);
    // An imported row outside its import's interval must not record its id, because the import of the next interval may
    // contain the same event.
    if is_replaced && partition.is_import() {
        return false;
    }
    let is_new = row.id.is_none() || ids.admit(partition, view, row, id_rules(plan, partition));
    is_new && !is_replaced
}

/// Applies a row to all ladders of its view, unless it is a duplicate. Returns `false` if the plan has no such view.
/// `scratch` must contain the bounds of the range. Rows of prepared views are left out of the row counts.
/// `hint` is the likely bucket of the entity's page in the table of the view's first ladder, so only that ladder gets
/// it.
#[inline(always)]
pub(super) fn apply_row(
    state: &mut RangeState,
    slab: &mut PageSlab,
    scratch: &mut WriteBuffers,
    partition: PartitionId,
    row: &Row<'_>,
    mut hint: Option<usize>,
) -> bool {
    let view = usize::from(row.head.view);
    let plan = &state.layout.plan;
    let (Some(layout), Some((_, source))) = (state.layout.views.get(view), plan.view_of_rows(view)) else {
        return false;
    };

    let is_served = view < plan.views.len();
    let is_new = admit(&mut state.ids, plan, source, layout.ids, partition, row);
    if !is_new {
        if is_served {
            state.count_duplicate(view, partition, row.head.place);
        }
        return true;
    }

    let ladders = layout.ladders.clone();
    if layout.is_replayed {
        state.buffer_row(view, slab, &scratch.bounds, partition, row);
    }
    for ladder in ladders {
        let bounds = &scratch.bounds[ladder];
        let arrival = IncomingRow { partition, row, columns: ALL_COLUMNS };
        let applied = state.apply_row(ladder, slab, bounds, &mut scratch.leaving, arrival, hint.take());
        scratch.unmatched_retractions += u64::from(applied.is_err());
    }
    state.rows[view].applied += u64::from(is_served);
    true
}

/// Like `apply_row`, for a row from before an activation, which was decoded under an older `plan` than its range's.
fn apply_older(
    plan: &Plan,
    state: &mut RangeState,
    slab: &mut PageSlab,
    scratch: &mut WriteBuffers,
    frame: &Frame,
    row: &Row<'_>,
) -> bool {
    let Some((old, source)) = plan.view_of_rows(usize::from(row.head.view)) else { return false };
    let is_served = usize::from(row.head.view) < plan.views.len();
    let is_prepared = plan.backfill().is_some_and(|backfill| usize::from(row.head.view) >= backfill.first_view);
    // Drop the rows of a backfill that was cancelled instead of being switched to.
    if is_prepared && !state.layout.plan.backfills.has_switched(plan.index) {
        return false;
    }

    // A translation maps the rows of an old view to the ladders of the current one. Cache those of the last pair of
    // plans.
    let key = (plan.index, state.layout.plan.index);
    if scratch.translated != Some(key) {
        scratch.translations = translations(plan, &state.layout.plan);
        scratch.translated = Some(key);
    }

    let is_new = admit(&mut state.ids, plan, source, old.ids(), frame.partition, row);
    let Some((view, ladders)) = &scratch.translations[usize::from(row.head.view)] else {
        // The view has been removed, so the row is only counted.
        if is_served {
            let rows = state.retired.entry(old.id).or_default();
            if is_new {
                rows.applied += 1;
            } else {
                rows.duplicate += 1;
                state.remember_duplicate(old.id, frame.partition, row.head.place);
            }
        }
        return true;
    };
    if !is_new {
        if is_served {
            state.count_duplicate(*view, frame.partition, row.head.place);
        }
        return true;
    }

    // A row whose key was erased after the older plan still counts as applied, but is added to no page.
    let is_erased = state.layout.plan.erasure_rules().erases_entity(old, row.key, plan.index)
        && !enabled(Mutation::X1AppliesErasedRow);
    if !is_erased && state.layout.views[*view].is_replayed {
        let current = &state.layout.plan.views[*view];
        // The replay buffer does not translate rows.
        if is_served && source.level >= FormatLevel::LOOKUP_CUTOFFS && old.has_state_of(current) {
            state.buffer_row(*view, slab, &scratch.bounds, frame.partition, row);
        } else {
            state.replay_buffer.forget(current.id);
        }
    }
    if !is_erased {
        for (ladder, translation) in state.layout.views[*view].ladders.clone().zip(ladders) {
            let Some(translation) = translation.as_ref() else { continue };
            let head = translation.row(old, row, &mut scratch.values);
            let TranslatedValues { numbers, texts } = &scratch.values;
            let translated = Row { head: &head, key: row.key, numbers, texts: texts.texts(), id: row.id };
            let bounds = &scratch.bounds[ladder];
            let arrival = IncomingRow { partition: frame.partition, row: &translated, columns: translation.columns };
            let applied = state.apply_row(ladder, slab, bounds, &mut scratch.leaving, arrival, None);
            scratch.unmatched_retractions += u64::from(applied.is_err());
        }
    }
    state.rows[*view].applied += u64::from(is_served);
    true
}
