//! Caches summaries of an entity's closed tiles (past time slices), for windows whose reads visit many tiles.
//!
//! A *run* is a cached summary of consecutive tiles, or of consecutive rows of one tile. Invariant: a run depends only on
//! the tiles whose start times it spans. Any change to the rows of these tiles drops the run.
//!
//! A tile's *cells* are its fixed-size statistics. A *group* is a set of windows that are evaluated together, and a
//! `SegmentId` identifies the tiles that one window adds.

use std::ops::{Range, RangeInclusive};

use featuregrid_protocol::time::{Span, Timestamp};

use super::merge_cache::SegmentId;
use super::rows::StoredRows;
use super::tiles::TileSlice;
use crate::aggregate::decay::DecayedColumn;
use crate::aggregate::{CellForm, CellShape};
use crate::window::LadderShape;

#[derive(Debug)]
struct CellRun {
    /// The start times of the summarized tiles.
    starts: RangeInclusive<Timestamp>,
    summary: RunSummary,
}

#[derive(Debug)]
enum RunSummary {
    /// The merged cells of a window's n tiles, except the oldest √n. The run thus stays valid while the window advances
    /// by that many tiles.
    ///
    /// For example, for a window of the tiles 0..100, the run has 10..100. When the window is at 3..103, a read adds
    /// 100..103 to the run, and merges only the run and 3..10. The run is rebuilt when tile 10 leaves the window.
    Merged { id: SegmentId, form: CellForm, cells: Vec<u64> },
    /// Likewise for the `rows` of a tile that the edge of an exact window cuts. As that edge slides through the tile, a
    /// read adds about √n rows on each side of it, instead of all n.
    Rows { id: CutSide, form: CellForm, rows: Range<usize>, cells: Vec<u64> },
    /// For a window with exponential decay: the totals of the tiles before the current half-life, each weighted by its
    /// age.
    Decayed { group: usize, totals: Vec<DecayedColumn> },
    /// The tiles belong to one session: no two consecutive events are further apart than `gap`.
    Unbroken { group: usize, gap: Span },
}

/// Identifies the rows that one window takes from a cut tile. A window may take the newer rows of the tile at its own
/// edge, and the older rows of the tile at the edge of the next shorter window.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct CutSide {
    pub(super) group: usize,
    pub(super) window: usize,
    pub(super) has_newest_row: bool,
}

/// Consecutive rows of the tile that begins at `tile_start`.
pub(super) struct RowBatchOfTile<'a> {
    pub(super) id: CutSide,
    pub(super) tile_start: Timestamp,
    pub(super) stored: &'a StoredRows,
    pub(super) range: Range<usize>,
}

#[derive(Debug, Default)]
pub(super) struct CellCache(Vec<CellRun>);

impl CellCache {
    pub(super) const EMPTY: Self = Self(Vec::new());

    /// Heap bytes in use.
    pub(super) fn bytes(&self) -> usize {
        let bytes = |run: &CellRun| match &run.summary {
            RunSummary::Merged { cells, .. } | RunSummary::Rows { cells, .. } => size_of_val(&**cells),
            RunSummary::Decayed { totals, .. } => totals.capacity() * size_of::<DecayedColumn>(),
            RunSummary::Unbroken { .. } => 0,
        };
        self.0.capacity() * size_of::<CellRun>() + self.0.iter().map(bytes).sum::<usize>()
    }

    /// Merges the tiles in `range` into `running`. The range must contain more than one tile.
    pub(super) fn merge_into(
        &mut self,
        running: &mut [u64],
        id: SegmentId,
        shape: &CellShape,
        form: CellForm,
        tiles: TileSlice<'_>,
        range: Range<usize>,
    ) {
        let run = self.take(|summary| matches!(summary, RunSummary::Merged { id: cached, .. } if *cached == id));
        // Reuse the run if its tiles, `known`, all lie within `range`. Otherwise start an empty run.
        let (known, mut cells) = match run {
            Some(CellRun { starts, summary: RunSummary::Merged { form: cached_form, cells, .. } })
                if cached_form == form
                    && let Some(known) = tiles.spanned_within(&starts, &range) =>
            {
                (known, cells)
            }
            _ => {
                // Leave the oldest √n tiles out of the run.
                let first = range.start + range.len().isqrt();
                (first..first, vec![0; shape.words(form)])
            }
        };

        // Extend the run by the newer tiles. The older tiles go only into the result.
        shape.merge_tiles(&mut cells, form, tiles.words(known.end..range.end));
        shape.merge(running, form, &cells);
        shape.merge_tiles(running, form, tiles.words(range.start..known.start));
        self.put(tiles.starts(&(known.start..range.end)), RunSummary::Merged { id, form, cells });
    }

    /// Adds the rows of `batch` to `running`.
    pub(super) fn add_rows(
        &mut self,
        running: &mut [u64],
        shape: &LadderShape,
        form: CellForm,
        batch: RowBatchOfTile<'_>,
    ) {
        let RowBatchOfTile { id, tile_start, stored, range } = batch;
        let starts = tile_start..=tile_start;
        let run = self.take(|summary| matches!(summary, RunSummary::Rows { id: cached, .. } if *cached == id));
        let (known, mut cells) = match run.filter(|run| run.starts == starts).map(|run| run.summary) {
            Some(RunSummary::Rows { form: cached_form, rows, cells, .. })
                if cached_form == form && range.start <= rows.start && rows.end <= range.end =>
            {
                (rows, cells)
            }
            _ => {
                // The batch at a window's own edge loses its oldest rows first, so leave √n of them out of the run.
                let first = range.start + if range.start == 0 { 0 } else { range.len().isqrt() };
                (first..first, vec![0; shape.cells.words(form)])
            }
        };

        stored.slice(shape, known.end..range.end).add_to(form, &mut cells);
        shape.cells.merge(running, form, &cells);
        stored.slice(shape, range.start..known.start).add_to(form, running);
        self.put(starts, RunSummary::Rows { id, form, rows: known.start..range.end, cells });
    }

    /// Fills the zeroed `totals` for the tiles that start in `starts`. On a cache miss, `add` computes the totals.
    pub(super) fn load_decayed(
        &mut self,
        totals: &mut Vec<DecayedColumn>,
        group: usize,
        starts: RangeInclusive<Timestamp>,
        add: impl FnOnce(&mut [DecayedColumn]),
    ) {
        let known =
            self.take(|summary| matches!(summary, RunSummary::Decayed { group: cached, .. } if *cached == group));
        let cached = match known {
            Some(CellRun { starts: cached_starts, summary: RunSummary::Decayed { totals: cached, .. } })
                if cached_starts == starts =>
            {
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

    /// Speeds up the search for the start of a session. `find` receives the indexes of the tiles in `range` that are
    /// known to belong to one session, and so need no check for gaps. `find` updates these indexes with what it learns,
    /// and the result is cached for the next read.
    pub(super) fn with_unbroken<T>(
        &mut self,
        group: usize,
        gap: Span,
        tiles: TileSlice<'_>,
        range: Range<usize>,
        find: impl FnOnce(&mut Range<usize>) -> T,
    ) -> T {
        let run =
            self.take(|summary| matches!(summary, RunSummary::Unbroken { group: cached, .. } if *cached == group));
        let mut unbroken = match run {
            Some(CellRun { starts, summary: RunSummary::Unbroken { gap: cached_gap, .. } }) if cached_gap == gap => {
                tiles.spanned_within(&starts, &range).unwrap_or_default()
            }
            _ => 0..0,
        };
        let found = find(&mut unbroken);

        // Leave out the oldest tiles, which will expire first.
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
            // Free the allocation.
            *self = Self::EMPTY;
        }
    }

    fn take(&mut self, is_wanted: impl Fn(&RunSummary) -> bool) -> Option<CellRun> {
        let at = self.0.iter().position(|run| is_wanted(&run.summary))?;
        Some(self.0.swap_remove(at))
    }

    fn put(&mut self, starts: RangeInclusive<Timestamp>, summary: RunSummary) {
        self.0.reserve_exact(1);
        self.0.push(CellRun { starts, summary });
    }
}
