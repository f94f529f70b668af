//! Loads files into a real shard, and compares its answers with what the files say.

mod carried_values;
mod changing_rows;
mod erasure;
mod rig;

use std::collections::BTreeMap;

use featuregrid_protocol::diagnostics::quotation::QuotationPolicy;
use featuregrid_protocol::table_log::LoadReport;
use proptest::collection::vec;
use proptest::prelude::*;
use serde_json::{Value as Json, json};

use self::rig::{TableRig, hour};
use super::LoadMode::{Accept, Compare, Prune, Requested};
use super::{LoadError, LoadMode};

const DATED: &str = "timestamp: ts";

fn row(key: &str, at: i64, value: impl Into<Json>) -> Json {
    json!({ "k": key, "ts": hour(at).to_string(), "v": value.into() })
}

fn refusal(rig: &TableRig, mode: LoadMode) -> String {
    let Err(LoadError::Refused(why)) = rig.load(mode) else { panic!("the source is not refused") };
    why.text_for(QuotationPolicy::Show)
}

#[derive(Clone, Debug)]
enum FileStep {
    /// Key, hour, hour of creation and value of each row.
    Write(u8, Vec<[i64; 4]>),
    Remove(u8),
    Load(LoadMode),
}

fn step() -> impl Strategy<Value = FileStep> {
    prop_oneof![
        4 => (0..5_u8, vec([0..2_i64, -6..3, 0..2, 0..4], 1..4)).prop_map(|(file, rows)| FileStep::Write(file, rows)),
        1 => (1..5_u8).prop_map(FileStep::Remove),
        5 => Just(FileStep::Load(Requested)),
        1 => prop_oneof![Just(Compare), Just(Prune)].prop_map(FileStep::Load),
    ]
}

proptest! {
    #[test]
    fn table_without_stale_rows_is_what_its_files_say(
        steps in vec(step(), 0..30),
        ttl in proptest::option::of(1..5_i64),
        has_created in any::<bool>(),
    ) {
        let created = if has_created { ", created_timestamp: made" } else { "" };
        let limit = ttl.map_or(String::new(), |hours| format!(", ttl: {hours}h"));
        let mut rig = TableRig::new(&format!("{DATED}, delay: 1h, keep: 2h, max_missing: 1{created}{limit}"));
        let mut files = BTreeMap::new();
        let name = |file: u8| format!("day={}/part-{}", file / 2, 9 + file % 2);
        for step in [FileStep::Write(0, vec![[0; 4]])].into_iter().chain(steps).chain([FileStep::Load(Prune)]) {
            match step {
                FileStep::Write(file, rows) => {
                    let json = |[key, at, made, value]: [i64; 4]| {
                        json!({ "k": key, "ts": hour(at).to_string(), "made": hour(made).to_string(), "v": value })
                    };
                    rig.write(&name(file), rows.iter().copied().map(json));
                    files.insert(file, rows);
                }
                FileStep::Remove(file) => {
                    rig.files.remove(&name(file));
                    files.remove(&file);
                }
                FileStep::Load(mode) => {
                    let is_stale = rig.load(mode).unwrap().stale_rows > 0;
                    prop_assert!(!is_stale || mode != Prune);
                    for (key, at) in (0..2).flat_map(|key| (-1..6).map(move |at| (key, at))).filter(|_| !is_stale) {
                        let earlier = files.values().flatten().filter(|row| row[0] == key && row[1] < at);
                        let newest = earlier.max_by_key(|row| (row[1], has_created.then_some(row[2])));
                        let wanted = newest.filter(|row| ttl.is_none_or(|ttl| at - row[1] - 1 <= ttl)).map(|row| row[3]);
                        prop_assert_eq!(rig.read(&key.to_string(), at), wanted, "key {} at {}", key, at);
                    }
                }
            }
        }
    }
}

#[test]
fn replaced_day_uncovers_the_row_of_a_file_that_is_gone() {
    let mut rig = TableRig::new(DATED);
    rig.write("day=1/a", [row("u1", -48, 1), row("u3", -48, 3)]);
    rig.write("day=2/a", [row("u1", -24, 10), row("u3", -24, 30)]);
    rig.load(Requested).unwrap();
    rig.files.clear();
    assert!(matches!(rig.load(Requested), Err(LoadError::Waiting(_))));
    assert_eq!(rig.read("u3", 0), Some(30));

    rig.write("day=2/b", [row("u1", -24, 12)]);
    let ledger = rig.load(Requested).unwrap();
    assert!(matches!(ledger.report, Some(LoadReport { loaded: 1, changed: 1, deleted: 1, .. })));
    assert_eq!((ledger.stale_rows, rig.read("u1", 0), rig.read("u3", 0)), (2, Some(12), Some(3)));
    assert_eq!(rig.load(Prune).unwrap().report.unwrap().deleted, 2);
    assert_eq!(rig.read("u3", 0), None);
}

#[test]
fn file_of_another_date_does_not_replace_its_folder() {
    let mut rig = TableRig::new(DATED);
    rig.write("country=DE/1", [row("u1", -48, 1)]);
    rig.load(Requested).unwrap();
    rig.files.clear();
    rig.write("country=DE/2", [row("u2", -24, 2)]);
    assert_eq!((rig.load(Requested).unwrap().stale_rows, rig.read("u1", 0)), (1, Some(1)));
}

#[test]
fn new_day_reads_only_its_own_rows_and_equal_bytes_write_nothing() {
    let mut rig = TableRig::new(DATED);
    for day in -300..0 {
        rig.write(&format!("day={day}/a"), [row("u1", 24 * day, day)]);
        rig.load(Requested).unwrap();
    }
    assert_eq!(rig.rows_read.take(), 300);
    rig.write("day=-1/a", [row("u1", -24, -1)]);
    rig.load(Requested).unwrap();
    assert_eq!((rig.rows_read.take(), rig.log.borrow().len()), (1, 300));
}

#[test]
fn tie_names_both_files_until_it_is_mended() {
    for settings in [DATED, ""] {
        let mut rig = TableRig::new(settings);
        rig.write("part-10", [row("u1", -1, 10)]);
        rig.load(Requested).unwrap();
        rig.write("part-2", [row("u1", -1, 2)]);
        rig.load(Requested).unwrap();
        rig.write("part-11", [row("u2", 0, 1)]);
        assert!(rig.load(Requested).unwrap().warnings[0].starts_with("c/t/part-2 and c/t/part-10 have different rows"));
        assert_eq!(rig.read("u1", 1), Some(10));
        rig.write("part-2", [row("u1", -1, 10)]);
        assert!(rig.load(Requested).unwrap().warnings.is_empty());
    }
}

#[test]
fn rejected_row_keeps_the_last_good_one_until_it_is_pruned() {
    for settings in [DATED, ""] {
        let mut rig = TableRig::new(settings);
        rig.write("a", ["u1", "u2", "u3"].map(|key| row(key, -1, 1)));
        rig.load(Requested).unwrap();
        rig.write("a", [row("u1", -1, "x"), row("u2", -1, "x"), row("u3", -1, 2)]);
        assert!(refusal(&rig, Requested).starts_with("c/t/a: 2 of the 3 rows are rejected"));
        let ledger = rig.load(Accept).unwrap();
        assert_eq!((ledger.stale_rows, ledger.warnings.len(), rig.read("u1", 1)), (2, 1, Some(1)));
        assert_eq!((rig.load(Prune).unwrap().stale_rows, rig.read("u1", 1), rig.read("u3", 1)), (0, None, Some(2)));
    }
}

#[test]
fn cut_or_shrunken_file_needs_acceptance() {
    for settings in ["timestamp: ts, max_missing: 10%", "max_missing: 10%"] {
        let mut rig = TableRig::new(settings);
        rig.write("a", ["u1", "u2"].map(|key| row(key, -1, 65000)));
        rig.load(Requested).unwrap();
        rig.write("a", [row("u1", -1, 65000)]);
        assert!(refusal(&rig, Prune).contains("lacks 1 of the 2 rows"));
        rig.write("a", [row("u1", -1, 65)]).has_line_end = Some(false);
        assert!(refusal(&rig, Requested).contains("no line end, unlike before"));
        assert_eq!(rig.read("u1", 1), Some(65000));
        rig.load(Accept).unwrap();
        assert_eq!([rig.read("u1", 1), rig.read("u2", 1)], [Some(65), None]);
    }
}

#[test]
fn column_may_come_but_not_go_and_a_refused_file_holds_up_no_other() {
    let mut rig = TableRig::new(DATED);
    rig.write("z-old", [row("u1", -3, Json::Null)]).lacking = vec![2];
    assert!(refusal(&rig, Requested).starts_with("c/t/z-old: column `v` is missing, which table `t` declares"));
    rig.write("b", [row("u2", -2, 2)]);
    rig.write("c", [row("u2", -1, Json::Null)]).lacking = vec![2];
    assert!(refusal(&rig, Requested).starts_with("c/t/c: column `v` is missing, which c/t/b has"));
    assert!(rig.head().cursor.first_load.is_some() && rig.read("u2", 0) == Some(2));
    rig.files.remove("c");
    rig.load(Requested).unwrap();
}

#[test]
fn growing_file_waits() {
    let mut rig = TableRig::new(DATED);
    rig.write("a", [row("u1", -1, 1)]);
    rig.write("growing", [row("u2", -1, 12)]);
    assert_eq!(rig.load(Requested), Err(LoadError::Waiting("c/t/growing is still being written".to_owned())));
    assert_eq!([rig.read("u1", 0), rig.read("u2", 0)], [Some(1), None]);
}

#[test]
fn rows_ahead_hide_no_present_row_and_have_a_limit() {
    let mut rig = TableRig::new(DATED);
    rig.write("a", (0..=2048).map(|at| row("u1", at, at)));
    rig.load(Requested).unwrap();
    assert_eq!([0, 25, 9999].map(|at| rig.read("u1", at)), [0, 25, 2048].map(Some));
    rig.write("b", [row("u1", 3000, 1)]);
    assert!(refusal(&rig, Requested).starts_with("c/t/b: a key would have 2049 rows that are dated in the future"));
}

#[test]
fn level_three_orders_ties_and_writes_nothing_new() {
    let mut rig = TableRig::new(DATED).at_level_three();
    rig.write("part-10", [row("u1", -1, 10), row("u2", -1, 10)]);
    rig.load(Requested).unwrap();
    rig.write("part-2", [row("u1", -1, 2)]);
    rig.write("part-10", [row("u1", -1, 10)]);
    assert!(rig.load(Requested).unwrap().warnings.concat().contains("featuregrid upgrade"));
    assert_eq!([rig.read("u1", 0), rig.read("u2", 0)], [Some(10); 2]);
    assert!(rig.log.borrow().iter().flat_map(|segment| &segment.records).all(|record| record.headers.is_empty()));
}
