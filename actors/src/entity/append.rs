//! The fast path for adding a row to a page (the state of one entity).
//!
//! If the row is the page's newest and nothing has to move or grow, the row is written straight into the page's free
//! words. [`super::apply_row`] handles all other cases, and would produce the same page for this one.
//!
//! ```text
//! header | positions (one per partition) | tiles (aggregated rows) | free words | raw rows, newest first
//! ```
//!
//! `COUNTS`, `WEIGHT` and `END` are the indexes of header words. The *weight* is an upper bound on the row count.
//! Together with the bit length of the largest number, it tells whether the page's sums could overflow.

use super::apply_row::RAW_FLUSH_THRESHOLD;
use super::page::{COUNTS, END, POSITION_WORDS, WEIGHT, advance_position, positions_at};
use super::raw::{self, IncomingRow};
use super::weight::{fits, with_row};
use crate::window::LadderShape;

/// Returns whether the row was applied. If not, the page is unchanged.
#[inline]
pub(crate) fn append_row(shape: &LadderShape, words: &mut [u64], arrival: IncomingRow<'_>) -> bool {
    let IncomingRow { partition, row, .. } = arrival;
    // Bits 0..16 hold the number of raw rows, and bits 32..48 the number of positions.
    let counts = words[COUNTS];
    let raw_len = usize::from(counts as u16);
    let positions_len = usize::from((counts >> 32) as u16);
    let row_words = shape.row_words();
    let raw_at = words.len() - raw_len * row_words;

    // Compute the header words as they would be with this row. The upper half of `END` is the index at which the tiles
    // end, and the lower half is the bit length of the largest number.
    let (weight, end_word) = with_row(words, raw::magnitude(shape, row));
    let tiles_end = (end_word >> 32) as usize;
    let magnitude_bits = end_word as u32;

    let has_room = raw_len < RAW_FLUSH_THRESHOLD && tiles_end + row_words <= raw_at;
    // The first word of a raw row is its event time.
    let is_newest = words.get(raw_at).is_none_or(|newest| (*newest as i64) < row.head.ts.0);
    let is_plain_aggregate = shape.text_columns == 0 && shape.table.is_none();
    let can_append = has_room && is_newest && is_plain_aggregate && fits(weight, magnitude_bits);
    if !can_append {
        return false;
    }

    // The page must already have a position for the row's partition.
    let at = positions_at(shape, counts);
    let mut positions = words[at..].as_chunks_mut::<POSITION_WORDS>().0.iter_mut().take(positions_len);
    let Some(position) = positions.find(|[id, ..]| *id == u64::from(partition.0)) else { return false };

    advance_position(position, row.head.place.word(), row.head.ts);
    // The number of raw rows is in the lowest bits.
    words[COUNTS] = counts + 1;
    words[WEIGHT] = weight;
    words[END] = end_word;
    raw::write(shape, arrival, &mut words[raw_at - row_words..raw_at]);
    true
}
