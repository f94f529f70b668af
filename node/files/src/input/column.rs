//! Reads the cells of one column of a batch. Common types are resolved once, and not for each cell.

use arrow_array::builder::StringBuilder;
use arrow_array::cast::AsArray as _;
use arrow_array::{
    Array, ArrayRef, BinaryArray, Decimal128Array, Float64Array, Int32Array, Int64Array, StringArray, StringViewArray,
    TimestampMicrosecondArray,
};
use arrow_schema::{DataType, TimeUnit};
use featuregrid_protocol::time::Timestamp;

use super::cell::{TableCell, insert_point};

/// A column with a fast path for its type. Returns the same cells as [`TableCell::of`].
pub(crate) struct TableColumn {
    pub(crate) array: ArrayRef,
    has_nulls: bool,
    values: ColumnValues,
}

enum ColumnValues {
    Int32(Int32Array),
    Int64(Int64Array),
    Float(Float64Array),
    Time(TimestampMicrosecondArray),
    Text(StringArray),
    TextView(StringViewArray),
    Bytes(BinaryArray),
    /// Decimals with a fraction, printed into one buffer.
    Digits(StringArray),
    Other,
}

impl TableColumn {
    pub(crate) fn new(array: ArrayRef) -> Self {
        let values = match array.data_type() {
            DataType::Int32 => ColumnValues::Int32(array.as_primitive().clone()),
            DataType::Int64 => ColumnValues::Int64(array.as_primitive().clone()),
            DataType::Float64 => ColumnValues::Float(array.as_primitive().clone()),
            DataType::Timestamp(TimeUnit::Microsecond, _) => ColumnValues::Time(array.as_primitive().clone()),
            DataType::Utf8 => ColumnValues::Text(array.as_string().clone()),
            DataType::Utf8View => ColumnValues::TextView(array.as_string_view().clone()),
            DataType::Binary => ColumnValues::Bytes(array.as_binary().clone()),
            DataType::Decimal128(_, 1..) => ColumnValues::Digits(digits(array.as_primitive())),
            _ => ColumnValues::Other,
        };
        Self { has_nulls: array.null_count() > 0, array, values }
    }

    #[inline(always)]
    pub(crate) fn cell(&self, row: usize) -> TableCell<'_> {
        self.with_cell(row, |cell| cell)
    }

    /// Passes a cell to `take`. An inlined `take` is specialized for each column type, so the cell never passes through
    /// memory.
    #[inline(always)]
    pub(crate) fn with_cell<'a, T>(&'a self, row: usize, take: impl FnOnce(TableCell<'a>) -> T) -> T {
        match &self.values {
            _ if self.has_nulls && self.array.is_null(row) => take(TableCell::Null),
            ColumnValues::Int32(ints) => take(TableCell::Int(ints.values()[row].into())),
            ColumnValues::Int64(ints) => take(TableCell::Int(ints.values()[row])),
            ColumnValues::Float(floats) => take(TableCell::Float(floats.values()[row])),
            // `within_last_year` clamps a time just beyond the year 9999, the last supported one, to its end.
            ColumnValues::Time(times) => take(TableCell::Time(Timestamp(times.values()[row]).within_last_year())),
            ColumnValues::Text(texts) => take(TableCell::Text(texts.value(row).into())),
            ColumnValues::TextView(texts) => take(TableCell::Text(texts.value(row).into())),
            ColumnValues::Bytes(bytes) => take(TableCell::Bytes(bytes.value(row))),
            ColumnValues::Digits(numbers) => take(TableCell::Number(numbers.value(row).into())),
            ColumnValues::Other => take(TableCell::of(&*self.array, row)),
        }
    }
}

fn digits(decimals: &Decimal128Array) -> StringArray {
    let mut texts = StringBuilder::with_capacity(decimals.len(), 8 * decimals.len());
    let mut buffer = itoa::Buffer::new();
    let mut text = String::new();
    for unscaled in decimals.values() {
        text.clear();
        // An `i64` is cheaper to print than an `i128`.
        text.push_str(match i64::try_from(*unscaled) {
            Ok(narrow) => buffer.format(narrow),
            Err(_) => buffer.format(*unscaled),
        });
        insert_point(&mut text, decimals.scale());
        texts.append_value(&text);
    }
    texts.finish()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use arrow_array::{NullArray, TimestampMillisecondArray};
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn cells_are_those_of_the_array(values: Vec<Option<(i128, u8)>>, scale in 0..=38_i8, skipped in 0..3_usize) {
            let wide = || values.iter().map(|value| value.map(|(number, shift)| number >> (shift % 128)));
            let ints = || wide().map(|number| number.map(|number| number as i64));
            let texts = || wide().map(|number| number.map(|number| number.to_string()));
            let arrays: [ArrayRef; 10] = [
                Arc::new(ints().map(|int| int.map(|int| int as i32)).collect::<Int32Array>()),
                Arc::new(ints().collect::<Int64Array>()),
                Arc::new(ints().map(|int| int.map(|int| int as f64 / 8.0)).collect::<Float64Array>()),
                Arc::new(ints().collect::<TimestampMicrosecondArray>()),
                Arc::new(ints().collect::<TimestampMillisecondArray>()),
                Arc::new(texts().collect::<StringArray>()),
                Arc::new(texts().collect::<StringViewArray>()),
                Arc::new(texts().collect::<BinaryArray>()),
                Arc::new(wide().collect::<Decimal128Array>().with_precision_and_scale(38, scale).unwrap()),
                Arc::new(NullArray::new(values.len())),
            ];
            let skipped = skipped.min(values.len());
            for array in arrays.map(|array| array.slice(skipped, values.len() - skipped)) {
                let column = TableColumn::new(Arc::clone(&array));
                for row in 0..array.len() {
                    prop_assert_eq!(column.cell(row), TableCell::of(&array, row));
                }
            }
        }
    }
}
