//! Breadth-first search over all reachable states.

use std::collections::{BTreeMap, VecDeque};

use super::step::Step;
use super::world::World;
use super::{Report, Size, Violation};

/// For each state, the predecessor and step by which it was first reached.
type Ways = Vec<(u32, Step)>;

/// Stops when all states are visited, an invariant is violated, or `states_max` is exceeded.
pub(super) fn search(size: Size, states_max: usize) -> Report {
    let mut report = Report::default();
    let begin = match World::new(size) {
        Ok(begin) => begin,
        Err(found) => return Report { violation: Some(Violation { found, course: Vec::new() }), ..report },
    };
    let mut seen: BTreeMap<u128, u32> = [(begin.digest(), 0)].into();
    let mut ways: Ways = vec![(0, Step::Pass)];
    let mut served = vec![begin.is_served];
    // The fault-free transitions.
    let mut calm: Vec<(u32, u32)> = Vec::new();
    let mut open = VecDeque::from([(0, begin)]);
    while let Some((from, world)) = open.pop_front() {
        for step in world.steps() {
            report.steps += 1;
            let mut next = world.clone();
            if let Err(found) = next.take(step) {
                let course = course(&ways, from).into_iter().chain([step]);
                report.violation = Some(Violation { found, course: course.map(|step| step.to_string()).collect() });
                report.states = seen.len();
                return report;
            }
            next.marks.iter().for_each(|mark| *report.marks.entry(*mark).or_default() += 1);
            let new = ways.len() as u32;
            let to = *seen.entry(next.digest()).or_insert(new);
            if !world.is_trouble(step) {
                calm.push((from, to));
            }
            if to == new {
                ways.push((from, step));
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
    report.violation = hopeless(&calm, served).map(|state| Violation {
        found: "from here on nobody can have effects any more".to_owned(),
        course: course(&ways, state).iter().map(ToString::to_string).collect(),
    });
    report
}

fn course(ways: &Ways, mut state: u32) -> Vec<Step> {
    let mut steps = Vec::new();
    while state != 0 {
        let (from, step) = ways[state as usize];
        steps.push(step);
        state = from;
    }
    steps.reverse();
    steps
}

/// The nearest state without a fault-free path to a state in which the range is served.
fn hopeless(calm: &[(u32, u32)], mut hopeful: Vec<bool>) -> Option<u32> {
    let mut spreads = true;
    while std::mem::take(&mut spreads) {
        // Most transitions lead to later states, so a few rounds in reverse order suffice.
        for (from, to) in calm.iter().rev() {
            if hopeful[*to as usize] && !hopeful[*from as usize] {
                hopeful[*from as usize] = true;
                spreads = true;
            }
        }
    }
    hopeful.iter().position(|hopeful| !hopeful).map(|state| state as u32)
}
