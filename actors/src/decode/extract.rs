//! Extracts the declared fields of a source from a record: first from the payload, then from the key, headers and
//! position. Each field has a *slot*, which is its index in the list of extracted values.

use featuregrid_protocol::ids::PartitionId;
use featuregrid_protocol::plan::{
    FieldKind, FieldPlan, FieldSlot, PathStep, ReadingVersion, RecordPart, SourcePlan, TimeUnit,
};
use featuregrid_protocol::time::Timestamp;

use super::carried::CarriedFields;
use super::connect::{ConnectDecimals, apply_scale};
use super::encoding::decode_encoded;
use super::explode::{ExplodedRows, JsonExploder};
use super::field::DecodedField;
use super::formats::FormatDecoder;
use super::headers::RecordHeaders;
use super::json::JsonDecoder;
use super::placeholder::PlaceholderFinder;
use super::record::{DeadReason, RawRecord};

#[derive(Debug)]
pub struct FieldExtractor {
    payload: JsonDecoder,
    exploder: Option<JsonExploder>,
    /// Replaces `payload` and `exploder` if the payloads are not JSON.
    pub(super) format: Option<FormatDecoder>,
    /// The number of slots.
    pub(super) slots: usize,
    /// The slots that are not in the payload.
    outside: Vec<(FieldSlot, OutsideValue)>,
    /// The slots that `rewrite` converts: fields with an `encoding`, and numbers or times that may be used as text.
    rewritten: Vec<(FieldSlot, FieldPlan)>,
    /// The slots of the fields that declare `nulls`, a list of values to read as null.
    with_nulls: Vec<(FieldSlot, FieldPlan)>,
    /// The fields of the payload and of the key that may be Kafka Connect's base64 decimals. The scale of such a
    /// decimal is in the schema that each JSON record carries.
    payload_decimals: Option<Box<ConnectDecimals>>,
    key_decimals: Option<Box<ConnectDecimals>>,
    /// Set if the records of a topic replace rows.
    pub(super) unchanged: Option<Box<UnchangedColumns>>,
}

/// Finds the fields that an update has left out, and reads their previous values.
#[derive(Debug)]
pub(super) struct UnchangedColumns {
    pub(super) finder: PlaceholderFinder,
    pub(super) fields: CarriedFields,
}

/// The location of a value outside the payload. A decoder is present if the path continues inside the key or header.
#[derive(Debug)]
enum OutsideValue {
    Key(Option<JsonDecoder>),
    Header(String, Option<JsonDecoder>),
    Timestamp,
    Partition(u32),
    Offset,
}

impl FieldExtractor {
    #[must_use]
    pub fn new(source: &SourcePlan, partition: PartitionId) -> Self {
        let paths =
            source.extracted_fields().map(|field| (field.from == RecordPart::Payload).then_some(field.path.as_slice()));
        let slots = || source.extracted_fields().enumerate();
        let outside = slots().filter_map(|(slot, field)| Some((slot, OutsideValue::of(field, partition)?)));
        let rewritten = slots().filter(|(_, field)| {
            let may_be_text = matches!(field.kind, None | Some(FieldKind::Text));
            // With the lenient `reading: 2`, a number or time may be used as text, so it is printed in advance.
            field.rules.encoding.is_some() || (may_be_text && source.reading == ReadingVersion::Two)
        });
        let with_nulls = slots().filter(|(_, field)| !field.rules.nulls.is_empty());

        Self {
            payload: JsonDecoder::new(paths, source.reading),
            exploder: JsonExploder::new(source),
            format: FormatDecoder::new(source),
            slots: slots().count(),
            outside: outside.collect(),
            rewritten: rewritten.map(|(slot, field)| (slot, field.clone())).collect(),
            with_nulls: with_nulls.map(|(slot, field)| (slot, field.clone())).collect(),
            payload_decimals: ConnectDecimals::new(source, RecordPart::Payload).map(Box::new),
            key_decimals: ConnectDecimals::new(source, RecordPart::Key).map(Box::new),
            unchanged: source.has_row_topic().then(|| {
                Box::new(UnchangedColumns {
                    finder: PlaceholderFinder::new(source),
                    fields: CarriedFields::new(source),
                })
            }),
        }
    }

    /// Resets `fields` to one entry per slot, and fills the slots that come from the payload.
    #[inline]
    pub fn payload<'a>(&self, record: &RawRecord<'a>, fields: &mut Vec<DecodedField<'a>>) -> Result<(), DeadReason> {
        self.parse_payload(record, fields)?;
        if let Some(unchanged) = &self.unchanged
            && let Some(entries) = record.headers.last(RecordHeaders::CARRIED)
        {
            unchanged.fields.apply(entries, &unchanged.finder.unavailable_slots(record), fields);
        }
        Ok(())
    }

    #[inline]
    fn parse_payload<'a>(&self, record: &RawRecord<'a>, fields: &mut Vec<DecodedField<'a>>) -> Result<(), DeadReason> {
        let payload = record.payload.unwrap_or_default();
        let Some(format) = &self.format else {
            if !self.payload.decode(payload, fields) {
                return Err(DeadReason::Undecodable);
            }
            if let Some(decimals) = &self.payload_decimals {
                decimals.for_each(payload, |slot, scale| apply_scale(&mut fields[slot], scale));
            }
            return Ok(());
        };

        fields.clear();
        fields.resize(self.slots, DecodedField::Missing);
        // The result describes the rows of `explode`, which only `rows` needs.
        format.decode(payload, record.headers, fields).map(drop)
    }

    pub(super) fn explodes(&self) -> bool {
        self.exploder.is_some()
    }

    /// Like [`Self::payload`], for a source with `explode`, which yields one row per list element.
    pub(super) fn rows<'a>(&self, record: &RawRecord<'a>) -> Result<ExplodedRows<'a>, DeadReason> {
        let payload = record.payload.unwrap_or_default();
        let Some(format) = &self.format else {
            let mut rows = self.exploder.as_ref().and_then(|json| json.rows(payload)).ok_or(DeadReason::Undecodable)?;
            if let Some(decimals) = &self.payload_decimals {
                decimals.for_each(payload, |slot, scale| rows.update(slot, |value| apply_scale(value, scale)));
            }
            return Ok(rows);
        };

        let mut values = vec![DecodedField::Missing; self.slots];
        // For each row and slot, `cells` has an index into `values`.
        let cells = format.decode(payload, record.headers, &mut values)?;
        Ok(ExplodedRows::new(values, cells, self.slots))
    }

    /// Fills the slots of one event that come from outside the payload, and decodes encoded values.
    #[inline]
    pub fn complete<'a>(&self, record: &RawRecord<'a>, fields: &mut [DecodedField<'a>]) {
        for (slot, value) in &self.outside {
            fields[*slot] = value.read(record);
        }
        // An Avro or Protobuf key with a schema id overrides what was just read from the key.
        if let Some(FormatDecoder::Binary(decoder)) = &self.format {
            decoder.read_key(record, fields);
        }

        if self.rewrites() {
            // A Connect decimal has the `encoding` base64, so `rewrites` is true whenever `key_decimals` is set.
            if let Some(decimals) = &self.key_decimals
                && let Some(key) = record.key
            {
                decimals.for_each(key, |slot, scale| apply_scale(&mut fields[slot], scale));
            }
            self.rewrite(fields);
        }
    }

    pub(super) fn reads_offset(&self) -> bool {
        self.outside.iter().any(|(_, value)| matches!(value, OutsideValue::Offset))
    }

    fn rewrites(&self) -> bool {
        !self.rewritten.is_empty() || !self.with_nulls.is_empty()
    }

    /// Whether [`Self::rewrite`] may change one of these values.
    #[inline]
    pub(super) fn may_rewrite(&self, fields: &[DecodedField<'_>]) -> bool {
        let is_text = |slot: usize| matches!(fields.get(slot), Some(DecodedField::Text(_)));
        !self.with_nulls.is_empty()
            || self.rewritten.iter().any(|(slot, field)| field.rules.encoding.is_some() || !is_text(*slot))
    }

    /// Applies `nulls`, decodes encoded values, and prints typed values that may be used as text.
    pub(super) fn rewrite(&self, fields: &mut [DecodedField<'_>]) {
        for (slot, field) in &self.with_nulls {
            if fields.get(*slot).is_some_and(|value| value.is_listed_as_null(field)) {
                fields[*slot] = DecodedField::Null;
            }
        }

        for (slot, field) in &self.rewritten {
            let Some(value) = fields.get_mut(*slot) else { break };
            let printed = || value.text().map(|text| text.into_owned().into());
            let new = if field.rules.encoding.is_some() {
                decode_encoded(value, field)
            } else {
                // `Number` holds the digits of a number as text.
                match &*value {
                    DecodedField::Float(number) if number.is_finite() => printed().map(DecodedField::Number),
                    DecodedField::Int(_) | DecodedField::Decimal { .. } => printed().map(DecodedField::Number),
                    DecodedField::Time { .. } => printed().map(DecodedField::Text),
                    _ => None,
                }
            };
            if let Some(new) = new {
                *value = new;
            }
        }
    }
}

impl OutsideValue {
    fn of(field: &FieldPlan, partition: PartitionId) -> Option<Self> {
        let decoder_for =
            |path: &[PathStep]| (!path.is_empty()).then(|| JsonDecoder::new([Some(path)], field.rules.reading));
        Some(match (field.from, field.path.first().and_then(PathStep::name)) {
            (RecordPart::Payload | RecordPart::Schema | RecordPart::Lookups, _) => return None,
            (RecordPart::Key, _) => Self::Key(decoder_for(&field.path)),
            (RecordPart::Headers, name) => Self::Header(name?.to_owned(), decoder_for(&field.path[1..])),
            (RecordPart::Record, Some("partition")) => Self::Partition(partition.number()),
            (RecordPart::Record, Some("offset")) => Self::Offset,
            (RecordPart::Record, _) => Self::Timestamp,
        })
    }

    fn read<'a>(&self, record: &RawRecord<'a>) -> DecodedField<'a> {
        match self {
            Self::Key(decoder) => read_key_or_header(record.key, decoder.as_ref()),
            Self::Header(name, decoder) => read_key_or_header(record.headers.last(name), decoder.as_ref()),
            Self::Partition(number) => DecodedField::Int((*number).into()),
            Self::Offset => DecodedField::Int(record.offset as i64),
            Self::Timestamp => match replayed_timestamp(record).unwrap_or(record.log_timestamp) {
                // `Timestamp::MAX` marks a record without a timestamp.
                Timestamp::MAX => DecodedField::Missing,
                Timestamp(count) => DecodedField::Time { count, unit: TimeUnit::Micros },
            },
        }
    }
}

fn read_key_or_header<'a>(bytes: Option<&'a [u8]>, decoder: Option<&JsonDecoder>) -> DecodedField<'a> {
    let Some(bytes) = bytes else { return DecodedField::Missing };
    let Some(decoder) = decoder else { return DecodedField::of_bytes(bytes) };
    let mut fields = Vec::new();
    if decoder.decode(bytes, &mut fields) { fields.pop().unwrap_or_default() } else { DecodedField::invalid(bytes) }
}

/// The original log timestamp of a replayed dead letter. Replays have `admit` set.
fn replayed_timestamp(record: &RawRecord<'_>) -> Option<Timestamp> {
    if record.admit { record.headers.first_timestamp() } else { None }
}
