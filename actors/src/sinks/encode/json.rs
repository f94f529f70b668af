//! Records as JSON objects. Decimals are strings with all digits of their type, because most readers round numbers.

use std::io::Write;

use featuregrid_protocol::expression::ValueType;
use featuregrid_protocol::plan::ResultType;
use featuregrid_protocol::plan::sink::SinkSlot;
use featuregrid_protocol::time::Timestamp;
use featuregrid_protocol::value::Value;

#[must_use]
pub fn to_string(columns: &[SinkSlot], values: &[Value]) -> String {
    let mut out = Vec::new();
    write_record(columns, values, &mut out);
    String::from_utf8_lossy(&out).into_owned()
}

pub fn write_record(columns: &[SinkSlot], values: &[Value], out: &mut Vec<u8>) {
    for (at, (column, value)) in columns.iter().zip(values).enumerate() {
        // Names need no escapes.
        for piece in [if at == 0 { "{\"" } else { ",\"" }, &column.name, "\":"] {
            out.extend_from_slice(piece.as_bytes());
        }
        write_value(column.of, value, out);
    }
    out.push(b'}');
}

/// Appends a value. Write errors are ignored, because writing to a vector cannot fail.
pub fn write_value(of: ResultType, value: &Value, out: &mut Vec<u8>) {
    match (value, of) {
        (Value::Int(unscaled) | Value::Decimal { unscaled, .. }, ResultType::Scalar(ValueType::Decimal(scale))) => {
            out.push(b'"');
            write_decimal(*unscaled, scale, out);
            out.push(b'"');
        }
        (Value::Int(micros), ResultType::Scalar(ValueType::Timestamp)) => {
            _ = write!(out, "\"{}\"", Timestamp(*micros as i64))
        }
        (Value::Int(int), _) => _ = serde_json::to_writer(out, int),
        (Value::Float(float), _) => _ = serde_json::to_writer(out, float),
        (Value::Text(text), _) => _ = serde_json::to_writer(out, text),
        (Value::List(items), ResultType::List(list)) => {
            out.push(b'[');
            for (at, item) in items.iter().enumerate() {
                if at > 0 {
                    out.push(b',');
                }
                write_value(ResultType::Scalar(list.item), item, out);
            }
            out.push(b']');
        }
        _ => _ = write!(out, "{value}"),
    }
}

pub(super) fn write_decimal(unscaled: i128, scale: u8, out: &mut Vec<u8>) {
    if unscaled < 0 {
        out.push(b'-');
    }
    let start = out.len();
    let _ = serde_json::to_writer(&mut *out, &unscaled.unsigned_abs());

    // Pad with zeros, so that at least one digit precedes the decimal point.
    while out.len() - start <= scale.into() {
        out.insert(start, b'0');
    }
    if scale > 0 {
        out.insert(out.len() - usize::from(scale), b'.');
    }
}
