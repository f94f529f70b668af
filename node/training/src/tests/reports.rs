//! Tests the counts and warnings for input that does not contribute to a training set.

use featuregrid_actors::training::TrainingMode::AsHappened;
use serde_json::json;

use super::rig::{TrainingRig, assert_refused, at, payment, row, statuses, values};

#[test]
fn a_repeated_event_id_is_counted_as_a_duplicate() {
    let rig = TrainingRig::new(AsHappened);
    rig.set_events(&[payment("u1", 20, "12:00:10"), payment("u1", 5, "12:00:10"), payment("u1", 20, "12:00:10")]);

    let set = rig.train(&[row("u1", "12:01:00")]);
    assert_eq!(values(&set, "spend"), ["25"]);
    assert_eq!(set.report.duplicate, 1);
}

#[test]
fn late_records_are_dropped_and_cause_a_warning_above_one_percent() {
    for (records, expects_warning) in [(99, true), (100, false)] {
        // The events that make the last one late belong to a key that the spine lacks.
        let mut events = vec![payment("u1", 20, "12:00:10")];
        events.extend((2..records).map(|amount| payment("u2", amount, "12:02:00")));
        events.push(payment("u1", 5, "12:00:20"));
        let rig = TrainingRig::new(AsHappened);
        rig.set_events(&events);

        let set = rig.train(&[row("u1", "12:03:00")]);
        assert_eq!(values(&set, "spend"), ["20"]);
        assert_eq!((set.report.counters.records, set.report.counters.late), (records, 1));
        assert_eq!(set.report.warnings.iter().any(|line| line.contains("records are late")), expects_warning);
    }
}

#[test]
fn events_without_any_usable_record_are_refused() {
    let rig = TrainingRig::new(AsHappened);
    rig.set_events(&[payment("u1", 20, "noon")]);
    assert_refused(rig.build(rig.spine(&[row("u1", "12:01:00")]).unwrap()), "events.jsonl:1");
}

#[test]
fn the_summary_separates_unknown_keys_null_keys_and_missing_key_columns() {
    let without_key = json!({"user_id": null, "as_of": at("12:01:00")});
    let rows = [row("u1", "12:01:00"), row("u8", "12:01:00"), row("u9", "12:01:00"), without_key];
    let set = TrainingRig::new(AsHappened).train(&rows);
    assert_eq!(statuses(&set, "spend"), ["PRESENT", "NOT_FOUND", "NOT_FOUND", ""]);

    let summary = &set.report.summary;
    assert_eq!((summary.views[0].not_found, summary.views[0].null_keys), (2, 1));
    assert_eq!(summary.left_out, [("merchants".to_owned(), vec!["merchant_id".to_owned()])]);
}
