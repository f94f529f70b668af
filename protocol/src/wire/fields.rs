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

#[inline]
fn take_field<'a>(message: &mut &'a [u8]) -> Result<EncodedField<'a>, DecodeError> {
    let start = *message;
    let (tag, wire_type) = decode_key(message)?;
    let mut value = *message;
    skip_field(wire_type, tag, message, DecodeContext::default())?;

    let length = if wire_type == WireType::LengthDelimited { Some(decode_varint(&mut value)?) } else { None };
    let content = length.map(|length| &value[..length as usize]);
    Ok(EncodedField { tag, whole: &start[..start.len() - message.len()], content })
}
