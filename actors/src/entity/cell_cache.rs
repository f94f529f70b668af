//! Caches the merged cells of closed tiles, for the windows whose reads pass many of them: sessions, half-lives, and those
//! of a ladder with collections.
//!
//! Invariant: a run summarizes exactly the tiles whose starts it spans. A change of that set of rows drops the run.

use std::ops::{Range, RangeInclusive};

use featuregrid_protocol::time::{Span, Timestamp};

use super::merge_cache::SegmentId;
use super::tiles::TileSlice;
use crate::aggregate::decay::DecayedColumn;
use crate::aggregate::{CellForm, CellShape};

#[derive(Debug)]
struct CellRun {
    starts: RangeInclusive<Timestamp>,
    summary: RunSummary,
}

#[derive(Debug)]
enum RunSummary {
    /// A segment without its oldest √n tiles, which therefore outlasts as many hops.
    Merged { id: SegmentId, form: CellForm, cells: Vec<u64> },
    /// The half-lives before the current one, each weighted by its age.
    Decayed { group: usize, totals: Vec<DecayedColumn> },
    /// No two consecutive events are further apart than `gap`.
    Unbroken { group: usize, gap: Span },
}

#[derive(Debug, Default)]
pub(super) struct CellCache(Vec<CellRun>);

impl CellCache {
    pub(super) const EMPTY: Self = Self(Vec::new());

    /// Heap bytes in use.
    pub(super) fn bytes(&self) -> usize {
        let bytes = |run: &CellRun| match &run.summary {
            RunSummary::Merged { cells, .. } => size_of_val(&**cells),
            RunSummary::Decayed { totals, .. } => totals.capacity() * size_of::<DecayedColumn>(),
            RunSummary::Unbroken { .. } => 0,
        };
        self.0.capacity() * size_of::<CellRun>() + self.0.iter().map(bytes).sum::<usize>()
    }

    /// Merges the tiles in `range`, which are more than one, into `running`.
    pub(super) fn merge_into(
        &mut self,
        running: &mut [u64],
        id: SegmentId,
        shape: &CellShape,
        form: CellForm,
        tiles: TileSlice<'_>,
        range: Range<usize>,
    ) {
        let (known, mut cells) = match self.take(|it| matches!(it, RunSummary::Merged { id: own, .. } if *own == id)) {
            Some(CellRun { starts, summary: RunSummary::Merged { form: own, cells, .. } })
                if own == form
                    && let Some(known) = tiles.spanned_within(&starts, &range) =>
            {
                (known, cells)
            }
            _ => {
                let first = range.start + range.len().isqrt();
                (first..first, vec![0; shape.words(form)])
            }
        };
        shape.merge_tiles(&mut cells, form, tiles.words(known.end..range.end));
        shape.merge(running, form, &cells);
        shape.merge_tiles(running, form, tiles.words(range.start..known.start));
        self.put(tiles.starts(&(known.start..range.end)), RunSummary::Merged { id, form, cells });
    }

    /// Sets the empty `totals` to those of the tiles that start in `starts`. `add` computes them.
    pub(super) fn load_decayed(
        &mut self,
        totals: &mut Vec<DecayedColumn>,
        group: usize,
        starts: RangeInclusive<Timestamp>,
        add: impl FnOnce(&mut [DecayedColumn]),
    ) {
        let known = self.take(|it| matches!(it, RunSummary::Decayed { group: own, .. } if *own == group));
        let cached = match known {
            Some(CellRun { starts: own, summary: RunSummary::Decayed { totals: cached, .. } }) if own == starts => {
                totals.clone_from(&cached);
                cached
            }
            _ => {
                add(totals);
                totals.clone()
            }
        };
        self.put(starts, RunSummary::Decayed { group, totals: cached });
    }

    /// Calls `find` with tiles in `range` that are known to be of one session, and remembers those that it leaves there.
    pub(super) fn with_unbroken<T>(
        &mut self,
        group: usize,
        gap: Span,
        tiles: TileSlice<'_>,
        range: Range<usize>,
        find: impl FnOnce(&mut Range<usize>) -> T,
    ) -> T {
        let known = self.take(|it| matches!(it, RunSummary::Unbroken { group: own, .. } if *own == group));
        let known = known.filter(|run| matches!(run.summary, RunSummary::Unbroken { gap: own, .. } if own == gap));
        let mut unbroken = known.and_then(|run| tiles.spanned_within(&run.starts, &range)).unwrap_or_default();
        let found = find(&mut unbroken);
        // The oldest tiles will expire first.
        let lasting = unbroken.start + unbroken.len().isqrt()..unbroken.end.min(range.end);
        if !lasting.is_empty() {
            self.put(tiles.starts(&lasting), RunSummary::Unbroken { group, gap });
        }
        found
    }

    /// Drops the runs whose span `is_outdated`.
    #[inline]
    pub(super) fn invalidate(&mut self, is_outdated: impl Fn(&RangeInclusive<Timestamp>) -> bool) {
        self.0.retain(|run| !is_outdated(&run.starts));
        if self.0.is_empty() {
            *self = Self::EMPTY;
        }
    }

    fn take(&mut self, is_wanted: impl Fn(&RunSummary) -> bool) -> Option<CellRun> {
        self.0.iter().position(|run| is_wanted(&run.summary)).map(|at| self.0.swap_remove(at))
    }

    fn put(&mut self, starts: RangeInclusive<Timestamp>, summary: RunSummary) {
        self.0.reserve_exact(1);
        self.0.push(CellRun { starts, summary });
    }
}
