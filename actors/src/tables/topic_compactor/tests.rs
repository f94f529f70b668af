//! Compaction of a topic that a table shares with a source with `row_key`.

use featuregrid_protocol::definition::compile;
use featuregrid_protocol::ids::ControlIndex;
use featuregrid_protocol::table_log::TableRecord;
use serde_json::json;

use super::*;

const DEFINITIONS: &str = "
project: p
entities: { e: { join_keys: [k] } }
sources:
  rows: { kafka: { topic: t }, format: json, row_key: [id], fields: { id: { from: key }, k: k }, event_timestamp: at }
tables:
  latest: { entity: e, kafka: { topic: t }, format: json, fields: { k: { path: k, type: text }, at: { path: at, type: text } }, delete_if: k == 'gone' }
feature_views:
  of_rows: { entity: e, source: rows, features: { n: { count: true, window: lifetime } } }
";
const ALL: Offset = 100;

fn tombstone(id: &str) -> TableRecord {
    TableRecord { key: Some(id.into()), ..TableRecord::default() }
}

fn row(id: &str, key: &str) -> TableRecord {
    TableRecord { payload: Some(json!({"k": key, "at": "1970-01-01T00:00:01Z"}).to_string().into()), ..tombstone(id) }
}

fn broken(id: &str) -> TableRecord {
    TableRecord { payload: Some("{".into()), ..tombstone(id) }
}

/// The records before the offset `loaded` are loaded, and those before `old` precede the cutoff.
fn obsolete(tables: &[&str], records: &[TableRecord], loaded: Offset, old: Offset) -> Vec<Offset> {
    let plan = Arc::new(compile(DEFINITIONS, "test", None, ControlIndex(0)).unwrap());
    let tables = Vec::from_iter(tables.iter().map(|name| plan.sources.id_of(name).unwrap()));
    let partition = PartitionId(0);
    let time = |offset: Offset| Timestamp(1_000_000 + offset as i64);

    let mut compactor = TopicCompactor::new(&plan, &tables, OffsetVector([(partition, loaded)].into()), time(old));
    for (offset, record) in (0..).zip(records) {
        let record = RawRecord { offset, log_timestamp: time(offset), ..record.into() };
        compactor.add(partition, &record, |_| Err("JSON has no schemas")).unwrap();
    }
    compactor.finish().remove(&partition).unwrap_or_default()
}

#[test]
fn version_stays_until_its_successor_is_old_and_loaded() {
    let records = [row("1", "a"), row("2", "a"), row("1", "b"), row("1", "c")];
    assert_eq!(obsolete(&["rows"], &records, ALL, ALL), [0, 2]);
    assert_eq!(obsolete(&["rows"], &records, 3, ALL), [0]);
    assert_eq!(obsolete(&["rows"], &records, ALL, 3), [0]);
}

#[test]
fn version_stays_while_any_table_or_its_record_key_needs_it() {
    let records = [row("1", "a"), row("1", "b"), row("1", "b"), row("2", "b")];
    assert_eq!(obsolete(&["rows", "latest"], &records, ALL, ALL), [1]);
    assert_eq!(obsolete(&["latest"], &records, ALL, ALL), [1]);
}

#[test]
fn rejected_record_replaces_nothing() {
    assert!(obsolete(&["rows"], &[row("1", "a"), broken("1"), broken("1")], ALL, ALL).is_empty());
}

#[test]
fn record_that_meets_delete_if_stays() {
    assert!(obsolete(&["latest"], &[row("1", "gone")], ALL, ALL).is_empty());
}

#[test]
fn tombstone_outlasts_all_other_records_of_its_key() {
    let records = [row("1", "a"), tombstone("1"), tombstone("2"), broken("3"), tombstone("3")];
    assert_eq!(obsolete(&["rows"], &records, ALL, ALL), [0, 2]);
}

#[test]
fn a_version_stays_while_a_later_one_needs_its_values() {
    let unchanged = row("1", "__debezium_unavailable_value");
    let records = [row("1", "a"), row("1", "b"), unchanged.clone(), unchanged, row("1", "c")];
    assert_eq!(obsolete(&["rows"], &records[..4], ALL, ALL), [0]);
    assert_eq!(obsolete(&["rows"], &records, ALL, ALL), [0, 1, 2, 3]);
}
