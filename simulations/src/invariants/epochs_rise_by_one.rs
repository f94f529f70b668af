//! The epoch of a range rises by one with every claim, and with nothing else. A child continues that of its parent.

use super::{ObservedFact, SimInvariant};
use crate::environment::event_queue::SimMicros;

#[derive(Debug)]
pub(crate) struct EpochsRiseByOne;

impl SimInvariant for EpochsRiseByOne {
    fn name(&self) -> &'static str {
        "epochs_rise_by_one"
    }

    fn observe(&mut self, _: SimMicros, fact: &ObservedFact<'_>) -> Result<(), String> {
        let ObservedFact::Manifest { before: Some(before), after } = fact else { return Ok(()) };
        let from = before.epoch.0;
        let to = after.epoch.0;
        let claimed = after.owner.is_some() && (after.owner != before.owner || after.range != before.range);
        let holds = if claimed { to == from + 1 } else { to == from };
        if holds {
            Ok(())
        } else {
            Err(format!("{}: {:?} {} -> {:?} {}", after.range, before.owner, from, after.owner, to))
        }
    }
}
