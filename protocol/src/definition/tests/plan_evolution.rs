//! Tests of how a plan reuses the ladders and columns of the previous plan.

use super::*;
use crate::plan::{AccumulatorSet, ColumnPlan, LadderPlan, ViewPlan};

fn columns(ladder: &LadderPlan) -> Vec<(usize, u64)> {
    ladder.columns.iter().map(|column: &ColumnPlan| (column.measure, column.since.0)).collect()
}

fn next(text: &str, previous: &Plan, index: u64) -> ViewPlan {
    after(&with_features(text), previous, index).views.remove(0)
}

const BASE: &str = "n: { count: true, windows: [5m, 1h] }\ns: { sum: amount, windows: [1h] }";

#[test]
fn feature_over_existing_columns_has_full_history() {
    let first = plan(&with_features(BASE));
    let view = next(&format!("{BASE}\nm: {{ mean: amount, windows: [5m, 30m] }}"), &first, 3);
    assert_eq!(view.ladders, first.views[0].ladders);
    assert_eq!(view.features[3].name, "m_5m");
    assert_eq!((view.features[3].ladder, view.features[3].column), (0, 1));
}

#[test]
fn new_measure_starts_empty_in_existing_ladder() {
    let first = plan(&with_features(BASE));
    let view = next(&format!("m: {{ max: count, windows: [1h] }}\n{BASE}"), &first, 3);
    assert_eq!(view.ladders.len(), 1);
    assert_eq!(view.ladders[0].levels, first.views[0].ladders[0].levels);
    assert_eq!(columns(&view.ladders[0]), [(0, 0), (1, 3), (2, 0)]);
}

#[test]
fn new_accumulators_get_a_new_column() {
    let first = plan(&with_features(BASE));
    let more = format!("{BASE}\nv: {{ variance: amount, windows: [1h] }}\nx: {{ max: amount, windows: [1h] }}");
    let second = after(&with_features(&more), &first, 3);
    let view = &second.views[0];
    assert_eq!(columns(&view.ladders[0]), [(0, 0), (1, 0), (1, 3)]);
    let keeps: Vec<AccumulatorSet> = view.ladders[0].columns.iter().map(|column| column.accumulators).collect();
    assert_eq!(
        keeps[1..],
        [AccumulatorSet::SUM, AccumulatorSet::SUM.and(AccumulatorSet::SQUARES).and(AccumulatorSet::MAX)]
    );
    let column = |name: &str| view.features[view.result_index(name).unwrap()].column;
    assert_eq!([column("s_1h"), column("v_1h"), column("x_1h")], [1, 2, 2]);
    // Removing the sum removes its column. The other column keeps its start index.
    let third = next("n: { count: true, windows: [5m, 1h] }\nv: { max: amount, windows: [1h] }", &second, 4);
    assert_eq!(columns(&third.ladders[0]), [(0, 0), (1, 3)]);
    assert_eq!(third.ladders[0].columns[1].accumulators, AccumulatorSet::MAX);
}

#[test]
fn uncovered_windows_get_a_new_ladder() {
    let first = plan(&with_features(BASE));
    let more = format!("{BASE}\nd: {{ count: true, windows: [24h] }}\nl: {{ sum: amount, windows: [lifetime, 2m] }}");
    let second = after(&with_features(&more), &first, 3);
    let view = &second.views[0];
    assert_eq!(view.ladders[0], first.views[0].ladders[0], "existing ladders never change");
    assert_eq!(view.ladders.len(), 2);
    assert!(view.ladders[1].lifetime);
    assert_eq!(columns(&view.ladders[1]), [(0, 3), (1, 3)]);
    let ladder_of = |name: &str| view.features[view.result_index(name).unwrap()].ladder;
    assert_eq!((ladder_of("d_24h"), ladder_of("l_lifetime"), ladder_of("l_2m"), ladder_of("s_1h")), (1, 1, 0, 0));

    // Removing the first ladder's features removes only that ladder.
    let third = next("d: { count: true, windows: [24h] }", &second, 4);
    assert_eq!(third.ladders.len(), 1);
    assert_eq!(columns(&third.ladders[0]), [(0, 3)]);
    assert_eq!(third.ladders[0].levels, view.ladders[1].levels);
}

#[test]
fn an_exact_window_begins_a_ladder_and_changes_no_other() {
    let first = plan(&with_features(BASE));
    let more = format!("{BASE}\ne: {{ count: true, windows: [1h], hop: exact }}");
    let second = after(&with_features(&more), &first, 3);
    let view = &second.views[0];
    assert_eq!(view.ladders[0], first.views[0].ladders[0], "existing ladders never change");
    assert_eq!((view.features[3].ladder, columns(&view.ladders[1])), (1, vec![(0, 3)]));
    // An exact window that the ladder covers reuses it. An ordinary window never needs the rows.
    let third = next(
        &format!("{more}\nf: {{ count: true, windows: [30m, 1m], hop: exact }}\ng: {{ count: true, windows: [24h] }}"),
        &second,
        4,
    );
    assert_eq!(third.ladders[..2], view.ladders);
    let homes: Vec<usize> = third.features.iter().map(|feature| feature.ladder).collect();
    assert_eq!(
        (homes, third.ladders.len()),
        (vec![0, 0, 0, 1, 1, 3, 2], 4),
        "a minute's hop is finer than what is kept"
    );
    // Removing the exact window removes its ladder.
    assert_eq!(next(BASE, &second, 4).ladders, first.views[0].ladders);
}

#[test]
fn uncovered_baseline_gets_a_new_ladder() {
    let base = "n: { count: true, windows: [5m, 1h] }\nv: { variance: amount, windows: [1h] }";
    let first = plan(&with_features(base));
    let ladder_of = |baseline: &str| {
        let anomaly = format!("{base}\na: {{ anomaly_count: amount, windows: [5m], sigmas: 3, baseline: {baseline} }}");
        let view = next(&anomaly, &first, 3);
        assert_eq!(view.ladders[0].levels, first.views[0].ladders[0].levels, "existing levels never change");
        (view.features[3].ladder, view.ladders.len())
    };
    assert_eq!(ladder_of("30m"), (0, 1), "the ladder reaches so far");
    for longer in ["24h", "lifetime", "decay 1h", "session 30s"] {
        assert_eq!(ladder_of(longer), (1, 2), "{longer}");
    }
}

#[test]
fn window_uses_ladder_with_longest_history() {
    let first = plan(&with_features("n: { count: true, windows: [24h] }"));
    let second =
        after(&with_features("n: { count: true, windows: [24h] }\ns: { sum: amount, windows: [7d] }"), &first, 1);
    let view = next(
        "n: { count: true, windows: [24h] }\ns: { sum: amount, windows: [7d] }\nt: { max: amount, windows: [48h], hop: 6h }",
        &second,
        2,
    );
    assert_eq!(view.features[2].ladder, 1, "the second ladder has kept the amount since 1");
    assert_eq!(columns(&view.ladders[0]), [(0, 0)]);
}

#[test]
fn re_added_feature_starts_empty() {
    let first = plan(&with_features(BASE));
    let second = after(&with_features("n: { count: true, windows: [5m, 1h] }"), &first, 1);
    assert_eq!(columns(&second.views[0].ladders[0]), [(0, 0)]);
    let third = next(BASE, &second, 2);
    assert_eq!(columns(&third.ladders[0]), [(0, 0), (1, 2)]);
}

#[test]
fn levels_stay_when_longest_window_is_removed() {
    let first = plan(&with_features(BASE));
    let second = next("n: { count: true, windows: [5m] }", &first, 1);
    assert_eq!(second.ladders[0].levels, first.views[0].ladders[0].levels);
}

#[test]
fn changed_filter_or_entity_resets_state() {
    let first = plan(&with_features(BASE));
    let filtered = with_features(BASE).replace("    source: s\n", "    source: s\n    where: ok == true\n");
    let second = after(&filtered, &first, 2);
    assert_eq!(second.views[0].id, first.views[0].id);
    assert_eq!(columns(&second.views[0].ladders[0]), [(0, 2), (1, 2)]);
    let keyed = with_features(BASE).replace("[user_id]", "[kind]");
    assert_eq!(columns(&after(&keyed, &first, 2).views[0].ladders[0]), [(0, 2), (1, 2)]);
    let renamed = with_features(BASE).replace("  user:", "  card:").replace("entity: user", "entity: card");
    assert_ne!(after(&renamed, &first, 2).views[0].id, first.views[0].id);
}

#[test]
fn the_type_of_a_field_is_part_of_its_column() {
    let first = plan(&with_features(BASE));
    let typed = with_features(BASE).replace("decimal(2)", "decimal(4)");
    assert_eq!(columns(&after(&typed, &first, 2).views[0].ladders[0]), [(0, 0), (1, 2)]);
}

#[test]
fn lateness_settings_can_only_grow() {
    let text = with_features(BASE);
    let first = plan(&text);
    for (from, to, want) in [
        ("project: p", "project: q", "1:10 `project` is `p` in the running cluster"),
        ("topic: t", "topic: u", "6:21 `topic` is `t` in the running cluster"),
        ("ts\n", "t.s\n", "9:22 `event_timestamp` is `ts` in the running cluster"),
        (
            "ts\n",
            "ts\n    lateness_clock: append_time\n",
            "10:21 `lateness_clock` is event_time in the running cluster and cannot change, because its state depends on it; keep it, or read the topic again with `featuregrid apply --replace s`",
        ),
        (
            "ts\n",
            "ts\n    allowed_lateness: 30s\n",
            "10:23 `allowed_lateness` is 1m in the running cluster and cannot be lowered, because its state depends on it; keep it, or read the topic again with `featuregrid apply --replace s`",
        ),
        ("ts\n", "ts\n    allowed_lateness: 1h\n", "10:23 `slack` cannot change, but its default depends on"),
        ("ts\n", "ts\n    slack: 6m\n", "10:12 `slack` is 5m in the running cluster"),
    ] {
        let got = mistakes(&text.replacen(from, to, 1), Some(&first));
        assert!(got.len() == 1 && got[0].starts_with(want), "{got:#?}");
    }
    let longer = after(&text.replacen("ts\n", "ts\n    allowed_lateness: 2m\n", 1), &first, 1);
    assert_eq!(
        longer.sources[0].allowed_lateness,
        first.sources[0].allowed_lateness + first.sources[0].allowed_lateness
    );
    let got = mistakes(&text.replacen("ts\n", "ts\n    max_skew: 6m\n", 1), Some(&first));
    assert!(got[1].starts_with("10:15 `max_skew` is 5m in the running cluster"), "{got:#?}");
}

#[test]
fn ladders_are_bounded() {
    let mut text = "w0: { count: true, window: 5m }".to_owned();
    let mut plan = plan(&with_features(&text));
    for step in 1..8 {
        text += &format!("\nw{step}: {{ count: true, window: {}h }}", 1 << step);
        plan = after(&with_features(&text), &plan, step);
    }
    assert_eq!(plan.views[0].ladders.len(), 8);
    text += "\nw8: { count: true, window: 30d }";
    let got = mistakes(&with_features(&text), Some(&plan));
    assert!(
        got[0].starts_with(
            "11:3 this view would need 9 groups of windows, because windows were added in many changes; the limit is"
        ),
        "{got:#?}"
    );
}
