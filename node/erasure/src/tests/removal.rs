//! Tests which records a pass removes or finds, and what stays.

use std::collections::BTreeMap;

use featuregrid_actors::ports::ObjectKey;
use featuregrid_protocol::erasure::ErasureKey;
use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::table_log::{SegmentHead, TableRecord, TableSegment};
use serde_json::json;

use super::rig::{ErasureRig, NOON, payment, user};
use crate::{ErasureFindings, is_valid_replacement};

#[test]
fn an_erased_record_leaves_only_its_offset_and_times() {
    let mut rig = ErasureRig::new();
    let file = rig.put_history(0, &[payment("u1", "m1"), payment("u2", "m1")]);
    let position_columns = ["offset", "log_timestamp", "applied_at"];
    let positions = position_columns.map(|name| rig.column(&file, name));
    rig.erase(user("u1"), 2);

    assert_eq!(rig.rewrite(), 1);
    assert_eq!(rig.column(&file, "payload"), [String::new(), payment("u2", "m1").to_string()]);
    assert_eq!(position_columns.map(|name| rig.column(&file, name)), positions);
    assert!(rig.column(&file, "headers")[0].contains("featuregrid-erased"));
    assert_eq!(rig.pass().search(&[user("u1")]).unwrap(), ErasureFindings::default());
}

#[test]
fn a_later_record_stays_until_its_key_is_erased_again() {
    let mut rig = ErasureRig::new();
    rig.put_history(0, &[payment("u1", "m1")]);
    rig.erase(user("u1"), 1);
    let later = rig.put_history(1, &[payment("u1", "m1")]);

    assert_eq!(rig.rewrite(), 1);
    assert_eq!(rig.pass().search(&[user("u1")]).unwrap().found, BTreeMap::from([(later.path(), 1)]));

    rig.erase(user("u1"), 2);
    assert_eq!(rig.rewrite(), 1);
    assert_eq!(rig.erased_lines(&later), [true]);
}

#[test]
fn one_pass_applies_each_waiting_erasure_up_to_its_offset() {
    let mut rig = ErasureRig::new();
    let payments = [payment("u1", "m1"), payment("u2", "m1")];
    let first = rig.put_history(0, &payments);
    rig.erase(user("u1"), 2);
    let second = rig.put_history(2, &payments);
    rig.erase(user("u2"), 4);

    assert_eq!(rig.rewrite(), 3);
    assert_eq!(rig.erased_lines(&first), [true, true]);
    assert_eq!(rig.erased_lines(&second), [false, true]);
}

#[test]
fn a_numeric_key_is_erased_in_each_spelling_but_not_with_leading_zeros() {
    let mut rig = ErasureRig::new();
    let spellings = [json!(7), json!(7.0), json!("7"), json!("007"), json!(70)];
    let file = rig.put_history(0, &spellings.map(|key| payment(key, "m1")));
    rig.erase(user("7"), 5);

    rig.rewrite();
    assert_eq!(rig.erased_lines(&file), [true, true, true, false, false]);
}

#[test]
fn a_table_row_belongs_only_to_the_join_keys_of_its_table() {
    let mut rig = ErasureRig::new();
    let profile = |user: &str| TableRecord {
        key: Some(user.into()),
        payload: Some(json!({"user_id": user, "merchant_id": "m1"}).to_string().into_bytes()),
        headers: Vec::new(),
    };
    let head = SegmentHead { first: 0, end: 3, load_time: NOON, ..SegmentHead::default() };
    let before = TableSegment { head, records: vec![profile("u1"), profile("u2")], places: Vec::new() };
    let key = ObjectKey::Segment(rig.partition("profiles").source(), 0);
    rig.put(&key, &before.encode(FormatLevel::ERASURES).unwrap());
    rig.erase(ErasureKey { join_key: "merchant_id".to_owned(), value: "m1".to_owned() }, 3);
    rig.erase(user("u1"), 3);

    assert_eq!(rig.rewrite(), 1);
    let after = TableSegment::decode(&rig.get(&key).bytes).unwrap();
    assert_eq!(after.head, before.head);
    assert_eq!((&after.records[0].key, &after.records[0].payload), (&None, &None));
    assert_eq!(after.records[1], before.records[1]);
}

#[test]
fn sink_files_lose_the_rows_from_before_the_erasure() {
    let mut rig = ErasureRig::new();
    let mixed = rig.put_sink_file(0, &["u1", "u2", "u1", "u3", "u1"]);
    let emptied = rig.put_sink_file(1, &["u1"]);
    rig.erase(user("u1"), 6);
    let later = rig.put_sink_file(2, &["u1"]);

    assert_eq!(rig.rewrite(), 4);
    assert_eq!(rig.column(&mixed, "user_id"), ["u2", "u3"]);
    assert!(rig.column(&emptied, "user_id").is_empty());
    assert_eq!(rig.column(&later, "user_id"), ["u1"]);
}

#[test]
fn a_search_separates_records_from_mentions_and_writes_nothing() {
    let rig = ErasureRig::new();
    let file =
        rig.put_history(0, &[payment("u1", "m1"), payment("u1", "u1"), payment("u2", "u1"), payment("u12", "m1")]);
    let before = rig.get(&file);

    let findings = rig.pass().search(&[user("u1")]).unwrap();
    assert_eq!(findings.found, BTreeMap::from([(file.path(), 2)]));
    assert_eq!(findings.mentions, BTreeMap::from([(file.path(), 1)]));
    assert_eq!(rig.get(&file), before);
}

#[test]
fn a_file_that_only_mentions_the_key_stays_unchanged() {
    let mut rig = ErasureRig::new();
    let file = rig.put_history(0, &[payment("u2", "u1")]);
    let before = rig.get(&file);
    rig.erase(user("u1"), 1);

    assert_eq!(rig.rewrite(), 0);
    assert_eq!(rig.get(&file), before);
}

#[test]
fn a_rewritten_file_is_a_valid_replacement_unlike_a_damaged_or_misplaced_one() {
    let mut rig = ErasureRig::new();
    let file = rig.put_history(0, &[payment("u1", "m1")]);
    let other = rig.put_history(1, &[payment("u2", "m1")]);
    rig.erase(user("u1"), 2);
    assert_eq!(rig.rewrite(), 1);

    let rewritten = rig.get(&file).bytes;
    let mut damaged = rewritten.to_vec();
    damaged[10] ^= 1;
    assert!(is_valid_replacement(&file, &rewritten));
    assert!(!is_valid_replacement(&file, &damaged.into()));
    assert!(!is_valid_replacement(&other, &rewritten));
}
