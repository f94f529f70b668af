//! Cases in which rows change.

use featuregrid_protocol::definition;
use featuregrid_protocol::ids::ControlIndex;

use super::*;

const DEFINITIONS: &str = "
project: shop
entities: { customer: { join_keys: [customer] } }
sources:
  orders:
    kafka: { topic: orders }
    format: json
    row_key: [id]
    delete_if: op == \"d\"
    fields: { id: { from: key }, op: op, customer: customer, total: { path: total, type: int } }
    event_timestamp: at
feature_views:
  bought: { entity: customer, source: orders, missing: empty, features: { spend: { sum: total, window: lifetime } } }
";
const CHANGES: &str = "cases:
  orders change:
    rows:
      orders:
        - { $key: a, customer: c1, total: 10, at: 2026-03-05T09:00:00Z, $timestamp: 2026-03-05T09:00:00Z }
        - { $key: b, customer: c1, total: 20, at: 2026-03-05T09:00:00Z, $timestamp: 2026-03-05T09:00:00Z }
        - { $key: a, customer: c1, total: 15, at: 2026-03-05T09:00:00Z, $timestamp: 2026-03-05T10:00:00Z }
        - { $key: b, op: d, $timestamp: 2026-03-05T11:00:00Z }
        - { $key: a, $payload: null, $timestamp: 2026-03-05T12:00:00Z }
    reads:
";

fn failures(changes: &str, time: &str, spend: u32) -> Vec<CaseFailure> {
    let plan = Arc::new(definition::compile(DEFINITIONS, "definitions", None, ControlIndex(0)).unwrap());
    let read = format!("as_of: 2026-03-05T{time}:00Z, keys: {{ customer: c1 }}");
    let text = format!("{changes}      - {{ {read}, expect: {{ bought: {{ spend: {spend} }} }} }}");
    run(&plan, &text).unwrap().remove(0).failures
}

#[test]
fn read_sees_the_changes_up_to_its_time() {
    for changes in [CHANGES.to_owned(), CHANGES.replace("rows:", "events:")] {
        for (time, spend) in [("09:59", 30), ("10:00", 35), ("11:00", 15), ("12:00", 0)] {
            let failures = failures(&changes, time, spend);
            assert!(failures.is_empty(), "{time}: {failures:?}");
        }
    }
}

#[test]
fn failure_lists_the_rows_as_they_were_at_the_read() {
    let listed = |time| failures(CHANGES, time, 1).remove(0).details.split_off(1);
    assert_eq!(
        listed("10:30"),
        ["line 6: row b, 2026-03-05T09:00:00Z, 20, counted", "line 7: row a, 2026-03-05T09:00:00Z, 15, counted"]
    );
    assert_eq!(listed("12:30"), ["no current row of `orders` has this key"]);
}
