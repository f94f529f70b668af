//! Definitions of a view with six windows from one minute to thirty days, for measuring the reads and the memory of
//! entities that keep aggregates at many resolutions.

use featuregrid_protocol::definition;
use featuregrid_protocol::diagnostics::errors::DefinitionErrors;
use featuregrid_protocol::ids::ControlIndex;
use featuregrid_protocol::plan::Plan;

/// The windows, each with its default hop.
pub const WINDOWS: &str = "1m, 5m, 1h, 24h, 7d, 30d";
pub const COUNT_AND_SUM: &[&str] = &["count: true", "sum: amount"];
/// Five statistics, which require all moments of a column.
pub const FULL: &[&str] = &["count: true", "sum: amount", "stddev: amount", "min: amount", "max: amount"];

/// Compiles a view with these features (such as `sum: amount`), each over all six windows.
pub fn plan(features: &[&str]) -> Result<Plan, DefinitionErrors> {
    plan_with_windows(WINDOWS, features)
}

/// Like [`plan`], with other windows.
pub(super) fn plan_with_windows(windows: &str, features: &[impl AsRef<str>]) -> Result<Plan, DefinitionErrors> {
    let mut text = String::from(
        "project: bench\nentities:\n  user: { join_keys: [user_id] }\nsources:\n  events:\n    kafka: { topic: events }\n    \
         format: json\n    fields: { user_id: user_id, amount: { path: amount, type: decimal(2) } }\n    \
         event_timestamp: ts\nfeature_views:\n  view:\n    entity: user\n    source: events\n    features:\n",
    );
    for (at, feature) in features.iter().enumerate() {
        text += &format!("      f{at}: {{ {}, windows: [{windows}] }}\n", feature.as_ref());
    }
    definition::compile(&text, "bench", None, ControlIndex(0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_windows_share_one_ladder() {
        for features in [COUNT_AND_SUM, FULL] {
            let plan = plan(features).unwrap();
            assert_eq!(plan.views[0].features.len(), 6 * features.len());
            assert_eq!((plan.views[0].ladders.len(), plan.views[0].measures.len()), (1, 2));
        }
    }
}
