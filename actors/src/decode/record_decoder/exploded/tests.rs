//! Examples of records with several rows. `simulations` compares random ones with the reference implementation.

use std::sync::Arc;

use featuregrid_protocol::ids::{ControlIndex, PartitionId};
use featuregrid_protocol::position::PartitionPosition;
use featuregrid_protocol::time::Timestamp;
use featuregrid_protocol::{definition, key};

use super::*;
use crate::decode::record_decoder::RecordDecoder;

const ROWS: &str = "explode: rows, fields: { k: rows.k }, event_timestamp: rows.at";

fn decoder(source: &str, views: usize) -> RecordDecoder {
    let mut text = format!(
        "project: p
entities: {{ e: {{ join_keys: [k] }} }}
sources: {{ s: {{ kafka: {{ topic: t }}, format: json, {source} }} }}
feature_views:"
    );
    for view in 0..views {
        text += &format!("\n  v{view}: {{ entity: e, source: s, features: {{ n: {{ count: true, window: 1h }} }} }}");
    }
    let plan = definition::compile(&text, "rows.yaml", None, ControlIndex(0)).unwrap();
    RecordDecoder::new(Arc::new(plan), PartitionId(0), PartitionPosition::start(0))
}

/// The record is logged at 1,000 s.
fn send(decoder: &mut RecordDecoder, payload: &str) -> RecordOutcome {
    let offset = decoder.position().next;
    let log_timestamp = Timestamp(1_000_000_000);
    decoder
        .record(&RawRecord { offset, log_timestamp, payload: Some(payload.as_bytes()), ..RawRecord::default() })
        .unwrap()
}

fn batch(key: &str, seconds: &[i64]) -> String {
    let rows: Vec<String> = seconds.iter().map(|at| format!(r#"{{"k":"{key}","at":{at}000}}"#)).collect();
    format!(r#"{{"rows":[{}]}}"#, rows.join(","))
}

#[test]
fn one_row_with_a_refused_time_refuses_the_record() {
    let mut decoder = decoder(ROWS, 1);
    assert_eq!(send(&mut decoder, &batch("a", &[900, 100])), RecordOutcome::Routed(2));
    assert_eq!(send(&mut decoder, &batch("a", &[950, 839])), RecordOutcome::Late);
    assert_eq!(send(&mut decoder, &batch("a", &[950, 1301])), RecordOutcome::Dead(DeadReason::Future));
    let without_time = r#"{"rows":[{"k":"a","at":950000},{"k":"a"}]}"#;
    assert_eq!(send(&mut decoder, without_time), RecordOutcome::Dead(DeadReason::NoTimestamp));
    assert_eq!(send(&mut decoder, &batch("a", &[])), RecordOutcome::Unmatched);
    let chunk = decoder.cut().unwrap();
    assert_eq!((chunk.rows.len(), chunk.max_after), (2, Timestamp(900_000_000)));
}

#[test]
fn record_is_rejected_only_if_no_row_is_taken() {
    let mut decoder = decoder(ROWS, 1);
    assert_eq!(send(&mut decoder, r#"{"rows":[{"at":1},{"k":"a","at":1}]}"#), RecordOutcome::Routed(1));
    assert_eq!(send(&mut decoder, r#"{"rows":[{"at":1},{"at":1}]}"#), RecordOutcome::Dead(DeadReason::Rejected));
}

#[test]
fn too_many_or_too_large_rows_leave_none_behind() {
    let mut decoder = decoder(ROWS, 4);
    let too_large = RecordOutcome::Dead(DeadReason::TooLarge);
    assert_eq!(send(&mut decoder, &batch("a", &[1; 1024])), RecordOutcome::Routed(4096));
    assert_eq!(send(&mut decoder, &batch("a", &[3; 1025])), too_large);
    assert_eq!(send(&mut decoder, &batch(&"a".repeat(1000), &[2; 1024])), too_large);
    let chunk = decoder.cut().unwrap();
    assert_eq!((chunk.rows.len(), chunk.max_after), (4096, Timestamp(2_000_000)));
    assert!(chunk.deltas.views.values().all(|view| view.rows == 1024));
}

#[test]
fn too_large_record_with_inexact_lookups_still_flags_its_views() {
    let mut text = format!(
        "project: p
entities: {{ e: {{ join_keys: [k] }} }}
tables: {{ t: {{ entity: e, kafka: {{ topic: u }}, format: json, fields: {{ k: k, v: {{ path: v, type: int }} }} }} }}
sources:
  s: {{ kafka: {{ topic: t }}, format: json, {ROWS} }}
  d: {{ from: s, with: {{ found: t }}, fields: {{ v: found.v }} }}
feature_views:"
    );
    let features = "features: { n: { count: true, window: 1h } }";
    for view in 0..4 {
        text += &format!("\n  v{view}: {{ entity: e, source: d, where: is_null(v), {features} }}");
    }
    let plan = Arc::new(definition::compile(&text, "rows.yaml", None, ControlIndex(0)).unwrap());
    let partition = PartitionId::of(plan.sources.id_of("d").unwrap(), 0).unwrap();
    let mut decoder = RecordDecoder::new(Arc::clone(&plan), partition, PartitionPosition::start(0));

    assert_eq!(send(&mut decoder, &batch(&"a".repeat(1000), &[2; 1024])), RecordOutcome::Dead(DeadReason::TooLarge));
    let view = plan.view("v0").unwrap();
    let doubts = view.doubt_counters(&view.ladders[0]).unwrap();
    assert!(doubts.newest_event_in(&decoder.cut().unwrap().deltas).is_some());
}

#[test]
fn fields_are_read_in_the_element_that_their_path_passes() {
    for (explode, path, payload, keys) in [
        ("a", "a", r#"{"a":["x",7]}"#, "x 7"),
        ("a", "a", r#"{"a":"x"}"#, "x"),
        ("a", "[a, -1]", r#"{"a":[[1,"x"],[2,"y"]]}"#, "x y"),
        ("a", "k", r#"{"a":[null,{}],"k":"\u0078"}"#, "x x"),
        ("a", "a.k", r#"{"a":"[{\"k\":\"x\"},{\"k\":\"y\"}]"}"#, "x y"),
        ("a", "a.k", r#"{"a":[{"k":"x","v":NaN},"{\"k\":\"y\"}"]}"#, "x y"),
        ("a.b", "a.k", r#"{"a":[{"b":[1,2],"k":"x"},{"k":"y"},{"b":1},{"k":"z","b":{}}]}"#, "x x z"),
        ("[a, 1, b]", "[a, 0, k]", r#"{"a":[{"k":"x","b":[1]},{"k":"y","b":[1,2]}]}"#, "x x"),
        ("[]", "k", r#"[{"k":"x"},{"k":"y"}]"#, "x y"),
    ] {
        let time = "event_timestamp: { from: record, path: timestamp }";
        let mut decoder = decoder(&format!("reading: 2, explode: {explode}, fields: {{ k: {path} }}, {time}"), 1);
        send(&mut decoder, payload);
        let rows = decoder.cut().unwrap().rows;
        assert_eq!(
            rows.iter().map(|row| key::parts(row.key).concat()).collect::<Vec<_>>().join(" "),
            keys,
            "{payload}"
        );
    }
}
