//! Computes exponentially decayed totals from a folded page (the state of one entity).
//!
//! Time is divided into periods of one half-life. The tiles and raw rows of each period are summed, and the sum is
//! weighted by the period's age. Periods without events cost nothing, and the totals of past periods are cached.
//!
//! For example, with a half-life of one hour and a read at 12:20, the sum of the period from 12:00 counts in full, that
//! from 11:00 by half, and that from 10:00 by a quarter. Periods before the start of the feature's window are left out.
//!
//! A *tile* is the aggregate of one time slice, with its statistics in *cells*. *Raw* rows are the newest rows, which
//! are not in a tile yet. In a *folded* page, the tiles are coarsened as far as their age requires.

use std::ops::Range;

use featuregrid_protocol::plan::ExponentialDecay;
use featuregrid_protocol::time::{Span, Timestamp};

use super::merge_cache::{CACHED_TILES_MIN, MergeCache};
use super::page::{EntityPage, PageMemory};
use crate::aggregate::decay::{self, DecayedColumn};
use crate::window::{WindowPass, WindowResults};

impl<M: PageMemory> EntityPage<'_, M> {
    /// Stores the totals of all columns with this `half_life`, evaluated at `at`, in `out.decayed`. `group` is the
    /// index of the page's window group that has this half-life.
    pub(super) fn read_decayed(
        &self,
        group: usize,
        half_life: Span,
        at: Timestamp,
        cache: Option<&mut MergeCache>,
        out: &mut WindowResults,
    ) {
        let shape = &self.shape.cells;
        // Whether the page stores narrow or wide cells.
        let form = self.form();
        let tiles = self.tiles();
        let mut totals = std::mem::take(&mut out.decayed);
        let decays = |column: &usize| shape.cell_spec(*column).keeps.decay() == Some(ExponentialDecay { half_life });
        totals.clear();
        totals.extend((0..shape.columns()).filter(decays).map(DecayedColumn::empty));

        // A `WindowPass` normally evaluates windows. This one only supplies the start of the window and zeroed scratch
        // cells.
        let has_too_many_rows = |_: &Range<Timestamp>| false;
        let mut pass = WindowPass::start(out, self.shape, &self.shape.groups[group], form, at, has_too_many_rows);
        let window_start = pass.edge();
        let current_period = at.floor(half_life);
        let cells = pass.running();

        // Adds the cells of the period at `start` to the totals, and clears the cells for the next period.
        let end_period = |start: Timestamp, cells: &mut [u64], totals: &mut [DecayedColumn]| {
            let halvings = ((current_period - start).0 / half_life.0) as u32;
            for decayed in totals {
                decay::add(&mut decayed.total, &shape.load(cells, form, decayed.column), halvings);
            }
            cells.fill(0);
        };
        // Adds the tiles with the indexes in `range` to the totals, one period at a time.
        let mut add_tiles = |mut range: Range<usize>, totals: &mut [DecayedColumn]| {
            while !range.is_empty() {
                let start = tiles.start(range.start).floor(half_life);
                let end = tiles.first_from(start + half_life, range.start + 1..range.end);
                shape.merge_tiles(cells, form, tiles.words(range.start..end));
                end_period(start, cells, totals);
                range.start = end;
            }
        };

        // Add the tiles of past periods, through the cache if there are many, and then those of the current period.
        let past_tiles = self.tiles_before(window_start)..self.tiles_before(current_period);
        let mut add_past = |totals: &mut [DecayedColumn]| add_tiles(past_tiles.clone(), totals);
        match cache.filter(|_| past_tiles.len() >= CACHED_TILES_MIN) {
            Some(cache) => {
                cache.cells.load_decayed(&mut totals, group, window_start..=current_period - Span::TICK, add_past);
            }
            None => add_past(&mut totals),
        }
        add_tiles(past_tiles.end..self.tiles_before(at), &mut totals);

        self.add_decayed_raw_rows(window_start..at, half_life, cells, |start, cells| {
            end_period(start, cells, &mut totals);
        });
        out.decayed = totals;
    }

    /// Sums the raw rows within `window` into `cells`, one period at a time, newest first. After each period,
    /// `end_period` receives the period's start and its cells, and must clear the cells.
    #[inline]
    fn add_decayed_raw_rows(
        &self,
        window: Range<Timestamp>,
        half_life: Span,
        cells: &mut [u64],
        mut end_period: impl FnMut(Timestamp, &mut [u64]),
    ) {
        let form = self.form();
        let rows = self.raw_rows();
        let too_new_count = rows.iter().take_while(|row| row.ts() >= window.end).count();
        let (_, mut remaining) = rows.split_at(too_new_count);
        while let Some(newest) = remaining.iter().next()
            && newest.ts() >= window.start
        {
            let start = newest.ts().floor(half_life);
            let period_len = remaining.iter().take_while(|row| row.ts() >= start).count();
            let (period_rows, older) = remaining.split_at(period_len);
            period_rows.add_to(form, cells);
            end_period(start, cells);
            remaining = older;
        }
    }
}
