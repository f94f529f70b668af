//! Encodes sink records for their destinations. This file has the ids, keys and headers. The submodules encode the
//! columns as `json`, `avro` or `protobuf`, or fill the template of an HTTP `body`.

pub mod avro;
pub mod body;
pub mod json;
pub mod protobuf;

use std::fmt::Write;

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use featuregrid_protocol::expression::{SplitLimit, ValueType};
use featuregrid_protocol::ids::{PartitionId, TopicId};
use featuregrid_protocol::key;
use featuregrid_protocol::plan::sink::SinkPlan;
use featuregrid_protocol::plan::{Plan, SourcePlan};
use featuregrid_protocol::row::RowPlace;
use featuregrid_protocol::sinks::SinkRecord;
use featuregrid_protocol::time::Timestamp;
use featuregrid_protocol::value::{Value, ValueCounts};
use smallvec::SmallVec;

use super::SinkError;
use crate::expression::{ExpressionCell, ExpressionInputs, ExpressionRow, of_result};

/// The id of an event's record: `TOPIC-ID/PARTITION/OFFSET[/ROW]`, with the topic id as Kafka's tools print it.
#[must_use]
pub fn event_id(topic: TopicId, partition: PartitionId, place: RowPlace) -> String {
    let mut id = String::with_capacity(48);
    BASE64_URL_SAFE_NO_PAD.encode_string(topic.0, &mut id);
    for number in [partition.number().into(), place.offset()].into_iter().chain(place.row()) {
        let _ = write!(id, "/{number}");
    }
    id
}

/// The id of an interval's record: `KEY/END`. The key is percent-encoded, so that the id is unambiguous and fits an
/// HTTP header.
#[must_use]
pub fn interval_id(key: &[u8], end: Timestamp) -> String {
    let mut id = String::new();
    for part in key::parts(key) {
        for byte in part.bytes() {
            let is_plain = byte.is_ascii_graphic() && !b"%/\"\\".contains(&byte);
            let _ = if is_plain { id.write_char(byte.into()) } else { write!(id, "%{byte:02X}") };
        }
        id.push('/');
    }
    id + &end.to_string()
}

/// The revision of a correction: `PARTITION/OFFSET` of the late event that caused it.
#[must_use]
pub fn revision(record: &SinkRecord) -> Option<String> {
    record.event.filter(|_| record.is_correction).map(|event| format!("{}/{}", event.partition.number(), event.offset))
}

/// The event timestamp, which is always the last column that a sink sends. Records hold it as an integer of
/// microseconds. If the column has no value, returns the time of the record itself.
#[must_use]
pub fn event_time(sink: &SinkPlan, record: &SinkRecord) -> Timestamp {
    if let Value::Int(micros) = record.values[sink.columns - 1] { Timestamp(micros as i64) } else { record.at }
}

/// Calls `read` with the values of the record that the compiled expressions need.
pub(super) fn with_row<T>(
    sink: &SinkPlan,
    record: &SinkRecord,
    inputs: &ExpressionInputs,
    read: impl FnOnce(&ExpressionRow<'_>) -> T,
) -> T {
    let cell = |(slot, value_type): &(usize, ValueType)| match (&record.values[*slot], value_type) {
        (Value::Int(micros), ValueType::Timestamp) => ExpressionCell::Timestamp(Timestamp(*micros as i64)),
        (value, _) => of_result(value),
    };
    let cells: SmallVec<_, 8> = inputs.cells().iter().map(cell).collect();
    read(&ExpressionRow {
        cells: &cells,
        event_time: event_time(sink, record),
        tally: None,
        split_limit: SplitLimit::Long,
    })
}

/// The key of a message: the join key, or a JSON array if there are several.
#[must_use]
pub fn message_key(record: &SinkRecord) -> String {
    match <[String; 1]>::try_from(key::parts(&record.key)) {
        Ok([only]) => only,
        Err(parts) => serde_json::json!(parts).to_string(),
    }
}

#[must_use]
pub fn headers(plan: &Plan, sink: &SinkPlan, record: &SinkRecord) -> Vec<(&'static str, String)> {
    let source = plan.source(sink.source).map_or("", |source: &SourcePlan| &source.name);
    // Builds JSON such as `{"payments":{"0":17,"1":42}}`.
    let mut offsets = format!("{{\"{source}\":{{");
    let of_source = record.offsets.0.iter().filter(|(partition, _)| partition.source() == sink.source);
    for (at, (partition, next)) in of_source.enumerate() {
        let _ = write!(offsets, "{}\"{}\":{next}", if at == 0 { "" } else { "," }, partition.number());
    }

    let mut headers = vec![
        ("featuregrid-id", [&sink.name, "/", &record.id].concat()),
        ("featuregrid-at", record.at.to_string()),
        ("featuregrid-offsets", offsets + "}}"),
        ("featuregrid-index", record.index.0.to_string()),
        ("featuregrid-epoch", record.epoch.0.to_string()),
    ];
    headers.extend(revision(record).map(|revision| ("featuregrid-revision", revision)));
    // A sink that reads a table or a joined view has an extra value, at the index `tokens`, with the time and offsets
    // of each read. Training sets need these to repeat the reads.
    if let Some(slot) = sink.tokens {
        headers.push((SinkPlan::TOKENS, to_text(&record.values[slot])));
        // Nodes send a backlog at different speeds, so a source that reads this topic would reject events as late. This
        // header exempts them from that check (trace J8 in docs/internals/protocols.md).
        if sink.is_transactional() {
            headers.push(("featuregrid-admit", "1".to_owned()));
        }
    }
    headers.extend(record.traceparent.clone().map(|header| ("traceparent", header)));
    headers
}

/// Converts a value to the nearest float. Returns `None` if it is not numeric.
#[must_use]
pub fn to_float(value: &Value) -> Option<f64> {
    match *value {
        Value::Float(float) => Some(float),
        Value::Bool(truth) => Some(truth.into()),
        Value::Int(int) => Some(int as f64),
        // Both operands are exact, so the quotient is rounded only one time.
        Value::Decimal { unscaled, scale } if unscaled.unsigned_abs() < 1 << 53 && scale <= 18 => {
            Some(unscaled as f64 / 10_i64.pow(scale.into()) as f64)
        }
        Value::Decimal { .. } => value.to_string().parse().ok(),
        Value::Null | Value::Text(_) | Value::List(_) | Value::Counts(_) | Value::Timestamp(_) | Value::Vector(_) => {
            None
        }
    }
}

pub fn to_i64(int: i128) -> Result<i64, SinkError> {
    int.try_into()
        .map_err(|_| SinkError::refused(format!("{int} does not fit 64 bits; declare its field as a decimal")))
}

/// A text without quotes; anything else as JSON.
#[must_use]
pub fn to_text(value: &Value) -> String {
    if let Value::Text(text) = value { text.to_string() } else { value.to_string() }
}

/// The entries of a histogram, as formats with maps write them.
pub fn count_entries(counts: &ValueCounts) -> impl Iterator<Item = (String, u64)> {
    let other = (counts.other > 0).then(|| (ValueCounts::OTHER.to_owned(), counts.other));
    counts.values.iter().map(|(value, count)| (to_text(value), *count)).chain(other)
}

/// The approximate size of a record in memory. The constants are rough allowances for overhead.
#[must_use]
pub fn memory_bytes(record: &SinkRecord) -> usize {
    fn bytes(value: &Value) -> usize {
        size_of::<Value>()
            + match value {
                Value::Text(text) => text.len(),
                Value::Vector(numbers) => size_of_val(&**numbers),
                Value::List(values) => values.iter().map(bytes).sum(),
                Value::Counts(counts) => counts.values.iter().map(|(value, _)| bytes(value) + 16).sum(),
                _ => 0,
            }
    }

    let values: usize = record.values.iter().map(bytes).sum();
    2 * size_of::<SinkRecord>() + record.id.len() + record.key.len() + 24 * record.offsets.0.len() + values
}
