//! Compiles arbitrary bytes as Avro and Protobuf schemas. A registry's answer may be refused, but must not cause a panic.

use featuregrid_protocol::plan::PathStep;
use featuregrid_protocol::schema::{ParsedSchema, SchemaDocument, SchemaKind};

const AVRO: &str = r#"[{"type": "record", "name": "a.R", "fields": [{"name": "a", "aliases": ["b"], "type": ["null", "R"]},
    {"name": "c", "type": {"type": "map", "values": {"type": "fixed", "name": "F", "size": 9, "logicalType": "decimal",
    "precision": 20, "scale": 2}}}, {"name": "e", "type": {"type": "enum", "name": "E", "symbols": ["A"]}}]}, "string"]"#;
const PROTOBUF: &str = r#"syntax = "proto3"; package a; import "google/type/decimal.proto"; message R { map<bool, R> a = 1;
    message N { oneof c { google.type.Decimal d = 2; E e = 3; } } enum E { A = 0; } repeated N n = 4 [packed = false]; }"#;
/// `syntax = "proto3"; message R { int64 a = 1; R b = 2; }`, as Confluent's clients register it.
const DESCRIPTOR: &[u8] = b"\x0a\x01f\x22\x1d\x0a\x01R\x12\x09\x0a\x01a\x18\x01\x20\x01\x28\x03\
    \x12\x0d\x0a\x01b\x18\x02\x20\x01\x28\x0b\x32\x02.R\x62\x06proto3";

/// Tries the bytes as they are, and as edits of valid schemas: a place, and a byte for it.
pub(crate) fn compile(bytes: &[u8]) {
    use SchemaKind::{Avro, Protobuf};
    for (kind, valid) in [(Avro, AVRO.as_bytes()), (Protobuf, PROTOBUF.as_bytes()), (Protobuf, DESCRIPTOR)] {
        let mut edited = valid.to_vec();
        for [place, byte] in bytes.as_chunks().0 {
            edited[usize::from(*place) * valid.len() / 256] = *byte;
        }
        let [unedited, ..] = [valid, bytes, &edited].map(|content| {
            let schema = SchemaDocument { kind, content: content.to_vec(), references: Vec::new() }.parse();
            schema.inspect(look_into)
        });
        assert!(unedited.is_ok(), "{unedited:?}");
    }
}

fn look_into(schema: &ParsedSchema) {
    let path = ["a", "b", "c"].map(|name| PathStep::Name(name.to_owned()));
    let _ = schema.at_level_two().paths_by_record(&[&path, &path[2..]]);
    if let ParsedSchema::Protobuf(schema) = schema {
        let _ = (schema.message_at(&[0, 1], None), schema.message_named("N", None));
    }
}
