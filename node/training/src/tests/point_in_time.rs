//! Tests which events are included in the values of a row.

use featuregrid_actors::training::TrainingMode::{AsHappened, AsKnown};
use serde_json::json;

use super::rig::{SHOP, TrainingRig, assert_refused, at, payment, row, statuses, values};

#[test]
fn as_known_includes_an_event_from_its_arrival() {
    let set = TrainingRig::new(AsKnown).train(&[row("u1", "12:00:49.999999"), row("u1", "12:00:50")]);
    assert_eq!(values(&set, "spend"), ["20", "25"]);
}

#[test]
fn as_happened_includes_exactly_the_events_in_the_window() {
    // The window ends before `as_of`, and its start is rounded down to the hop of five seconds.
    let times = ["12:00:20", "12:00:20.000001", "12:05:14.999999", "12:05:15", "12:06:00"];
    let set = TrainingRig::new(AsHappened).train(&times.map(|time| row("u1", time)));
    assert_eq!(values(&set, "spend"), ["20", "25", "25", "5", "0"]);
}

#[test]
fn known_at_replaces_as_of_as_the_arrival_cutoff() {
    let set = TrainingRig::new(AsKnown).train(&[
        json!({"user_id": "u1", "as_of": at("12:00:30"), "known_at": at("12:00:50")}),
        json!({"user_id": "u1", "as_of": at("12:01:00"), "known_at": at("12:00:49")}),
    ]);
    assert_eq!(values(&set, "spend"), ["25", "20"]);
}

#[test]
fn a_token_includes_the_events_below_its_offset_whenever_they_arrived() {
    let rows =
        [0, 1, 2].map(|next| json!({"user_id": "u1", "as_of": at("12:00:30"), "token": {"payments": {"0": next}}}));
    assert_eq!(values(&TrainingRig::new(AsKnown).train(&rows), "spend"), ["null", "20", "25"]);
}

#[test]
fn tokens_replace_the_time_of_the_row_and_omit_other_views() {
    let tokens = json!({"users": {"as_of": at("12:00:30"), "offsets": {"payments": {"0": 1}}}});
    let served = json!({"user_id": "u1", "merchant_id": "m1", "as_of": at("12:30:00"), "tokens": tokens});

    let set = TrainingRig::new(AsKnown).train(&[served]);
    assert_eq!(values(&set, "spend"), ["20"]);
    assert_eq!(statuses(&set, "merchants__orders"), [""]);
}

#[test]
fn as_known_refuses_events_without_arrival_times() {
    let rig = TrainingRig::new(AsKnown);
    rig.set_events(&[payment("u1", 20, "12:00:10")]);
    assert_refused(rig.build(rig.spine(&[row("u1", "12:01:00")]).unwrap()), "applied_at");
}

#[test]
fn a_row_far_behind_the_newest_event_is_out_of_range_only_as_known() {
    for (mode, status) in [(AsKnown, "OUT_OF_RANGE"), (AsHappened, "PRESENT")] {
        let rig = TrainingRig::new(mode);
        rig.set_events(&[
            json!({"offset": 0, "applied_at": at("12:01:00"), "payload": payment("u1", 20, "12:01:00")}),
            json!({"offset": 1, "applied_at": at("12:20:00"), "payload": payment("u2", 5, "12:20:00")}),
        ]);

        let set = rig.train(&[json!({"user_id": "u1", "as_of": at("12:01:30"), "known_at": at("12:20:00")})]);
        assert_eq!(statuses(&set, "spend"), [status]);
    }
}

#[test]
fn a_join_uses_the_key_and_the_values_at_the_time_of_the_row() {
    let join =
        "  latest: { entity: user, source: payments, features: { shop: { last: merchant_id, window: lifetime } } }
joined_views:
  visit:
    joins: { user: latest, seller: { view: merchants, key: { merchant_id: user.shop } } }
    derived: { popularity: seller.orders }
";
    let rig = TrainingRig::with_definitions(&format!("{SHOP}{join}"), AsHappened);
    let mut elsewhere = payment("u1", 1, "12:00:30");
    elsewhere["merchant_id"] = json!("m2");
    rig.set_events(&[payment("u1", 1, "12:00:10"), payment("u2", 1, "12:00:20"), elsewhere]);

    let set = rig.train(&["12:00:15", "12:00:25", "12:00:35"].map(|time| row("u1", time)));
    assert_eq!(values(&set, "popularity"), ["1", "2", "1"]);
}
