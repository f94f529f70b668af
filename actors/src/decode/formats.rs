//! Decodes payloads of the formats other than JSON: `avro`, `protobuf`, `csv` and text.
//!
//! A payload is first validated as a whole, so the declared fields never decide whether a record is decodable. Then
//! `selection` extracts those fields. `framing` finds the schema id of a record, and `by_schema` its schema.
//!
//! A *slot* is the index of a field in a record's list of extracted values. A source's `reading` setting selects strict
//! (version 1) or lenient (version 2) conversions.

mod avro;
mod binary;
mod by_schema;
mod csv;
mod framing;
mod protobuf;
mod selection;

use featuregrid_protocol::plan::{
    CsvFormat, FieldKind, FieldSlot, ReadingVersion, RecordFormat, RecordPart, SourcePlan,
};

pub(super) use self::binary::decimal;
use self::by_schema::SchemaDecoder;

use self::csv::CsvValue;
use self::selection::PathTree;
use super::field::{excerpt, one_line};
use super::{DeadReason, DecodedField, RawRecord, RecordHeaders};

#[derive(Debug)]
pub(super) enum FormatDecoder {
    Textual(Box<TextDecoder>),
    Binary(Box<SchemaDecoder>),
}

impl FormatDecoder {
    /// Returns `None` if the source's format is JSON.
    pub(super) fn new(source: &SourcePlan) -> Option<Self> {
        // The paths of the fields to extract, merged into a tree that leads to their slots.
        let tree = || {
            let slots = source
                .extracted_fields()
                .enumerate()
                .filter(|(_, field)| matches!(field.from, RecordPart::Payload | RecordPart::Schema));
            // With lenient reading, a path may continue inside a string that holds JSON.
            let follows_json = source.reading == ReadingVersion::Two;
            PathTree::new(slots, source.explode.as_deref(), follows_json)
        };
        Some(match &source.format {
            RecordFormat::Json => return None,
            RecordFormat::Text => Self::Textual(Box::new(TextDecoder::new(source, tree(), None))),
            RecordFormat::Csv(csv) => Self::Textual(Box::new(TextDecoder::new(source, tree(), Some(csv.clone())))),
            RecordFormat::Binary(format) => Self::Binary(Box::new(SchemaDecoder::new(source, format, tree()))),
        })
    }

    /// Fills the payload's slots in `fields`, which has one missing field for each slot, and returns an empty list.
    ///
    /// A source with `explode` splits a record into rows. The values are then appended to `fields` instead, and the
    /// result locates them: with `n` slots, a value is at `fields[result[row * n + slot]]`.
    pub(super) fn decode<'a>(
        &self,
        payload: &'a [u8],
        headers: RecordHeaders<'a>,
        fields: &mut Vec<DecodedField<'a>>,
    ) -> Result<Vec<usize>, DeadReason> {
        match self {
            Self::Textual(decoder) => decoder.decode(payload, fields).ok_or(DeadReason::Undecodable),
            Self::Binary(decoder) => decoder.decode(payload, headers, fields),
        }
    }

    /// Why a record is undecodable or has an unknown schema, and what helps.
    pub(super) fn explain(&self, record: &RawRecord<'_>, reason: DeadReason) -> String {
        let csv = match self {
            Self::Binary(decoder) => return decoder.explain(record, reason),
            Self::Textual(decoder) => &decoder.csv,
        };
        let Some(csv) = csv else { return "the payload is not UTF-8".to_owned() };

        let payload = record.payload.unwrap_or_default();
        // If the payload is valid with quoting switched off, its quotes are the cause.
        let advice = match CsvValue::validate(payload, &CsvFormat { has_quotes: false, ..csv.clone() }) {
            Some(_) => "if its quotes are ordinary characters, write `quote: none`".to_owned(),
            None => format!("check `columns`, and `delimiter` ({:?})", csv.delimiter),
        };
        let shown = one_line(&excerpt(payload));
        format!("the payload `{shown}` is not one CSV row of {} columns; {advice}", csv.columns.len())
    }
}

#[derive(Debug)]
pub(super) struct TextDecoder {
    tree: PathTree,
    /// The CSV format, or `None` for plain text, where the whole payload is a single column.
    csv: Option<CsvFormat>,
    /// The slots whose text may need conversion to the declared type. CSV cells are untyped, but `reading: 1` accepts
    /// neither milliseconds nor booleans as text.
    retyped: Vec<(FieldSlot, FieldKind)>,
}

impl TextDecoder {
    fn new(source: &SourcePlan, mut tree: PathTree, csv: Option<CsvFormat>) -> Self {
        // Resolve the declared paths against the column names.
        tree.bind(csv.as_ref().map_or(&[RecordFormat::TEXT_PATH.to_owned()], |csv| csv.columns.as_slice()));

        let mut retyped = Vec::new();
        if source.reading == ReadingVersion::One {
            // The slot after the declared fields is the event timestamp.
            let kinds = source.fields.iter().map(|field| field.kind).chain([Some(FieldKind::Timestamp)]);
            retyped.extend(kinds.enumerate().filter_map(|(slot, kind)| Some((slot, kind?))));
        }
        Self { tree, csv, retyped }
    }

    fn decode<'a>(&self, payload: &'a [u8], fields: &mut Vec<DecodedField<'a>>) -> Option<Vec<usize>> {
        let row = match &self.csv {
            Some(csv) => CsvValue::validate(payload, csv)?,
            None => CsvValue::Row(vec![CsvValue::Cell(DecodedField::Text(str::from_utf8(payload).ok()?.into()))]),
        };
        let exploded_indexes = self.tree.extract(&row, fields);

        for (slot, kind) in &self.retyped {
            let DecodedField::Text(text) = &fields[*slot] else { continue };
            fields[*slot] = match kind {
                FieldKind::Bool if let Ok(truth) = text.parse::<bool>() => DecodedField::Bool(truth),
                FieldKind::Timestamp if text.parse::<i64>().is_ok() => DecodedField::Number(text.clone()),
                _ => continue,
            };
        }
        Some(exploded_indexes)
    }
}

#[cfg(test)]
mod tests;
