//! Records in Avro. Every column is optional, so adding and removing columns is compatible in both directions.
//!
//! Avro writes an array or a map as a series of *blocks*, each a count followed by that many items. An empty block ends
//! the series.

use featuregrid_protocol::expression::ValueType;
use featuregrid_protocol::plan::ResultType;
use featuregrid_protocol::plan::sink::{SinkPlan, SinkSlot};
use featuregrid_protocol::value::Value;
use featuregrid_protocol::varint;
use serde_json::json;

use super::{count_entries, to_i64};
use crate::sinks::SinkError;

#[must_use]
pub fn schema(project: &str, sink: &SinkPlan) -> String {
    let scalar = |value_type| match value_type {
        ValueType::Bool => json!("boolean"),
        ValueType::Int => json!("long"),
        ValueType::Float => json!("double"),
        ValueType::Text => json!("string"),
        ValueType::Timestamp => json!({ "type": "long", "logicalType": "timestamp-micros" }),
        ValueType::Decimal(scale) => {
            json!({ "type": "bytes", "logicalType": "decimal", "precision": 38, "scale": scale })
        }
    };

    let fields = sink.columns().iter().map(|column| {
        let avro_type = match column.of {
            ResultType::Scalar(value_type) => scalar(value_type),
            // The lists of older operators are not "native": they have no null items, and retain their original schema.
            ResultType::List(list) if list.is_native => {
                json!({ "type": "array", "items": ["null", scalar(list.item)] })
            }
            ResultType::List(list) => json!({ "type": "array", "items": scalar(list.item) }),
            ResultType::Vector(_) => json!({ "type": "array", "items": "float" }),
            ResultType::Counts(_) => json!({ "type": "map", "values": "long" }),
        };
        json!({ "name": column.name, "type": ["null", avro_type], "default": null })
    });
    json!({ "type": "record", "namespace": project, "name": sink.name, "fields": fields.collect::<Vec<_>>() })
        .to_string()
}

pub fn write_record(columns: &[SinkSlot], values: &[Value], out: &mut Vec<u8>) -> Result<(), SinkError> {
    columns.iter().zip(values).try_for_each(|(column, value)| write_optional(column.of, value, out))
}

fn write_optional(of: ResultType, value: &Value, out: &mut Vec<u8>) -> Result<(), SinkError> {
    // The branch of the union: 0 for null, and 1 for a value.
    write_long((*value != Value::Null).into(), out);
    write_value(of, value, out)
}

fn write_value(of: ResultType, value: &Value, out: &mut Vec<u8>) -> Result<(), SinkError> {
    match value {
        Value::Null => {}
        Value::Bool(truth) => out.push((*truth).into()),
        Value::Int(unscaled) | Value::Decimal { unscaled, .. } if matches!(of.item(), ValueType::Decimal(_)) => {
            // Big-endian two's complement, without the leading bytes that only repeat the sign bit.
            let redundant = (unscaled.leading_zeros().max(unscaled.leading_ones()) - 1) / 8;
            write_bytes(&unscaled.to_be_bytes()[redundant as usize..], out);
        }
        Value::Int(int) | Value::Decimal { unscaled: int, .. } => write_long(to_i64(*int)?, out),
        Value::Timestamp(at) => write_long(at.0, out),
        Value::Float(float) => out.extend(float.to_le_bytes()),
        Value::Text(text) => write_bytes(text.as_bytes(), out),
        Value::List(items) => {
            write_long(items.len() as i64, out);
            let write = if of.is_native_list() { write_optional } else { write_value };
            for item in items.iter() {
                write(of, item, out)?;
            }
            // An array ends with an empty block. For an empty list, the length above is that block.
            if !items.is_empty() {
                out.push(0);
            }
        }
        Value::Vector(numbers) => {
            // One block with all numbers, and then the empty block.
            write_long(numbers.len() as i64, out);
            out.extend(numbers.iter().flat_map(|number| number.to_le_bytes()).chain([0]));
        }
        Value::Counts(counts) => {
            // Each entry is a block of its own.
            for (name, count) in count_entries(counts) {
                write_long(1, out);
                write_bytes(name.as_bytes(), out);
                write_long(count as i64, out);
            }
            out.push(0);
        }
    }
    Ok(())
}

fn write_long(number: i64, out: &mut Vec<u8>) {
    varint::put_signed(out, number.into());
}

fn write_bytes(bytes: &[u8], out: &mut Vec<u8>) {
    write_long(bytes.len() as i64, out);
    out.extend_from_slice(bytes);
}
