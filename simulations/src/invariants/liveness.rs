//! The cluster recovers after the last fault: each range has an owner with a valid lease, every replica is at the end
//! of the log under the newest definitions, and no intact partition is halted.

use super::{ObservedFact, SimInvariant};
use crate::environment::event_queue::SimMicros;

#[derive(Debug)]
pub(super) struct LivenessInvariant;

impl SimInvariant for LivenessInvariant {
    fn name(&self) -> &'static str {
        "liveness"
    }

    fn observe(&mut self, _: SimMicros, fact: &ObservedFact<'_>) -> Result<(), String> {
        match fact {
            ObservedFact::Halted { node, reason } => Err(format!("{node} gave up: {reason}")),
            ObservedFact::End { missing } if !missing.is_empty() => Err(missing.join("; ")),
            _ => Ok(()),
        }
    }
}
