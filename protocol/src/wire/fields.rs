//! Splits an encoded message into its fields.

use prost::DecodeError;
use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};

pub(super) struct EncodedField<'a> {
    pub(super) tag: u32,
    /// With its key, so that it is a message by itself.
    pub(super) whole: &'a [u8],
    /// What follows the length, if the field has one.
    pub(super) content: Option<&'a [u8]>,
}

/// What follows an error has no meaning.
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
    let length = (wire_type == WireType::LengthDelimited).then(|| decode_varint(&mut value)).transpose()?;
    let content = length.map(|length| &value[..length as usize]);
    Ok(EncodedField { tag, whole: &start[..start.len() - message.len()], content })
}
