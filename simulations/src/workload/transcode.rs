//! Writes generated JSON events as Avro or Protobuf with Confluent's prefix. It shares no code with the decoders.

use featuregrid_protocol::schema::SchemaKind;
use featuregrid_protocol::time::Timestamp;
use featuregrid_protocol::varint::{put, put_signed};
use serde_json::{Value, json};

/// Every value is optional, and one of another type is written as absent.
#[derive(Clone, Debug)]
pub enum ValueShape {
    Text,
    Double,
    /// RFC 3339 text in JSON.
    Time,
    /// In Avro a union of everything that the simulated producer writes; in Protobuf a text.
    Any,
    Record(Vec<(&'static str, ValueShape)>),
}

impl ValueShape {
    /// The events of workload W1.
    #[must_use]
    pub fn payment() -> Self {
        use ValueShape::{Double, Record, Text, Time};
        let metadata = vec![("event_id", Text), ("timestamp", Time), ("source", Text), ("version", Text)];
        let properties = Record(vec![("amount", Double), ("currency", Text), ("product_id", Text)]);
        let payload = vec![("user_id", Text), ("session_id", Text), ("event_type", Text), ("properties", properties)];
        let context = vec![("device", Text), ("location", Text)];
        Record(vec![("metadata", Record(metadata)), ("payload", Record(payload)), ("context", Record(context))])
    }

    /// The schema of a record, on one line.
    #[must_use]
    pub fn schema(&self, kind: SchemaKind) -> String {
        if kind == SchemaKind::Avro {
            return self.avro_type("event").to_string();
        }
        format!(r#"syntax = "proto3"; import "google/protobuf/timestamp.proto"; {}"#, self.message("event"))
    }

    /// `None` if `json` is not an object.
    #[must_use]
    pub fn encode(&self, kind: SchemaKind, id: u32, json: &[u8]) -> Option<Vec<u8>> {
        let value = serde_json::from_slice(json).ok().filter(Value::is_object)?;
        let mut out = [&[0][..], &id.to_be_bytes()].concat();
        if kind == SchemaKind::Avro {
            self.write_avro(&value, &mut out);
        } else {
            out.push(0);
            out.extend(self.protobuf_content(&value)?);
        }
        Some(out)
    }

    fn avro_type(&self, name: &str) -> Value {
        match self {
            Self::Text => json!(["null", "string"]),
            Self::Double => json!(["null", "double"]),
            Self::Time => json!(["null", { "type": "long", "logicalType": "timestamp-micros" }]),
            Self::Any => json!(["null", "string", "long", "double", "boolean", { "type": "array", "items": "long" }]),
            Self::Record(fields) => {
                let fields = fields.iter().map(|(name, shape)| json!({ "name": name, "type": shape.avro_type(name) }));
                json!({ "type": "record", "name": name, "fields": fields.collect::<Value>() })
            }
        }
    }

    fn write_avro(&self, value: &Value, out: &mut Vec<u8>) {
        let long = |number: i64| {
            let mut bytes = Vec::new();
            put_signed(&mut bytes, number.into());
            bytes
        };
        let double = || value.as_f64().unwrap_or_default().to_le_bytes().to_vec();
        let (branch, bytes) = match (self, value) {
            (Self::Record(fields), _) => {
                return fields.iter().for_each(|(name, shape)| shape.write_avro(&value[name], out));
            }
            (Self::Text | Self::Any, Value::String(text)) => {
                (1, [&long(text.len() as i64)[..], text.as_bytes()].concat())
            }
            (Self::Double, Value::Number(_)) => (1, double()),
            (Self::Time, Value::String(text)) => Timestamp::parse(text).map_or((0, Vec::new()), |at| (1, long(at.0))),
            (Self::Any, Value::Number(number)) => number.as_i64().map_or((3, double()), |whole| (2, long(whole))),
            (Self::Any, Value::Bool(value)) => (4, vec![u8::from(*value)]),
            (Self::Any, Value::Array(_)) => (5, long(0)),
            _ => (0, Vec::new()),
        };
        put_signed(out, branch);
        out.extend(bytes);
    }

    fn message(&self, name: &str) -> String {
        let Self::Record(fields) = self else { return String::new() };
        let lines = fields.iter().zip(1..).map(|((name, shape), number)| match shape {
            Self::Text | Self::Any => format!("optional string {name} = {number};"),
            Self::Double => format!("optional double {name} = {number};"),
            Self::Time => format!("google.protobuf.Timestamp {name} = {number};"),
            Self::Record(_) => format!("{} {name}_type {name} = {number};", shape.message(name)),
        });
        format!("message {name}_type {{ {} }}", lines.collect::<Vec<_>>().join(" "))
    }

    /// The bytes of a value after its tag and length.
    fn protobuf_content(&self, value: &Value) -> Option<Vec<u8>> {
        let mut out = Vec::new();
        match self {
            Self::Text | Self::Any => out.extend(value.as_str()?.bytes()),
            Self::Double => out.extend(value.as_f64()?.to_le_bytes()),
            Self::Time => {
                let micros = u128::try_from(Timestamp::parse(value.as_str()?).ok()?.0).ok()?;
                for varint in [1 << 3, micros / 1_000_000, 2 << 3, micros % 1_000_000 * 1_000] {
                    put(&mut out, varint);
                }
            }
            Self::Record(fields) => {
                for ((name, shape), number) in fields.iter().zip(1_u128..) {
                    let Some(content) = shape.protobuf_content(&value[name]) else { continue };
                    if let Self::Double = shape {
                        put(&mut out, number << 3 | 1);
                    } else {
                        put(&mut out, number << 3 | 2);
                        put(&mut out, content.len() as u128);
                    }
                    out.extend(content);
                }
            }
        }
        Some(out)
    }
}
