//! Answers a lookup from the checkpoints of `replay_buffer`. Like a training set, it applies the rows that the lookup
//! may see to a shard with a single entity, and reads that shard.
//!
//! The lookups of a burst arrive in order of time, so each continues the replay of the previous one.

use std::collections::VecDeque;
use std::sync::Arc;

use featuregrid_protocol::position::PartitionPositions;
use featuregrid_protocol::range::RangeId;
use featuregrid_protocol::request::TypedRequestRow;
use featuregrid_protocol::time::{Span, Timestamp};

use super::Shard;
use super::layout::ViewLayout;
use super::mark::PageMark;
use super::range::{PageEntry, RangeState, spread};
use super::read::{HashedKey, ReadingContext, ReadingList, ShardReader};
use super::replay_buffer::{BufferedRow, EntityCheckpoint};
use crate::entity::tail_words;
use crate::window::{AsOf, LookupTime, NewestEvents};

/// The state that answers a read.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum AnsweringState {
    Present,
    Replayed(LookupTime),
    /// The entity may have a change after the lookup's cutoff, which cannot be undone.
    Unavailable,
}

#[derive(Clone, Copy)]
pub(super) struct ReplayedRead<'a> {
    pub(super) range: usize,
    pub(super) view: usize,
    pub(super) key: HashedKey<'a>,
    pub(super) time: LookupTime,
}

/// The replay for the last lookup. It must be dropped whenever rows are applied or the plan changes.
#[derive(Debug)]
pub(super) struct LookupReplay {
    shard: Shard,
    view: usize,
    key: Vec<u8>,
    /// The number of checkpoints, counted from the entity's newest, with which the replay began.
    checkpoints: usize,
    time: LookupTime,
    /// The rows that have not been applied, ordered by `earliest_cutoff`.
    pending: VecDeque<RowIndex>,
}

#[derive(Clone, Copy, Debug)]
struct RowIndex {
    checkpoint: usize,
    row: usize,
}

impl RowIndex {
    fn of(self, checkpoints: &[EntityCheckpoint]) -> &BufferedRow {
        &checkpoints[self.checkpoint].rows[self.row]
    }
}

/// No lookup with an earlier cutoff sees the row. A retraction never has an earlier one than its addition.
fn earliest_cutoff(row: &BufferedRow) -> Timestamp {
    row.version.max(row.head.ts + Span::TICK)
}

impl LookupReplay {
    fn new(
        state: &RangeState,
        positions: PartitionPositions,
        read: ReplayedRead<'_>,
        checkpoints: &[EntityCheckpoint],
    ) -> Self {
        let mut shard = Shard::with_layout(Arc::clone(&state.layout));
        shard.add_range(RangeId::WHOLE, positions);
        for (ladder, page) in state.layout.views[read.view].ladders.clone().zip(&checkpoints[0].pages) {
            let Some(page) = page else { continue };
            let slot = shard.slab.store(page.clone(), tail_words(&state.layout.shapes[ladder], &page.words));
            let entry = PageEntry { hash: read.key.hash.0, slot, mark: PageMark::changed(state.generation) };
            shard.ranges[0].tables[ladder].insert_unique(spread(entry.hash), entry, |entry| spread(entry.hash));
        }

        let mut pending = Vec::new();
        for (checkpoint, EntityCheckpoint { rows, .. }) in checkpoints.iter().enumerate() {
            pending.extend((0..rows.len()).map(|row| RowIndex { checkpoint, row }));
        }
        // The sort is stable, so a retraction stays after its addition.
        pending.sort_by_key(|index| earliest_cutoff(index.of(checkpoints)));

        let key = read.key.key.to_vec();
        Self { shard, view: read.view, key, checkpoints: checkpoints.len(), time: read.time, pending: pending.into() }
    }

    fn can_continue_to(&self, read: ReplayedRead<'_>, checkpoints: &[EntityCheckpoint]) -> bool {
        let is_same_entity = self.view == read.view && self.key == read.key.key;
        is_same_entity && self.checkpoints == checkpoints.len() && read.time.includes(self.time)
    }

    fn advance_to(&mut self, time: LookupTime, checkpoints: &[EntityCheckpoint]) {
        self.time = time;
        let mut unseen = Vec::new();
        while let Some(index) = self.pending.pop_front_if(|index| earliest_cutoff(index.of(checkpoints)) <= time.cutoff)
        {
            let buffered = index.of(checkpoints);
            if time.sees(buffered.head.ts, buffered.version) {
                let row = buffered.with_key(&self.key);
                // The shard already has the clock of the real range.
                self.shard.apply_admitted(self.view, Timestamp::MIN, std::iter::once((buffered.partition, &row)));
            } else {
                unseen.push(index);
            }
        }
        for index in unseen.into_iter().rev() {
            self.pending.push_front(index);
        }
    }
}

impl RangeState {
    /// `newest` describes the entity's present pages, and `clock` is the clock of the view's source.
    pub(super) fn state_for_lookup(
        &self,
        view: &ViewLayout,
        key: &[u8],
        time: LookupTime,
        newest: NewestEvents,
        clock: Timestamp,
    ) -> AnsweringState {
        let has_changes = self.layout.plan.sources.has_row_key(view.source);
        if has_changes && !self.replay_buffer.has_changes_after(view.id, time.cutoff, clock) {
            return AnsweringState::Unavailable;
        }

        // A feature that excludes the current event is evaluated one tick earlier.
        let may_be_rounded = newest.newest_tiled.is_some_and(|tiled| tiled >= time.at - Span::TICK);
        if (has_changes || may_be_rounded) && !self.replay_buffer.checkpoints_for(view.id, key, time).is_empty() {
            AnsweringState::Replayed(time)
        } else {
            AnsweringState::Present
        }
    }
}

impl ShardReader<'_> {
    #[inline(never)]
    pub(super) fn read_replayed(
        &mut self,
        read: ReplayedRead<'_>,
        results: &[usize],
        sent: TypedRequestRow<'_>,
        readings: &mut impl ReadingList,
    ) -> Option<ReadingContext> {
        let state = &self.ranges[read.range];
        let checkpoints =
            state.replay_buffer.checkpoints_for(state.layout.views[read.view].id, read.key.key, read.time);
        let mut replay = match self.scratch.replay.take() {
            Some(replay) if replay.can_continue_to(read, checkpoints) => replay,
            _ => {
                Box::new(LookupReplay::new(state, self.frontiers.positions(state.frontier).clone(), read, checkpoints))
            }
        };
        replay.advance_to(read.time, checkpoints);

        // Lend the count of expression steps to the other shard, so that the limit of the request applies there too.
        std::mem::swap(&mut self.scratch.derivation, &mut replay.shard.read_buffers.derivation);
        let as_of = AsOf::At(read.time.at);
        let context = replay.shard.reader().read_into(read.view, results, read.key, as_of, sent, readings);
        std::mem::swap(&mut self.scratch.derivation, &mut replay.shard.read_buffers.derivation);

        self.scratch.replay = Some(replay);
        Some(ReadingContext { range: state.range, ..context? })
    }
}
