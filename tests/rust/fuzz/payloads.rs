//! Decodes arbitrary bytes as Avro, Protobuf and CSV records. The declared fields must not decide what is decodable.

use std::sync::{Arc, LazyLock};

use featuregrid_actors::decode::{DeadReason, RawRecord, RecordDecoder, RecordOutcome};
use featuregrid_protocol::definition;
use featuregrid_protocol::ids::{ControlIndex, PartitionId};
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::position::PartitionPosition;

/// Definitions that read the same format with different fields.
type Variants = LazyLock<Vec<Arc<Plan>>>;

const NESTED: [&str; 4] = [
    "fields: { k: text, n: { path: absent, type: int } }",
    "fields: { k: [list, -1, text], n: { path: map.a.number, type: decimal(2) }, j: text.a, e: kind, t: at }",
    "fields: { k: { from: key, path: text }, n: { path: [numbers, 1], type: int }, f: single, d: number }",
    "fields: { k: list.text, n: { path: list.list.number, type: int } }\n    explode: list.list",
];

pub(crate) static AVRO: Variants = LazyLock::new(|| {
    let fields = [
        ("text", r#"["null", "string", "boolean", {"type": "fixed", "name": "U", "size": 16, "logicalType": "uuid"}]"#),
        ("number", r#"["long", "float", "double", {"type": "bytes", "logicalType": "decimal", "scale": 3}]"#),
        ("kind", r#"{"type": "enum", "name": "E", "symbols": ["A", "B"]}"#),
        ("at", r#"{"type": "long", "logicalType": "timestamp-millis"}"#),
        ("numbers", r#"{"type": "array", "items": ["null", "int"]}"#),
        ("list", r#"{"type": "array", "items": "R"}"#),
        ("map", r#"{"type": "map", "values": "R"}"#),
    ];
    let fields = fields.map(|(name, of)| format!(r#"{{"name": "{name}", "type": {of}}}"#)).join(", ");
    let schema = format!(r#"{{"type": "record", "name": "R", "fields": [{fields}]}}"#);
    compile(&format!("avro: {{ schemas: {{ 1: '{schema}' }} }}"), &NESTED)
});

pub(crate) static PROTOBUF: Variants = LazyLock::new(|| {
    let schema = [
        r#"syntax = "proto3"; import "google/protobuf/timestamp.proto"; import "confluent/type/decimal.proto";"#,
        "message R { oneof either { string text = 1; float single = 2; } confluent.type.Decimal number = 3;",
        "enum E { A = 0; } E kind = 4; google.protobuf.Timestamp at = 5; repeated uint64 numbers = 6;",
        "repeated R list = 7; map<string, R> map = 9; message Inner { bytes text = 1; sfixed64 number = 2; } }",
    ];
    compile(&format!("protobuf: {{ schemas: {{ 1: '{}' }} }}", schema.join(" ")), &NESTED)
});

pub(crate) static CSV: Variants = LazyLock::new(|| {
    let variants = ["fields: { k: a, n: { path: b, type: int } }", "fields: { k: c.a, n: { path: a, type: int } }"];
    compile("csv: { columns: [a, b, c] }", &variants)
});

fn compile(format: &str, variants: &[&str]) -> Vec<Arc<Plan>> {
    let texts = variants.iter().map(|fields| {
        format!(
            "project: fuzz
entities: {{ e: {{ join_keys: [k] }} }}
sources:
  s:
    kafka: {{ topic: t }}
    format: {{ {format} }}
    reading: 2
    event_timestamp: {{ from: record, path: timestamp }}
    {fields}
feature_views:
  v: {{ entity: e, source: s, features: {{ total: {{ sum: n, windows: [1h] }} }} }}"
        )
    });
    let plans = texts.map(|text| definition::compile(&text, "fuzz", None, ControlIndex(0)));
    plans.map(|plan| Arc::new(plan.unwrap_or_else(|errors| panic!("{errors}")))).collect()
}

/// Tries the bytes as they are, and behind a valid schema id.
pub(crate) fn decode(variants: &[Arc<Plan>], bytes: &[u8]) {
    for payload in [bytes, &[&[0, 0, 0, 0, 1], bytes].concat()] {
        let undecodable = variants.iter().filter(|plan| {
            let mut decoder = RecordDecoder::new(Arc::clone(plan), PartitionId(0), PartitionPosition::start(0));
            let record = RawRecord { payload: Some(payload), key: Some(payload), ..RawRecord::default() };
            decoder.record(&record) == Some(RecordOutcome::Dead(DeadReason::Undecodable))
        });
        assert!([0, variants.len()].contains(&undecodable.count()), "the fields decide whether a record is decodable");
    }
}
