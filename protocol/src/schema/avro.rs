//! Parses an Avro schema to a table of types. Defaults and aliases are ignored: a record is read with its writer's
//! schema only.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::SchemaDocument;
use crate::time::epoch::TimeUnit;

/// Types refer to each other by their index in `types`, so they may be recursive.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AvroSchema {
    pub types: Vec<AvroType>,
    pub root: usize,
    /// The names of the fields of all records.
    pub field_names: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AvroType {
    Null,
    Boolean,
    /// `int` or `long`; with a unit, a time since 1970.
    Integer(Option<TimeUnit>),
    Float,
    Double,
    Text,
    /// `fixed` has a size. With a scale, the bytes are a decimal.
    Bytes {
        size: Option<usize>,
        scale: Option<u8>,
    },
    Uuid,
    /// Debezium's record of a scale and the bytes of a decimal.
    VariableDecimal,
    Enum(Vec<String>),
    Array(usize),
    Map(usize),
    Union(Vec<usize>),
    Record(Vec<AvroField>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AvroField {
    /// An index into [`AvroSchema::field_names`].
    pub name: usize,
    pub of: usize,
}

pub(super) fn parse(document: &SchemaDocument) -> Result<AvroSchema, String> {
    let mut parser = Parser::default();
    for (name, content) in &document.references {
        parser.file(content).map_err(|why| format!("reference `{name}`: {why}"))?;
    }
    let root = parser.file(&document.content)?;
    Ok(AvroSchema { root, ..parser.schema })
}

#[derive(Default)]
struct Parser {
    schema: AvroSchema,
    by_full_name: BTreeMap<String, usize>,
}

impl Parser {
    /// The JSON parser limits the depth, and with it the recursion of this one.
    fn file(&mut self, content: &[u8]) -> Result<usize, String> {
        let json = serde_json::from_slice(content).map_err(|error| format!("it is not JSON: {error}"))?;
        self.any_type(&json, "")
    }

    fn add(&mut self, new: AvroType) -> usize {
        self.schema.types.push(new);
        self.schema.types.len() - 1
    }

    fn any_type(&mut self, json: &Value, namespace: &str) -> Result<usize, String> {
        let name = match json {
            Value::String(name) => name,
            Value::Array(branches) => {
                let branches = branches.iter().map(|branch| self.any_type(branch, namespace));
                let union = AvroType::Union(branches.collect::<Result<_, _>>()?);
                return Ok(self.add(union));
            }
            _ => match member(json, "type", Some)? {
                Value::String(name) => name,
                inner => return self.any_type(inner, namespace),
            },
        };
        let new = match name.as_str() {
            "null" => AvroType::Null,
            "boolean" => AvroType::Boolean,
            "int" | "long" => AvroType::Integer(time_unit(json)),
            "float" => AvroType::Float,
            "double" => AvroType::Double,
            "string" => AvroType::Text,
            "bytes" => AvroType::Bytes { size: None, scale: scale(json) },
            "array" if json.is_object() => AvroType::Array(self.any_type(member(json, "items", Some)?, namespace)?),
            "map" if json.is_object() => AvroType::Map(self.any_type(member(json, "values", Some)?, namespace)?),
            "record" | "error" | "enum" | "fixed" if json.is_object() => return self.named(name, json, namespace),
            _ => {
                let found = self.by_full_name.get(&full_name(name, namespace)).or(self.by_full_name.get(name));
                return found.copied().ok_or_else(|| format!("the type `{name}` is not defined before it is used"));
            }
        };
        Ok(self.add(new))
    }

    fn named(&mut self, kind: &str, json: &Value, namespace: &str) -> Result<usize, String> {
        let name = full_name(member(json, "name", Value::as_str)?, json["namespace"].as_str().unwrap_or(namespace));
        // The name is registered first, because a record may contain itself.
        let index = self.add(AvroType::Null);
        self.by_full_name.insert(name.clone(), index);
        self.schema.types[index] = match kind {
            "enum" => AvroType::Enum(member(json, "symbols", |list| serde_json::from_value(list.clone()).ok())?),
            "fixed" => match member(json, "size", |size| usize::try_from(size.as_u64()?).ok())? {
                16 if json["logicalType"] == "uuid" => AvroType::Uuid,
                size => AvroType::Bytes { size: Some(size), scale: scale(json) },
            },
            _ => self.record(&name, json)?,
        };
        Ok(index)
    }

    fn record(&mut self, name: &str, json: &Value) -> Result<AvroType, String> {
        let namespace = name.rsplit_once('.').map_or("", |(namespace, _)| namespace);
        let mut fields = Vec::new();
        for field in member(json, "fields", Value::as_array)? {
            let name = member(field, "name", Value::as_str)?;
            let of = member(field, "type", Some).and_then(|of| self.any_type(of, namespace));
            let of = of.map_err(|why| format!("field `{name}`: {why}"))?;
            fields.push(AvroField { name: self.schema.field_names.len(), of });
            self.schema.field_names.push(name.to_owned());
        }
        let types = fields.iter().map(|field| &self.schema.types[field.of]);
        let is_decimal = name == "io.debezium.data.VariableScaleDecimal"
            && types.eq(&[AvroType::Integer(None), AvroType::Bytes { size: None, scale: None }]);
        Ok(if is_decimal { AvroType::VariableDecimal } else { AvroType::Record(fields) })
    }
}

fn member<'j, T>(json: &'j Value, key: &str, read: impl FnOnce(&'j Value) -> Option<T>) -> Result<T, String> {
    json.get(key).and_then(read).ok_or_else(|| format!("`{key}` is missing or not valid"))
}

fn full_name(name: &str, namespace: &str) -> String {
    if name.contains('.') || namespace.is_empty() { name.to_owned() } else { format!("{namespace}.{name}") }
}

fn time_unit(json: &Value) -> Option<TimeUnit> {
    let name = json["logicalType"].as_str().or(json["connect.name"].as_str())?;
    Some(match name.strip_prefix("local-").unwrap_or(name) {
        "date" | "io.debezium.time.Date" | "org.apache.kafka.connect.data.Date" => TimeUnit::Days,
        "timestamp-millis" | "io.debezium.time.Timestamp" | "org.apache.kafka.connect.data.Timestamp" => {
            TimeUnit::Millis
        }
        "timestamp-micros" | "io.debezium.time.MicroTimestamp" => TimeUnit::Micros,
        "timestamp-nanos" | "io.debezium.time.NanoTimestamp" => TimeUnit::Nanos,
        _ => return None,
    })
}

/// The scale of a decimal. Avro requires that an invalid logical type is ignored.
fn scale(json: &Value) -> Option<u8> {
    if json["logicalType"] == "decimal" {
        json.get("scale").map_or(Some(0), |scale| scale.as_u64()?.try_into().ok())
    } else if json["connect.name"] == "org.apache.kafka.connect.data.Decimal" {
        json["connect.parameters"]["scale"].as_str()?.parse().ok()
    } else {
        None
    }
}
