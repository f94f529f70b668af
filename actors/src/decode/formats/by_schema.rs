//! Decodes each payload and key of an Avro or Protobuf source with the schema that it was written with.

use std::collections::BTreeMap;
use std::sync::Arc;

use featuregrid_protocol::limits::{RECORD_BYTES_MAX, SCHEMAS_CACHED_MAX};
use featuregrid_protocol::plan::{BinaryFormat, FieldPlan, FieldSlot, ReadingVersion, RecordPart, SourcePlan};
use featuregrid_protocol::schema::{ParsedSchema, SchemaId, SchemaKind};

use super::avro::AvroValue;
use super::framing::{FramedBytes, OF_KEY, OF_PAYLOAD};
use super::protobuf::ProtobufValue;
use super::selection::PathTree;
use crate::decode::{DeadReason, DecodedField, RawRecord, RecordHeaders};

#[derive(Debug)]
pub(in crate::decode) struct SchemaDecoder {
    kind: SchemaKind,
    message: Option<String>,
    payload: PathTree,
    key: PathTree,
    key_slots: Vec<FieldSlot>,
    /// The schema of all payloads, if they have no ids.
    fixed: Option<Box<BoundSchema>>,
    overrides: BTreeMap<SchemaId, BoundSchema>,
    loaded: BTreeMap<SchemaId, BoundSchema>,
}

/// A schema with the declared paths resolved against it.
#[derive(Debug)]
struct BoundSchema {
    schema: Arc<ParsedSchema>,
    default_message: Option<usize>,
    payload: PathTree,
    key: PathTree,
}

impl SchemaDecoder {
    pub(super) fn new(source: &SourcePlan, format: &BinaryFormat, payload: PathTree) -> Self {
        // A whole key with an `encoding` is plain bytes, even if it begins like a schema id.
        let is_in_key = |field: &FieldPlan| {
            let is_plain = field.path.is_empty() && field.rules.encoding.is_some();
            field.from == RecordPart::Key && !is_plain && format.schema.is_none()
        };
        let in_key = || source.slots().enumerate().filter(|(_, field)| is_in_key(field));
        let key_paths = in_key().map(|(slot, field)| (slot, field.path.as_slice()));
        let mut decoder = Self {
            kind: format.kind,
            message: format.message.clone(),
            payload,
            key: PathTree::new(key_paths, None, source.reading == ReadingVersion::Two),
            key_slots: in_key().map(|(slot, _)| slot).collect(),
            fixed: None,
            overrides: BTreeMap::new(),
            loaded: BTreeMap::new(),
        };
        decoder.fixed = format.schema.clone().map(|schema| Box::new(decoder.bind(schema.into())));
        decoder.overrides = format.overrides.iter().map(|(id, it)| (*id, decoder.bind(it.clone().into()))).collect();
        decoder
    }

    fn bind(&self, schema: Arc<ParsedSchema>) -> BoundSchema {
        let (names, default_message) = match &*schema {
            ParsedSchema::Avro(avro) => (&avro.field_names[..], None),
            ParsedSchema::Protobuf(protobuf) => (&protobuf.field_names[..], protobuf.message(self.message.as_deref())),
            ParsedSchema::Other | ParsedSchema::Unknown => (&[][..], None),
        };
        let mut payload = self.payload.clone();
        let mut key = self.key.clone();
        payload.bind(names);
        key.bind(names);
        BoundSchema { schema, default_message, payload, key }
    }

    fn find(&self, id: SchemaId) -> Option<&BoundSchema> {
        self.overrides.get(&id).or_else(|| self.loaded.get(&id))
    }

    fn framed_key<'a>(&self, record: &RawRecord<'a>) -> Option<(SchemaId, FramedBytes<'a>)> {
        FramedBytes::split(record.key.filter(|_| !self.key_slots.is_empty())?, record.headers, OF_KEY)
    }

    /// A schema that the record needs and that was not loaded.
    pub(in crate::decode) fn missing(&self, record: &RawRecord<'_>) -> Option<SchemaId> {
        let payload = record.payload.filter(|payload| payload.len() <= RECORD_BYTES_MAX && self.fixed.is_none())?;
        let (id, _) = FramedBytes::split(payload, record.headers, OF_PAYLOAD)?;
        let if_missing = |id| self.find(id).is_none().then_some(id);
        if_missing(id).or_else(|| if_missing(self.framed_key(record)?.0))
    }

    pub(in crate::decode) fn load(&mut self, id: SchemaId, schema: Arc<ParsedSchema>) {
        if self.loaded.len() == SCHEMAS_CACHED_MAX {
            self.loaded.clear();
        }
        self.loaded.insert(id, self.bind(schema));
    }

    pub(super) fn decode<'a>(
        &self,
        payload: &'a [u8],
        headers: RecordHeaders<'a>,
        fields: &mut Vec<DecodedField<'a>>,
    ) -> Result<Vec<usize>, DeadReason> {
        let (bound, mut framed) = match &self.fixed {
            Some(bound) => (&**bound, FramedBytes::bare(payload)),
            None => {
                let (id, framed) = FramedBytes::split(payload, headers, OF_PAYLOAD).ok_or(DeadReason::Undecodable)?;
                (self.find(id).ok_or(DeadReason::UnknownSchema)?, framed)
            }
        };
        let decoded = match (&*bound.schema, self.kind) {
            (ParsedSchema::Unknown, _) => return Err(DeadReason::UnknownSchema),
            (ParsedSchema::Avro(schema), SchemaKind::Avro) => {
                AvroValue::validate(schema, framed.body).map(|root| bound.payload.extract(&root, fields))
            }
            (ParsedSchema::Protobuf(schema), SchemaKind::Protobuf) => framed
                .message(schema, bound.default_message)
                .and_then(|message| ProtobufValue::validate(schema, message, framed.body))
                .map(|root| bound.payload.extract(&root, fields)),
            _ => None,
        };
        decoded.ok_or(DeadReason::Undecodable)
    }

    /// Replaces the key's slots if the key has a schema id. A bad key spoils those fields, not the record.
    pub(in crate::decode) fn read_key<'a>(&self, record: &RawRecord<'a>, fields: &mut [DecodedField<'a>]) {
        let Some((id, mut framed)) = self.framed_key(record) else { return };
        let bound = self.find(id);
        if bound.is_some_and(|bound| *bound.schema == ParsedSchema::Other) {
            return;
        }
        let mut found = vec![DecodedField::Missing; fields.len()];
        let decoded = bound.and_then(|bound| match &*bound.schema {
            ParsedSchema::Avro(schema) => {
                AvroValue::validate(schema, framed.body).map(|root| bound.key.extract(&root, &mut found))
            }
            ParsedSchema::Protobuf(schema) => {
                let message = framed.message(schema, schema.message(None))?;
                ProtobufValue::validate(schema, message, framed.body).map(|root| bound.key.extract(&root, &mut found))
            }
            ParsedSchema::Other | ParsedSchema::Unknown => None,
        });
        for slot in &self.key_slots {
            fields[*slot] =
                if decoded.is_some() { std::mem::take(&mut found[*slot]) } else { DecodedField::invalid(framed.body) };
        }
    }
}

/// Why a record of a binary source is undecodable or has an unknown schema, and what helps.
pub(in crate::decode) fn explain_binary(format: &BinaryFormat, record: &RawRecord<'_>, reason: DeadReason) -> String {
    let name = format.kind.name();
    let id = FramedBytes::split(record.payload.unwrap_or_default(), record.headers, OF_PAYLOAD).map(|(id, _)| id);
    match (id, &format.schema) {
        (Some(id), _) if reason == DeadReason::UnknownSchema => {
            format!("there is no schema {id}; add it as `format: {{ {name}: {{ schemas: {{ {id}: SCHEMA }} }} }}`")
        }
        (Some(id), None) => format!("the payload is not {name} of schema {id}; check `format` and the producer"),
        (None, None) => {
            format!("the record has no schema id; plain {name} needs `format: {{ {name}: {{ schema: SCHEMA }} }}`")
        }
        (Some(id), Some(_)) => format!(
            "the payload does not match `schema`; if it begins with a schema id, write `schemas: {{ {id}: SCHEMA }}`"
        ),
        (None, Some(_)) => "the payload does not match `schema`, which must be the schema of its producer".to_owned(),
    }
}
