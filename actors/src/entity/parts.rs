//! Breaks a page (the state of one entity) down into *parts*, the aggregates of time intervals, so that `explain` can
//! show how a feature's value is made up.
//!
//! A page has *tiles* (aggregates of time slices) in levels from fine (0) to coarse, and its newest rows individually,
//! as *raw* rows. *Cells* are the fixed-size statistics of each column (aggregated input), and *collections* are the
//! variable-size ones, such as sketches. Column 0 covers all rows.

use std::collections::BTreeMap;
use std::ops::Range;

use featuregrid_protocol::time::{Span, Timestamp};
use serde::{Deserialize, Serialize};

use super::page::{EntityPage, PageMemory};
use super::raw::{RawRow, RawRows};
use crate::aggregate::{MeasureAccumulator, TileCollections, ValueCollection, merge};
use crate::window::LadderBounds;

/// How the page stores the events of an interval.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PartKind {
    /// The aggregate of all rows that are older than level 0.
    Lifetime,
    Tile,
    /// Raw rows of one microsecond.
    Event,
}

/// All rows of an interval.
pub(crate) struct PagePart {
    pub(crate) times: Range<Timestamp>,
    pub(crate) kind: PartKind,
    pub(crate) rows: MeasureAccumulator,
    pub(crate) collections: TileCollections,
}

/// How a feature sees a page.
#[derive(Clone, Copy)]
pub(crate) struct PartView {
    pub(crate) column: usize,
    /// Whether to use the lifetime aggregate in place of the tiles that have left level 0.
    pub(crate) is_lifetime: bool,
    /// Whether the window is a session. A tile then belongs to the session of its first event, wherever the tile
    /// starts.
    pub(crate) is_session: bool,
}

/// A part whose pieces are still being added up.
struct PartTotals {
    times: Range<Timestamp>,
    kind: PartKind,
    cells: Vec<u64>,
    collections: TileCollections,
}

/// What is added to a part: an aggregate with its collections, or one row with its texts.
enum PagePiece<'p> {
    Cells(&'p [u64], &'p [ValueCollection]),
    Row(RawRow<'p>, &'p [Option<Box<str>>]),
}

impl<M: PageMemory> EntityPage<'_, M> {
    /// Returns the parts, oldest first. The page must be folded, so that each tile is in the level that `bounds`
    /// assigns.
    ///
    /// `choose_part` receives the time of each row or tile and the interval in which it is stored. The callback returns
    /// the interval of the part to add it to, or `None` to skip it. For example, for a row of 10:40 in the tile
    /// 10:00..11:00, it may return 10:30..11:00 if the window begins at 10:30. Pieces whose intervals have the same
    /// start are added up.
    pub(crate) fn parts(
        &self,
        bounds: &LadderBounds,
        view: PartView,
        choose_part: impl Fn(Timestamp, Range<Timestamp>) -> Option<Range<Timestamp>>,
    ) -> Vec<PagePart> {
        let shape = self.shape;
        let form = self.form();
        let heap = self.memory.heap();
        let has_collections = !shape.collection_specs.is_empty();

        // The parts by start time. Pieces come from the lifetime aggregate, then the tiles, and then the raw rows.
        let mut totals_by_start = BTreeMap::new();
        let mut add_piece =
            |time: Timestamp, stored_interval: Range<Timestamp>, kind: PartKind, piece: PagePiece<'_>| {
                let Some(times) = choose_part(time, stored_interval) else { return };
                let empty = || PartTotals {
                    times: times.clone(),
                    kind,
                    cells: vec![0; shape.cells.words(form)],
                    collections: shape.empty_collections(),
                };
                let PartTotals { cells, collections, .. } = totals_by_start.entry(times.start).or_insert_with(empty);
                match piece {
                    PagePiece::Cells(more, gathered) => {
                        shape.cells.merge(cells, form, more);
                        merge(collections, gathered);
                    }
                    PagePiece::Row(row, texts) => {
                        RawRows::new(shape, row.words(), 1).add_to(form, cells);
                        row.gather(shape, texts, collections);
                    }
                }
            };

        // `bounds.levels` has the time at which each level begins.
        if view.is_lifetime && shape.cells.n(self.lifetime(), form, 0) > 0 {
            let piece = PagePiece::Cells(self.lifetime(), if has_collections { heap.lifetime() } else { &[] });
            add_piece(Timestamp::MIN, Timestamp::MIN..bounds.levels[0], PartKind::Lifetime, piece);
        }

        let newest_tile =
            self.visit_tiles(bounds, view, |time, tile, piece| add_piece(time, tile, PartKind::Tile, piece));

        for index in 0..self.raw_len() {
            let row = self.raw(index);
            let piece = PagePiece::Row(row, if has_collections { heap.texts(index) } else { &[] });
            // A raw row within the newest tile's interval is shown as part of that tile, so that parts do not overlap.
            match newest_tile.contains(&row.ts()) {
                true => add_piece(row.ts(), newest_tile.clone(), PartKind::Tile, piece),
                false => add_piece(row.ts(), row.ts()..row.ts() + Span::TICK, PartKind::Event, piece),
            }
        }

        let part = |PartTotals { times, kind, cells, collections }| PagePart {
            times,
            kind,
            rows: shape.cells.load(&cells, form, view.column),
            collections,
        };
        totals_by_start.into_values().map(part).collect()
    }

    /// Passes the pieces of all tiles to `visit`, oldest first, each with its time and the interval of its tile.
    /// Returns the interval of the newest tile, or an empty one if there is no tile.
    fn visit_tiles(
        &self,
        bounds: &LadderBounds,
        view: PartView,
        mut visit: impl FnMut(Timestamp, Range<Timestamp>, PagePiece<'_>),
    ) -> Range<Timestamp> {
        let shape = self.shape;
        let form = self.form();
        let heap = self.memory.heap();
        let has_collections = !shape.collection_specs.is_empty();

        let mut interval = Timestamp::MIN..Timestamp::MIN;
        // The lifetime aggregate already contains the rows of all coarser levels.
        let level_count = if view.is_lifetime { 1 } else { shape.levels.len() };
        for level in (0..level_count).rev() {
            // A coarse tile ends early where the next finer level begins.
            let level_end = if level == 0 { Timestamp::MAX } else { bounds.levels[level - 1] };
            for index in self.level_start(level)..self.level_start(level) + self.level_len(level) {
                let (start, cells) = self.tile(index);
                interval = start..shape.tile_end(level, start).min(level_end);
                // For exact windows, a tile also stores its individual rows.
                if shape.exact
                    && let Some(rows) = heap.rows(index).stored(shape)
                {
                    for (row, texts) in rows {
                        visit(row.ts(), interval.clone(), PagePiece::Row(row, texts));
                    }
                    continue;
                }
                let time = if view.is_session { shape.cells.load(cells, form, 0).first } else { start };
                let piece = PagePiece::Cells(cells, if has_collections { heap.tile(index) } else { &[] });
                visit(time, interval.clone(), piece);
            }
        }
        interval
    }
}
