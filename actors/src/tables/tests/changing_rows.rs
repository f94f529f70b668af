//! The loader of a source with `row_key`, and the sums that follow from its records.

use featuregrid_protocol::limits::{ROW_RECORD_BYTES_MAX, SEGMENT_BYTES};
use featuregrid_protocol::table_log::TableRecord;
use featuregrid_protocol::time::Span;
use serde_json::json;

use super::rig::{TableRig, hour};
use crate::decode::RecordHeaders;
use crate::tables::LoadMode;

const DEFINITIONS: &str = "
project: p
entities: { e: { join_keys: [k] } }
sources:
  t:
    kafka: { topic: t }
    format: json
    row_key: [id]
    fields: { id: { from: key }, k: k, v: { path: v, type: int } }
    event_timestamp: at
feature_views:
  t: { entity: e, source: t, features: { sum: { sum: v, window: lifetime } } }
";

fn loaded_rig() -> TableRig {
    let rig = TableRig::defined(DEFINITIONS);
    rig.load(LoadMode::Periodic).unwrap();
    rig
}

fn tombstone(id: usize) -> TableRecord {
    TableRecord { key: Some(id.to_string().into()), ..TableRecord::default() }
}

fn row(id: usize, value: i64, hours: i64) -> TableRecord {
    let payload = json!({"k": "a", "v": value, "at": hour(hours).to_string()});
    TableRecord { payload: Some(payload.to_string().into()), ..tombstone(id) }
}

fn padded(mut record: TableRecord, bytes: usize) -> TableRecord {
    record.add_header("padding", vec![0; bytes]);
    record
}

fn sum_after(rig: &mut TableRig, records: impl IntoIterator<Item = TableRecord>) -> Option<i64> {
    rig.topic.extend(records);
    rig.load(LoadMode::Periodic).unwrap();
    rig.read("a", 1)
}

#[test]
fn a_record_replaces_its_row_in_the_same_segment_and_in_a_later_one() {
    let rig = &mut loaded_rig();
    assert_eq!(sum_after(rig, [row(1, 1, -9000), row(1, 2, -1), row(2, 10, 0)]), Some(12));
    assert_eq!(sum_after(rig, [row(2, 10, 0), row(1, 3, -5)]), Some(13));
    assert_eq!(sum_after(rig, [tombstone(1), tombstone(2)]), None);
    let records = rig.records();
    assert_eq!(sum_after(rig, [tombstone(1), tombstone(7)]), None);
    assert_eq!(rig.records(), records, "the deletion of an absent row is not stored");
}

#[test]
fn an_unreadable_record_keeps_its_row_and_a_future_one_takes_it_out() {
    let rig = &mut loaded_rig();
    let broken = TableRecord { payload: Some(b"{".to_vec()), ..tombstone(1) };
    let large = padded(row(1, 5, -1), ROW_RECORD_BYTES_MAX);
    assert_eq!(sum_after(rig, [row(1, 1, -1), row(2, 10, -1), broken, large]), Some(11));
    assert_eq!(sum_after(rig, [row(2, 20, 1)]), Some(1));
    assert_eq!(rig.load(LoadMode::Compare).unwrap().report.unwrap().rejected, 3);
    assert_eq!(sum_after(rig, [row(2, 30, 0)]), Some(31));
}

#[test]
fn a_change_keeps_its_timestamp_after_a_later_change_of_another_row_was_loaded() {
    let at = |millis: i64| hour(0) + Span(1000 * millis);
    let rig = &mut loaded_rig();
    let mut loader = rig.loader();
    rig.timestamps = [(0, at(900)), (1, at(500)), (2, at(600))].into();
    rig.now = at(1000);
    for records in [vec![row(1, 1, -1)], vec![row(2, 10, -1), row(1, 2, -1)]] {
        rig.topic.extend(records);
        loader.load(&*rig, LoadMode::Periodic).unwrap();
    }

    let segment = rig.log.borrow().last().unwrap().clone();
    let times = segment.records.iter().map(|record| RecordHeaders::new(&record.headers).first_timestamp());
    assert_eq!(Vec::from_iter(times), [Some(at(500)), Some(at(900))]);
}

#[test]
fn a_producer_cannot_name_another_row_in_a_header() {
    let rig = &mut loaded_rig();
    sum_after(rig, [row(1, 1, -1), row(1, 2, -1)]);
    let headers = rig.log.borrow().last().unwrap().records[1].headers.clone();
    assert!(headers.iter().any(|(name, _)| name == RecordHeaders::REPLACES));
    assert_eq!(sum_after(rig, [TableRecord { headers, ..row(2, 10, -1) }]), Some(12));
}

#[test]
fn numbers_that_cancel_do_not_overflow_when_one_sign_is_retracted() {
    let rig = &mut loaded_rig();
    let large = 900_000_000_000_000_000;
    assert_eq!(sum_after(rig, (0..40).map(|id| row(id, [large, -large][id % 2], -1))), Some(0));
    sum_after(rig, (1..40).step_by(2).map(tombstone));
    assert_eq!(sum_after(rig, (2..40).map(tombstone)), Some(large));
}

#[test]
fn a_backlog_runs_two_segments_ahead_of_the_replicas() {
    let rig = &mut loaded_rig();
    let bytes = ROW_RECORD_BYTES_MAX / 2;
    let rows = 4 * SEGMENT_BYTES / bytes;
    let changes = (0..rows).step_by(8).map(|id| row(id, 9, -1));
    let records = (0..rows).map(|id| padded(row(id, 1, -1), bytes)).chain(changes);
    assert_eq!(sum_after(rig, records), Some(2 * rows as i64));
    let log = rig.log.borrow();
    assert_eq!(rig.awaited.borrow().last(), Some(&log[log.len() - 3].head.first));
}

fn row_of(key: &str, id: usize) -> TableRecord {
    let payload = json!({"k": key, "v": 100, "at": hour(-1).to_string()});
    TableRecord { payload: Some(payload.to_string().into()), ..tombstone(id) }
}

#[test]
fn an_erased_record_deletes_its_row_and_a_later_one_counts() {
    let rig = &mut loaded_rig();
    sum_after(rig, [row(1, 1, -1), row(2, 10, -1), row_of("u1", 3)]);
    rig.topic.push(row_of("u1", 2));
    rig.erase("u1");
    assert_eq!(rig.load(LoadMode::Requested).unwrap().report.unwrap().loaded, 1, "it follows without a comparison");
    let records = rig.records();
    rig.load(LoadMode::Compare).unwrap();
    assert_eq!((rig.read("a", 1), rig.read("u1", 1), rig.records()), (Some(1), None, records));
    sum_after(rig, [tombstone(3), row_of("u1", 4)]);
    assert_eq!(rig.read("u1", 1), Some(100));
}

#[test]
fn rows_return_if_their_erasure_does_not_happen() {
    let rig = &mut loaded_rig();
    sum_after(rig, [row(1, 1, -1)]);
    rig.prepare_erasure("a");
    assert_eq!(sum_after(rig, []), None);
    rig.load(LoadMode::Requested).unwrap();
    assert_eq!(rig.read("a", 1), Some(1));
}

#[test]
fn remains_in_the_topic_delete_the_row_that_they_name() {
    let rig = &mut loaded_rig();
    sum_after(rig, [row(1, 1, -1), row(2, 10, -1)]);
    let first = rig.log.borrow().last().unwrap().records[0].clone();
    let key = RecordHeaders::new(&first.headers).last(RecordHeaders::ROW_KEY).unwrap();
    let mut remains = TableRecord::default();
    remains.add_header(RecordHeaders::ERASED, "");
    assert_eq!(sum_after(rig, [remains.clone()]), Some(11));
    remains.add_header([RecordHeaders::ERASED_ROW_PREFIX, "t"].concat(), key);
    assert_eq!(sum_after(rig, [remains]), Some(10));
    assert_eq!(rig.load(LoadMode::Compare).unwrap().report.unwrap().rejected, 0);
    assert_eq!(rig.read("a", 1), Some(10));
}
