//! The canonical encoding of a page (the state of one entity), as used in snapshots and digests.
//!
//! A page has *tiles* (aggregates of time slices of length `hop`) in levels from fine to coarse, and its newest rows
//! individually, as *raw* rows. A *cell* holds the statistics of one column (aggregated input): `n` counts its valid
//! rows and `bad` its invalid ones. In a row, `present` and `bad` are masks with one bit per column.
//!
//! *Newest tiled* is the newest event time apart from the raw rows. The *positions* tell the last applied event of
//! each partition, and the *lifetime* cells serve windows without a start.
//!
//! ```text
//! version          1
//! newest tiled     0, or 1 and the event time (signed)
//! positions        count, then partition, last offset, newest event time (signed)
//! reserved         0
//! lifetime         only if the ladder keeps it: cells
//! levels           coarsest first: count, then tiles: start / hop (signed; later ones as distance), cells, and for
//!                  exact windows all rows of the tile, or none if there are too many to store
//! raw rows         count, then rows
//! rows             ts (signed; later ones as distance), partition, offset, present, bad, numbers (signed), texts
//! cells            the statistics of each column ([`super::cell`]), then the collections (lists and sketches)
//! ```
//!
//! Integers are varints ([`featuregrid_protocol::varint`]), so the bytes do not depend on whether the page uses narrow
//! or wide counters in memory.
//!
//! The page must first be *folded*: its tiles coarsened as far as the maximum event time requires. The bytes are then
//! the same for the same definitions and offsets, however the state was reached. The key is not encoded.
//!
//! In memory, a page is an array of 64-bit *words*, plus a *heap* for texts, collections and the rows of exact windows.
//! The `LadderShape` describes the page's levels and columns. Cells are *narrow* (counts of 32 bits, sums of 64,
//! squares of 128) until they could overflow, and then the whole page is *widened*.
//!
//! Functions named `put_*` encode, and `take_*` decode. Of the reader's methods, `word` reads a signed 64-bit integer,
//! `small` an unsigned integer that must fit the target type, and `count` a number of items.

use featuregrid_protocol::ids::PartitionId;
use featuregrid_protocol::limits::{EXACT_ROWS_MAX, RAW_ROWS_MAX};
use featuregrid_protocol::row::{Position, text_word};
use featuregrid_protocol::time::Timestamp;
use featuregrid_protocol::varint::{ByteReader, CorruptState, put, put_signed};

use super::cell;
use super::heap::RowTexts;
use super::page::{EntityPage, POSITION_WORDS, PageMemory, StandalonePage, initial_words};
use super::raw::{RawHead, RawRow, RowOrder};
use super::rows::TileRows;
use crate::aggregate::{CellForm, TileCollections, ValueCollection, put_text, take_text};
use crate::window::{CollectionSpec, ColumnInput, LadderShape};

const VERSION: u8 = 1;

/// Appends the canonical bytes of a folded page.
pub(crate) fn encode<M: PageMemory>(page: &EntityPage<'_, M>, out: &mut Vec<u8>) {
    let shape = page.shape;
    // The page of a table stores row versions, and has its own encoding.
    if shape.table.is_some() {
        return page.put_versions(out);
    }

    out.push(VERSION);
    match page.newest_tiled() {
        Timestamp::MIN => out.push(0),
        newest => {
            out.push(1);
            put_signed(out, newest.0.into());
        }
    }

    let words = page.memory.words();
    put(out, page.positions_len() as u128);
    for entry in words[page.positions_at()..].as_chunks::<POSITION_WORDS>().0.iter().take(page.positions_len()) {
        // The words of an entry are the partition, the last offset and the newest event time.
        put(out, entry[0].into());
        put(out, entry[1].into());
        put_signed(out, (entry[2] as i64).into());
    }
    // The reserved field.
    put(out, 0);

    let heap = page.memory.heap();
    if shape.lifetime {
        put_cells(shape, page.form(), page.lifetime(), heap.lifetime(), out);
    }
    put_levels(page, out);

    put(out, page.raw_len() as u128);
    put_rows(shape, (0..page.raw_len()).map(|index| (page.raw(index), heap.texts(index))), out);
}

/// Appends the tiles of all levels, oldest first.
fn put_levels<M: PageMemory>(page: &EntityPage<'_, M>, out: &mut Vec<u8>) {
    let shape = page.shape;
    let heap = page.memory.heap();
    let mut index = 0;
    for level in (0..shape.levels.len()).rev() {
        let hop = shape.levels[level].hop.0;
        let mut last = None;
        put(out, page.level_len(level) as u128);
        for _ in 0..page.level_len(level) {
            let (start, cells) = page.tile(index);
            let start_in_hops = start.0.div_euclid(hop);
            match last {
                None => put_signed(out, start_in_hops.into()),
                Some(last) => put(out, start_in_hops.wrapping_sub(last) as u128),
            }
            let collections = if shape.collection_specs.is_empty() { &[] } else { heap.tile(index) };
            put_cells(shape, page.form(), cells, collections, out);
            if shape.exact
                && let Some(rows) = heap.rows(index).stored(shape)
            {
                put_rows(shape, rows, out);
            }
            last = Some(start_in_hops);
            index += 1;
        }
    }
}

/// Appends rows in the total order, each with its texts.
fn put_rows<'a>(
    shape: &LadderShape,
    rows: impl Iterator<Item = (RawRow<'a>, &'a [Option<Box<str>>])>,
    out: &mut Vec<u8>,
) {
    let mut last = None;
    for (row, texts) in rows {
        let (ts, position) = row.order();
        match last {
            None => put_signed(out, ts.0.into()),
            Some(last) => put(out, ts.0.wrapping_sub(last) as u64 as u128),
        }
        last = Some(ts.0);
        put(out, position.partition.0.into());
        put(out, position.offset.into());
        put(out, row.present().into());
        put(out, row.bad().into());
        for (number_index, column_bit) in encoded_numbers(shape) {
            if row.present() & !row.bad() & column_bit != 0 {
                put_signed(out, row.number(number_index).into());
            }
        }
        for text in texts.iter().flatten() {
            put_text(text, out);
        }
    }
}

/// For each column whose number is encoded: the index among a row's numbers, and the column's bit in the masks.
///
/// A text column is left out, because its number is the text's hash, which the decoder computes again. In a ranked
/// column (`min_by`, `max_by`), however, the number is the rank, and is encoded.
fn encoded_numbers(shape: &LadderShape) -> impl Iterator<Item = (usize, u64)> + '_ {
    let stored = shape.inputs.iter().enumerate().filter(|(_, input)| input.text.is_none() || input.is_ranked);
    stored.filter_map(|(column, input)| Some((input.value?, 1 << column)))
}

fn put_cells(shape: &LadderShape, form: CellForm, cells: &[u64], collections: &[ValueCollection], out: &mut Vec<u8>) {
    for column in 0..shape.cells.columns() {
        cell::put_cell(shape.cells.cell_spec(column), &shape.cells.load(cells, form, column), out);
    }
    for collection in collections {
        collection.put(out);
    }
}

/// Decodes canonical bytes into a standalone page.
///
/// # Errors
/// [`CorruptState`] if the bytes are not an output of [`encode`].
pub(crate) fn decode(shape: &LadderShape, key: &[u8], bytes: &[u8]) -> Result<StandalonePage, CorruptState> {
    let mut input = ByteReader(bytes);
    let mut memory = StandalonePage::default();
    // A page has about as many words as its encoding has bytes.
    memory.words.reserve(initial_words(shape, key) + bytes.len());
    memory.words.resize(initial_words(shape, key), 0);
    let mut page = EntityPage::create(shape, &mut memory, key);
    if let Some(table) = &shape.table {
        return page.take_versions(table, input).map(|()| memory);
    }

    if input.take(1)? != [VERSION] {
        return Err(CorruptState("a page has an unknown version"));
    }
    let newest = match input.take(1)? {
        [0] => Timestamp::MIN,
        [1] => Timestamp(input.word()?),
        _ => return Err(CorruptState("a flag is not 0 or 1")),
    };
    page.set_newest_tiled(newest);

    take_positions(&mut input, &mut page)?;
    // The reserved field.
    if input.unsigned()? != 0 {
        return Err(CorruptState("a page has data of a newer release; upgrade first"));
    }

    let mut total = PageWeight::default();
    if shape.lifetime {
        take_cells(&mut input, &mut page, &mut total, None)?;
    }
    take_levels(&mut input, &mut page, &mut total)?;
    take_raw(&mut input, &mut page, &mut total)?;

    if !input.0.is_empty() {
        return Err(CorruptState("a page has trailing bytes"));
    }
    if page.is_empty() {
        return Err(CorruptState("a page is empty"));
    }
    total.apply_to(&mut page);
    Ok(memory)
}

/// Row count and magnitude of a page, which determine whether narrow cells suffice.
#[derive(Debug, Default)]
struct PageWeight {
    /// An upper bound on the row count.
    weight: u64,
    /// The bitwise OR of the absolute values of all summed numbers.
    magnitude: u64,
}

impl PageWeight {
    fn apply_to<M: PageMemory>(&self, page: &mut EntityPage<'_, M>) {
        page.set_weight(self.weight, self.magnitude);
        if page.form() == CellForm::Narrow && !page.fits_narrow() {
            page.widen();
        }
    }
}

fn take_positions(input: &mut ByteReader<'_>, page: &mut EntityPage<'_, StandalonePage>) -> Result<(), CorruptState> {
    let mut previous_partition = None;
    for _ in 0..input.count()? {
        let partition: u32 = input.small()?;
        if previous_partition.is_some_and(|previous_partition| previous_partition >= partition) {
            return Err(CorruptState("positions are not sorted"));
        }
        previous_partition = Some(partition);

        let last_offset = input.small()?;
        let newest = Timestamp(input.word()?);
        page.record_position(partition, last_offset, newest);
    }
    Ok(())
}

fn take_levels(
    input: &mut ByteReader<'_>,
    page: &mut EntityPage<'_, StandalonePage>,
    total: &mut PageWeight,
) -> Result<(), CorruptState> {
    let shape = page.shape;
    // Tiles ascend across all levels, but the distances between them restart in each level.
    let mut previous_start: Option<i64> = None;
    for level in (0..shape.levels.len()).rev() {
        let hop = shape.levels[level].hop.0;
        let mut previous_hops: Option<i64> = None;
        let tile_count = input.count()?;
        if tile_count > usize::from(u16::MAX) {
            return Err(CorruptState("a level has too many tiles"));
        }

        for _ in 0..tile_count {
            let start_in_hops = match previous_hops {
                None => Some(input.word()?),
                Some(previous_hops) => previous_hops.checked_add_unsigned(input.small()?),
            };
            previous_hops = start_in_hops;
            let start = start_in_hops
                .and_then(|hops| hops.checked_mul(hop))
                .ok_or(CorruptState("the time of a tile is out of range"))?;
            if previous_start.is_some_and(|previous_start| previous_start >= start) {
                return Err(CorruptState("tiles are not sorted"));
            }
            previous_start = Some(start);

            let index = page.tiles_len();
            page.insert_tile(level, index, Timestamp(start));
            let row_count = take_cells(input, page, total, Some(index))?;
            if shape.exact {
                let rows = take_tile_rows(shape, input, Timestamp(start), row_count, total)?;
                page.memory.heap_mut().set_rows(index, rows);
            }
        }
    }
    Ok(())
}

/// Reads the cells of a tile, or the lifetime cells if `tile` is `None`. Returns the row count.
fn take_cells(
    input: &mut ByteReader<'_>,
    page: &mut EntityPage<'_, StandalonePage>,
    total: &mut PageWeight,
    tile: Option<usize>,
) -> Result<u64, CorruptState> {
    let shape = page.shape;
    let mut rows = 0;
    let mut counts = Vec::new();
    for column in 0..shape.cells.columns() {
        let spec = shape.cells.cell_spec(column);
        let cell = cell::take_cell(spec, input)?;
        if !shape.collection_specs.is_empty() {
            counts.push(spec.valid_rows(&cell));
        }
        // Column 0 counts all rows, so it bounds the other columns.
        if column == 0 {
            rows = cell.n;
        }
        let is_empty_tile = tile.is_some() && rows == 0;
        if !spec.fits_rows(&cell, rows) || is_empty_tile {
            return Err(CorruptState("the counts of a cell do not match"));
        }

        total.magnitude |= cell::magnitude(spec.keeps, &cell);
        if column == 0 {
            total.weight = total.weight.saturating_add(rows);
        }

        // Widen before storing a cell that is too large. `PageWeight::apply_to` later checks the page as a whole.
        let counts_fit = u32::try_from(cell.n.max(cell.bad)).is_ok();
        // `squares.high` has the bits beyond 128.
        let fits_narrow = counts_fit && i64::try_from(cell.sum).is_ok() && cell.squares.high == 0;
        if !fits_narrow && page.form() == CellForm::Narrow {
            page.widen();
        }

        let form = page.form();
        let cells = match tile {
            Some(tile) => page.tile_mut(tile),
            None => page.lifetime_mut(),
        };
        shape.cells.store(cells, form, column, &cell);
    }

    if !shape.collection_specs.is_empty() {
        let collections = take_collections(shape, input, &counts)?;
        let heap = page.memory.heap_mut();
        match tile {
            Some(tile) => heap.set_tile(tile, collections),
            None => heap.set_lifetime(collections),
        }
    }
    Ok(rows)
}

/// Reads the collections and validates them against the columns' row `counts`.
fn take_collections(
    shape: &LadderShape,
    input: &mut ByteReader<'_>,
    counts: &[u64],
) -> Result<TileCollections, CorruptState> {
    let take = |CollectionSpec { column, collects }: &CollectionSpec| {
        let collection = ValueCollection::take(*collects, input)?;
        if collection.is_valid_for_count(counts[*column]) {
            Ok(collection)
        } else {
            Err(CorruptState("a collection does not match the counts of its cell"))
        }
    };
    shape.collection_specs.iter().map(take).collect::<Result<_, _>>().map(TileCollections::of)
}

/// Reads the `count` rows of the tile at `start`, unless there are too many to be stored.
fn take_tile_rows(
    shape: &LadderShape,
    input: &mut ByteReader<'_>,
    start: Timestamp,
    count: u64,
    total: &mut PageWeight,
) -> Result<TileRows, CorruptState> {
    if count > EXACT_ROWS_MAX as u64 {
        return Ok(TileRows::TooMany);
    }

    let mut rows = TileRows::default();
    let mut last = None;
    let mut words = vec![0; shape.row_words()];
    for _ in 0..count {
        let texts = take_row(shape, input, &mut last, &mut words, total)?;
        let row = RawRow::new(shape, &words);
        if row.ts() < start {
            return Err(CorruptState("a row is older than its tile"));
        }
        rows.add(shape, row, &texts);
    }
    Ok(rows)
}

fn take_raw(
    input: &mut ByteReader<'_>,
    page: &mut EntityPage<'_, StandalonePage>,
    total: &mut PageWeight,
) -> Result<(), CorruptState> {
    let shape = page.shape;
    let count = input.count()?;
    if count > RAW_ROWS_MAX {
        return Err(CorruptState("a page has too many raw rows"));
    }

    let mut last = None;
    let mut words = vec![0; shape.row_words()];
    for _ in 0..count {
        let texts = take_row(shape, input, &mut last, &mut words, total)?;
        let (place, index) = page.insert_raw(RawRow::new(shape, &words).order());
        place.copy_from_slice(&words);
        if shape.text_columns > 0 {
            page.memory.heap_mut().insert_texts(index, texts);
        }
        total.weight = total.weight.saturating_add(1);
    }
    Ok(())
}

/// Reads the row after `last` into `words` and returns its texts.
fn take_row(
    shape: &LadderShape,
    input: &mut ByteReader<'_>,
    last: &mut Option<RowOrder>,
    words: &mut [u64],
    total: &mut PageWeight,
) -> Result<RowTexts, CorruptState> {
    let ts = match *last {
        None => input.word()?,
        Some((Timestamp(last), _)) => {
            i64::checked_add_unsigned(last, input.small()?).ok_or(CorruptState("the time of a row is out of range"))?
        }
    };
    let position = Position { partition: PartitionId(input.small()?), offset: input.small()? };
    let head = RawHead { order: (Timestamp(ts), position), present: input.small()?, bad: input.small()? };

    if last.is_some_and(|last| last >= head.order) {
        return Err(CorruptState("rows are not sorted"));
    }
    if !has_possible_masks(shape, &head) {
        return Err(CorruptState("a row has a value in a column that does not accept it"));
    }

    *last = Some(head.order);
    let valid_columns = head.present & !head.bad;
    head.write(shape, words);
    for (number_index, column_bit) in encoded_numbers(shape) {
        let number = if valid_columns & column_bit == 0 { 0 } else { input.word()? };
        words[shape.row_head_words() + number_index] = number as u64;
    }
    let texts = take_row_texts(shape, input, valid_columns, words)?;

    // Include each number in the overflow bound, because a read sums rows individually when a window edge cuts their
    // tile.
    let summed = shape.inputs.iter().filter(|input| shape.summed_measures >> input.measure & 1 == 1);
    for number_index in summed.filter_map(|input| input.value) {
        total.magnitude |= (words[shape.row_head_words() + number_index] as i64).unsigned_abs();
    }
    Ok(texts)
}

/// Whether a row's `present` and `bad` masks agree with the columns of `shape`.
fn has_possible_masks(shape: &LadderShape, head: &RawHead) -> bool {
    let all_columns = u64::MAX >> (64 - shape.inputs.len());
    let mut fallible_columns = 0u64;
    for (column, ColumnInput { measure, .. }) in shape.inputs.iter().enumerate() {
        fallible_columns |= (shape.fallible_measures >> measure & 1) << column;
    }

    let are_columns_known = head.present & !all_columns == 0;
    let may_be_bad = head.present & fallible_columns;
    let are_bad_bits_possible = head.bad & !may_be_bad == 0;
    // Every row is present in column 0.
    let has_first_column = head.present & 1 == 1;
    are_columns_known && are_bad_bits_possible && has_first_column
}

/// Reads the texts of a raw row and fills in their hashes. `valid_columns` has a bit for each column with a valid
/// value.
fn take_row_texts(
    shape: &LadderShape,
    input: &mut ByteReader<'_>,
    valid_columns: u64,
    words: &mut [u64],
) -> Result<RowTexts, CorruptState> {
    let mut texts = Vec::with_capacity(shape.text_columns);
    for (column, column_input) in shape.inputs.iter().enumerate() {
        let (Some(_), Some(number_index)) = (column_input.text, column_input.value) else { continue };
        let text = if valid_columns >> column & 1 == 1 { Some(take_text(input)?) } else { None };
        if !column_input.is_ranked {
            words[shape.row_head_words() + number_index] = text.map_or(0, text_word) as u64;
        }
        texts.push(text.map(Into::into));
    }
    Ok(texts.into())
}
