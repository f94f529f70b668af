//! Splits an encoded Protobuf message into its fields, without decoding or copying them.

use prost::DecodeError;
use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};

pub(super) struct EncodedField<'a> {
    pub(super) tag: u32,
    /// The whole field including its key, which makes it a valid message by itself.
    pub(super) whole: &'a [u8],
    /// The payload of a length-delimited field; `None` for other wire types.
    pub(super) content: Option<&'a [u8]>,
}

/// Iterates over the fields of a message. The caller must stop at the first error.
#[inline]
pub(super) fn fields(mut message: &[u8]) -> impl Iterator<Item = Result<EncodedField<'_>, DecodeError>> {
    std::iter::from_fn(move || (!message.is_empty()).then(|| take_field(&mut message)))
}

/// Splits off the first field, and advances `message` past it.
#[inline]
fn take_field<'a>(message: &mut &'a [u8]) -> Result<EncodedField<'a>, DecodeError> {
    let start = *message;
    let (tag, wire_type) = decode_key(message)?;
    let mut after_key = *message;
    // Skipping also checks that the field is complete, so the slices below are in bounds.
    skip_field(wire_type, tag, message, DecodeContext::default())?;
    let whole = &start[..start.len() - message.len()];

    let content = if wire_type == WireType::LengthDelimited {
        let length = decode_varint(&mut after_key)?;
        Some(&after_key[..length as usize])
    } else {
        None
    };
    Ok(EncodedField { tag, whole, content })
}
