//! Decodes the base64 decimals in Kafka Connect's JSON with `schemas.enable=true`. The scale is read from the `schema`
//! of each record, because it changes when a column is widened.
//!
//! A *slot* is the index of a field in a record's list of extracted values. New decoding rules apply only from a given
//! *format level* (a cluster-wide version), so that all nodes agree during an upgrade.

use std::sync::{Mutex, PoisonError};

use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::plan::{FieldEncoding, FieldPlan, FieldSlot, PathStep, RecordPart, SourcePlan};
use serde_json::Value;

use super::encoding::bytes_of;
use super::field::DecodedField;
use super::formats::decimal;
use super::json::JsonDecoder;

/// The fields of a payload or key that may be Kafka Connect decimals.
#[derive(Debug)]
pub(super) struct ConnectDecimals {
    /// The slot of each such field, and its path inside the `payload` member.
    slots: Vec<(FieldSlot, Vec<PathStep>)>,
    /// Extracts the `schema` member of a record.
    schema: JsonDecoder,
    /// The last schema, and the scale of each slot in it. Consecutive records nearly always have the same one.
    last: Mutex<(String, Vec<Option<i32>>)>,
}

impl ConnectDecimals {
    /// Returns `None` if no field in this part of the record can be a decimal, or below format level 3.
    pub(super) fn new(source: &SourcePlan, part: RecordPart) -> Option<Self> {
        let path_in_payload = |field: &FieldPlan| {
            let is_encoded = field.rules.encoding == Some(FieldEncoding::Base64) && field.scale().is_some();
            let (first, rest) = field.path.split_first()?;
            (field.from == part && is_encoded && first.name() == Some("payload")).then(|| rest.to_vec())
        };
        let slots: Vec<_> = source
            .extracted_fields()
            .enumerate()
            .filter_map(|(slot, field)| Some((slot, path_in_payload(field)?)))
            .collect();

        let schema = JsonDecoder::new([Some(&[PathStep::Name("schema".to_owned())][..])], source.reading);
        (source.level >= FormatLevel::CONNECT_SCHEMAS && !slots.is_empty()).then(|| Self {
            slots,
            schema,
            last: Mutex::default(),
        })
    }

    /// Visits each slot that the schema of `json` describes as a decimal, with its scale.
    pub(super) fn for_each(&self, json: &[u8], mut visit: impl FnMut(FieldSlot, i32)) {
        let mut found = Vec::new();
        if !self.schema.decode(json, &mut found) {
            return;
        }
        let Some(DecodedField::Composite(text)) = found.first() else {
            return;
        };

        let (last_schema, scales) = &mut *self.last.lock().unwrap_or_else(PoisonError::into_inner);
        if last_schema != text {
            let schema: Value = serde_json::from_str(text).unwrap_or_default();
            *scales = self.slots.iter().map(|(_, path)| scale(&schema, path)).collect();
            *last_schema = text.to_string();
        }

        for ((slot, _), scale) in self.slots.iter().zip(scales) {
            if let Some(scale) = scale {
                visit(*slot, *scale);
            }
        }
    }
}

/// Turns the base64 text of an unscaled number into the number. Anything else is left to the field's `encoding`.
pub(super) fn apply_scale(value: &mut DecodedField<'_>, scale: i32) {
    let DecodedField::Text(text) = &*value else { return };
    if let Some(unscaled) = bytes_of(text, FieldEncoding::Base64).filter(|bytes| !bytes.is_empty()) {
        *value = decimal(&unscaled, scale.into()).into_owned();
    }
}

/// Follows `path` through a Connect schema, and returns the scale if the path ends at a decimal.
fn scale(schema: &Value, path: &[PathStep]) -> Option<i32> {
    match (schema["type"].as_str()?, path) {
        // Without an index, the path refers to the items of the array.
        ("array", [PathStep::Index(_), rest @ ..]) | ("array", rest) => scale(&schema["items"], rest),
        ("map", [_, rest @ ..]) => scale(&schema["values"], rest),
        ("struct", [PathStep::Name(name), rest @ ..]) => {
            scale(schema["fields"].as_array()?.iter().find(|field| field["field"] == name.as_str())?, rest)
        }
        (_, []) if schema["name"] == "org.apache.kafka.connect.data.Decimal" => {
            let scale = &schema["parameters"]["scale"];
            match scale.as_str() {
                Some(text) => text.parse().ok(),
                None => scale.as_i64()?.try_into().ok(),
            }
        }
        _ => None,
    }
}
