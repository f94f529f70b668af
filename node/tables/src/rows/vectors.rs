//! Extracts a vector from an Arrow list of floats as bytes, without converting its numbers to text.

use arrow_array::Array;
use arrow_array::cast::AsArray as _;
use arrow_array::types::{Float16Type, Float32Type, Float64Type};
use arrow_schema::DataType;

/// Returns the cell as little-endian `f32`s. Returns `None` if it is not a valid vector; the caller then passes the
/// cell as text, so that decoding reports what is wrong.
pub(super) fn bytes(column: &dyn Array, row: usize, dimension: u16) -> Option<Vec<u8>> {
    let items = match column.data_type() {
        _ if column.is_null(row) => return None,
        DataType::List(_) => column.as_list::<i32>().value(row),
        DataType::LargeList(_) => column.as_list::<i64>().value(row),
        DataType::FixedSizeList(..) => column.as_fixed_size_list().value(row),
        _ => return None,
    };

    match items.data_type() {
        _ if items.len() != usize::from(dimension) || items.null_count() > 0 => None,
        DataType::Float16 => packed(items.as_primitive::<Float16Type>().values().iter().map(|half| half.to_f32())),
        DataType::Float32 => packed(items.as_primitive::<Float32Type>().values().iter().copied()),
        DataType::Float64 => packed(items.as_primitive::<Float64Type>().values().iter().copied().map(rounded)),
        _ => None,
    }
}

fn packed(numbers: impl Iterator<Item = f32> + Clone) -> Option<Vec<u8>> {
    numbers.clone().all(f32::is_finite).then(|| numbers.flat_map(f32::to_le_bytes).collect())
}

/// Rounds to the `f32` that parsing the number's shortest decimal text would give. A cast can only differ from that
/// when the number is halfway between two `f32` values.
fn rounded(number: f64) -> f32 {
    let is_near_halfway = number.next_down() as f32 != number.next_up() as f32;
    if is_near_halfway { format!("{number:e}").parse().unwrap_or(f32::NAN) } else { number as f32 }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn double_is_rounded_like_its_text(float in proptest::num::f32::NORMAL, eighths in 0..8) {
            let number = f64::from(float) + (f64::from(float.next_up()) - f64::from(float)) * f64::from(eighths) / 8.0;
            prop_assert_eq!(rounded(number).to_bits(), number.to_string().parse::<f32>().unwrap().to_bits());
        }
    }
}
