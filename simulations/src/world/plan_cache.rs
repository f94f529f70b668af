//! The definitions of the simulated cluster, and a cache that compiles each plan once per run.

use std::collections::BTreeMap;
use std::sync::Arc;

use featuregrid_protocol::control::ControlEntry;
use featuregrid_protocol::definition;
use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::ids::ControlIndex;
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::position::ActivationPoint;
use xxhash_rust::xxh3::xxh3_64;

use crate::plan::WorkloadPlan;

pub const TEXTS: &[&str] = &[
    include_str!("../definitions/0.yaml"),
    include_str!("../definitions/1.yaml"),
    include_str!("../definitions/2.yaml"),
    include_str!("../definitions/3.yaml"),
];

const EXPLODED_TEXTS: &[&str] =
    &[include_str!("../definitions/exploded_0.yaml"), include_str!("../definitions/exploded_1.yaml")];

const SINKS: &str = "sinks:
  committed: { trigger: event, fields: [type], features: [spend], kafka: { topic: out, delivery: exactly_once } }
  intervals: { every: 5s, wait: 1s, features: [spend], kafka: { topic: out, delivery: exactly_once } }
  cache: { trigger: change, features: [spend], redis: { connection: cache } }
  scores: { trigger: event, features: [spend], model: { connection: model, retry_for: 1s }, kafka: { topic: out } }
  derived: { from: scores, http: { connection: pager } }
";

/// The texts that `apply` takes one after the other, in a cycle; number 0 is genesis.
#[must_use]
pub fn definitions(workload: &WorkloadPlan, number: usize) -> String {
    if let Some(sinks) = workload.sinks {
        // The added view shifts the indexes of all rows.
        let view = "  all: { entity: user, source: events, features: { seen: { count: true, window: 5s } } }\n";
        let text = [crate::sinks::DEFINITIONS, if number % 2 == 1 { view } else { "" }, SINKS].concat();
        let text =
            if number % 4 < 2 { text } else { text.replace("total:", "renamed:").replace("  derived:", "  replaced:") };
        return if sinks.is_lenient {
            text.replace("lateness: 8s", "lateness: 60s").replace("wait: 1s, ", "")
        } else {
            text
        };
    }
    let texts = if workload.rows == 0 { TEXTS } else { EXPLODED_TEXTS };
    let mut text = texts[number % texts.len()].to_owned();
    if workload.lateness_step_s > 0 || workload.has_dedup_window {
        let lateness = 1 + number * workload.lateness_step_s as usize;
        let window = if workload.has_dedup_window {
            format!("\n    dedup_window: {}s", 1 + lateness / 2)
        } else {
            String::new()
        };
        let lines = format!("allowed_lateness: {lateness}s\n    slack: 2s{window}");
        text = text.replace("allowed_lateness: 1s", &lines);
    }
    if workload.schema_ms == 0 { text } else { text.replace("format: json", "format: avro") }
}

/// Plans by entry, index and the plan before.
#[derive(Debug, Default)]
pub struct SimPlanCache {
    plans: BTreeMap<(u64, ControlIndex, Option<ControlIndex>), Arc<Plan>>,
}

impl SimPlanCache {
    /// The plan from `entry` on.
    pub fn plan(
        &mut self,
        previous: Option<&Plan>,
        entry: &ControlEntry,
        level: FormatLevel,
        at: &ActivationPoint,
    ) -> Result<Arc<Plan>, String> {
        let activation = format!("{} {level} {at:?}", entry.nonce);
        let key = (xxh3_64(activation.as_bytes()), entry.index, previous.map(|plan| plan.index));
        if let Some(plan) = self.plans.get(&key) {
            return Ok(Arc::clone(plan));
        }
        let plan = definition::next_plan(previous, entry, level, at).map_err(|error| error.to_string())?;
        Ok(Arc::clone(self.plans.entry(key).or_insert(Arc::new(plan))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_text_compiles_after_every_other() {
        for texts in [TEXTS, EXPLODED_TEXTS] {
            for before in texts {
                let first = definition::compile(before, "", None, ControlIndex(0)).unwrap();
                for after in texts {
                    definition::compile(after, "", Some(&first), ControlIndex(1)).unwrap();
                }
            }
        }
    }
}
