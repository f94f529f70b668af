//! The cluster recovers after the last fault: each range has an owner with a valid lease, every replica is at the end
//! of the log under the newest definitions, and no intact partition is halted.

use super::{Fact, Invariant};
use crate::environment::heap::SimMicros;

#[derive(Debug)]
pub(super) struct Liveness;

impl Invariant for Liveness {
    fn name(&self) -> &'static str {
        "liveness"
    }

    fn observe(&mut self, _: SimMicros, fact: &Fact<'_>) -> Result<(), String> {
        match fact {
            Fact::Halted { node, reason } => Err(format!("{node} gave up: {reason}")),
            Fact::End { missing } if !missing.is_empty() => Err(missing.join("; ")),
            _ => Ok(()),
        }
    }
}
