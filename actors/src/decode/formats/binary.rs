//! The encodings that Avro and Protobuf share. Readers advance their input, and return `None` if it is malformed.

use crate::decode::DecodedField;

/// Reads an unsigned varint of up to 10 bytes. Unlike in stored state, the encoding need not be the shortest one.
#[inline]
pub(super) fn varint(input: &mut &[u8]) -> Option<u64> {
    let mut value = 0;
    for group in 0..10 {
        let byte = *input.split_off_first()?;
        value |= u64::from(byte & 0x7f) << (7 * group);
        if byte < 0x80 {
            // Only one bit of the tenth byte fits into 64 bits.
            return (group < 9 || byte <= 1).then_some(value);
        }
    }
    None
}

/// Decodes the zigzag encoding, in which 0, 1, 2, 3 represent 0, -1, 1, -2.
#[inline]
pub(super) fn unzigzag(value: u64) -> i64 {
    (value >> 1) as i64 ^ -((value & 1) as i64)
}

#[inline]
pub(super) fn signed(input: &mut &[u8]) -> Option<i64> {
    varint(input).map(unzigzag)
}

/// A signed varint that must not be negative.
#[inline]
pub(super) fn index(input: &mut &[u8]) -> Option<usize> {
    signed(input)?.try_into().ok()
}

/// Widens an `f32` through its shortest decimal text, so that 0.1 does not become 0.10000000149.
pub(super) fn single_precision(value: f32) -> DecodedField<'static> {
    DecodedField::Float(value.to_string().parse().unwrap_or(f64::NAN))
}

/// A decimal that carries its own scale. Java writes 1000 as 1 with the scale -3.
pub(in crate::decode) fn decimal(unscaled: &[u8], scale: i64) -> DecodedField<'_> {
    if let Ok(scale) = scale.try_into() {
        return DecodedField::Decimal { unscaled, scale };
    }
    // The scale does not fit into a `u8`, so use scientific notation, such as `1e3`.
    match (DecodedField::Decimal { unscaled, scale: 0 }).text() {
        Some(digits) => DecodedField::Number(format!("{digits}e{}", scale.saturating_neg()).into()),
        None => DecodedField::invalid(unscaled),
    }
}
