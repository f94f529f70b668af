//! Updates in which Debezium leaves out an unchanged value, for a table and for a source with `row_key`.

use featuregrid_protocol::limits::SEGMENT_BYTES;
use featuregrid_protocol::table_log::TableRecord;
use proptest::collection::vec;
use proptest::prelude::*;
use serde_json::json;

use super::rig::{TableRig, hour};
use crate::tables::LoadMode;

const TABLE: &str = "
project: p
entities: { e: { join_keys: [k] } }
tables:
  t:
    entity: e
    kafka: { topic: t }
    format: json
    fields: { k: { from: key }, v: { path: large.v, type: int }, w: { path: w, type: int }, sum: { expr: v + w } }
";
const ROWS: &str = "
project: p
entities: { e: { join_keys: [k] } }
sources:
  t:
    kafka: { topic: t }
    format: json
    row_key: [k]
    fields: { k: { from: key }, v: { path: large.v, type: int }, w: { path: w, type: int } }
    event_timestamp: large.at
feature_views:
  t: { entity: e, source: t, features: { sum: { sum: v + w, window: lifetime } } }
";

fn tombstone() -> TableRecord {
    TableRecord { key: Some("a".into()), ..TableRecord::default() }
}

/// Without `large`, that column is unchanged.
fn row(large: Option<i64>, small: i64) -> TableRecord {
    let large = large.map(|value| json!({"v": value, "at": hour(-1).to_string()}).to_string());
    let large = large.as_deref().unwrap_or("__debezium_unavailable_value");
    let payload = json!({"large": large, "w": small, "at": hour(-1).to_string()});
    TableRecord { payload: Some(payload.to_string().into()), ..tombstone() }
}

/// The value, and the number of rejected records.
fn load(rig: &TableRig, mode: LoadMode) -> (Option<i64>, u64) {
    let report = rig.load(mode).unwrap().report.unwrap_or_default();
    (rig.read("a", 1), report.rejected)
}

fn loaded_rigs() -> [TableRig; 2] {
    [TABLE, ROWS].map(|definitions| {
        let mut rig = TableRig::defined(definitions);
        rig.topic.extend([row(Some(10), 1), row(None, 2)]);
        assert_eq!(load(&rig, LoadMode::Periodic), (Some(12), 0));
        rig
    })
}

proptest! {
    #[test]
    fn any_grouping_into_loads_gives_the_current_row(changes in vec((0..6_i64, 0..4_u8), 1..12)) {
        for definitions in [TABLE, ROWS] {
            let mut rig = TableRig::defined(definitions);
            let mut large = None;
            for (small, &(change, next_step)) in (0..).zip(&changes) {
                let record;
                (large, record) = match change {
                    0 => (None, tombstone()),
                    1 | 2 => (Some(100 * small), row(Some(100 * small), small)),
                    _ => (large, row(None, small)),
                };
                rig.topic.push(record);
                if let Some(mode) = [LoadMode::Periodic, LoadMode::Compare].get(usize::from(next_step)) {
                    prop_assert_eq!(load(&rig, *mode).0, large.map(|large| large + small));
                }
            }
        }
    }
}

#[test]
fn a_comparison_keeps_a_value_that_compaction_has_removed() {
    for mut rig in loaded_rigs() {
        let other_key = TableRecord { key: Some("b".into()), ..tombstone() };
        rig.topic[0] = other_key.clone();
        assert_eq!(load(&rig, LoadMode::Compare), (Some(12), 0));
        rig.topic[1] = other_key;
        rig.topic.push(row(None, 3));
        assert_eq!(load(&rig, LoadMode::Compare), (Some(13), 0));
    }
}

#[test]
fn a_value_is_carried_across_the_segments_of_one_load() {
    for mut rig in loaded_rigs() {
        let filler = TableRecord { payload: Some(vec![b'x'; SEGMENT_BYTES / 2]), ..TableRecord::default() };
        rig.topic.extend([row(Some(20), 1), filler.clone(), filler.clone(), row(None, 2)]);
        rig.topic.extend(std::iter::repeat_n(filler, 4).chain([row(None, 3)]));
        assert_eq!(load(&rig, LoadMode::Periodic), (Some(23), 6));
    }
}

#[test]
fn a_producer_cannot_supply_carried_values() {
    for mut rig in loaded_rigs() {
        let headers = rig.log.borrow().last().unwrap().records.last().unwrap().headers.clone();
        rig.topic.extend([tombstone(), TableRecord { headers, ..row(None, 3) }]);
        assert_eq!(load(&rig, LoadMode::Periodic).0, None);
    }
}

/// Like `ROWS`, but a row without the large value still has its event time.
fn rows_with_plain_time() -> String {
    ROWS.replace("large.at", "at")
}

#[test]
fn a_value_is_unknown_after_a_change_that_the_loader_may_have_missed() {
    let undecodable = TableRecord { payload: Some("{".into()), ..tombstone() };
    // The second record, whether the topic skips it, the hour of the load, and the expected value. The cases are a dead
    // letter, compaction during an outage, and a transaction marker.
    let cases =
        [(undecodable, false, 0, None), (row(Some(20), 1), true, 1, None), (TableRecord::default(), true, 0, Some(13))];
    for (second, is_skipped, load_hour, expected) in cases {
        for definitions in [TABLE, &rows_with_plain_time()] {
            let mut rig = TableRig::defined(definitions);
            rig.topic.push(row(Some(10), 1));
            load(&rig, LoadMode::Periodic);

            rig.topic.extend([second.clone(), row(None, 3)]);
            rig.removed.extend(is_skipped.then_some(1));
            rig.now = hour(load_hour);
            let (value, _) = load(&rig, LoadMode::Periodic);
            assert_eq!(value.filter(|_| !rig.reading("a", 1).inexact_input), expected);
            assert_eq!(rig.reading("a", 1).inexact_input, expected.is_none());
        }
    }
}

#[test]
fn versions_are_unknown_for_an_outage_in_which_compaction_has_removed_a_record() {
    for is_compacted in [false, true] {
        let mut rig = TableRig::defined(TABLE);
        rig.topic.push(row(Some(10), 1));
        load(&rig, LoadMode::Periodic);

        rig.topic.extend([row(Some(20), 1), row(Some(30), 1)]);
        rig.removed.extend(is_compacted.then_some(1));
        rig.now = hour(2);
        let unfollowed = rig.load(LoadMode::Periodic).unwrap().topic.unfollowed;
        assert_eq!([-1, 1, 3].map(|time| unfollowed.contains(hour(time))), [false, is_compacted, false]);
    }
}

#[test]
fn an_uncertain_row_flags_a_count_until_it_is_replaced() {
    let rows = rows_with_plain_time();
    let by_feature = rows.replace("sum: v + w,", "count: true, where: v > 5,");
    let by_view = rows.replace("sum: v + w,", "count: true,").replace("source: t,", "source: t, where: v > 5,");
    for definitions in [by_feature, by_view] {
        let mut rig = TableRig::defined(&definitions);
        for (record, is_flagged) in [(row(None, 1), true), (row(None, 2), true), (row(Some(10), 3), false)] {
            rig.topic.push(record);
            assert_eq!(load(&rig, LoadMode::Periodic), (Some(1), 0));
            assert_eq!(rig.reading("a", 1).inexact_input, is_flagged);
        }
    }
}

#[test]
fn nothing_is_carried_below_level_five() {
    let mut rig = TableRig::defined(TABLE).at_level_three();
    rig.topic.extend([row(Some(10), 1), row(None, 2)]);
    assert_eq!(load(&rig, LoadMode::Periodic), (None, 0));
}
