//! Tests how the times, keys and request values of a spine are read, and which features are selected for it.

use std::fs::File;
use std::sync::Arc;

use arrow_array::{ArrayRef, RecordBatch, StringArray, TimestampMicrosecondArray};
use featuregrid_actors::training::TrainingMode::{AsHappened, AsKnown};
use featuregrid_protocol::time::Timestamp;
use parquet::arrow::ArrowWriter;
use serde_json::json;

use super::rig::{SHOP, TrainingRig, assert_refused, at, payment, row, values};
use crate::results::TrainingResults;
use crate::selection::FeatureSelection;
use crate::spine::Spine;

const NOON_SECONDS: i64 = 1_767_268_800;

fn noon() -> Timestamp {
    Timestamp::parse(&at("12:00:00")).unwrap()
}

#[test]
fn the_unit_of_a_numeric_time_follows_from_its_size() {
    let rows = [1, 1_000, 1_000_000, 1_000_000_000].map(|unit: i64| json!({"as_of": NOON_SECONDS * unit}));
    let spine = TrainingRig::new(AsKnown).spine(&rows).unwrap();
    assert_eq!(Vec::from_iter(spine.rows.iter().map(|row| row.as_of)), [noon(); 4]);
}

#[test]
fn a_time_without_an_offset_needs_a_zone() {
    let mut rig = TrainingRig::new(AsKnown);
    let rows = [json!({"as_of": "2026-01-01 13:00:00"}), json!({"as_of": at("12:00:00")})];
    assert_refused(rig.spine(&rows), "--zone");

    rig.options.notation.zone = Some("Europe/Berlin".to_owned());
    let spine = rig.spine(&rows).unwrap();
    assert_eq!(Vec::from_iter(spine.rows.iter().map(|row| row.as_of)), [noon(); 2]);
}

#[test]
fn the_zone_applies_only_to_request_times_without_one() {
    let request = "    request: { naive: timestamp, zoned: timestamp }
    derived: { is_earlier: request.naive < request.zoned }
";
    let mut rig = TrainingRig::with_definitions(&format!("{SHOP}{request}"), AsHappened);
    let times = TimestampMicrosecondArray::from(vec![NOON_SECONDS * 1_000_000]);
    let columns: [(&str, ArrayRef); 4] = [
        ("merchant_id", Arc::new(StringArray::from(vec!["m1"]))),
        ("as_of", Arc::new(StringArray::from(vec![at("12:01:00")]))),
        ("naive", Arc::new(times.clone())),
        ("zoned", Arc::new(times.with_timezone("UTC"))),
    ];
    let batch = RecordBatch::try_from_iter(columns).unwrap();
    let path = rig.path("spine.parquet");
    let mut writer = ArrowWriter::try_new(File::create(&path).unwrap(), batch.schema(), None).unwrap();
    writer.write(&batch).unwrap();
    writer.close().unwrap();

    for (zone, is_earlier) in [("UTC", "false"), ("Europe/Berlin", "true")] {
        rig.options.notation.zone = Some(zone.to_owned());
        let spine = Spine::read(&path, &rig.plan, usize::MAX, &rig.options.notation).unwrap();
        assert_eq!(values(&rig.build(spine).unwrap(), "is_earlier"), [is_earlier], "{zone}");

        let row = json!({"merchant_id": "m1", "as_of": at("12:01:00"), "naive": "2026-01-01 12:00:00", "zoned": at("12:00:00")});
        assert_eq!(values(&rig.train(&[row]), "is_earlier"), [is_earlier], "JSON in {zone}");
    }
}

#[test]
fn a_saved_reply_is_a_spine_whose_results_get_a_prefix() {
    let reply = json!({"effective_instant": at("12:00:00"), "features": {}, "flags": {}, "status": {}});
    let spine = TrainingRig::new(AsKnown).spine(&[reply]).unwrap();

    let names = Vec::from_iter(spine.columns.iter().map(|column| column.name.as_str()));
    assert_eq!(names, ["effective_instant", "served_features", "served_flags", "served_status"]);
    assert_eq!(spine.rows[0].as_of, noon());
}

#[test]
fn csv_keys_are_texts_and_other_columns_have_the_type_of_all_their_cells() {
    let text = format!("user_id,score,label,note,as_of\n7,1,true,1,{NOON_SECONDS}\n8,2.5,false,x,{NOON_SECONDS}\n");
    let spine = TrainingRig::new(AsKnown).read_spine("spine.csv", &text).unwrap();

    let first_row = Vec::from_iter(spine.columns[..4].iter().map(|column| column.cells.json(0).unwrap()));
    assert_eq!(first_row, [json!("7"), json!(1), json!(true), json!("1")]);
}

#[test]
fn a_numeric_key_matches_its_text_but_not_leading_zeros() {
    let rig = TrainingRig::new(AsHappened);
    rig.set_events(&[payment("7", 20, "12:00:10"), payment("007", 5, "12:00:10")]);

    let rows = [json!(7), json!("7"), json!("007")].map(|key| json!({"user_id": key, "as_of": at("12:01:00")}));
    assert_eq!(values(&rig.train(&rows), "spend"), ["20", "20", "5"]);
}

#[test]
fn views_are_ordered_by_name_and_features_as_listed() {
    let rig = TrainingRig::new(AsKnown);
    let names = |selection: FeatureSelection<'_>| {
        let spine = rig.spine(&[json!({"user_id": "u1", "merchant_id": "m1", "as_of": NOON_SECONDS})]).unwrap();
        TrainingResults::names(&rig.plan, &spine.select(&rig.plan, selection).unwrap())
    };

    // A name gets the prefix of its view only if the output has that name twice.
    let views = ["users", "merchants"].map(str::to_owned);
    assert_eq!(names(FeatureSelection::Views(&views)), ["merchants__orders", "spend", "users__orders"]);
    let features = ["users:spend", "merchants"].map(str::to_owned);
    assert_eq!(names(FeatureSelection::Features(&features)), ["spend", "orders"]);
}

#[test]
fn a_selected_view_is_refused_if_the_spine_lacks_its_join_key() {
    let rig = TrainingRig::new(AsKnown);
    let spine = rig.spine(&[row("u1", "12:01:00")]).unwrap();
    assert_refused(spine.select(&rig.plan, FeatureSelection::Views(&["merchants".to_owned()])), "`merchant_id`");
}
