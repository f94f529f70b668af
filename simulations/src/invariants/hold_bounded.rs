//! While the store answers, an undecided entry holds a node no longer than 2 s and a few round trips to the store.

use featuregrid_protocol::limits::HOLD_MAX;

use super::{ObservedFact, SimInvariant};
use crate::environment::event_queue::SimMicros;

/// Allowance for a slow clock, the node's tick interval, and the round trips that create and read a decision.
const MARGIN: SimMicros = 2_500_000;

#[derive(Debug)]
pub(super) struct HoldBounded;

impl SimInvariant for HoldBounded {
    fn name(&self) -> &'static str {
        "hold_bounded"
    }

    fn observe(&mut self, _: SimMicros, fact: &ObservedFact<'_>) -> Result<(), String> {
        let ObservedFact::Held { node, index, for_us, excused_us } = fact else { return Ok(()) };
        let bound = HOLD_MAX.0 + MARGIN + excused_us;
        if *for_us <= bound {
            return Ok(());
        }
        Err(format!("{node} was held by {index} for {} ms, at most {} are allowed", for_us / 1_000, bound / 1_000))
    }
}
