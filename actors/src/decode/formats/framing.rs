//! Parses the framing that Confluent's and Apicurio's serializers add to a payload or key: the schema id, in a header
//! or else in a prefix, and for Protobuf the message type.

use featuregrid_protocol::limits::RECORD_DEPTH_MAX;
use featuregrid_protocol::plan::SchemaIdKind;
use featuregrid_protocol::schema::SchemaId;
use featuregrid_protocol::schema::protobuf::{MessageChoice, ProtobufSchema};
use smallvec::SmallVec;

use super::binary::{index, varint};
use crate::decode::RecordHeaders;

/// The headers that may hold an id, in order of precedence.
type IdHeaders = &'static [&'static str; 3];

pub(super) const OF_PAYLOAD: IdHeaders = &["__value_schema_id", "apicurio.value.contentId", "apicurio.value.globalId"];
pub(super) const OF_KEY: IdHeaders = &["__key_schema_id", "apicurio.key.contentId", "apicurio.key.globalId"];

pub(super) struct FramedBytes<'a> {
    pub(super) body: &'a [u8],
    indexes: MessageIndexes<'a>,
}

/// Where Confluent's serializers name the Protobuf message, by its position in the schema.
enum MessageIndexes<'a> {
    /// The payload has no schema id, so nothing precedes the message.
    Unframed,
    /// The record has a schema id, but no message indexes.
    Absent,
    /// The indexes are the first bytes of `body`.
    BeforeBody,
    /// The indexes follow the schema id in its header.
    InHeader(&'a [u8]),
}

impl<'a> FramedBytes<'a> {
    pub(super) fn bare(body: &'a [u8]) -> Self {
        Self { body, indexes: MessageIndexes::Unframed }
    }

    fn without_indexes(body: &'a [u8]) -> Self {
        Self { body, indexes: MessageIndexes::Absent }
    }

    /// Separates the schema id from the encoded value. Returns `None` if the id is absent or malformed. Apicurio has
    /// content ids and global ids, and `prefix_id` overrides which kind a prefix holds.
    pub(super) fn split(
        bytes: &'a [u8],
        headers: RecordHeaders<'a>,
        names: IdHeaders,
        prefix_id: Option<SchemaIdKind>,
    ) -> Option<(SchemaId, Self)> {
        let mut found = [None; 3];
        headers.for_each(|name, value| {
            if let Some(at) = names.iter().position(|wanted| wanted.as_bytes() == name) {
                found[at] = value;
            }
        });
        let [confluent, content_id, global_id] = found;

        if let Some(header) = confluent {
            // The first byte selects a 4-byte number or a 16-byte GUID.
            let (id, rest) = match header.split_first()? {
                (0, rest) => (SchemaId::Number(parse_id(rest.get(..4)?)?), &rest[4..]),
                (1, rest) => (SchemaId::Guid(*rest.first_chunk()?), &rest[16..]),
                _ => return None,
            };
            let indexes = if rest.is_empty() { MessageIndexes::Absent } else { MessageIndexes::InHeader(rest) };
            return Some((id, Self { body: bytes, indexes }));
        }
        if let Some(header) = content_id {
            return Some((SchemaId::Number(parse_id(header)?), Self::without_indexes(bytes)));
        }
        if let Some(header) = global_id {
            return Some((SchemaId::Global(parse_id(header)?), Self::without_indexes(bytes)));
        }

        Self::split_prefix(bytes, prefix_id)
    }

    /// Splits off a prefix, which is a zero byte followed by an id of four or eight bytes.
    #[inline]
    fn split_prefix(bytes: &'a [u8], prefix_id: Option<SchemaIdKind>) -> Option<(SchemaId, Self)> {
        let rest = bytes.strip_prefix(&[0])?;
        let short_id = parse_id(rest.get(..4)?)?;
        if short_id != 0 {
            let id = prefix_id.unwrap_or(SchemaIdKind::Content).id(short_id);
            return Some((id, Self { body: &rest[4..], indexes: MessageIndexes::BeforeBody }));
        }

        // No registry assigns the id 0, so the four bytes are the upper half of an Apicurio 2 id.
        let long_id = parse_id(rest.get(..8)?)?;
        let id = prefix_id.unwrap_or(SchemaIdKind::Global).id(long_id);
        Some((id, Self::without_indexes(&rest[8..])))
    }

    /// Determines the Protobuf message type, and consumes the bytes that name it. `declared` is the type in the
    /// definitions, and `default` applies to records that name none.
    pub(super) fn message(
        &mut self,
        schema: &ProtobufSchema,
        declared: Option<usize>,
        default: Option<usize>,
    ) -> Option<MessageChoice> {
        if !matches!(self.indexes, MessageIndexes::Unframed)
            && let Some(named) = self.named_message(schema, declared)
        {
            return Some(named);
        }

        let input = match &mut self.indexes {
            MessageIndexes::Unframed | MessageIndexes::Absent => return default.map(MessageChoice::One),
            MessageIndexes::BeforeBody => &mut self.body,
            MessageIndexes::InHeader(header) => header,
        };
        // A count and then that many varints, which form a path through the schema's nested message types.
        let count = index(input).filter(|count| *count <= RECORD_DEPTH_MAX)?;
        let indexes = (0..count).map(|_| index(input)).collect::<Option<SmallVec<usize, 4>>>()?;
        // Apicurio can write a name after the indexes.
        self.named_message(schema, declared).or_else(|| schema.message_at(&indexes, declared))
    }

    /// Consumes Apicurio's type reference, if present: a length, and then a message whose only field (tag `0x0a`) is
    /// the name.
    #[inline]
    fn named_message(&mut self, schema: &ProtobufSchema, declared: Option<usize>) -> Option<MessageChoice> {
        let mut input = self.body;
        let reference_length = usize::try_from(varint(&mut input)?).ok()?;
        let mut rest = input.split_off(..reference_length)?.strip_prefix(&[0x0a])?;
        let name_length = varint(&mut rest)?;
        if name_length != rest.len() as u64 {
            return None;
        }

        let named = schema.message_named(str::from_utf8(rest).ok()?, declared)?;
        self.body = input;
        Some(named)
    }
}

/// Parses a big-endian number of four or eight bytes.
#[inline]
fn parse_id(bytes: &[u8]) -> Option<u64> {
    match *bytes {
        [a, b, c, d] => Some(u32::from_be_bytes([a, b, c, d]).into()),
        _ => bytes.try_into().ok().map(u64::from_be_bytes),
    }
}
