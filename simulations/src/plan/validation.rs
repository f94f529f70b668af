//! Reads a plan that a person may have edited.

use featuregrid_protocol::limits::RANGES_MAX;
use serde_json::Value as Json;

use super::{RunPlan, SimFaultKind};

const NODES_MAX: u32 = 128;
const PARTITIONS_MAX: u32 = 256;
/// `add_partition` stops there.
const ADDED_PARTITIONS_MAX: u32 = 8;

impl RunPlan {
    /// # Errors
    /// The field that is wrong, and what to write.
    pub fn parse(text: &str) -> Result<Self, String> {
        let text = text.trim_start_matches('\u{feff}');
        let malformed = |error| format!("this is not a plan: {error}; `sim run --save` writes one");
        let plan: Self = serde_json::from_str(text).map_err(malformed)?;
        let understood = serde_json::to_value(&plan).map_err(malformed)?;
        check_keys("", &serde_json::from_str(text).map_err(malformed)?, &understood)?;
        plan.check_size()?;
        plan.check_faults(&understood["faults"])?;
        Ok(plan)
    }

    fn check_size(&self) -> Result<(), String> {
        let Self { cluster, workload, .. } = self;
        for (field, value, least, most) in [
            ("cluster.nodes", cluster.nodes, 1, NODES_MAX),
            ("cluster.spare_nodes", cluster.spare_nodes, 0, NODES_MAX),
            ("cluster.standbys", cluster.standbys, 0, NODES_MAX),
            ("cluster.partitions", cluster.partitions, 1, PARTITIONS_MAX),
            ("cluster.turn_ms", cluster.turn_ms, 1, 1_000),
            ("cluster.fetch_records", cluster.fetch_records, 1, 1_000_000),
            ("cluster.snapshot_ms", cluster.snapshot_ms, 1, u32::MAX),
            ("workload.events_per_s", workload.events_per_s, 0, 100_000),
            ("workload.reads_per_s", workload.reads_per_s, 0, 100_000),
        ] {
            if !(least..=most).contains(&value) {
                return Err(format!("`{field}` is {value}; write {least} to {most}"));
            }
        }
        if !cluster.ranges.is_power_of_two() || cluster.ranges > RANGES_MAX {
            return Err(format!("`cluster.ranges` is {}; write a power of two up to {RANGES_MAX}", cluster.ranges));
        }
        Ok(())
    }

    /// `faults` are those of the plan.
    fn check_faults(&self, faults: &Json) -> Result<(), String> {
        let nodes = self.cluster.nodes + self.cluster.spare_nodes;
        let mut ranges = self.cluster.ranges;
        let mut partitions = self.cluster.partitions;
        for (at, fault) in self.faults.iter().enumerate() {
            match fault.kind {
                SimFaultKind::AddPartition if partitions < ADDED_PARTITIONS_MAX => partitions += 1,
                SimFaultKind::Split { factor, .. } => {
                    ranges = ranges.saturating_mul(factor);
                    if !factor.is_power_of_two() || factor < 2 || ranges > RANGES_MAX {
                        return Err(format!(
                            "`faults[{at}].factor` is {factor}; write 2, 4 or 8, for up to {RANGES_MAX} ranges"
                        ));
                    }
                }
                _ => {}
            }
        }
        let limits = [("node", nodes), ("from", nodes), ("to", nodes), ("range", ranges), ("partition", partitions)];
        for (at, fault) in faults.as_array().into_iter().flatten().enumerate() {
            for (place, fields) in [("", fault), ("rule.", &fault["rule"])] {
                for (field, count) in limits {
                    if let Some(number) = fields[field].as_u64().filter(|number| *number >= count.into()) {
                        return Err(format!("`faults[{at}].{place}{field}` is {number}; write 0 to {}", count - 1));
                    }
                }
            }
        }
        Ok(())
    }
}

/// Fails at the first key that was written but not understood.
fn check_keys(path: &str, written: &Json, understood: &Json) -> Result<(), String> {
    match (written, understood) {
        (Json::Object(written), Json::Object(understood)) => written.iter().try_for_each(|(key, value)| {
            let path = if path.is_empty() { key.clone() } else { format!("{path}.{key}") };
            match understood.get(key) {
                Some(known) => check_keys(&path, value, known),
                // An optional key without a value is not written back.
                None if value.is_null() => Ok(()),
                None => {
                    let known: Vec<&str> = understood.keys().map(String::as_str).collect();
                    Err(format!("there is no key `{path}`; remove it, or write one of: {}", known.join(", ")))
                }
            }
        }),
        (Json::Array(written), Json::Array(understood)) => (0..)
            .zip(written.iter().zip(understood))
            .try_for_each(|(at, (written, understood))| check_keys(&format!("{path}[{at}]"), written, understood)),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scenarios;
    use crate::scenarios::random::{self, ClusterSize};

    #[test]
    fn every_plan_that_can_be_saved_is_accepted() {
        let smallest = ClusterSize { nodes: Some(2), ranges: Some(1), partitions: Some(1), copies: Some(1) };
        for (scenario, seed) in scenarios::all().into_iter().flat_map(|it| (0..40).map(move |seed| (it, seed))) {
            for plan in
                [Some((scenario.expand)(seed)), random::sized(scenario.name, seed, smallest)].into_iter().flatten()
            {
                assert_eq!(RunPlan::parse(&serde_json::to_string(&plan).unwrap()), Ok(plan));
            }
        }
    }
}
