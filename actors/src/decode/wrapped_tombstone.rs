//! Recognizes what Kafka Connect's JSON converter writes for a null value that has a schema: the envelope
//! `{"schema": ..., "payload": null}`, or just `null` with `schemas.enable=false`. Debezium's flattening transformation
//! publishes a delete in this form, instead of a tombstone.

use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::plan::{RecordFormat, SourcePlan};
use serde_json::{Map, Value};

use super::record::RawRecord;

/// Whether `payload` is JSON's `null`, or Kafka Connect's envelope with a null payload.
#[must_use]
pub fn is_wrapped_tombstone(payload: &[u8]) -> bool {
    payload.trim_ascii() == b"null" || is_null_envelope(payload)
}

fn is_null_envelope(payload: &[u8]) -> bool {
    // The null is the first or the last member, so other records need no parsing.
    let compact = || payload.iter().filter(|byte| !byte.is_ascii_whitespace());
    let [first, last] = [br#"{"payload":null"#, br#""payload":null}"#];
    if !compact().take(first.len()).eq(first) && !compact().rev().take(last.len()).eq(last.iter().rev()) {
        return false;
    }

    let Ok(members) = serde_json::from_slice::<Map<String, Value>>(payload) else { return false };
    let has_schema = members.get("schema").is_some_and(|schema| schema.is_null() || schema["type"].is_string());
    members.len() == 2 && has_schema && members.get("payload") == Some(&Value::Null)
}

impl RawRecord<'_> {
    /// The record without its payload, if it is a wrapped tombstone in the topic of a table or of a source with
    /// `row_key`. Never apply this to a table log, whose records must decode as they did at their load.
    #[must_use]
    pub fn unwrap_tombstone(&self, source: &SourcePlan) -> Self {
        // In other formats, `null` can be the text of a row.
        let is_null = if source.format == RecordFormat::Json { is_wrapped_tombstone } else { is_null_envelope };
        let is_tombstone = source.has_row_topic()
            && source.level >= FormatLevel::WRAPPED_TOMBSTONES
            && self.payload.is_some_and(is_null);
        Self { payload: self.payload.filter(|_| !is_tombstone), ..*self }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_null_and_an_envelope_with_a_null_payload_are_tombstones() {
        for (json, expected) in [
            ("null", true),
            ("null\n", true),
            (r#""null""#, false),
            (r#"{"schema":{"type":"struct"},"payload":null}"#, true),
            (r#" { "payload": null, "schema": null } "#, true),
            (r#"{"schema":{"type":"struct"},"payload":{"payload":null}}"#, false),
            (r#"{"schema":"public","payload":null}"#, false),
            (r#"{"id":1,"schema":null,"payload":null}"#, false),
            (r#"{"payload":null}"#, false),
            (r#"{"schema":,"payload":null}"#, false),
        ] {
            assert_eq!(is_wrapped_tombstone(json.as_bytes()), expected, "{json}");
        }
    }
}
