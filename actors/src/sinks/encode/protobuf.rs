//! Records in Protobuf. A field's number is a hash of its name, so it stays the same when other columns change.

use featuregrid_protocol::expression::ValueType;
use featuregrid_protocol::plan::ResultType;
use featuregrid_protocol::plan::sink::{SinkPlan, SinkSlot};
use featuregrid_protocol::value::Value;
use featuregrid_protocol::varint;
use xxhash_rust::xxh3::xxh3_64;

use super::{count_entries, to_i64};
use crate::sinks::SinkError;

/// The field numbers in use: above Protobuf's reserved numbers, and with tags of at most four bytes.
const NUMBERS: std::ops::Range<u64> = 20_000..1 << 25;

/// The wire types, which are the low three bits of a tag. A varint has wire type 0.
const WIRE_FIXED_64: u64 = 1;
const WIRE_LENGTH_DELIMITED: u64 = 2;

#[must_use]
pub fn field_numbers(columns: &[SinkSlot]) -> Vec<u64> {
    let mut numbers = Vec::new();
    for column in columns {
        let mut number = NUMBERS.start + xxh3_64(column.name.as_bytes()) % (NUMBERS.end - NUMBERS.start);
        while numbers.contains(&number) {
            number += 1;
        }
        numbers.push(number);
    }
    numbers
}

#[must_use]
pub fn schema(project: &str, sink: &SinkPlan) -> String {
    let scalar = |value_type| match value_type {
        ValueType::Bool => "bool",
        ValueType::Int => "int64",
        ValueType::Float => "double",
        ValueType::Text | ValueType::Decimal(_) => "string",
        ValueType::Timestamp => "google.protobuf.Timestamp",
    };

    let fields =
        sink.columns().iter().zip(field_numbers(sink.columns())).map(|(SinkSlot { name, of }, number)| match *of {
            ResultType::Scalar(value_type) => format!("  optional {} {name} = {number};\n", scalar(value_type)),
            // A native list may have null items, but a repeated field cannot, so each item is wrapped in a message.
            ResultType::List(list) if list.is_native => format!(
                "  message ItemOf_{name} {{ optional {} value = 1; }}\n  repeated ItemOf_{name} {name} = {number};\n",
                scalar(list.item)
            ),
            ResultType::List(list) => format!("  repeated {} {name} = {number};\n", scalar(list.item)),
            ResultType::Vector(_) => format!("  repeated float {name} = {number};\n"),
            ResultType::Counts(_) => format!("  map<string, int64> {name} = {number};\n"),
        });

    let head = format!("syntax = \"proto3\";\npackage {project};\n\nimport \"google/protobuf/timestamp.proto\";\n");
    format!("{head}\nmessage {} {{\n{}}}\n", sink.name, fields.collect::<String>())
}

pub fn write_record(
    columns: &[SinkSlot],
    numbers: &[u64],
    values: &[Value],
    out: &mut Vec<u8>,
) -> Result<(), SinkError> {
    for ((column, number), value) in columns.iter().zip(numbers).zip(values) {
        let of = column.of.item();
        match value {
            Value::List(items) if column.of.is_native_list() => {
                for item in items.iter() {
                    let mut message = Vec::new();
                    write_field(1, of, item, &mut message)?;
                    write_bytes(*number, &message, out);
                }
            }
            _ => write_field(*number, of, value, out)?,
        }
    }
    Ok(())
}

fn write_field(number: u64, of: ValueType, value: &Value, out: &mut Vec<u8>) -> Result<(), SinkError> {
    match value {
        Value::Null => {}
        Value::Bool(truth) => write_int(number, (*truth).into(), out),
        Value::Int(int) | Value::Decimal { unscaled: int, .. } => match of {
            ValueType::Decimal(scale) => {
                let mut text = Vec::new();
                super::json::write_decimal(*int, scale, &mut text);
                write_bytes(number, &text, out);
            }
            ValueType::Timestamp => write_bytes(number, &timestamp(to_i64(*int)?), out),
            _ => write_int(number, to_i64(*int)?, out),
        },
        Value::Float(float) => {
            varint::put(out, u128::from(number << 3 | WIRE_FIXED_64));
            out.extend(float.to_le_bytes());
        }
        Value::Timestamp(at) => write_bytes(number, &timestamp(at.0), out),
        Value::Text(text) => write_bytes(number, text.as_bytes(), out),
        Value::List(items) => items.iter().try_for_each(|item| write_field(number, of, item, out))?,
        Value::Vector(numbers) => {
            write_bytes(number, &numbers.iter().flat_map(|float| float.to_le_bytes()).collect::<Vec<_>>(), out)
        }
        Value::Counts(counts) => {
            // A map entry is a message with the key in field 1 and the value in field 2.
            for (name, count) in count_entries(counts) {
                let mut entry = Vec::new();
                write_bytes(1, name.as_bytes(), &mut entry);
                write_int(2, count as i64, &mut entry);
                write_bytes(number, &entry, out);
            }
        }
    }
    Ok(())
}

/// A `google.protobuf.Timestamp`.
#[must_use]
pub fn timestamp(micros: i64) -> Vec<u8> {
    let mut message = Vec::new();
    // Field 1 has the seconds, and field 2 the nanoseconds. Protobuf omits fields that are zero.
    let fields = [(1, micros.div_euclid(1_000_000)), (2, micros.rem_euclid(1_000_000) * 1000)];
    for (number, value) in fields {
        if value != 0 {
            write_int(number, value, &mut message);
        }
    }
    message
}

fn write_int(number: u64, value: i64, out: &mut Vec<u8>) {
    varint::put(out, u128::from(number << 3));
    varint::put(out, u128::from(value as u64));
}

fn write_bytes(number: u64, bytes: &[u8], out: &mut Vec<u8>) {
    varint::put(out, u128::from(number << 3 | WIRE_LENGTH_DELIMITED));
    varint::put(out, u128::from(bytes.len() as u64));
    out.extend_from_slice(bytes);
}
