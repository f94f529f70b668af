//! Decodes each payload and key of an Avro or Protobuf source with the schema that it was written with.
//!
//! The decoder does no I/O. The caller asks which schema a record is `missing`, fetches that schema, and passes it to
//! `load` before decoding.
//!
//! A *framed* payload or key has a schema id, in a prefix or a header. A *slot* is the index of a field in a record's
//! list of extracted values. New decoding rules apply only from a given *format level* (a cluster-wide version), so
//! that all nodes agree during an upgrade.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::Mutex;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::limits::{RECORD_BYTES_MAX, SCHEMAS_CACHED_MAX};
use featuregrid_protocol::plan::{
    BinaryFormat, FieldPlan, FieldSlot, PathStep, ReadingVersion, RecordPart, SchemaIdKind, SourcePlan,
};
use featuregrid_protocol::schema::protobuf::MessageChoice;
use featuregrid_protocol::schema::{ParsedSchema, SchemaId, SchemaKind};

use super::avro::{self, AvroValue};
use super::framing::{FramedBytes, OF_KEY, OF_PAYLOAD};
use super::protobuf::{self, ProtobufValue};
use super::selection::PathTree;
use crate::decode::{DeadReason, DecodedField, RawRecord, RecordHeaders};

#[derive(Debug)]
pub(in crate::decode) struct SchemaDecoder {
    kind: SchemaKind,
    level: FormatLevel,
    /// Whether the source is a table, in which case the key of a tombstone is decoded too.
    is_table: bool,
    /// The Protobuf message type that the definitions name, if any.
    message: Option<String>,
    /// Whether the id in a prefix is a content id or a global id, if the definitions specify that.
    prefix_id: Option<SchemaIdKind>,
    /// The declared paths into the payload and into the key, not yet resolved against a schema.
    payload: PathTree,
    key: PathTree,
    key_slots: Vec<FieldSlot>,
    /// The schema of all payloads, if they have no ids.
    fixed: Option<Box<BoundSchema>>,
    /// The schemas that the definitions supply for specific ids, which take precedence over loaded ones.
    overrides: BTreeMap<SchemaId, BoundSchema>,
    loaded: BTreeMap<SchemaId, BoundSchema>,
    /// The id that `new_schema` reports while `is_new` is set. Both fields need interior mutability, because `decode`
    /// updates them through a shared reference.
    new_id: Mutex<Option<SchemaId>>,
    /// Whether the last payload was the first to use its schema.
    is_new: AtomicBool,
}

/// A schema with the declared paths resolved against it.
#[derive(Debug)]
struct BoundSchema {
    schema: Arc<ParsedSchema>,
    /// The Protobuf message type of the records that name none.
    default_message: Option<usize>,
    /// The message type that the definitions name, if any, which then is also the default. This type settles the choice
    /// if the bytes of a record could name either of two types.
    declared_message: Option<usize>,
    payload: PathTree,
    key: PathTree,
    /// Whether a payload has referred to this schema by its id.
    is_used: AtomicBool,
}

impl SchemaDecoder {
    pub(super) fn new(source: &SourcePlan, format: &BinaryFormat, payload: PathTree) -> Self {
        // With a fixed schema, records have no ids, so keys are not decoded here.
        let has_schema_ids = format.schema.is_none();
        // A whole key with an `encoding` is plain bytes, even if it begins like a schema id.
        let is_plain = |field: &FieldPlan| field.path.is_empty() && field.rules.encoding.is_some();
        let needs_key_schema = |field: &FieldPlan| has_schema_ids && field.from == RecordPart::Key && !is_plain(field);
        let key_fields = || source.extracted_fields().enumerate().filter(|(_, field)| needs_key_schema(field));
        // Whether a path may continue inside a string that holds JSON.
        let follows_json = source.reading == ReadingVersion::Two;

        let mut decoder = Self {
            kind: format.kind,
            message: format.message.clone(),
            level: source.level,
            is_table: source.has_table_log(),
            prefix_id: format.prefix_id,
            payload,
            key: PathTree::new(key_fields(), /* explode */ None, follows_json),
            key_slots: key_fields().map(|(slot, _)| slot).collect(),
            fixed: None,
            overrides: BTreeMap::new(),
            loaded: BTreeMap::new(),
            new_id: Mutex::default(),
            is_new: AtomicBool::default(),
        };
        decoder.fixed = format.schema.clone().map(|schema| Box::new(decoder.bind(schema.into())));
        decoder.overrides =
            format.overrides.iter().map(|(id, schema)| (*id, decoder.bind(schema.clone().into()))).collect();
        decoder
    }

    fn bind(&self, schema: Arc<ParsedSchema>) -> BoundSchema {
        // Below that format level, schemas must be interpreted as they were at level 2.
        let schema = if self.level < FormatLevel::CORRECTED_SCHEMAS { Arc::new(schema.at_level_two()) } else { schema };
        let (names, default_message) = match &*schema {
            ParsedSchema::Avro(avro) => (&avro.field_names[..], None),
            ParsedSchema::Protobuf(protobuf) => (&protobuf.field_names[..], protobuf.message(self.message.as_deref())),
            ParsedSchema::Other | ParsedSchema::Unknown => (&[][..], None),
        };

        let mut payload = self.payload.clone();
        let mut key = self.key.clone();
        payload.bind(names);
        key.bind(names);
        let declared_message = default_message.filter(|_| self.message.is_some());
        BoundSchema { schema, default_message, declared_message, payload, key, is_used: AtomicBool::default() }
    }

    fn find(&self, id: SchemaId) -> Option<&BoundSchema> {
        self.overrides.get(&id).or_else(|| self.loaded.get(&id))
    }

    fn framed_key<'a>(&self, record: &RawRecord<'a>) -> Option<(SchemaId, FramedBytes<'a>)> {
        if self.key_slots.is_empty() {
            return None;
        }
        FramedBytes::split(record.key?, record.headers, OF_KEY, self.prefix_id)
    }

    fn framed_payload<'a>(&self, payload: &'a [u8], headers: RecordHeaders<'a>) -> Option<(SchemaId, FramedBytes<'a>)> {
        FramedBytes::split(payload, headers, OF_PAYLOAD, self.prefix_id)
    }

    /// The schema of the last payload, if no earlier payload used it.
    #[inline]
    pub(in crate::decode) fn new_schema(&self) -> Option<(SchemaId, &ParsedSchema)> {
        if !self.is_new.load(Relaxed) {
            return None;
        }
        let id = (*self.new_id.lock().ok()?)?;
        Some((id, &self.find(id)?.schema))
    }

    /// The id of a schema that the record needs but that is not loaded, and whether it is the key's schema.
    pub(in crate::decode) fn missing(&self, record: &RawRecord<'_>) -> Option<(SchemaId, bool)> {
        if let Some(payload) = record.payload {
            // An oversized payload is not decoded, and a fixed schema needs no loading.
            if payload.len() > RECORD_BYTES_MAX || self.fixed.is_some() {
                return None;
            }
            let (payload_id, _) = self.framed_payload(payload, record.headers)?;
            if self.find(payload_id).is_none() {
                return Some((payload_id, false));
            }
        } else if !self.is_table {
            // Only a table decodes the key of a tombstone.
            return None;
        }

        let (key_id, _) = self.framed_key(record)?;
        self.find(key_id).is_none().then_some((key_id, true))
    }

    pub(in crate::decode) fn load(&mut self, id: SchemaId, schema: Arc<ParsedSchema>) {
        if self.loaded.len() == SCHEMAS_CACHED_MAX {
            self.loaded.clear();
        }
        self.loaded.insert(id, self.bind(schema));
    }

    /// Loads those schemas of a record that `other` has.
    pub(in crate::decode) fn load_from(&mut self, other: &Self, record: &RawRecord<'_>) {
        while let Some((id, _)) = self.missing(record)
            && let Some(bound) = other.find(id)
        {
            self.load(id, Arc::clone(&bound.schema));
        }
    }

    /// Sets the member at `path` to null. Returns `None` if that changes nothing, or is not possible.
    pub(in crate::decode) fn blank_member(
        &self,
        payload: &[u8],
        headers: RecordHeaders<'_>,
        path: &[PathStep],
    ) -> Option<Vec<u8>> {
        let (bound, mut framed) = match &self.fixed {
            Some(bound) => (&**bound, FramedBytes::bare(payload)),
            None => {
                let (id, framed) = self.framed_payload(payload, headers)?;
                (self.find(id)?, framed)
            }
        };

        let body = match (&*bound.schema, self.kind) {
            (ParsedSchema::Avro(schema), SchemaKind::Avro) => avro::blank_member(schema, framed.body, path)?,
            (ParsedSchema::Protobuf(schema), SchemaKind::Protobuf) => {
                let message = framed.message(schema, bound.declared_message, bound.default_message)?.one()?;
                protobuf::blank_member(schema, message, framed.body, path)?
            }
            _ => return None,
        };
        Some([&payload[..payload.len() - framed.body.len()], &body].concat())
    }

    /// Records for `new_schema` whether the current payload is the first to use this schema.
    #[inline]
    fn note_use(&self, id: SchemaId, bound: &BoundSchema) {
        let is_new = !bound.is_used.load(Relaxed);
        self.is_new.store(is_new, Relaxed);
        if is_new && let Ok(mut new_id) = self.new_id.lock() {
            bound.is_used.store(true, Relaxed);
            *new_id = Some(id);
        }
    }

    /// Fills the payload's slots. If `explode` splits the record into rows, returns an index into `fields` for each row
    /// and slot.
    pub(super) fn decode<'a>(
        &self,
        payload: &'a [u8],
        headers: RecordHeaders<'a>,
        fields: &mut Vec<DecodedField<'a>>,
    ) -> Result<Vec<usize>, DeadReason> {
        let (bound, mut framed) = match &self.fixed {
            Some(bound) => (&**bound, FramedBytes::bare(payload)),
            None => {
                let (id, framed) = self.framed_payload(payload, headers).ok_or(DeadReason::Undecodable)?;
                let bound = self.find(id).ok_or(DeadReason::UnknownSchema)?;
                self.note_use(id, bound);
                (bound, framed)
            }
        };

        let decoded = match (&*bound.schema, self.kind) {
            (ParsedSchema::Unknown, _) => return Err(DeadReason::UnknownSchema),
            (ParsedSchema::Avro(schema), SchemaKind::Avro) => {
                AvroValue::validate(schema, framed.body).map(|root| bound.payload.extract(&root, fields))
            }
            (ParsedSchema::Protobuf(schema), SchemaKind::Protobuf) => framed
                .message(schema, bound.declared_message, bound.default_message)
                .and_then(MessageChoice::one)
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
        // The schema is neither Avro nor Protobuf, so keep what the caller has already read from the key.
        if bound.is_some_and(|bound| *bound.schema == ParsedSchema::Other) {
            return;
        }

        let mut found = vec![DecodedField::Missing; fields.len()];
        let decoded = bound.and_then(|bound| match &*bound.schema {
            ParsedSchema::Avro(schema) => {
                AvroValue::validate(schema, framed.body).map(|root| bound.key.extract(&root, &mut found))
            }
            ParsedSchema::Protobuf(schema) => {
                // The message type in the definitions concerns only payloads, so a key has the schema's own default.
                let message = framed.message(schema, None, schema.message(None))?.one()?;
                ProtobufValue::validate(schema, message, framed.body).map(|root| bound.key.extract(&root, &mut found))
            }
            ParsedSchema::Other | ParsedSchema::Unknown => None,
        });

        for slot in &self.key_slots {
            fields[*slot] =
                if decoded.is_some() { std::mem::take(&mut found[*slot]) } else { DecodedField::invalid(framed.body) };
        }
    }

    /// Why a record is undecodable or has an unknown schema, and what helps.
    pub(super) fn explain(&self, record: &RawRecord<'_>, reason: DeadReason) -> String {
        let name = self.kind.name();
        let payload = record.payload.unwrap_or_default();
        match (self.framed_payload(payload, record.headers), &self.fixed) {
            (Some((id, _)), _) if reason == DeadReason::UnknownSchema => {
                format!("there is no schema {id}; add it as `format: {{ {name}: {{ schemas: {{ {id}: SCHEMA }} }} }}`")
            }
            (Some((id, framed)), None) => self.explain_message(id, framed).unwrap_or_else(|| {
                format!("the payload is not valid {name} for schema {id}; check `format` and the producer")
            }),
            (None, _) if payload.starts_with(b"\xc3\x01") => {
                "the payload has Avro's single-object encoding, which is not supported; make the producer write a schema id or plain Avro".to_owned()
            }
            (None, _) if payload.starts_with(b"Obj\x01") => {
                "the payload is an Avro file; make the producer write each value as one record".to_owned()
            }
            (None, None) => {
                format!("the record has no schema id; plain {name} needs `format: {{ {name}: {{ schema: SCHEMA }} }}`")
            }
            (Some((id, _)), Some(_)) => format!(
                "the payload does not match `schema`; if it begins with a schema id, write `schemas: {{ {id}: SCHEMA }}`"
            ),
            (None, Some(_)) => "the payload does not match `schema`, which must be the schema of its producer".to_owned(),
        }
    }

    /// Returns an explanation if the record could be either of two Protobuf message types.
    fn explain_message(&self, id: SchemaId, mut framed: FramedBytes<'_>) -> Option<String> {
        let bound = self.find(id)?;
        let ParsedSchema::Protobuf(schema) = &*bound.schema else { return None };
        let MessageChoice::Ambiguous(one, other) = framed.message(schema, bound.declared_message, None)? else {
            return None;
        };
        let [one, other] = [one, other].map(|message| &schema.messages[message].full_name);
        Some(format!(
            "the payload is {one} or {other} of schema {id}, depending on its serializer; write the right one as `format: {{ protobuf: {{ message: NAME }} }}`"
        ))
    }
}
