//! Finds the schema id of a payload or key: in a header, or else in a prefix.

use featuregrid_protocol::schema::SchemaId;
use featuregrid_protocol::schema::protobuf::ProtobufSchema;

use super::binary::index;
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
    Absent,
    BeforeBody,
    InHeader(&'a [u8]),
}

impl<'a> FramedBytes<'a> {
    pub(super) fn bare(body: &'a [u8]) -> Self {
        Self { body, indexes: MessageIndexes::Absent }
    }

    pub(super) fn split(bytes: &'a [u8], headers: RecordHeaders<'a>, names: IdHeaders) -> Option<(SchemaId, Self)> {
        let number = |value: &[u8]| match *value {
            [a, b, c, d] => Some(u32::from_be_bytes([a, b, c, d]).into()),
            _ => value.try_into().ok().map(u64::from_be_bytes),
        };
        let mut found = [None; 3];
        headers.for_each(|name, value| {
            if let Some(at) = names.iter().position(|wanted| wanted.as_bytes() == name) {
                found[at] = value;
            }
        });
        let [confluent, content_id, global_id] = found;
        if let Some(header) = confluent {
            let (id, rest) = match header.split_first()? {
                (0, rest) => (SchemaId::Number(number(rest.get(..4)?)?), &rest[4..]),
                (1, rest) => (SchemaId::Guid(*rest.first_chunk()?), &rest[16..]),
                _ => return None,
            };
            let indexes = if rest.is_empty() { MessageIndexes::Absent } else { MessageIndexes::InHeader(rest) };
            return Some((id, Self { body: bytes, indexes }));
        }
        if let Some(header) = content_id {
            return Some((SchemaId::Number(number(header)?), Self::bare(bytes)));
        }
        if let Some(header) = global_id {
            return Some((SchemaId::Global(number(header)?), Self::bare(bytes)));
        }
        let rest = bytes.strip_prefix(&[0])?;
        Some(match number(rest.get(..4)?)? {
            // No registry assigns the id 0: this is the upper half of Apicurio 2's eight bytes.
            0 => (SchemaId::Global(number(rest.get(..8)?)?), Self::bare(&rest[8..])),
            id => (SchemaId::Number(id), Self { body: &rest[4..], indexes: MessageIndexes::BeforeBody }),
        })
    }

    /// Consumes the message indexes and returns their message, or `default` if there are none.
    pub(super) fn message(&mut self, schema: &ProtobufSchema, default: Option<usize>) -> Option<usize> {
        let input = match &mut self.indexes {
            MessageIndexes::Absent => return default,
            MessageIndexes::BeforeBody => &mut self.body,
            MessageIndexes::InHeader(header) => header,
        };
        let mut message = None;
        for _ in 0..index(input)? {
            message = Some(*schema.declared_in(message).get(index(input)?)?);
        }
        // An empty list is short for [0].
        message.or_else(|| schema.message(None))
    }
}
