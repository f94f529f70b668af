//! What remains of a topic that a source of events shares with a source with `row_key`.

use featuregrid_protocol::definition::compile;
use featuregrid_protocol::erasure::{ErasureKey, ErasureSalt, HeldTable, HeldTopic};
use featuregrid_protocol::ids::{ControlIndex, Offset};
use serde_json::json;

use super::*;

const DEFINITIONS: &str = "
project: p
entities: { e: { join_keys: [k] } }
sources:
  events: { kafka: { topic: t }, format: json, fields: { k: k }, event_timestamp: at }
  rows: { kafka: { topic: t }, format: json, row_key: [id], fields: { id: { from: key }, k: k }, event_timestamp: at }
feature_views:
  of_events: { entity: e, source: events, features: { n: { count: true, window: lifetime } } }
  of_rows: { entity: e, source: rows, features: { n: { count: true, window: lifetime } } }
";
const TIMES: &str = "1000000 1000000";

fn tombstone(id: &str) -> TableRecord {
    TableRecord { key: Some(id.into()), ..TableRecord::default() }
}

fn row(id: &str, key: &str) -> TableRecord {
    TableRecord { payload: Some(json!({"k": key, "at": "1970-01-01T00:00:01Z"}).to_string().into()), ..tombstone(id) }
}

fn remains(times: &str) -> TableRecord {
    let mut remains = TableRecord::default();
    remains.add_header(RecordHeaders::ERASED, times);
    remains
}

/// The loader was held at `end`.
fn erase(key: &str, end: Offset, records: &[TableRecord]) -> Vec<TableRecord> {
    let plan = compile(DEFINITIONS, "test", None, ControlIndex(0)).unwrap();
    let table = plan.sources.id_of("rows").unwrap();
    let partition = PartitionId::of(plan.sources.id_of("events").unwrap(), 0).unwrap();
    let keys = [ErasureKey { join_key: "k".into(), value: key.into() }];
    let mut request = plan.erasures.request(&keys, ErasureSalt::default(), Timestamp(0));
    let topic = Some(HeldTopic { id: TopicId::default(), ends: [(0, end)].into() });
    request.tables.insert(table, HeldTable { log_end: 0, topic });
    let mut eraser =
        TopicEraser::new(&Arc::new(plan.erasure_rules().erasing_all(&request)), TopicId::default(), &[table]);

    let raw = Vec::from_iter((0..).zip(records).map(|(offset, record)| RawRecord { offset, ..record.into() }));
    eraser.prepare(partition, &raw[0], |_| Err("JSON has no schemas")).unwrap();
    for survey in eraser.surveys() {
        raw.iter().for_each(|record| eraser.survey(*survey, partition, record));
    }
    raw.iter().zip(records).map(|(raw, old)| eraser.remains(partition, raw).unwrap_or_else(|| old.clone())).collect()
}

#[test]
fn tombstone_goes_with_its_row() {
    let left = erase("a", 4, &[row("1", "a"), row("2", "b"), tombstone("1"), tombstone("2")]);
    assert_eq!(left, [remains(TIMES), row("2", "b"), remains(""), tombstone("2")]);
}

#[test]
fn remains_name_their_row_only_while_another_version_stays() {
    let mut named = remains(TIMES);
    named.add_header("featuregrid-erased-row-rows", [1, 0, b'1']);
    let left = erase("a", 2, &[row("1", "b"), row("1", "a")]);
    assert_eq!(left, [row("1", "b"), named]);
    assert_eq!(erase("a", 2, &left), left);
    assert_eq!(erase("b", 2, &left), [remains(TIMES), remains(TIMES)]);
}

#[test]
fn record_stays_if_one_source_counts_it_as_later() {
    assert_eq!(erase("a", 1, &[row("1", "a"), row("2", "a")]), [remains(TIMES), row("2", "a")]);
}
