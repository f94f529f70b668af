//! Which results have `inexact_input` because of a marked value.

use super::*;

/// Applies a payment of 10 to the derived source, whose mean before is 5.
fn pay(node: &mut TestNode, time: &str, marks: [Option<LookupMark>; 2]) {
    let values = [(MERCHANT, text("food")), (BEFORE, Value::Float(5.0))].map(|(input, value)| LookupValue {
        id: input_id(&node.plan, "enriched", input),
        mark: marks[input],
        value,
    });
    let mut record = payment(at(time), "m1", 10);
    record.add_header(RecordLookups::HEADER, RecordLookups(vec![values.into()]).encode());
    node.apply("enriched", &logged(&record, node.position("enriched").next, at(time)));
}

/// Whether a feature has the flag after each of four payments, of which the second has a marked mean.
fn flags(feature: &str) -> [bool; 4] {
    let mut node = TestNode::new(&format!("{SHOP}      f: {{ {feature} }}\n"));
    let payments = [("11:59:00", None), ("12:00:00", Some(LookupMark::Later)), ("12:20:00", None), ("13:30:00", None)];
    payments.map(|(time, mark)| {
        pay(&mut node, time, [None, mark]);
        node.read("by_user", "u", "f", at(time) + Span::seconds(1)).inexact_input
    })
}

#[test]
fn a_feature_has_the_flag_while_one_of_its_windows_has_the_event() {
    for (feature, wanted) in [
        ("sum: amount, window: 10m", [false, true, false, false]),
        ("sum: amount, window: 1h, hop: exact", [false, true, true, false]),
        ("sum: amount, window: lifetime", [false, true, true, true]),
        ("sum: amount, window: 1h, offset: 1h", [false, false, false, true]),
        ("sum: amount, window: tumbling 1h last", [false, false, false, true]),
        ("sum: amount, window: session 30m", [false, true, true, false]),
        ("last_n: amount, n: 3, window: 1h", [false, true, true, false]),
        ("decayed_mean: amount, half_life: 1h", [false, true, true, true]),
        ("anomaly_count: amount, window: 1m, sigmas: 2, baseline: 1h", [false, true, true, false]),
    ] {
        assert_eq!(flags(&format!("{feature}, where: is_above")), wanted, "{feature}");
    }
}

#[test]
fn an_event_that_a_marked_value_excludes_raises_the_flag_too() {
    assert_eq!(flags("count: true, where: is_above == false, window: 1h"), [false, true, true, false]);
}

#[test]
fn a_feature_that_does_not_use_the_value_has_no_flag() {
    assert_eq!(flags("sum: amount, window: 1d"), [false; 4]);
    assert_eq!(flags(r#"sum: amount, where: category == "food", window: 1d"#), [false; 4]);
}

#[test]
fn a_flagged_key_flags_all_entities() {
    for (mark, wanted) in
        [(LookupMark::Awaited, [false, false]), (LookupMark::Inexact, [true, true]), (LookupMark::Later, [true, true])]
    {
        let mut node = TestNode::new(SHOP);
        pay(&mut node, "12:00:00", [Some(mark), None]);
        let flags = ["food", "toys"].map(|key| node.read("by_category", key, "total", at("12:00:01")).inexact_input);
        assert_eq!(flags, wanted, "{mark:?}");
    }
}

#[test]
fn a_doubt_that_no_repair_ends_leaves_with_its_day() {
    let view = "  recent: { entity: category, source: enriched, features: { n: { count: true, window: 1h } } }\n";
    for (mark, wanted) in [(LookupMark::Inexact, [true, false]), (LookupMark::Later, [true, true])] {
        let mut node = TestNode::new(&format!("{SHOP}{view}"));
        pay(&mut node, "12:00:00", [Some(mark), None]);
        let times = [1, 14].map(|hours| at("12:00:00") + Span::seconds(hours * 3600));
        assert_eq!(times.map(|time| node.read("recent", "toys", "n", time).inexact_input), wanted, "{mark:?}");
    }
}
