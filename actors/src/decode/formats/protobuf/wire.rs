//! Protobuf's wire format: splits a message into tagged values, and validates them against a schema.

use featuregrid_protocol::limits::RECORD_DEPTH_MAX;
use featuregrid_protocol::plan::PathStep;
use featuregrid_protocol::schema::protobuf::{ProtobufField, ProtobufMessage, ProtobufSchema, ProtobufType};
use featuregrid_protocol::varint::put;

use crate::decode::formats::binary::varint;

const VARINT: u8 = 0;
const FIXED_64: u8 = 1;
const DELIMITED: u8 = 2;
const GROUP_START: u8 = 3;
const GROUP_END: u8 = 4;
const FIXED_32: u8 = 5;

/// One occurrence of a field. `WireValue::default()` decodes to the default value of any Protobuf type.
#[derive(Clone, Copy, Default)]
pub(super) struct WireValue<'a> {
    pub(super) number: u32,
    wire_type: u8,
    /// The content of a varint or a fixed-width value.
    pub(super) bits: u64,
    /// The content of a length-delimited value or a group.
    pub(super) bytes: &'a [u8],
}

impl<'a> WireValue<'a> {
    /// Reads the next value. Returns `None` if the input is malformed or exhausted.
    #[inline]
    pub(super) fn read(input: &mut &'a [u8]) -> Option<Self> {
        Self::read_at_depth(input, 0)
    }

    #[inline(always)]
    fn read_at_depth(input: &mut &'a [u8], depth: usize) -> Option<Self> {
        // A tag is a non-zero field number, followed by three bits for the wire type.
        let tag = u32::try_from(varint(input)?).ok().filter(|tag| tag >> 3 != 0)?;
        let mut value = Self { number: tag >> 3, wire_type: (tag & 7) as u8, ..Self::default() };
        match value.wire_type {
            DELIMITED => {
                let length = usize::try_from(varint(input)?).ok()?;
                value.bytes = input.split_off(..length)?;
            }
            GROUP_START => value.bytes = group(input, value.number, depth + 1)?,
            // An end marker is valid only inside a group.
            GROUP_END if depth > 0 => {}
            other => value.bits = bits(input, other)?,
        }
        Some(value)
    }

    /// Visits the items in this occurrence of a repeated field: one, or any number if they are packed.
    pub(super) fn unpack(self, of: ProtobufType, mut visit: impl FnMut(Self)) -> Option<()> {
        let expected = wire_type(of);
        let is_packed = self.wire_type == DELIMITED && expected != DELIMITED;
        if !is_packed {
            visit(self);
            return Some(());
        }

        let mut input = self.bytes;
        while !input.is_empty() {
            visit(Self { bits: bits(&mut input, expected)?, ..self });
        }
        Some(())
    }
}

#[inline]
fn bits(input: &mut &[u8], wire_type: u8) -> Option<u64> {
    match wire_type {
        VARINT => varint(input),
        FIXED_64 => Some(u64::from_le_bytes(*input.split_off(..8)?.first_chunk()?)),
        FIXED_32 => Some(u32::from_le_bytes(*input.split_off(..4)?.first_chunk()?).into()),
        _ => None,
    }
}

/// The content of a group, proto2's older encoding of a nested message.
#[cold]
fn group<'a>(input: &mut &'a [u8], number: u32, depth: usize) -> Option<&'a [u8]> {
    if depth > RECORD_DEPTH_MAX {
        return None;
    }

    let start = *input;
    loop {
        let content = &start[..start.len() - input.len()];
        let value = WireValue::read_at_depth(input, depth)?;
        if value.wire_type == GROUP_END {
            return (value.number == number).then_some(content);
        }
    }
}

fn wire_type(of: ProtobufType) -> u8 {
    use ProtobufType::*;
    match of {
        Bool | Int32 | Int64 | Uint32 | Uint64 | Sint32 | Sint64 | Enum(_) => VARINT,
        Fixed64 | Sfixed64 | Double => FIXED_64,
        Fixed32 | Sfixed32 | Float => FIXED_32,
        Text | Bytes | Message(_) => DELIMITED,
    }
}

#[inline]
pub(super) fn field_of(message: &ProtobufMessage, number: u32) -> Option<&ProtobufField> {
    // Most messages number their fields from 1 without gaps.
    if let Some(field) = message.fields.get(number as usize - 1)
        && field.number == number
    {
        return Some(field);
    }
    let at = message.fields.binary_search_by_key(&number, |field| field.number).ok()?;
    message.fields.get(at)
}

/// Returns `None` if `input` is not a valid message of the type at `message_index`. Unknown fields are valid. A known
/// field with the wrong wire type is not, because it would silently be read as its default.
pub(super) fn validate(schema: &ProtobufSchema, message_index: usize, mut input: &[u8], depth: usize) -> Option<()> {
    if depth >= RECORD_DEPTH_MAX {
        return None;
    }

    let message = schema.messages.get(message_index)?;
    while !input.is_empty() {
        let value = WireValue::read(&mut input)?;
        let Some(field) = field_of(message, value.number) else { continue };
        match (field.of, value.wire_type) {
            (ProtobufType::Message(inner), DELIMITED | GROUP_START) => validate(schema, inner, value.bytes, depth + 1)?,
            (of, found) if found == wire_type(of) => {}
            (of, DELIMITED) if field.is_repeated => value.unpack(of, drop)?,
            _ => return None,
        }
    }
    Some(())
}

/// Removes all occurrences of the field at `path`. Returns `None` if the message has none.
pub(in crate::decode::formats) fn blank_member(
    schema: &ProtobufSchema,
    message_index: usize,
    payload: &[u8],
    path: &[PathStep],
) -> Option<Vec<u8>> {
    let (step, rest) = path.split_first()?;
    let name = step.name()?;
    let field =
        schema.messages.get(message_index)?.fields.iter().find(|field| schema.field_names[field.name] == name)?;

    let mut blanked = Vec::new();
    let mut input = payload;
    while !input.is_empty() {
        let start = input;
        let value = WireValue::read(&mut input)?;
        let is_on_path = value.number == field.number;
        if is_on_path && rest.is_empty() {
            continue;
        }
        if is_on_path
            && let ProtobufType::Message(inner) = field.of
            && let Some(content) = blank_member(schema, inner, value.bytes, rest)
        {
            put(&mut blanked, (u128::from(field.number) << 3) | u128::from(DELIMITED));
            put(&mut blanked, content.len() as u128);
            blanked.extend(content);
        } else {
            blanked.extend_from_slice(&start[..start.len() - input.len()]);
        }
    }
    (blanked != payload).then_some(blanked)
}
