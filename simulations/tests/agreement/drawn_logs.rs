//! Compares product and reference implementation on written definitions and a seeded log of the test's own payloads.

use std::sync::Arc;

use featuregrid_protocol::definition;
use featuregrid_protocol::ids::ControlIndex;
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::time::Timestamp;
use featuregrid_simulations::random::RandomStream;
use featuregrid_simulations::windows::case::WindowsCase;
use featuregrid_simulations::windows::log::{CaseParameters, partitions, steps};

/// Activates `texts` one after the other, and returns the number of compared values. `payload` gets the log's clock.
pub(crate) fn check(
    seed: u64,
    texts: &[String],
    payload: impl Fn(&mut RandomStream, Timestamp) -> String,
) -> Result<u64, String> {
    let mut plans: Vec<Arc<Plan>> = Vec::new();
    for (index, text) in (0..).map(ControlIndex).zip(texts) {
        let plan = definition::compile(text, "definitions.yaml", plans.last().map(Arc::as_ref), index);
        plans.push(Arc::new(plan.map_err(|error| error.to_string())?));
    }
    let case = WindowsCase { seed, number: 0 };
    let mut random = case.root().fork("own payloads");
    let extent = CaseParameters { leaps: [2_000, 500_000, 3_000_000], ..CaseParameters::FEW };
    let mut log = steps(&case.root(), &extent, &partitions(&plans[0]));
    let mut sent: Vec<String> = Vec::new();
    for step in &mut log {
        let copy = sent.iter().rev().nth(random.below(8) as usize).filter(|_| random.chance(200)).cloned();
        step.drawn = step.record.log_timestamp;
        let text = copy.unwrap_or_else(|| payload(&mut random, step.drawn));
        step.record.payload = Some(text.clone().into_bytes());
        sent.push(text);
    }
    case.check_log(&plans, log).map_err(|differences| format!("seed {seed}: {differences}"))
}
