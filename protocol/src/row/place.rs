//! The place of a row in its partition: the offset of its record and, with `explode`, its number in that record.
//!
//! A source with `explode` turns each element of a list in a record into a row. In a source with `row_key`, a record
//! yields two numbered rows: one retracts the row that the record replaces, and one adds the new row.
//!
//! ```text
//! single row:    0 | offset (63 bits)
//! numbered row:  1 | offset (51 bits) | row number (12 bits)
//! ```

use serde::{Deserialize, Serialize};

use crate::ids::Offset;
use crate::limits::RECORD_ROWS_MAX;

/// Set in the places of exploded records. Log offsets are signed 64-bit numbers, so they never have this bit.
const EXPLODED: u64 = 1 << 63;
/// Part of the stored format. Leaves 51 bits for the offset: 70 years at a million records per second.
const ROW_BITS: u32 = 12;
const _: () = assert!(RECORD_ROWS_MAX <= 1 << ROW_BITS);

/// Orders the rows of one partition, and so breaks ties between equal event times.
///
/// The top bit tells the two forms apart, so the offset can be extracted without the source's definition. All rows of a
/// partition have the same form, because `explode` cannot change.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct RowPlace(u64);

impl RowPlace {
    /// In a source with `row_key`, the row number of the replaced row, which is subtracted
    /// (docs/internals/protocols.md, section U, rule R3).
    pub const RETRACTION: usize = 0;
    /// In a source with `row_key`, the row number of the record's new row.
    pub const ADDITION: usize = 1;

    /// The only row of a record.
    #[inline]
    #[must_use]
    pub const fn of(offset: Offset) -> Self {
        Self(offset)
    }

    /// Row number `row` of an exploded record, counted from 0.
    #[must_use]
    pub const fn of_row(offset: Offset, row: usize) -> Self {
        debug_assert!(row < RECORD_ROWS_MAX, "larger records are dead letters");
        Self(EXPLODED | (offset << ROW_BITS) | row as u64)
    }

    /// The offset of the row's record in the log.
    #[inline]
    #[must_use]
    pub const fn offset(self) -> Offset {
        if self.0 & EXPLODED == 0 { self.0 } else { (self.0 ^ EXPLODED) >> ROW_BITS }
    }

    /// The number of the row in an exploded record.
    #[must_use]
    pub const fn row(self) -> Option<u64> {
        if self.0 & EXPLODED == 0 { None } else { Some(self.0 % (1 << ROW_BITS)) }
    }

    /// Whether the row retracts a replaced row. Meaningful only in a source with `row_key`.
    #[must_use]
    pub fn is_retraction(self) -> bool {
        self.row() == Some(Self::RETRACTION as u64)
    }

    /// The stored form, which has the same order.
    #[inline]
    #[must_use]
    pub const fn word(self) -> u64 {
        self.0
    }

    /// The inverse of [`Self::word`].
    #[must_use]
    pub const fn from_word(word: u64) -> Self {
        Self(word)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn place_of_a_whole_record_is_stored_as_its_offset(offset in 0..=i64::MAX as u64) {
            prop_assert_eq!(RowPlace::of(offset).word(), offset);
            prop_assert_eq!(RowPlace::of(offset).offset(), offset);
        }

        #[test]
        fn rows_are_ordered_by_offset_then_number(
            offset in 0..(1u64 << 51) - 1,
            distance in 0..2u64,
            rows in [0..RECORD_ROWS_MAX, 0..RECORD_ROWS_MAX],
        ) {
            let first = RowPlace::of_row(offset, rows[0]);
            let second = RowPlace::of_row(offset + distance, rows[1]);
            prop_assert_eq!(first.offset(), offset);
            prop_assert_eq!(first.cmp(&second), (0, rows[0]).cmp(&(distance, rows[1])));
        }
    }
}
