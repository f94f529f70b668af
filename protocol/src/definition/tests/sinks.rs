//! Tests of sinks: their errors, their identity across changes, and the examples of their page.

use super::*;
use crate::plan::sink::ConditionStage;

const TO: &str = "kafka: { topic: out }";

/// Line 18 is the sink.
fn with_sink(sink: &str) -> String {
    let features =
        with_features("amount: { sum: amount, window: 1h }\nso_far: { count: true, window: { tumbling: 1m } }");
    format!(
        "{features}sinks:\n  out: {{ {} }}\n",
        sink.replace("EVENT", "trigger: event, features: [v]").replace("TO", TO)
    )
}

#[test]
fn each_error_has_its_line_and_a_remedy() {
    for (sink, expected) in [
        ("features: [v], TO", "add, for example, `trigger: event` or `every: 1m`"),
        ("EVENT, on: event, TO", "`on` is called `trigger`"),
        ("EVENT", "has 0 destinations; write one of"),
        ("trigger: event, features: [w], TO", "there is no feature service or view `w`"),
        ("trigger: event, features: [v:amont], TO", "did you mean `amount`"),
        ("EVENT, fields: [kinds], TO", "did you mean `kind`"),
        ("EVENT, fields: [amount], TO", "is both a field and a feature, and records are flat; rename it"),
        ("EVENT, where: kind == 'a', TO", "write event.kind"),
        ("EVENT, where: prediction > 1, TO", "needs a model; add `model`"),
        ("EVENT, becomes: prediction > 1, model: { connection: m }, TO", "use it in `where`"),
        ("EVENT, kafka: { topic: t }", "feeds its own source"),
        ("EVENT, http: { connection: 'https://pager' }", "set connections.NAME.url"),
        ("EVENT, http: { connection: a, path: .example.org }", "begins with `/`"),
        ("EVENT, http: { connection: a, limit: 0/s }", "for example 10/s"),
        ("EVENT, kafka: { topic: out, connection: a, delivery: exactly_once }", "remove `connection` or `delivery`"),
        ("EVENT, redis: { connection: a, entity_types: { user: int64 } }", "write one of user_id"),
        ("EVENT, model: { connection: m, inputs: [kind] }, TO", "lists no field or feature `kind`"),
        ("every: 7s, features: [v], TO", "multiples of 5s"),
        (
            "every: 1m, features: [v], TO",
            "`so_far` has only just started whenever an interval closes; list a rolling window",
        ),
        ("every: 1m, wait: 3m, features: [v:amount], TO", "write 150s or less"),
        ("every: 1m, fields: [kind], features: [v:amount], TO", "needs an event"),
        ("every: 1m, becomes: amount > 1, features: [v:amount], TO", "use its current value in `where`"),
        ("from: out, TO", "is derived from itself"),
    ] {
        let found = mistakes(&with_sink(sink), None);
        assert!(matches!(&found[..], [one] if one.starts_with("18:") && one.contains(expected)), "{sink}: {found:?}");
    }
}

#[test]
fn a_sink_keeps_its_position_until_it_is_removed() {
    let first = plan(&with_sink("EVENT, TO"));
    let edited = after(&with_sink("EVENT, fields: [kind], http: { connection: a }"), &first, 1);
    let renamed = after(&with_sink("EVENT, TO").replace("  out:", "  other:"), &edited, 2);
    let again = after(&with_sink("EVENT, TO"), &renamed, 3);
    assert_eq!([&edited, &renamed, &again].map(|plan| plan.sinks[0].since.0), [0, 2, 3]);
    let kinds = |old, new| changes(old, new).iter().map(|change| change.kind).collect::<Vec<_>>();
    assert_eq!(
        [kinds(&first, &edited), kinds(&edited, &renamed)].concat(),
        [ChangeKind::Changed, ChangeKind::Added, ChangeKind::Removed]
    );
}

#[test]
fn level_one_refuses_sinks() {
    let errors =
        compile_at_level(&with_sink("EVENT, TO"), "d.yaml", None, ControlIndex(0), FormatLevel::ONE).unwrap_err();
    assert!(errors.to_string().contains("featuregrid upgrade"));
}

#[test]
fn the_examples_of_the_page_compile() {
    let blocks =
        include_str!("../../../../docs/use/sinks.md").split("```").filter_map(|block| block.strip_prefix("yaml\n"));
    let examples = blocks.filter(|block| block.starts_with("sinks:"));
    assert!(examples.map(|block| plan(&[FRAUD, block].concat()).sinks.len()).sum::<usize>() >= 5);
}

/// Adds the view `w` of a source that is derived from that of `v`, and the joined view `j` of both.
fn with_lookups(sink: &str) -> String {
    let derived = "  d: { from: s, with: { before: v }, fields: { earlier: before.amount } }
joined_views:
  j: { joins: { a: v, b: w }, derived: { rest: a.amount - b.most } }
feature_views:
  w: { entity: user, source: d, features: { most: { max: earlier, window: 1h } } }";
    with_sink(&format!("trigger: event, {sink}")).replace("feature_views:", derived)
}

#[test]
fn only_a_sink_over_lookups_has_the_flag_and_its_model_does_not_get_it() {
    let sink = |keys| plan(&with_lookups(keys)).sinks.remove(0);
    assert!(sink("features: [v], TO").inexact_input.is_none());
    assert!(sink("features: [v, j], TO").inexact_input.is_some());
    let scored = sink("features: [w], model: { connection: m }, where: '!inexact_input', TO");
    let columns = Vec::from_iter(scored.columns().iter().map(|column| &*column.name));
    assert_eq!(columns, ["user_id", "most", "prediction", "inexact_input", "event_timestamp"]);
    assert_eq!(scored.model.as_ref().unwrap().inputs, [1]);
    assert_eq!(scored.conditions[0].stage, ConditionStage::Features);
}

#[test]
fn a_sink_over_lookups_can_neither_loop_nor_deadlock_nor_hide_its_flag() {
    for (text, expected) in [
        (with_lookups("features: [w], kafka: { topic: t }"), "feeds its own source"),
        (with_lookups("features: [v, w], behind: pause, TO"), "needs views with the same entity and source"),
        (with_lookups("features: [w], behind: pause, TO"), "views of a derived source"),
        (with_lookups("features: [w], TO").replace("most", "inexact_input"), "a column that sinks add"),
    ] {
        let found = mistakes(&text, None);
        assert!(matches!(&found[..], [one] if one.contains(expected)), "{found:?}");
    }
}

fn with_decision_log(keys: &str) -> String {
    with_sink(&format!("trigger: decision, {keys}")) + "feature_services: { fraud: [v] }\n"
}

#[test]
fn decision_log_has_a_spine_and_the_served_values() {
    let plan = plan(&with_decision_log("service: fraud, TO"));
    let sink = &plan.sinks[0];
    let columns = Vec::from_iter(sink.slots[..sink.columns].iter().map(|slot| slot.name.as_str())).join(" ");
    let served = "served_amount served_amount__status served_so_far served_so_far__status served_flags";
    let spine = "user_id as_of control_index tokens";
    assert_eq!(columns, format!("decision_id row service call {spine} {served} event_timestamp"));
}

#[test]
fn decision_log_refuses_the_keys_of_other_sinks() {
    for (keys, expected) in [
        ("TO", "`service: fraud_v1`"),
        ("service: frod, TO", "available: `fraud`"),
        ("service: v, TO", "there is no feature service `v`"),
        ("service: fraud, features: [v], TO", "has the features of its `service`"),
        ("service: fraud, redis: { connection: a }", "a decision log does not work with `redis`"),
    ] {
        let found = mistakes(&with_decision_log(keys), None);
        assert!(matches!(&found[..], [one] if one.contains(expected)), "{keys}: {found:?}");
    }
    assert!(mistakes(&with_sink("EVENT, service: fraud, TO"), None)[0].contains("needs `trigger: decision`"));
}

#[test]
fn label_has_an_exact_window() {
    use crate::plan::{QualifiedName, Window};

    let text = with_features("amount: { sum: amount, window: 30d }");
    let plan = DefinitionSet::of_text(text, "d.yaml").plan_for_label(QualifiedName { view: "v", feature: "amount" });
    assert!(matches!(plan.unwrap().views[0].features[0].window, Window::Exact { .. }));
}
