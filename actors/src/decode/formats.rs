//! Decodes payloads of the formats other than JSON: `avro`, `protobuf`, `csv` and text.
//!
//! A payload is first validated as a whole, so the declared fields never decide whether a record is decodable. Then
//! `selection` extracts those fields. `framing` finds the schema id of a record, and `by_schema` its schema.

mod avro;
mod binary;
mod by_schema;
mod csv;
mod framing;
mod protobuf;
mod selection;

use featuregrid_protocol::plan::{FieldKind, FieldSlot, ReadingVersion, RecordFormat, RecordPart, SourcePlan};

use self::by_schema::SchemaDecoder;
pub(super) use self::by_schema::explain_binary;
use self::csv::CsvValue;
use self::selection::PathTree;
use super::{DeadReason, DecodedField, RecordHeaders};

#[derive(Debug)]
pub(super) enum FormatDecoder {
    Textual(TextDecoder),
    Binary(Box<SchemaDecoder>),
}

impl FormatDecoder {
    /// `None` for JSON.
    pub(super) fn new(source: &SourcePlan) -> Option<Self> {
        let tree = || {
            let slots = source.slots().enumerate().filter(|(_, field)| field.from == RecordPart::Payload);
            let paths = slots.map(|(slot, field)| (slot, field.path.as_slice()));
            PathTree::new(paths, source.explode.as_deref(), source.reading == ReadingVersion::Two)
        };
        Some(match &source.format {
            RecordFormat::Json => return None,
            RecordFormat::Text => {
                Self::Textual(TextDecoder::new(source, tree(), &[RecordFormat::TEXT_PATH.to_owned()], None))
            }
            RecordFormat::Csv { columns, delimiter } => {
                Self::Textual(TextDecoder::new(source, tree(), columns, Some(char::from(*delimiter))))
            }
            RecordFormat::Binary(format) => Self::Binary(Box::new(SchemaDecoder::new(source, format, tree()))),
        })
    }

    /// Fills the payload's slots in `fields`, which has one missing field for each slot. See
    /// [`PathTree::extract`] for the result.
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
}

#[derive(Debug)]
pub(super) struct TextDecoder {
    tree: PathTree,
    columns: usize,
    /// Without one, the payload is a single column.
    delimiter: Option<char>,
    /// Cells have no types, but reading 1 accepts neither milliseconds nor booleans as text.
    retyped: Vec<(FieldSlot, FieldKind)>,
}

impl TextDecoder {
    fn new(source: &SourcePlan, mut tree: PathTree, columns: &[String], delimiter: Option<char>) -> Self {
        tree.bind(columns);
        let kinds = source.fields.iter().map(|field| field.kind).chain([Some(FieldKind::Timestamp)]);
        let kinds = kinds.enumerate().filter_map(|(slot, kind)| Some((slot, kind?)));
        let retyped = kinds.filter(|_| source.reading == ReadingVersion::One).collect();
        Self { tree, columns: columns.len(), delimiter, retyped }
    }

    fn decode<'a>(&self, payload: &'a [u8], fields: &mut Vec<DecodedField<'a>>) -> Option<Vec<usize>> {
        let row = match self.delimiter {
            Some(delimiter) => CsvValue::validate(payload, delimiter, self.columns)?,
            None => CsvValue::Row(vec![CsvValue::Cell(DecodedField::Text(str::from_utf8(payload).ok()?.into()))]),
        };
        let cells = self.tree.extract(&row, fields);
        for (slot, kind) in &self.retyped {
            let DecodedField::Text(text) = &fields[*slot] else { continue };
            fields[*slot] = match (kind, text.parse()) {
                (FieldKind::Bool, Ok(truth)) => DecodedField::Bool(truth),
                (FieldKind::Timestamp, _) if text.parse::<i64>().is_ok() => DecodedField::Number(text.clone()),
                _ => continue,
            };
        }
        Some(cells)
    }
}

#[cfg(test)]
mod tests;
