//! Applies an admitted frame: advances the frontier and adds the rows to their pages.

use std::sync::Arc;

use featuregrid_protocol::frame::Frame;
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::range::RangeSet;
use featuregrid_protocol::row::{Row, RowHead};

use super::hot_keys::SAMPLE_INTERVAL;
use super::range::{RangeState, bucket_hint, horizon_of, ids_known_for};
use super::router::RangeLookupTable;
use super::slab::PageSlab;
use super::translate::{TranslatedValues, translations};
use super::{ScratchBuffers, Shard};
use crate::entity::{IncomingRow, touch_header, touch_newest_row};

/// Rows whose pages are prefetched together.
const PREFETCH_BATCH: usize = 32;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AppliedFrame {
    /// The number of rows that belonged to the ranges.
    pub rows: usize,
}

impl Shard {
    /// Applies the rows of `frame` that lie in `ranges`, and advances those ranges to the frame's end.
    /// `feed::FeedReceiver` must have admitted the frame for exactly these ranges. If the frame precedes a range's
    /// activation, its older plan must be registered.
    pub fn apply(&mut self, frame: &Frame, ranges: &RangeSet) -> AppliedFrame {
        self.mark_moving(ranges);
        // Advancing T first is safe: any row that it tiles is also tiled in the canonical page at the new offsets.
        self.frontiers.advance(frame);
        let mut last = None;
        for (state, _) in self.ranges.iter_mut().zip(&self.scratch.moving).filter(|(_, moving)| **moving) {
            state.frontier = self.frontiers.moved(state.frontier);
            last = Some(state.frontier);
        }
        let rows = self.apply_rows(frame);
        for (state, _) in self.ranges.iter_mut().zip(&self.scratch.moving).filter(|(_, moving)| **moving) {
            if state.ids.is_empty() {
                continue;
            }
            let positions = self.frontiers.positions(state.frontier);
            state.ids.expire(frame.partition, horizon_of(&state.layout.plan, frame.partition, positions));
        }
        self.merge_frontiers(last);
        AppliedFrame { rows }
    }

    fn mark_moving(&mut self, ranges: &RangeSet) {
        let moving = &mut self.scratch.moving;
        moving.clear();
        moving.resize(self.ranges.len(), false);
        let Some(first) = self.ranges.first() else { return };
        // Both are sorted, so one merge pass finds every range of the set.
        let mut advanced = ranges.iter_from(first.range).peekable();
        for (state, moving) in self.ranges.iter().zip(moving) {
            while advanced.next_if(|range| *range < state.range).is_some() {}
            if advanced.next_if_eq(&state.range).is_some() {
                *moving = true;
                self.frontiers.mark(state.frontier);
            }
        }
    }

    fn apply_rows(&mut self, frame: &Frame) -> usize {
        self.router.get_or_insert_with(|| RangeLookupTable::new(self.ranges.iter().map(|state| state.range)));
        let mut rows = 0;
        // Bounds are shared by ranges with the same plan and frontier.
        let mut bounds_of: Option<(usize, *const super::layout::PlanLayout)> = None;
        let mut locations = [const { None }; PREFETCH_BATCH];
        for (index, row) in frame.chunk.rows.iter().enumerate() {
            if index % PREFETCH_BATCH == 0 {
                self.prefetch(&frame.chunk.rows.heads()[index..], &mut locations);
            }
            let Some(RowLocation { range, hint }) = locations[index % PREFETCH_BATCH] else { continue };
            let state = &mut self.ranges[range];
            state.changed = state.generation;
            self.scratch.rows_since_sample += 1;
            if self.scratch.rows_since_sample == SAMPLE_INTERVAL {
                self.scratch.rows_since_sample = 0;
                state.hot_keys.sample(row.key);
            }
            let wanted = (state.frontier, Arc::as_ptr(&state.layout));
            if bounds_of != Some(wanted) {
                state.layout.bounds(self.frontiers.clocks(state.frontier), &mut self.scratch.bounds);
                bounds_of = Some(wanted);
            }
            if frame.chunk.index == state.layout.plan.index {
                rows += usize::from(apply_row(state, &mut self.slab, &mut self.scratch, frame, &row, hint));
            } else if let Some(plan) = self.plans.get(&frame.chunk.index) {
                rows += usize::from(apply_older(plan, state, &mut self.slab, &mut self.scratch, frame, &row));
            } else {
                // Continuing would lose these rows. After a panic the shard is rebuilt from the log.
                unreachable!("rows of {}, for which this shard has no plan", frame.chunk.index);
            }
        }
        rows
    }

    /// Finds the ranges of the next rows and prefetches their pages. The loads are independent, so their cache misses
    /// overlap. Each loop resolves one level of indirection.
    fn prefetch(&self, heads: &[RowHead], locations: &mut [Option<RowLocation>; PREFETCH_BATCH]) {
        let mut pages = [const { None }; PREFETCH_BATCH];
        for ((location, page), head) in locations.iter_mut().zip(&mut pages).zip(heads) {
            let range = self.find(head.hash).filter(|range| self.scratch.moving[*range]);
            *location = range.map(|range| RowLocation { range, hint: None });
            let Some(RowLocation { range, hint }) = location else { continue };
            let state = &self.ranges[*range];
            let Some(view) = state.layout.views.get(usize::from(head.view)) else { continue };
            let ladder = view.ladders.start;
            *hint = bucket_hint(&state.tables[ladder], head.hash);
            let entry = hint.and_then(|bucket| state.tables[ladder].get_bucket(bucket));
            *page = entry.map(|entry| (&state.layout.shapes[ladder], self.slab.words(entry.slot)));
        }
        let starts = pages.iter().flatten().fold(0, |sum, (_, words)| sum ^ touch_header(words));
        let tails = pages.iter().flatten().fold(0, |sum, (shape, words)| sum ^ touch_newest_row(shape, words));
        std::hint::black_box(starts ^ tails);
    }

    fn merge_frontiers(&mut self, moved: Option<usize>) {
        let Some((from, to)) = moved.and_then(|moved| self.frontiers.merge_equal(moved)) else { return };
        for state in &mut self.ranges {
            if state.frontier == from {
                state.frontier = to;
            }
        }
    }
}

#[derive(Clone, Copy, Debug)]
struct RowLocation {
    range: usize,
    /// The likely bucket of the row's page in the view's first table.
    hint: Option<usize>,
}

fn apply_row(
    state: &mut RangeState,
    slab: &mut PageSlab,
    scratch: &mut ScratchBuffers,
    frame: &Frame,
    row: &Row<'_>,
    mut hint: Option<usize>,
) -> bool {
    let view = usize::from(row.head.view);
    let Some(layout) = state.layout.views.get(view) else { return false };
    if row.id.is_some()
        && !state.ids.admit(frame.partition, layout.id, row, ids_known_for(&state.layout.plan, frame.partition))
    {
        state.count_duplicate(view, frame.partition, row.head.place);
        return true;
    }
    for ladder in layout.ladders.clone() {
        let bounds = &scratch.bounds[ladder];
        let arrival = IncomingRow { partition: frame.partition, row, columns: u64::MAX };
        state.apply_row(ladder, slab, (bounds, &mut scratch.leaving), arrival, hint.take());
    }
    state.rows[view].applied += 1;
    true
}

/// Applies a row that was decoded under an older plan than its range's: the interval before an activation.
fn apply_older(
    plan: &Plan,
    state: &mut RangeState,
    slab: &mut PageSlab,
    scratch: &mut ScratchBuffers,
    frame: &Frame,
    row: &Row<'_>,
) -> bool {
    let Some(old) = plan.views.get(usize::from(row.head.view)) else { return false };
    let key = (plan.index, state.layout.plan.index);
    if scratch.translated != Some(key) {
        scratch.translations = translations(plan, &state.layout.plan);
        scratch.translated = Some(key);
    }
    let is_new = state.ids.admit(frame.partition, old.id, row, ids_known_for(plan, frame.partition));
    let Some((view, ladders)) = &scratch.translations[usize::from(row.head.view)] else {
        let rows = state.retired.entry(old.id).or_default();
        if is_new {
            rows.applied += 1;
        } else {
            rows.duplicate += 1;
            state.remember_duplicate(old.id, frame.partition, row.head.place);
        }
        return true;
    };
    if !is_new {
        state.count_duplicate(*view, frame.partition, row.head.place);
        return true;
    }
    for (ladder, translation) in state.layout.views[*view].ladders.clone().zip(ladders) {
        let Some(translation) = translation else { continue };
        let head = translation.row(old, row, &mut scratch.values);
        let TranslatedValues { numbers, texts } = &scratch.values;
        let row = Row { head: &head, key: row.key, numbers, texts: texts.texts(), id: row.id };
        let bounds = &scratch.bounds[ladder];
        let arrival = IncomingRow { partition: frame.partition, row: &row, columns: translation.columns };
        state.apply_row(ladder, slab, (bounds, &mut scratch.leaving), arrival, None);
    }
    state.rows[*view].applied += 1;
    true
}
