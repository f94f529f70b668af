//! Breadth-first search over all reachable states.

use std::collections::{BTreeMap, VecDeque};

use super::step::ModelStep;
use super::world::ModelState;
use super::{ModelBounds, ModelReport, ModelViolation};

/// For each state, the predecessor and step by which it was first reached.
type Predecessors = Vec<(u32, ModelStep)>;

/// Stops when all states are visited, an invariant is violated, or `states_max` is exceeded.
pub(super) fn search(size: ModelBounds, states_max: usize) -> ModelReport {
    let mut report = ModelReport::default();
    let begin = match ModelState::new(size) {
        Ok(begin) => begin,
        Err(found) => return ModelReport { violation: Some(ModelViolation { found, trace: Vec::new() }), ..report },
    };
    let mut seen: BTreeMap<u128, u32> = [(begin.digest(), 0)].into();
    let mut predecessors: Predecessors = vec![(0, ModelStep::Tick)];
    let mut served = vec![begin.is_served];
    // The fault-free transitions.
    let mut fault_free: Vec<(u32, u32)> = Vec::new();
    let mut open = VecDeque::from([(0, begin)]);
    while let Some((from, world)) = open.pop_front() {
        for step in world.steps() {
            report.steps += 1;
            let mut next = world.clone();
            if let Err(found) = next.take(step) {
                let trace = trace(&predecessors, from).into_iter().chain([step]);
                report.violation = Some(ModelViolation { found, trace: trace.map(|step| step.to_string()).collect() });
                report.states = seen.len();
                return report;
            }
            next.marks.iter().for_each(|mark| *report.marks.entry(*mark).or_default() += 1);
            let new = predecessors.len() as u32;
            let to = *seen.entry(next.digest()).or_insert(new);
            if !world.is_fault(step) {
                fault_free.push((from, to));
            }
            if to == new {
                predecessors.push((from, step));
                served.push(next.is_served);
                open.push_back((new, next));
            }
        }
        report.states = seen.len();
        if seen.len() > states_max {
            return report;
        }
    }
    report.is_complete = true;
    report.violation = first_stuck_state(&fault_free, served).map(|state| ModelViolation {
        found: "from here on no node can have effects any more".to_owned(),
        trace: trace(&predecessors, state).iter().map(ToString::to_string).collect(),
    });
    report
}

fn trace(predecessors: &Predecessors, mut state: u32) -> Vec<ModelStep> {
    let mut steps = Vec::new();
    while state != 0 {
        let (from, step) = predecessors[state as usize];
        steps.push(step);
        state = from;
    }
    steps.reverse();
    steps
}

/// The nearest state without a fault-free path to a state in which the range is served.
fn first_stuck_state(fault_free: &[(u32, u32)], mut can_recover: Vec<bool>) -> Option<u32> {
    let mut changed = true;
    while std::mem::take(&mut changed) {
        // Most transitions lead to later states, so a few rounds in reverse order suffice.
        for (from, to) in fault_free.iter().rev() {
            if can_recover[*to as usize] && !can_recover[*from as usize] {
                can_recover[*from as usize] = true;
                changed = true;
            }
        }
    }
    can_recover.iter().position(|can_recover| !can_recover).map(|state| state as u32)
}
