//! Packs the values of a table row into the 64-bit words of a [`Row`](super::Row), which is also how an entity stores
//! them.
//!
//! The first word is a checksum of the record; a deletion has no words. The remaining words hold the fields as bytes: 0
//! for null, 1 followed by the encoded value, or 2 for an unknown value. A list is its length followed by its items,
//! each encoded like a field. The last word is padded with zeros.
//!
//! When a version of a row is withdrawn, because its file no longer contains it, an earlier version is restored. The
//! restored row is prefixed with two words: [`RESTORED_ROW`] and its original time.

use crate::expression::ValueType;
use crate::plan::{ResultType, TableRow};
use crate::time::Timestamp;
use crate::value::Value;
use crate::varint::{ByteReader, CorruptState, put, put_signed};

/// Marks a restored row. A checksum is as unlikely to equal this value as to collide with another checksum.
pub const RESTORED_ROW: u64 = u64::from_le_bytes(*b"restored");

/// Stands for a value that the row's record has left out. Such records exist from format level 5 on.
const UNKNOWN: u8 = 2;

/// Appends a value that is read as null, with the flag `inexact_input`.
pub fn pack_unknown_value(out: &mut Vec<u8>) {
    out.push(UNKNOWN);
}

/// Appends the next value of a row.
pub fn pack_value(value: &Value, out: &mut Vec<u8>) {
    out.push(u8::from(*value != Value::Null));
    match value {
        Value::Bool(truth) => out.push((*truth).into()),
        Value::Int(unscaled) | Value::Decimal { unscaled, .. } => put_signed(out, *unscaled),
        Value::Timestamp(at) => put_signed(out, at.0.into()),
        Value::Float(float) => out.extend(float.to_le_bytes()),
        Value::Text(text) => {
            put(out, text.len() as u128);
            out.extend_from_slice(text.as_bytes());
        }
        Value::Vector(numbers) => out.extend(numbers.iter().flat_map(|number| number.to_le_bytes())),
        Value::List(items) => {
            put(out, items.len() as u128);
            for item in items {
                pack_value(item, out);
            }
        }
        // A table has no histograms (`Counts`).
        Value::Null | Value::Counts(_) => {}
    }
}

/// The words of a row whose values are `packed`.
pub fn row_words(checksum: u64, packed: &[u8]) -> impl Iterator<Item = i64> {
    let (whole_words, rest) = packed.as_chunks();
    // The remaining bytes form a little-endian word whose high bytes are zero.
    let padded_word =
        (!rest.is_empty()).then(|| rest.iter().rev().fold(0_i64, |word, byte| (word << 8) | i64::from(*byte)));
    std::iter::once(checksum as i64).chain(whole_words.iter().copied().map(i64::from_le_bytes)).chain(padded_word)
}

/// Recovers the bytes that were passed to [`row_words`], including the padding.
#[must_use]
pub fn packed_bytes(words: &[u64]) -> Vec<u8> {
    words.iter().skip(1).flat_map(|word| word.to_le_bytes()).collect()
}

/// The value of each field, or `None` where it is unknown.
///
/// # Errors
/// The words are not those of a row with these fields.
pub fn unpack_values(row: &TableRow, words: &[u64]) -> Result<Vec<Option<Value>>, CorruptState> {
    let bytes = packed_bytes(words);
    let input = &mut ByteReader(&bytes);
    let values = row.fields.iter().map(|field| take_field(field.value.result_type(), input));
    let values = values.collect::<Result<_, _>>()?;
    // Up to seven remaining bytes are padding.
    if input.0.len() >= 8 { Err(CorruptState("a row has trailing bytes")) } else { Ok(values) }
}

fn take_field(of: ResultType, input: &mut ByteReader<'_>) -> Result<Option<Value>, CorruptState> {
    if let [UNKNOWN, rest @ ..] = input.0 {
        input.0 = rest;
        return Ok(None);
    }
    take_value(of, input).map(Some)
}

fn take_value(of: ResultType, input: &mut ByteReader<'_>) -> Result<Value, CorruptState> {
    if input.take(1)? == [0] {
        return Ok(Value::Null);
    }
    if let ResultType::Vector(_) = of {
        let (numbers, _) = input.take(of.vector_bytes())?.as_chunks();
        return Ok(Value::Vector(numbers.iter().copied().map(f32::from_le_bytes).collect()));
    }
    if let ResultType::List(list) = of {
        let items = (0..input.count()?).map(|_| take_value(ResultType::Scalar(list.item), input));
        return items.collect::<Result<_, _>>().map(Value::List);
    }

    Ok(match of.item() {
        ValueType::Bool => Value::Bool(input.take(1)? != [0]),
        ValueType::Int => Value::Int(input.signed()?),
        ValueType::Decimal(scale) => Value::Decimal { unscaled: input.signed()?, scale },
        ValueType::Float => Value::Float(f64::from_le_bytes(input.array()?)),
        ValueType::Timestamp => Value::Timestamp(Timestamp(input.word()?)),
        ValueType::Text => {
            let length = input.count()?;
            Value::Text(str::from_utf8(input.take(length)?).map_err(|_| CorruptState("a text is not UTF-8"))?.into())
        }
    })
}
