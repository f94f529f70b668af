//! Applies the frames of a backfill to the prepared views, the hidden views that it builds. Once the backfill has
//! caught up, live frames feed these views (docs/internals/protocols.md, section G, rule R2).
//!
//! A backfill never passes the live offset of a range, and on a busy topic it would never reach it. So a range whose
//! backfill is close buffers the live rows that it cannot apply yet in a *tail*, and applies them when the backfill
//! arrives.
//!
//! For example, a range has applied live frames up to offset 1000, and its tail starts at 900:
//!
//! ```text
//! backfill frame 700..800    apply its rows; the backfill continues at 800
//! backfill frame 800..950    reaches the tail: apply its rows, then the tail's rows 950..1000; caught up
//! live frame 1000..1020      feeds the prepared views directly
//! ```
//!
//! A *frame* has the rows of an interval of offsets. The backfill's progress in a partition is stored under a second
//! id, `partition.backfill()`, and `live()` maps that id back. A range's *frontier* is its position in all partitions.
//! `backfill.cursor` is where the backfill continues, or `None` if it has caught up.
//!
//! `enabled(Mutation::..)` guards a deliberate bug that only the simulator turns on. In production it is false.

use std::ops::Range;
use std::sync::Arc;

use featuregrid_protocol::frame::{DecodedChunk, Frame};
use featuregrid_protocol::ids::{Offset, PartitionId};
use featuregrid_protocol::key::KeyHash;
use featuregrid_protocol::limits::BACKFILL_TAIL_OFFSETS_MAX;
use featuregrid_protocol::mutations::{Mutation, enabled};
use featuregrid_protocol::position::{LogCursor, PartitionPosition, PartitionPositions};
use featuregrid_protocol::range::RangeSet;
use featuregrid_protocol::row::{Row, RowBatch};

use super::apply::{FrameApplier, admit, apply_row};
use super::range::RangeState;
use super::ranges::ShardRanges;

/// The rows of prepared views in the live frames of one partition, from an offset up to the range's position.
#[derive(Debug)]
pub(crate) struct LiveTail {
    from: Offset,
    pub(super) rows: RowBatch,
}

/// What a backfill frame does to one range.
struct BackfillStep {
    /// The offsets whose rows the range applies.
    offsets: Range<Offset>,
    /// Whether the backfill catches up with this frame, so that live frames feed the prepared views afterwards.
    catches_up: bool,
    /// The range's new position in the backfill partition.
    position: PartitionPosition,
}

/// A range's move from one frontier to another. Both are indexes into the shard's frontiers.
#[derive(Clone, Copy)]
struct FrontierMove {
    from: usize,
    to: usize,
    catches_up: bool,
}

impl RangeState {
    /// Starts or drops the tail before the rows of a live frame are applied. `positions` are those after the frame.
    pub(super) fn extend_tail(&mut self, Frame { partition, chunk, .. }: &Frame, positions: &PartitionPositions) {
        let Some(backfill) = self.layout.plan.backfill().filter(|backfill| backfill.index == chunk.index) else {
            return;
        };
        match backfill.cursor(*partition, positions) {
            Some(cursor) if chunk.to.saturating_sub(cursor.next) <= BACKFILL_TAIL_OFFSETS_MAX => {
                // Start no earlier than the backfill's activation. The first frame of a new derived source also spans
                // older offsets, but without their rows.
                let from = chunk.from.max(backfill.at.offsets.get(*partition));
                self.tails.entry(*partition).or_insert_with(|| LiveTail { from, rows: RowBatch::default() });
            }
            _ => {
                self.tails.remove(partition);
            }
        }
    }

    /// Determines the effect of a backfill chunk on this range. Returns `None` if the range ignores the chunk.
    fn backfill_step(
        &self,
        partition: PartitionId,
        chunk: &DecodedChunk,
        positions: &PartitionPositions,
    ) -> Option<BackfillStep> {
        let backfill = self.layout.plan.backfill()?;
        let is_of_other_backfill = backfill.index != chunk.index;
        if is_of_other_backfill && !enabled(Mutation::G5CancelledFrame) {
            return None;
        }
        // The range still needs the offsets `next..end`, where `end` is its live offset (or the end of an import). The
        // chunk offers `chunk.from..chunk.to`.
        let next = backfill.cursor(partition, positions)?.next;
        let end = backfill.end(partition, positions)?;

        // The backfill has caught up if the chunk reaches the live offset or the start of the tail.
        let catches_up = chunk.to >= end || self.tails.get(&partition).is_some_and(|tail| tail.from <= chunk.to);
        let leaves_gap = chunk.from > next && !enabled(Mutation::G4FrameAfterGap);
        let makes_progress = next < chunk.to || catches_up;
        if leaves_gap || !makes_progress {
            return None;
        }
        let until = if enabled(Mutation::G3PassesLive) { chunk.to } else { chunk.to.min(end) };

        let cursor = if catches_up { None } else { Some(LogCursor { next: chunk.to, max: chunk.max_after }) };
        let mut position = backfill.position(cursor);
        flag_doubts(&mut position, positions.get(&partition.backfill()), chunk);
        Some(BackfillStep { offsets: next..until, catches_up, position })
    }
}

/// Records in a new backfill `position` the doubts of the `previous` one and those of `chunk`.
///
/// A *doubt* is an event that an approximate lookup may have assigned to the wrong entity. Doubts have entries in the
/// map `counters.views`. Frames may overlap, so a sum could count an event twice. Each entry is therefore only a flag,
/// with the value 1.
fn flag_doubts(position: &mut PartitionPosition, previous: Option<&PartitionPosition>, chunk: &DecodedChunk) {
    let earlier_doubts = previous.into_iter().flat_map(|previous| previous.counters.views.keys());
    for doubt in earlier_doubts.chain(chunk.deltas.views.keys()) {
        position.counters.views.entry(*doubt).or_default().rows = 1;
    }
}

impl ShardRanges {
    /// The entities that must be in memory for [`super::Shard::apply`]: those of the frame's rows and, for a backfill
    /// frame, those of the tails that it reaches.
    pub(super) fn entities_of<'s>(&'s self, frame: &'s Frame) -> impl Iterator<Item = KeyHash> + 's {
        let ranges = if frame.partition.is_backfill() { &self[..] } else { &[] };
        let tails = ranges.iter().filter_map(|state| state.tails.get(&frame.partition.live()));
        let reached = tails.filter(|tail| tail.from <= frame.chunk.to).flat_map(|tail| tail.rows.heads());
        frame.chunk.rows.heads().iter().chain(reached).map(|head| head.hash)
    }
}

impl FrameApplier<'_> {
    /// Applies a backfill frame and returns the number of its applied rows. Unlike with live frames, the caller need
    /// not check the order: each range applies the part that continues its position, if any.
    pub(super) fn apply_backfill(&mut self, frame: &Frame, ranges: &RangeSet) -> usize {
        let partition = frame.partition.live();
        let step = |state: &RangeState| {
            if state.is_loading || !ranges.contains(state.range) {
                return None;
            }
            state.backfill_step(partition, &frame.chunk, self.frontiers.positions(state.frontier))
        };
        let steps: Vec<Option<BackfillStep>> = self.ranges.iter().map(step).collect();

        // Apply each row of the frame that its range still needs.
        let mut range_of_bounds = None;
        let mut rows = 0;
        for row in &frame.chunk.rows {
            if let Some(at) = self.ranges.find(row.head.hash)
                && let Some(step) = &steps[at]
                && step.offsets.contains(&row.head.place.offset())
            {
                rows += self.apply_prepared(at, partition, &row, &mut range_of_bounds);
            }
        }

        // Ranges that have caught up also apply the rest of their tails.
        for (at, step) in steps.iter().enumerate() {
            let Some(BackfillStep { offsets, catches_up: true, .. }) = step else { continue };
            let Some(tail) = self.ranges[at].tails.remove(&partition) else { continue };
            // `offsets.start` is the greater one if the range was already past the end of the chunk.
            let first_unapplied = offsets.end.max(offsets.start);
            for row in tail.rows.iter().filter(|row| row.head.place.offset() >= first_unapplied) {
                rows += self.apply_prepared(at, partition, &row, &mut range_of_bounds);
            }
        }

        self.move_frontiers(frame.partition, steps);
        rows
    }

    /// Applies a row to the range at index `at`, and returns the number of rows applied, 0 or 1.
    ///
    /// `scratch.bounds` caches the times at which rows are merged and expire. These depend only on a range's frontier
    /// and plan, so they are recomputed only if either differs from that of `range_of_bounds`, the range for which they
    /// were computed last.
    fn apply_prepared(
        &mut self,
        at: usize,
        partition: PartitionId,
        row: &Row<'_>,
        range_of_bounds: &mut Option<usize>,
    ) -> usize {
        let state = &self.ranges[at];
        let has_same_bounds =
            |other: &RangeState| other.frontier == state.frontier && Arc::ptr_eq(&other.layout, &state.layout);
        if !range_of_bounds.is_some_and(|other| has_same_bounds(&self.ranges[other])) {
            state.layout.bounds(self.frontiers.clocks(state.frontier), &mut self.scratch.bounds);
            *range_of_bounds = Some(at);
        }

        let state = &mut self.ranges[at];
        // Note that the range has changed since its last snapshot began.
        state.changed = state.generation;
        let plan = &state.layout.plan;
        // An appending import also reads the rows that are already served. `admit` records their event ids, so that
        // duplicates among the new rows are recognized, and nothing is aggregated.
        if plan.backfill().is_some_and(|backfill| row.head.place.offset() < backfill.first_counted()) {
            if let Some((view, source)) = plan.view_of_rows(row.head.view.into()) {
                admit(&mut state.ids, plan, source, view.ids(), partition, row);
            }
            return 0;
        }
        usize::from(apply_row(state, self.slab, self.scratch, partition, row, None))
    }

    /// Stores the new backfill position of each range that has a step. Ranges with equal positions share a frontier,
    /// which counts its members: `join` finds or creates a frontier and adds a member, `leave` removes one, and
    /// `follow` moves one to a frontier that is already known.
    fn move_frontiers(&mut self, partition: PartitionId, steps: Vec<Option<BackfillStep>>) {
        // Most ranges make the same move as the range before them.
        let mut last_move: Option<FrontierMove> = None;
        for (state, step) in self.ranges.iter_mut().zip(steps) {
            let Some(BackfillStep { catches_up, position, .. }) = step else { continue };
            let from = state.frontier;
            if let Some(last) = last_move
                && last.from == from
                && last.catches_up == catches_up
            {
                self.frontiers.follow(from, last.to);
                state.frontier = last.to;
            } else {
                let mut positions = self.frontiers.positions(from).clone();
                positions.insert(partition, position);
                state.frontier = self.frontiers.join(positions);
                self.frontiers.leave(from);
                last_move = Some(FrontierMove { from, to: state.frontier, catches_up });
            }
            state.expire_ids(partition.live(), self.frontiers.positions(state.frontier));
        }
    }
}
