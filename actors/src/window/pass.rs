//! Evaluates a *group* of windows, whose edges are all computed from the same time, in one pass over an entity's events
//! from newest to oldest.
//!
//! A *tile* is the aggregate of a time slice. A *page* contains one entity's raw rows and tiles, in the layout that a
//! `LadderShape` describes. A *cell* has the fixed-size aggregates of one column, such as count and sum. A *collection*
//! is an aggregate of variable size, such as a sketch or a list.
//!
//! A window reaches from its *tail edge* (the old end, which moves in steps of one *hop*) to its *head* (the new end).
//! The *lifetime* is the aggregate without a tail. Windows with the same head are nested, so each input is accumulated
//! once: when the pass crosses a window's tail edge, the running cells are that window's result. *Panes* are disjoint
//! windows of equal length, so the running cells are reset after each.
//!
//! For example, with windows of 5m and 1h at 12:00, the pass adds up everything back to 11:55 and stores a copy as the
//! first result. The pass then continues with the same sums back to 11:00, which yields the second.
//!
//! A `Mutation` is a deliberate bug that only tests enable.

use std::ops::Range;

use featuregrid_protocol::mutations;
use featuregrid_protocol::mutations::Mutation;
use featuregrid_protocol::time::{Span, Timestamp};

use super::group::WindowGroup;
use super::{LadderShape, SessionExtent};
use crate::aggregate::decay::DecayedColumn;
use crate::aggregate::{
    BasicSlots, BasicStatistics, CellForm, MeasureAccumulator, TileCollections, ValueCollection, merge,
};

/// The results of a pass, in buffers reused between reads: the cells of each window, the lifetime cells and the running
/// cells. The cells have the same width as those of the page, which is sufficient for the sum of all its rows.
#[derive(Debug)]
pub(crate) struct WindowResults {
    /// Slots of `stride` words: one per window, then the lifetime at index `edges.len()`, then the running cells.
    words: Vec<u64>,
    /// Words of the cells of one window.
    stride: usize,
    /// The width of the cells.
    form: CellForm,
    /// The time from which the group's window edges are computed.
    from: Timestamp,
    /// The end of the windows; for panes, of the newest.
    end: Timestamp,
    /// Windows by tail edge, newest first: (edge, index).
    edges: Vec<(Timestamp, usize)>,
    /// Per window: whether its tail was rounded because its hop has too many rows.
    rounded: Vec<bool>,
    /// Whether the window is a session that may have started before the lookback limit.
    is_truncated: bool,
    /// The collections, in the same order as the cells. Empty if the ladder has none.
    collections: Vec<TileCollections>,
    /// The result of a decaying group, for the columns with its half-life. Empty if the entity has no page.
    pub(crate) decayed: Vec<DecayedColumn>,
    /// How many closed tiles had their collections merged, in all passes so far.
    pub(crate) merged_tiles: u64,
}

impl Default for WindowResults {
    fn default() -> Self {
        Self {
            words: Vec::new(),
            stride: 0,
            form: CellForm::Narrow,
            from: Timestamp::MIN,
            end: Timestamp::MIN,
            edges: Vec::new(),
            rounded: Vec::new(),
            is_truncated: false,
            collections: Vec::new(),
            decayed: Vec::new(),
            merged_tiles: 0,
        }
    }
}

impl WindowResults {
    /// Computes the tail edge of each window from `self.from`, and sorts the edges newest first.
    ///
    /// The tail edge of an *exact* window may lie within a hop, whose rows are then read individually. If that hop
    /// `is_crowded` with too many rows, the edge is rounded down to the start of the hop.
    #[inline(always)]
    fn set_edges(&mut self, group: &WindowGroup, is_crowded: impl Fn(&Range<Timestamp>) -> bool) {
        let from = self.from;
        self.edges.clear();
        self.rounded.clear();
        self.edges.reserve(group.windows.len());
        for (index, window) in group.windows.iter().enumerate() {
            let crowded_hop = window.edge_hop(from).filter(&is_crowded);
            self.rounded.push(crowded_hop.is_some());
            let edge = match crowded_hop {
                Some(hop) => hop.start,
                None => window.edge(from),
            };
            let edge = if mutations::enabled(Mutation::TailOffByOne) { edge + window.hop() } else { edge };
            self.edges.push((edge, index));
        }
        self.edges.sort_unstable_by(|a, b| b.cmp(a));
    }

    /// Makes an empty slot for each window, one for the lifetime, and one for the running state.
    #[inline(always)]
    fn reset_slots(&mut self, shape: &LadderShape) {
        let slots = self.edges.len() + 2;
        self.words.clear();
        self.words.resize(self.stride * slots, 0);
        self.collections.clear();
        if !shape.collection_specs.is_empty() {
            self.collections.resize_with(slots, || shape.empty_collections());
        }
    }

    /// The row count of a window; `None` selects the lifetime.
    pub(crate) fn rows(&self, shape: &LadderShape, window: Option<usize>) -> u64 {
        let at = window.unwrap_or(self.edges.len()) * self.stride;
        // Column 0 counts the rows.
        shape.cells.n(&self.words[at..at + self.stride], self.form, 0)
    }

    pub(crate) fn is_truncated(&self) -> bool {
        self.is_truncated
    }

    /// The exclusive end of a window; `None` selects the lifetime.
    pub(crate) fn head(&self, group: &WindowGroup, window: Option<usize>) -> Timestamp {
        match (group.anchor.panes(), window) {
            (Some(length), Some(window)) => group.windows[window].edge(self.from) + length,
            _ => self.end,
        }
    }

    /// The times of a window's rows; `None` selects the lifetime.
    pub(crate) fn bounds(&self, group: &WindowGroup, window: Option<usize>) -> Range<Timestamp> {
        let tail = match self.edges.iter().find(|(_, index)| Some(*index) == window) {
            Some((edge, _)) => *edge,
            None => Timestamp::MIN,
        };
        tail..self.head(group, window)
    }

    /// Whether a window's start was rounded down. Never true for the lifetime.
    pub(crate) fn is_rounded(&self, window: Option<usize>) -> bool {
        window.is_some_and(|window| self.rounded[window])
    }

    /// The cell of `column` in a window's result; `None` selects the lifetime.
    pub(crate) fn cell(&self, shape: &LadderShape, window: Option<usize>, column: usize) -> MeasureAccumulator {
        let at = window.unwrap_or(self.edges.len()) * self.stride;
        shape.cells.load(&self.words[at..at + self.stride], self.form, column)
    }

    /// The statistics at the word positions in `slots`.
    #[inline(always)]
    pub(crate) fn basic(&self, slots: &BasicSlots) -> BasicStatistics {
        slots.load(&self.words, self.form)
    }

    /// A column's total over all half-life periods, each weighted by its age.
    pub(crate) fn decayed(&self, column: usize) -> MeasureAccumulator {
        let found = self.decayed.iter().find(|decayed| decayed.column == column);
        debug_assert!(found.is_some() || self.decayed.is_empty(), "a column has the half-life of its features");
        found.map(|decayed| decayed.total).unwrap_or_default()
    }

    /// The collection with the index `gather` in a window's result; `None` selects the lifetime.
    pub(crate) fn collection(&self, window: Option<usize>, gather: usize) -> Option<&ValueCollection> {
        self.collections.get(window.unwrap_or(self.edges.len()))?.get(gather)
    }
}

/// How to treat a given time, and all older times down to the next window edge. The caller need not call `advance_to`
/// again before that edge.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct PassInterval {
    /// Whether such times count for the current window. If not, they are too new and must be skipped.
    pub(crate) is_within: bool,
    /// The oldest such time: the window's tail edge if `is_within`, and otherwise its head.
    pub(crate) down_to: Timestamp,
}

/// A pass in progress. For each row or tile, the caller calls `advance_to` and then adds to the running state.
#[derive(Debug)]
pub(crate) struct WindowPass<'a> {
    out: &'a mut WindowResults,
    /// The length of each window, if the windows are disjoint panes.
    panes: Option<Span>,
    /// Rows and tiles from this time on are too new for the current window. Unlike `out.end`, which is the end that
    /// results report, this moves back with each pane, and excludes newer sessions.
    head: Timestamp,
    /// The index of the current window in `out.edges`.
    next: usize,
    has_lifetime: bool,
    /// Per window: whether its result needs the collections as well as the cells.
    gathers: &'a [bool],
}

impl<'a> WindowPass<'a> {
    /// Starts a pass for a session window, over cells of `form`.
    pub(crate) fn for_session(
        out: &'a mut WindowResults,
        shape: &LadderShape,
        group: &'a WindowGroup,
        form: CellForm,
        session: SessionExtent,
    ) -> Self {
        let mut pass = Self::start(out, shape, group, form, session.end, |_| false);
        // The session is the only window, and its extent replaces the edges that `start` computed.
        pass.out.edges.clear();
        pass.out.edges.push((session.tail, 0));
        pass.out.end = session.end;
        pass.out.is_truncated = session.is_truncated;
        pass.head = session.head;
        pass
    }

    /// Starts a pass for `group` at `at`, over cells of `form`. `is_crowded` reports whether an interval has too many
    /// rows for an exact edge.
    pub(crate) fn start(
        out: &'a mut WindowResults,
        shape: &LadderShape,
        group: &'a WindowGroup,
        form: CellForm,
        at: Timestamp,
        is_crowded: impl Fn(&Range<Timestamp>) -> bool,
    ) -> Self {
        let from = group.anchor.reference_time(at);
        out.stride = shape.cells.words(form);
        out.form = form;
        out.from = from;
        out.is_truncated = false;
        out.decayed.clear();
        out.set_edges(group, is_crowded);
        out.reset_slots(shape);

        out.end = group.end(from);
        let head = exclusive_end(out.end);
        Self { out, panes: group.anchor.panes(), head, next: 0, has_lifetime: shape.lifetime, gathers: &group.gathers }
    }

    /// Moves back to `ts`, closing the windows that start after it, and returns its interval.
    #[inline]
    pub(crate) fn advance_to(&mut self, ts: Timestamp) -> PassInterval {
        let mut edge = self.edge();
        while ts < self.head && ts < edge {
            self.close_current();
            edge = self.edge();
        }
        let is_within = ts < self.head;
        PassInterval { is_within, down_to: if is_within { edge } else { self.head } }
    }

    /// The next tail edge, or `Timestamp::MIN` if all windows are closed.
    pub(crate) fn edge(&self) -> Timestamp {
        self.out.edges.get(self.next).map_or(Timestamp::MIN, |(edge, _)| *edge)
    }

    /// Whether the next tail edge is after `start`, so that a tile starting there may straddle it.
    pub(crate) fn cuts(&self, start: Timestamp) -> bool {
        start < self.edge()
    }

    /// Stores the running state as the current window's result and moves to the next window.
    fn close_current(&mut self) {
        let Some((_, window)) = self.out.edges.get(self.next).copied() else { return };
        self.next += 1;
        if let Some(length) = self.panes {
            self.store_and_reset(window);
            self.head = match self.out.edges.get(self.next) {
                Some((next_edge, _)) => exclusive_end(*next_edge + length),
                None => Timestamp::MIN,
            };
        } else if self.is_past_all() && !self.has_lifetime {
            // Nothing needs the running state any more, so its collections are moved and not copied.
            self.store_and_reset(window);
        } else if self.gathers[window] {
            self.store_copy(window);
        } else {
            self.store_cells(window);
        }
    }

    pub(crate) fn closed_windows(&self) -> usize {
        self.next
    }

    /// The tail edge of the next result that needs collections, if there is one.
    pub(crate) fn gathering_edge(&self) -> Option<Timestamp> {
        match self.out.edges[self.next..].iter().find(|(_, window)| self.gathers[*window]) {
            Some((edge, _)) => Some(*edge),
            None if self.has_lifetime => Some(Timestamp::MIN),
            None => None,
        }
    }

    pub(crate) fn count_merged(&mut self, tiles: usize) {
        self.out.merged_tiles += tiles as u64;
    }

    /// Whether every window has been passed.
    pub(crate) fn is_past_all(&self) -> bool {
        self.next == self.out.edges.len()
    }

    /// The running cells, to be added to.
    #[inline]
    pub(crate) fn running(&mut self) -> &mut [u64] {
        let at = (self.out.edges.len() + 1) * self.out.stride;
        &mut self.out.words[at..]
    }

    /// The running collections, to be added to.
    pub(crate) fn collected(&mut self) -> &mut [ValueCollection] {
        self.out.collections.last_mut().map_or(&mut [], |running| running)
    }

    /// Sets the lifetime result to the running state plus the page's lifetime cells and collections.
    pub(crate) fn close_lifetime(
        &mut self,
        shape: &LadderShape,
        lifetime_cells: &[u64],
        collections: &[ValueCollection],
    ) {
        let lifetime_slot = self.out.edges.len();
        self.store_copy(lifetime_slot);
        let at = lifetime_slot * self.out.stride;
        shape.cells.merge(&mut self.out.words[at..at + self.out.stride], self.out.form, lifetime_cells);
        if let Some(result) = self.out.collections.get_mut(lifetime_slot) {
            merge(result, collections);
        }
    }

    /// Closes the remaining windows with the running state.
    pub(crate) fn finish(mut self) {
        while !self.is_past_all() {
            self.close_current();
        }
    }

    /// Stores the running state as a result.
    fn store_copy(&mut self, slot: usize) {
        self.store_cells(slot);
        if let Some((running, answers)) = self.out.collections.split_last_mut() {
            answers[slot].clone_from(running);
        }
    }

    /// Stores the running state as a result and resets it.
    fn store_and_reset(&mut self, slot: usize) {
        self.store_cells(slot);
        self.running().fill(0);
        if let Some((running, answers)) = self.out.collections.split_last_mut() {
            // The result slot held empty collections.
            std::mem::swap(running, &mut answers[slot]);
        }
    }

    /// Stores the running cells as a result, without the collections.
    fn store_cells(&mut self, slot: usize) {
        let stride = self.out.stride;
        let running = (self.out.edges.len() + 1) * self.out.stride;
        self.out.words.copy_within(running..running + stride, slot * stride);
    }
}

/// The exclusive end of a window, unless a mutation makes it inclusive.
fn exclusive_end(head: Timestamp) -> Timestamp {
    if mutations::enabled(Mutation::HeadInclusive) { head + Span::TICK } else { head }
}
