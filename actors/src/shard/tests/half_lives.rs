//! A decayed read finds its column by half-life, so no change of definitions may separate the two.

use std::sync::Arc;

use featuregrid_protocol::definition::compile;
use featuregrid_protocol::ids::ControlIndex;
use featuregrid_protocol::plan::Plan;

use crate::shard::layout::PlanLayout;

const VIEW: &str = "project: p
entities:
  user: { join_keys: [user_id] }
sources:
  payments:
    kafka: { topic: payments }
    format: json
    fields: { user_id: user, amount: { path: amount, type: int } }
    event_timestamp: ts
feature_views:
  by_user:
    entity: user
    source: payments
    features:
";

const FEATURES: [&str; 7] = [
    "sum: amount, window: 1h",
    "decayed_count: true, half_life: 1h",
    "decayed_sum: amount, half_life: 1h",
    "decayed_sum: amount, half_life: 1d",
    "decayed_mean: amount, half_life: 1h, exclude_current: true",
    "anomaly_rate: amount, window: 5m, sigmas: 3, baseline: decay 1h",
    "anomaly_rate: amount, window: 5m, sigmas: 3, baseline: decay 1d",
];

fn assert_half_lives(plan: Plan) {
    let layout = PlanLayout::new(Arc::new(plan));
    for feature in &layout.views[0].features {
        let shape = &layout.shapes[feature.ladder];
        let of_column = shape.cells.cell_spec(feature.column).keeps.decay().map(|decay| decay.half_life);
        for window in std::iter::once(&feature.own).chain(&feature.baseline) {
            let of_window = shape.groups[window.target.group].anchor.half_life();
            assert!(of_window.is_none() || of_window == of_column, "{feature:?}");
        }
    }
}

#[test]
fn column_has_the_half_life_of_a_feature_that_is_added_or_replaces_another() {
    for old in FEATURES {
        let old_text = format!("{VIEW}      old: {{ {old} }}\n");
        let before = compile(&old_text, "d.yaml", None, ControlIndex(0)).unwrap();
        for new in FEATURES {
            for retained in [VIEW, old_text.as_str()] {
                let text = format!("{retained}      new: {{ {new} }}\n");
                assert_half_lives(compile(&text, "d.yaml", Some(&before), ControlIndex(1)).unwrap());
            }
        }
        assert_half_lives(before);
    }
}
