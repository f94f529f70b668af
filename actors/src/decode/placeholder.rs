//! Recognizes Debezium's *placeholder*. PostgreSQL stores large values apart from their row (TOAST), and leaves an
//! unchanged one out of an update. Debezium then sends a fixed text, converted to the type of the column.
//!
//! A field is *unavailable* if the placeholder is at its path, or anywhere along that path.

use std::sync::LazyLock;

use featuregrid_protocol::expression::ValueType;
use featuregrid_protocol::plan::{FieldKind, FieldPlan, FieldSlot, ListType, PathStep, RecordPart, SourcePlan};
use memchr::memmem::Finder;
use serde_json::Value;

use super::field::DecodedField;
use super::formats::FormatDecoder;
use super::json::JsonDecoder;
use super::record::RawRecord;

pub(super) const UNAVAILABLE: &str = "__debezium_unavailable_value";

/// The invalid value of an *uncarried* field: one that is unavailable, and has no previous value. Unlike the
/// placeholder itself, it occurs only in records that a loader has completed, so older records decode as they always
/// did.
pub(super) const UNCARRIED: &str = "__debezium_unavailable_value, without a previous value";

/// The placeholder as text: plain, as the bytes of a `bytea` in base64 and in hexadecimal digits, and as a UUID.
const TEXTS: [&str; 4] = [
    UNAVAILABLE,
    "X19kZWJleml1bV91bmF2YWlsYWJsZV92YWx1ZQ==",
    "5f5f646562657a69756d5f756e617661696c61626c655f76616c7565",
    "b68a35a7-17ad-35b3-af2a-ae46edb4545a",
];

/// An array of numbers gets the bytes of the text: 95, 95, 100 and so on. These are parts of such an array as Avro's
/// integers, as floats and as doubles. Protobuf's integers equal the text itself.
const BINARY_NUMBERS: [&[u8]; 3] =
    [b"\xbe\x01\xbe\x01\xc8\x01\xca\x01", b"\xbe\x42\0\0\xbe\x42\0\0\xc8\x42", b"\xc0\x57\x40\0\0\0\0\0\xc0\x57\x40"];

/// An upper bound on the size of the placeholder as a JSON list or map, even with indentation.
const JSON_BYTES_MAX: usize = 2048;

/// Whether any column of a payload may hold the placeholder, including the columns that no field reads.
pub(super) fn may_have_placeholder(payload: &[u8]) -> bool {
    (0..payload.len()).any(|at| match &payload[at..] {
        rest @ ([b'_', b'_', ..] | [b'X', b'1', ..] | [b'5', b'f', ..] | [b'b', b'6', ..]) => {
            TEXTS.iter().any(|text| rest.starts_with(text.as_bytes()))
        }
        rest @ [0xbe | 0xc0, ..] => BINARY_NUMBERS.iter().any(|numbers| rest.starts_with(numbers)),
        [b'[', rest @ ..] => matches!(rest.trim_ascii_start(), [b'9', b'5', b',' | b'.', ..] | [b'"', b'9', b'5', ..]),
        _ => false,
    })
}

/// Whether `record` is an event that contains the placeholder's text in any column. Only rows have a previous version
/// that can supply the value. This runs for every event, so it does not look for the rarer forms.
#[inline]
#[must_use]
pub fn is_event_with_placeholder(source: &SourcePlan, record: &RawRecord<'_>) -> bool {
    static FINDER: LazyLock<Finder<'static>> = LazyLock::new(|| Finder::new(UNAVAILABLE));
    reads_events(source) && record.payload.is_some_and(|payload| FINDER.find(payload).is_some())
}

/// Like [`is_event_with_placeholder`], for the `fields` of an event that was read from columns.
#[inline]
pub(crate) fn has_placeholder_column(source: &SourcePlan, fields: &[DecodedField<'_>]) -> bool {
    reads_events(source) && fields.iter().any(|field| matches!(field, DecodedField::Text(text) if text == UNAVAILABLE))
}

fn reads_events(source: &SourcePlan) -> bool {
    !source.has_table_log() && !source.is_derived()
}

/// The warning for a record that [`is_event_with_placeholder`].
pub const PLACEHOLDER_IN_EVENT: &str = "Debezium has replaced an unchanged large value with `__debezium_unavailable_value`, and a field that reads this column gets that text or null; set REPLICA IDENTITY FULL on the database table, or read the topic as a table or with `row_key`";

/// Whether `value` is the placeholder in any of its forms.
#[must_use]
pub fn is_placeholder(value: &DecodedField<'_>) -> bool {
    match value {
        DecodedField::Bytes(bytes) => *bytes == UNAVAILABLE.as_bytes(),
        DecodedField::Text(text) | DecodedField::Composite(text) => TEXTS.contains(&&**text) || is_collection(text),
        _ => false,
    }
}

impl DecodedField<'_> {
    /// Whether Debezium has left this value out, and the row's previous version could not supply it. Results that
    /// depend on such a value are flagged, whatever the field's `on_error` is.
    #[inline]
    pub(super) fn is_uncarried(&self) -> bool {
        matches!(self, Self::Invalid(text) if text == UNCARRIED)
    }
}

/// Whether `json` is the placeholder of an array or an `hstore`.
fn is_collection(json: &str) -> bool {
    if !json.starts_with(['[', '{']) || json.len() > JSON_BYTES_MAX || !may_have_placeholder(json.as_bytes()) {
        return false;
    }
    let number = |item: &Value| item.as_f64().or_else(|| item.as_str()?.parse().ok());
    match serde_json::from_str(json) {
        Ok(Value::Array(items)) => match &items[..] {
            [Value::String(only)] => TEXTS.contains(&only.as_str()),
            _ => items.iter().map(number).eq(UNAVAILABLE.bytes().map(|byte| Some(f64::from(byte)))),
        },
        Ok(Value::Object(members)) => members.contains_key(UNAVAILABLE),
        _ => false,
    }
}

/// Finds the unavailable fields of a payload, by extracting the value at each step of their paths.
#[derive(Debug)]
pub(super) struct PlaceholderFinder {
    /// The source, with a *probe* field for each of these steps.
    probes: SourcePlan,
    /// For each field of the payload, its slot and the slots of its probes.
    fields: Vec<(FieldSlot, Vec<FieldSlot>)>,
    json: JsonDecoder,
    /// Replaces `json` if the payloads have another format.
    pub(super) format: Option<FormatDecoder>,
}

impl PlaceholderFinder {
    pub(super) fn new(source: &SourcePlan) -> Self {
        let mut paths: Vec<Vec<PathStep>> = Vec::new();
        let mut fields = Vec::new();
        for (slot, field) in
            source.extracted_fields().enumerate().filter(|(_, field)| field.from == RecordPart::Payload)
        {
            let mut probes = Vec::new();
            for path in probe_paths(source, &field.path) {
                let at = paths.iter().position(|known| *known == path).unwrap_or(paths.len());
                if at == paths.len() {
                    paths.push(path);
                }
                probes.push(at);
            }
            fields.push((slot, probes));
        }

        let json = JsonDecoder::new(paths.iter().map(|path| Some(&path[..])), source.reading);
        // Binary formats extract the items of an array only for a field that is declared as a list.
        let kind = Some(FieldKind::List(ListType::native(ValueType::Text, u16::MAX)));
        let probes: Vec<_> = paths.into_iter().map(|path| FieldPlan { path, kind, ..FieldPlan::default() }).collect();
        let probes = SourcePlan { fields: probes.into(), ..source.clone() };
        Self { format: FormatDecoder::new(&probes), probes, fields, json }
    }

    /// See [`super::SchemaLoader::set_json_payloads`].
    pub(super) fn set_json_payloads(&mut self, is_json: bool) {
        self.format = if is_json { None } else { self.format.take().or_else(|| FormatDecoder::new(&self.probes)) };
    }

    pub(super) fn unavailable_slots(&self, record: &RawRecord<'_>) -> Vec<FieldSlot> {
        let payload = record.payload.unwrap_or_default();
        let mut values = vec![DecodedField::Missing; self.probes.extracted_fields().count()];
        let is_valid = match &self.format {
            Some(format) => format.decode(payload, record.headers, &mut values).is_ok(),
            None => self.json.decode(payload, &mut values),
        };
        if !is_valid {
            return Vec::new();
        }

        let found: Vec<bool> = values.iter().map(is_placeholder).collect();
        let unavailable = self.fields.iter().filter(|(_, probes)| probes.iter().any(|probe| found[*probe]));
        unavailable.map(|(slot, _)| *slot).collect()
    }
}

/// The paths at which a placeholder makes the field at `path` unavailable.
fn probe_paths(source: &SourcePlan, path: &[PathStep]) -> Vec<Vec<PathStep>> {
    let mut paths = Vec::new();
    for length in 1..=path.len() {
        paths.push(path[..length].to_vec());
        // The map of a binary format can be read only by key. In an `hstore`, the placeholder is both key and value.
        if source.format.is_binary() {
            paths.push([&path[..length], &[PathStep::Name(UNAVAILABLE.to_owned())]].concat());
        }
    }
    paths
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn each_form_is_recognized_as_a_value_and_in_a_payload() {
        let floats: Vec<f64> = UNAVAILABLE.bytes().map(f64::from).collect();
        let collections = [json!(UNAVAILABLE.as_bytes()), json!(floats), json!({ UNAVAILABLE: UNAVAILABLE })];
        for form in collections.into_iter().chain(TEXTS.map(|text| json!([text]))) {
            for text in [format!("{form}"), format!("{form:#}")] {
                assert!(may_have_placeholder(text.as_bytes()), "{text}");
                assert!(is_placeholder(&DecodedField::Composite(text.into())), "{form}");
            }
        }
        assert!(may_have_placeholder(&Vec::from_iter(floats.iter().flat_map(|float| float.to_le_bytes()))));
        assert!(may_have_placeholder(&Vec::from_iter(floats.iter().flat_map(|float| (*float as f32).to_le_bytes()))));
    }

    #[test]
    fn a_value_that_only_resembles_the_placeholder_is_data() {
        for form in [json!([95, 95, 100]), json!([UNAVAILABLE, "a"]), json!({"a": UNAVAILABLE}), json!([])] {
            assert!(!is_placeholder(&DecodedField::Composite(form.to_string().into())), "{form}");
        }
    }
}
