//! The worst-case memory size of an entity, computed from the plan.
//!
//! An entity's state has one page for each ladder of its view. A page holds recent events as raw rows, and tiles with
//! the aggregates of older time slices. A ladder arranges the tiles in levels, from fine to coarse. A tile has one cell
//! for each aggregated value (a measure, stored in a column), and collections such as lists and sets.
//!
//! The estimate assumes that every tile exists, every cell has its maximum width and the raw rows are full. The
//! constants mirror the page layout in `actors`, where a test checks them.

use super::{AccumulatorSet, LadderLevel, LadderPlan, Measure};
use crate::limits::{ENTITY_BYTES_MAX, EXACT_ROWS_MAX, ONLY_ENTITY_BYTES_MAX, RAW_ROWS_MAX, ROW_VERSIONS_MAX};
use crate::time::Span;

/// The assumed key size: a short text or a number.
const KEY_BYTES: u64 = 16;
const WORD_BYTES: u64 = 8;
/// Words of a page header.
const HEAD_WORDS: usize = 4;
/// The number of levels whose tile counts are packed into one word.
const LEVELS_PER_WORD: usize = 4;
/// Words per partition: id, last offset and newest event time.
const POSITION_WORDS: u64 = 3;
/// Words of a raw row's header in a ladder with up to [`PACKED_COLUMNS_MAX`] columns.
const PACKED_ROW_HEAD_WORDS: usize = 3;
/// Words of a raw row's header in a ladder with more columns.
const WIDE_ROW_HEAD_WORDS: usize = 5;
const PACKED_COLUMNS_MAX: usize = 16;

/// Sizes of a boxed slice and of a vector.
const BOX_BYTES: u64 = 16;
const LIST_BYTES: u64 = 24;
/// Overhead of the stored rows of a tile.
const TILE_ROWS_BYTES: u64 = 56;

/// The maximum words of each accumulator, which is one statistic in a cell. The cell's counts are not included.
const ACCUMULATOR_WORDS: [(AccumulatorSet, usize); 11] = [
    (AccumulatorSet::SUM, 2),
    (AccumulatorSet::SQUARES, 3),
    (AccumulatorSet::MIN, 1),
    (AccumulatorSet::MAX, 1),
    (AccumulatorSet::FIRST, 1),
    (AccumulatorSet::LAST, 1),
    (AccumulatorSet::FIRST_ROW, 4),
    (AccumulatorSet::LAST_ROW, 4),
    (AccumulatorSet::WEIGHTS, 4),
    (AccumulatorSet::WEIGHTED, 4),
    (AccumulatorSet::WEIGHTED_SQUARES, 4),
];

/// The largest entity of a view.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LargestEntity {
    /// One page of each ladder.
    pub pages: Vec<LargestPage>,
}

/// The largest page of a ladder.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LargestPage {
    /// The ladder's levels, each with its maximum number of tiles.
    pub levels: Vec<(LadderLevel, u64)>,
    /// Size of one tile, including its collections and stored rows.
    pub tile_bytes: u64,
    /// Maximum rows stored per tile; 0 without exact windows.
    pub tile_rows: u64,
    /// Size of the lifetime aggregate; 0 without lifetime windows.
    pub lifetime_bytes: u64,
    /// Maximum number of raw rows.
    pub rows: u64,
    pub row_bytes: u64,
    /// Size of the page header and a short key.
    pub head_bytes: u64,
    /// Size per partition in which the entity has events; one, unless producers spread a key.
    pub position_bytes: u64,
}

impl LargestEntity {
    /// `slack` is how far behind the newest event a read may be evaluated. Tiles must cover this extra time too.
    #[must_use]
    pub fn new(ladders: &[LadderPlan], measures: &[Measure], slack: Span) -> Self {
        Self { pages: ladders.iter().map(|ladder| LargestPage::new(ladder, measures, slack)).collect() }
    }

    /// The limit of [`Self::bytes`] in a view with this many join keys.
    #[must_use]
    pub fn bytes_max(join_keys: usize) -> u64 {
        if join_keys == 0 { ONLY_ENTITY_BYTES_MAX } else { ENTITY_BYTES_MAX }
    }

    /// The size of a table row with the maximum number of versions. Each version has four words of overhead: time,
    /// offset, length and checksum.
    #[must_use]
    pub fn of_table(row_bytes: usize) -> Self {
        let page = LargestPage {
            levels: Vec::new(),
            tile_bytes: 0,
            tile_rows: 0,
            lifetime_bytes: 0,
            rows: ROW_VERSIONS_MAX as u64,
            row_bytes: 4 * WORD_BYTES + (row_bytes as u64).next_multiple_of(WORD_BYTES),
            head_bytes: (HEAD_WORDS as u64 + 1) * WORD_BYTES + KEY_BYTES,
            position_bytes: 0,
        };
        Self { pages: vec![page] }
    }

    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.pages.iter().fold(0, |sum, page| sum.saturating_add(page.bytes()))
    }

    /// The maximum number of tiles, summed over all pages.
    #[must_use]
    pub fn tiles(&self) -> u64 {
        self.pages.iter().fold(0, |sum, page| sum.saturating_add(page.tiles()))
    }
}

/// The space that all columns of a ladder need together.
#[derive(Default)]
struct ColumnSizes {
    /// The cells of one tile.
    cell_words: usize,
    /// The collections of one tile.
    collection_bytes: u64,
    /// The numbers of one raw row.
    value_words: usize,
    /// The texts of one raw row.
    text_bytes: u64,
}

impl ColumnSizes {
    fn of(ladder: &LadderPlan, measures: &[Measure]) -> Self {
        let mut sizes = Self::default();
        for column in &ladder.columns {
            let measure = measures.get(column.measure);
            let has_value = measure.is_some_and(|measure| measure.value.is_some());
            // A measure without a value only counts rows, so only the accumulators that need no value apply.
            let accumulators = if has_value { column.accumulators } else { column.accumulators.of_rows() };

            // Every cell counts its rows. A cell with a value also counts the bad values.
            let count_words = if has_value { 2 } else { 1 };
            let accumulator_words: usize =
                ACCUMULATOR_WORDS.iter().filter(|(kind, _)| accumulators.has(*kind)).map(|(_, words)| words).sum();
            sizes.cell_words += count_words + accumulator_words;
            sizes.value_words += usize::from(has_value);

            let Some(measure) = measure else { continue };
            if measure.has_text() {
                sizes.text_bytes += BOX_BYTES + measure.text_bytes_max() as u64;
            }
            sizes.collection_bytes +=
                accumulators.collected_bytes_max(measure.text_bytes_max(), measure.exact_limits());
        }

        // Add the containers that hold the texts of a row and the collections of a tile.
        if sizes.text_bytes > 0 {
            sizes.text_bytes += BOX_BYTES;
        }
        if sizes.collection_bytes > 0 {
            sizes.collection_bytes += LIST_BYTES;
        }
        sizes
    }
}

impl LargestPage {
    fn new(ladder: &LadderPlan, measures: &[Measure], slack: Span) -> Self {
        let ColumnSizes { cell_words, collection_bytes, value_words, text_bytes } = ColumnSizes::of(ladder, measures);
        let bytes = |words: usize| words as u64 * WORD_BYTES;
        let row_head =
            if ladder.columns.len() > PACKED_COLUMNS_MAX { WIDE_ROW_HEAD_WORDS } else { PACKED_ROW_HEAD_WORDS };
        let row_bytes = bytes(row_head + value_words) + text_bytes;

        // For exact windows, a tile also stores its rows, so that a window can begin within the tile.
        let tile_rows = if ladder.exact { EXACT_ROWS_MAX as u64 } else { 0 };
        let stored_rows_bytes = if ladder.exact { TILE_ROWS_BYTES + tile_rows * row_bytes } else { 0 };
        let tiles = ladder.tiles_max(slack).map(|tiles| u64::try_from(tiles).unwrap_or(0));

        Self {
            levels: ladder.nominal_levels().zip(tiles).collect(),
            // The tile's start time and its cells.
            tile_bytes: bytes(1 + cell_words) + collection_bytes + stored_rows_bytes,
            tile_rows,
            lifetime_bytes: if ladder.lifetime { bytes(cell_words) + collection_bytes } else { 0 },
            rows: RAW_ROWS_MAX as u64,
            row_bytes,
            head_bytes: bytes(HEAD_WORDS + ladder.levels.len().div_ceil(LEVELS_PER_WORD)) + KEY_BYTES,
            position_bytes: POSITION_WORDS * WORD_BYTES,
        }
    }

    /// The maximum number of tiles, summed over all levels.
    #[must_use]
    pub fn tiles(&self) -> u64 {
        self.levels.iter().fold(0, |sum, (_, tiles)| sum.saturating_add(*tiles))
    }

    /// Total size for an entity with events in one partition.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        let rest = self.lifetime_bytes + self.rows * self.row_bytes + self.head_bytes + self.position_bytes;
        self.tiles().saturating_mul(self.tile_bytes).saturating_add(rest)
    }
}
