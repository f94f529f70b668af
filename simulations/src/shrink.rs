//! Reduces a plan to the faults that it needs to break an invariant, and makes them and the run short.

use crate::plan::RunPlan;
use crate::report::InvariantViolation;

/// A shorter fault differs little from none.
const DURATION_MIN_MS: u32 = 100;

pub struct PlanShrinker<F> {
    /// The smallest plan so far.
    pub plan: RunPlan,
    pub violation: InvariantViolation,
    pub runs: u32,
    runs_max: u32,
    /// Whether a plan was left untried.
    pub is_exhausted: bool,
    run: F,
}

impl<F: FnMut(&RunPlan) -> Option<InvariantViolation>> PlanShrinker<F> {
    /// Returns `None` if the plan passes. Unless the runs are exhausted, the result needs each of its faults.
    pub fn shrink(plan: RunPlan, runs_max: u32, mut run: F) -> Option<Self> {
        let violation = run(&plan)?;
        let mut shrinker = Self { plan, violation, runs: 1, runs_max, is_exhausted: false, run };
        shrinker.end_at_violation();
        loop {
            let before = shrinker.plan.clone();
            shrinker.remove_faults();
            shrinker.shorten_faults();
            shrinker.shorten_run();
            if shrinker.plan == before {
                return Some(shrinker);
            }
        }
    }

    /// Keeps the change if the same invariant breaks.
    fn attempt(&mut self, change: impl FnOnce(&mut RunPlan)) -> bool {
        let mut plan = self.plan.clone();
        change(&mut plan);
        if plan == self.plan {
            return false;
        }
        self.is_exhausted = self.runs >= self.runs_max;
        if self.is_exhausted {
            return false;
        }
        self.runs += 1;
        let same = (self.run)(&plan).filter(|found| found.invariant == self.violation.invariant);
        same.map(|violation| (self.plan, self.violation) = (plan, violation)).is_some()
    }

    /// Tries ever shorter runs of faults, down to single ones.
    fn remove_faults(&mut self) {
        let mut length = self.plan.faults.len();
        while length > 0 {
            let mut at = 0;
            while at < self.plan.faults.len() {
                if !self.attempt(|plan| drop(plan.faults.drain(at..plan.faults.len().min(at + length)))) {
                    at += length;
                }
            }
            length /= 2;
        }
    }

    fn shorten_faults(&mut self) {
        for at in 0..self.plan.faults.len() {
            let halve = |plan: &mut RunPlan| {
                if let Some(for_ms) = plan.faults[at].kind.duration_mut().filter(|it| **it >= 2 * DURATION_MIN_MS) {
                    *for_ms = (*for_ms).min(plan.safety_ms).div_ceil(2);
                }
            };
            while self.attempt(halve) {}
        }
    }

    fn shorten_run(&mut self) {
        self.end_at_violation();
        let halve = |plan: &mut RunPlan| {
            let last = plan.faults.iter().map(|fault| fault.at_ms).max().unwrap_or(0);
            let rest = plan.safety_ms.saturating_sub(last);
            plan.safety_ms -= if rest >= 2_000 { rest / 2 } else { 0 };
        };
        while self.attempt(halve) {}
    }

    fn end_at_violation(&mut self) {
        let end = u32::try_from(self.violation.at_ms + 1).unwrap_or(u32::MAX);
        self.attempt(|plan| {
            plan.safety_ms = plan.safety_ms.min(end);
            plan.faults.retain(|fault| fault.at_ms <= plan.safety_ms);
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::{ScheduledFault, SimFaultKind};
    use crate::scenarios::RunPlanBuilder;

    /// Breaks if node 3 is down for a second and node 11 crashes; without node 3, another invariant breaks.
    fn run(plan: &RunPlan) -> Option<InvariantViolation> {
        let crashes = |number, least| {
            let is_it = |it: &&ScheduledFault| matches!(it.kind, SimFaultKind::Crash { node, for_ms } if node == number && for_ms >= least);
            plan.faults.iter().find(is_it).filter(|it| it.at_ms < plan.safety_ms)
        };
        let at_ms = crashes(11, 0)?.at_ms.into();
        let invariant = if crashes(3, 1_000).is_some() { "both" } else { "one" };
        Some(InvariantViolation { invariant, at_ms, found: String::new() })
    }

    fn twenty_crashes() -> RunPlan {
        let mut draft = RunPlanBuilder::new("test", 0);
        (0..20).for_each(|node| draft.at(node * 1_000, SimFaultKind::Crash { node, for_ms: 8_000 }));
        draft.finish()
    }

    #[test]
    fn only_what_the_same_invariant_needs_remains() {
        let shrunk = PlanShrinker::shrink(twenty_crashes(), 500, run).unwrap();
        let faults: Vec<_> = shrunk.plan.faults.into_iter().map(|fault| fault.kind).collect();
        assert_eq!(
            faults,
            [SimFaultKind::Crash { node: 3, for_ms: 1_000 }, SimFaultKind::Crash { node: 11, for_ms: 125 }]
        );
        assert_eq!((shrunk.plan.safety_ms, shrunk.violation.invariant, shrunk.is_exhausted), (11_001, "both", false));
    }

    #[test]
    fn the_best_plan_remains_when_the_runs_are_exhausted() {
        let shrunk = PlanShrinker::shrink(twenty_crashes(), 3, run).unwrap();
        assert_eq!((shrunk.runs, shrunk.plan.faults.len(), shrunk.is_exhausted), (3, 12, true));
    }
}
