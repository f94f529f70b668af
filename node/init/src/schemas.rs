//! Extracts field paths from Avro and Protobuf schemas, and field types from the JSON envelope of Kafka Connect.

use featuregrid_actors::decode::{DecodedField, decode_encoded};
use featuregrid_protocol::limits::FIELDS_MAX;
use featuregrid_protocol::plan::{FieldEncoding, FieldPlan, FieldRules, RecordPart, TimeUnit};
use featuregrid_protocol::schema::ParsedSchema;
use featuregrid_protocol::schema::avro::{AvroSchema, AvroType};
use featuregrid_protocol::schema::protobuf::{MessageMeaning, ProtobufSchema, ProtobufType};
use serde_json::Value;

use crate::sample::{ConnectType, EventSample, SampledColumn};

/// The maximum nesting depth, which cuts off recursive types.
const DEPTH_MAX: usize = 6;

/// The paths of all leaf values, in every record or message type that a payload can have.
pub(crate) fn paths(schema: &ParsedSchema) -> Vec<Vec<String>> {
    let mut paths = Vec::new();
    match schema {
        ParsedSchema::Avro(avro) => add_avro(avro, avro.root, &[], &mut paths),
        ParsedSchema::Protobuf(protobuf) => {
            // Only the names of the possible message types are needed.
            for (name, _) in schema.paths_by_record(&[]) {
                let message = protobuf.messages.iter().position(|message| message.full_name == name);
                if let Some(message) = message {
                    add_protobuf(protobuf, message, &[], &mut paths);
                }
            }
        }
        ParsedSchema::Other | ParsedSchema::Unknown => {}
    }
    paths
}

fn add_avro(schema: &AvroSchema, type_index: usize, path: &[String], paths: &mut Vec<Vec<String>>) {
    match &schema.types[type_index] {
        _ if path.len() > DEPTH_MAX || paths.len() >= FIELDS_MAX => {}
        AvroType::Null => {}
        AvroType::Union(branches) => {
            for branch in branches {
                add_avro(schema, *branch, path, paths);
            }
        }
        AvroType::Record(fields) => {
            for field in fields {
                // The field's name as a slice of one, without the aliases that follow it.
                let name = &schema.field_names[field.names.start..=field.names.start];
                add_avro(schema, field.of, &[path, name].concat(), paths);
            }
        }
        _ => paths.push(path.to_vec()),
    }
}

fn add_protobuf(schema: &ProtobufSchema, message: usize, path: &[String], paths: &mut Vec<Vec<String>>) {
    for field in &schema.messages[message].fields {
        let path = [path, &schema.field_names[field.name..=field.name]].concat();
        match field.of {
            _ if path.len() > DEPTH_MAX || paths.len() >= FIELDS_MAX => {}
            // A list, or a message with a special meaning such as a timestamp, is a single value.
            ProtobufType::Message(inner)
                if !field.is_repeated && schema.messages[inner].meaning == MessageMeaning::Plain =>
            {
                add_protobuf(schema, inner, &path, paths);
            }
            _ => paths.push(path),
        }
    }
}

/// If `json` is Kafka Connect's envelope of `schema` and `payload`, sets the type settings of the decimal and time
/// columns.
pub(crate) fn add_connect_settings(sample: &mut EventSample, part: RecordPart, json: Option<&[u8]>) {
    let envelope: Value = json.and_then(|json| serde_json::from_slice(json).ok()).unwrap_or_default();
    for column in &mut sample.columns {
        if column.from == part
            && let [first, inner_path @ ..] = column.path.as_slice()
            && first == "payload"
        {
            let Some(schema) = schema_at(&envelope["schema"], inner_path) else { continue };
            column.connect_type = connect_type(schema);
            if schema["type"] == "bytes" && schema["name"].is_null() {
                decode_uuids(column);
            }
        }
    }
}

/// Reads a binary column as UUIDs, if it has values and all have 16 bytes.
fn decode_uuids(column: &mut SampledColumn) {
    let encoding = Some(FieldEncoding::UuidBase64);
    let field = FieldPlan { rules: FieldRules { encoding, ..FieldRules::default() }, ..FieldPlan::default() };
    let uuids: Vec<_> = column.values.iter().map(|value| decode_encoded(value, &field).unwrap_or_default()).collect();
    if column.texts().next().is_some() && !uuids.iter().any(|uuid| matches!(uuid, DecodedField::Invalid(_))) {
        column.values = uuids;
        column.encoding = encoding;
    }
}

/// The part of a Connect schema that describes the field at `path`.
fn schema_at<'s>(mut schema: &'s Value, path: &[String]) -> Option<&'s Value> {
    for name in path {
        schema = schema["fields"].as_array()?.iter().find(|field| field["field"] == name.as_str())?;
    }
    Some(schema)
}

fn connect_type(schema: &Value) -> Option<ConnectType> {
    let name = schema["name"].as_str()?;
    let unit = match name.strip_prefix("io.debezium.time.").or(name.strip_prefix("org.apache.kafka.connect.data."))? {
        "Decimal" => {
            let scale = schema["parameters"]["scale"].as_str()?.parse::<u8>().ok()?;
            return Some(ConnectType::Decimal { scale });
        }
        "Date" => TimeUnit::Days,
        "Timestamp" => TimeUnit::Millis,
        "MicroTimestamp" => TimeUnit::Micros,
        "NanoTimestamp" => TimeUnit::Nanos,
        _ => return None,
    };
    Some(ConnectType::Timestamp { unit })
}
