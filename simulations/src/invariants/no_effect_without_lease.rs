//! An owner has effects only while the stored manifest names it and its epoch: none after a successor's claim or its
//! own release is written.

use super::{ObservedFact, SimInvariant};
use crate::environment::event_queue::SimMicros;

#[derive(Debug)]
pub(crate) struct NoEffectWithoutLease;

impl SimInvariant for NoEffectWithoutLease {
    fn name(&self) -> &'static str {
        "no_effect_without_lease"
    }

    fn observe(&mut self, _: SimMicros, fact: &ObservedFact<'_>) -> Result<(), String> {
        let ObservedFact::Output { node, range, epoch, current, .. } = fact else { return Ok(()) };
        match current {
            Some(manifest) if manifest.owner == Some(*node) && manifest.epoch == *epoch => Ok(()),
            Some(manifest) => Err(format!(
                "{node} had an effect on {range} in {epoch}, but the range is {:?}'s in {}",
                manifest.owner, manifest.epoch
            )),
            None => Err(format!("{node} had an effect on {range} in {epoch}, which no node ever claimed")),
        }
    }
}
