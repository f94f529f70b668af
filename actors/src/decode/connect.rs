//! The decimals of Kafka Connect's JSON with `schemas.enable=true`. Each record states their scale in its `schema`, and
//! that scale changes when a column is widened.

use std::sync::{Mutex, PoisonError};

use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::plan::{FieldEncoding, FieldPlan, FieldSlot, PathStep, RecordPart, SourcePlan};
use serde_json::Value;

use super::encoding::bytes_of;
use super::field::DecodedField;
use super::formats::decimal;
use super::json::JsonDecoder;

/// The fields of a payload or key that may be such decimals.
#[derive(Debug)]
pub(super) struct ConnectDecimals {
    /// With their paths inside `payload`.
    slots: Vec<(FieldSlot, Vec<PathStep>)>,
    schema: JsonDecoder,
    /// The last schema, and the scale of each slot in it. Consecutive records nearly always have the same one.
    last: Mutex<(String, Vec<Option<i32>>)>,
}

impl ConnectDecimals {
    /// `None` if the part has no such field.
    pub(super) fn new(source: &SourcePlan, part: RecordPart) -> Option<Self> {
        let inside = |field: &FieldPlan| {
            let is_encoded = field.rules.encoding == Some(FieldEncoding::Base64) && field.scale().is_some();
            let (first, rest) = field.path.split_first()?;
            (field.from == part && is_encoded && first.name() == Some("payload")).then(|| rest.to_vec())
        };
        let slots: Vec<_> =
            source.extracted_fields().enumerate().filter_map(|(slot, it)| Some((slot, inside(it)?))).collect();
        let schema = JsonDecoder::new([Some(&[PathStep::Name("schema".to_owned())][..])], source.reading);
        (source.level >= FormatLevel::THREE && !slots.is_empty()).then(|| Self {
            slots,
            schema,
            last: Mutex::default(),
        })
    }

    /// Visits each slot that the schema of `json` describes as a decimal, with its scale.
    pub(super) fn for_each(&self, json: &[u8], mut visit: impl FnMut(FieldSlot, i32)) {
        let mut found = Vec::new();
        let (true, Some(DecodedField::Composite(text))) = (self.schema.decode(json, &mut found), found.first()) else {
            return;
        };
        let (last, scales) = &mut *self.last.lock().unwrap_or_else(PoisonError::into_inner);
        if last != text {
            let schema: Value = serde_json::from_str(text).unwrap_or_default();
            *scales = self.slots.iter().map(|(_, path)| scale(&schema, path)).collect();
            *last = text.to_string();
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

fn scale(schema: &Value, path: &[PathStep]) -> Option<i32> {
    match (schema["type"].as_str()?, path) {
        ("array", [PathStep::Index(_), rest @ ..]) | ("array", rest) => scale(&schema["items"], rest),
        ("map", [_, rest @ ..]) => scale(&schema["values"], rest),
        ("struct", [PathStep::Name(name), rest @ ..]) => {
            scale(schema["fields"].as_array()?.iter().find(|field| field["field"] == name.as_str())?, rest)
        }
        (_, []) if schema["name"] == "org.apache.kafka.connect.data.Decimal" => {
            let scale = &schema["parameters"]["scale"];
            scale.as_str().map_or_else(|| scale.as_i64()?.try_into().ok(), |text| text.parse().ok())
        }
        _ => None,
    }
}
