//! Parses an Avro schema to a table of types. Defaults are ignored: a record is read with its writer's schema only.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::SchemaDocument;
use crate::path::PathStep;
use crate::time::epoch::TimeUnit;

/// Types refer to each other by their index in `types`, so they may be recursive.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AvroSchema {
    pub types: Vec<AvroType>,
    pub root: usize,
    /// The names and aliases of the fields of all records.
    pub field_names: Vec<String>,
    /// The full names of the records, enums and fixed types, and the names of the others, such as `long`.
    type_names: Vec<String>,
}

impl AvroSchema {
    #[must_use]
    pub fn type_name(&self, of: usize) -> &str {
        &self.type_names[of]
    }

    /// The branches of a union, or else the type itself.
    pub(super) fn branches<'s>(&'s self, of: &'s usize) -> &'s [usize] {
        if let AvroType::Union(branches) = &self.types[*of] { branches } else { std::slice::from_ref(of) }
    }

    /// Whether a value of the type `of` can have something at the path. A step is a name or a list index.
    pub(super) fn has_path(&self, of: usize, path: &[PathStep]) -> bool {
        let mut reached = BTreeSet::new();
        // Each entry is a type, and the number of path steps that lead to it.
        let mut pending = vec![(of, 0)];
        while let Some((current, steps)) = pending.pop() {
            let Some(step) = path.get(steps) else { return true };
            if !reached.insert((current, steps)) {
                continue;
            }
            match (&self.types[current], step.name()) {
                // A text may contain JSON, in which the path continues.
                (AvroType::Text, _) => return true,
                (AvroType::Union(branches), _) => pending.extend(branches.iter().map(|branch| (*branch, steps))),
                // A step without a name is a list index.
                (AvroType::Array(item), None) => pending.push((*item, steps + 1)),
                // A name applies to the items, because a source can explode the list into one event per item.
                (AvroType::Array(item), Some(_)) => pending.push((*item, steps)),
                (AvroType::Map(value), Some(_)) => pending.push((*value, steps + 1)),
                (AvroType::Record(fields), Some(name)) => {
                    let is_named =
                        |field: &&AvroField| self.field_names[field.names.clone()].iter().any(|known| known == name);
                    if let Some(field) = fields.iter().find(is_named) {
                        pending.push((field.of, steps + 1));
                    }
                }
                _ => {}
            }
        }
        false
    }

    /// The schema as older releases (format level 2) read it, without aliases and `big-decimal`.
    pub(super) fn at_level_two(mut self) -> Self {
        for of in &mut self.types {
            match of {
                AvroType::BigDecimal => *of = AvroType::Bytes { size: None, scale: None },
                AvroType::Record(fields) => {
                    for field in fields {
                        field.names.end = field.names.start + 1;
                    }
                }
                _ => {}
            }
        }
        self
    }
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
    /// Bytes that hold the bytes of a decimal, and then its scale.
    BigDecimal,
    /// Debezium's record of a scale and the bytes of a decimal.
    VariableDecimal,
    Enum(Vec<String>),
    Array(usize),
    Map(usize),
    Union(Vec<usize>),
    Record(Vec<AvroField>),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AvroField {
    /// Indexes into [`AvroSchema::field_names`]: its name, then the aliases that no other field of the record has.
    pub names: Range<usize>,
    /// The field's type, as an index into `AvroSchema::types`.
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
    /// Parses one schema file and returns its root type. The JSON parser's depth limit also bounds the recursion here.
    fn file(&mut self, content: &[u8]) -> Result<usize, String> {
        let json = serde_json::from_slice(content).map_err(|error| format!("it is not JSON: {error}"))?;
        self.any_type(&json, "")
    }

    fn add(&mut self, name: &str, new: AvroType) -> usize {
        self.schema.type_names.push(name.to_owned());
        self.schema.types.push(new);
        self.schema.types.len() - 1
    }

    /// Parses a type and returns its index. A type is written as a name, a list (a union), or an object with `type`.
    fn any_type(&mut self, json: &Value, namespace: &str) -> Result<usize, String> {
        let name = match json {
            Value::String(name) => name,
            Value::Array(branches) => {
                let branches = branches.iter().map(|branch| self.any_type(branch, namespace));
                let union = AvroType::Union(branches.collect::<Result<_, _>>()?);
                return Ok(self.add("union", union));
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
            "bytes" if json["logicalType"] == "big-decimal" => AvroType::BigDecimal,
            "bytes" => AvroType::Bytes { size: None, scale: scale(json) },
            "array" if json.is_object() => AvroType::Array(self.any_type(member(json, "items", Some)?, namespace)?),
            "map" if json.is_object() => AvroType::Map(self.any_type(member(json, "values", Some)?, namespace)?),
            "record" | "error" | "enum" | "fixed" if json.is_object() => return self.named(name, json, namespace),
            _ => {
                let found = self.by_full_name.get(&full_name(name, namespace)).or(self.by_full_name.get(name));
                return found.copied().ok_or_else(|| format!("the type `{name}` is not defined before it is used"));
            }
        };
        Ok(self.add(name, new))
    }

    fn named(&mut self, kind: &str, json: &Value, namespace: &str) -> Result<usize, String> {
        let name = full_name(member(json, "name", Value::as_str)?, json["namespace"].as_str().unwrap_or(namespace));
        // The name is registered first, because a record may contain itself.
        let index = self.add(&name, AvroType::Null);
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

    fn record(&mut self, record_name: &str, json: &Value) -> Result<AvroType, String> {
        let namespace = record_name.rsplit_once('.').map_or("", |(namespace, _)| namespace);
        let declared = member(json, "fields", Value::as_array)?;

        // Count how often each name occurs, so that ambiguous aliases can be ignored.
        let mut uses: BTreeMap<&str, usize> = BTreeMap::new();
        for name in declared.iter().flat_map(|field| field["name"].as_str().into_iter().chain(aliases(field))) {
            *uses.entry(name).or_default() += 1;
        }

        let mut fields = Vec::new();
        for field in declared {
            let name = member(field, "name", Value::as_str)?;
            let of = member(field, "type", Some)
                .and_then(|type_json| self.any_type(type_json, namespace))
                .map_err(|why| format!("field `{name}`: {why}"))?;

            let field_names = &mut self.schema.field_names;
            let first = field_names.len();
            field_names.push(name.to_owned());
            field_names.extend(aliases(field).filter(|alias| uses[alias] == 1).map(str::to_owned));
            fields.push(AvroField { names: first..field_names.len(), of });
        }

        let types = fields.iter().map(|field| &self.schema.types[field.of]);
        let is_decimal = record_name == "io.debezium.data.VariableScaleDecimal"
            && types.eq(&[AvroType::Integer(None), AvroType::Bytes { size: None, scale: None }]);
        Ok(if is_decimal { AvroType::VariableDecimal } else { AvroType::Record(fields) })
    }
}

fn aliases(field: &Value) -> impl Iterator<Item = &str> {
    field["aliases"].as_array().into_iter().flatten().filter_map(Value::as_str)
}

/// Reads the required member `key` and converts it with `read`. Passing `Some` returns the JSON unchanged.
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
