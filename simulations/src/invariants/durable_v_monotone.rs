//! The durable offsets of a range never decrease, under any owner: neither through a manifest nor when a lease record
//! stops applying. The log may already have deleted the earlier records.

use featuregrid_protocol::position;

use super::{ObservedFact, SimInvariant};
use crate::environment::event_queue::SimMicros;

#[derive(Debug)]
pub(crate) struct DurableVMonotone;

impl SimInvariant for DurableVMonotone {
    fn name(&self) -> &'static str {
        "durable_v_monotone"
    }

    fn observe(&mut self, _: SimMicros, fact: &ObservedFact<'_>) -> Result<(), String> {
        match fact {
            ObservedFact::Manifest { before: Some(before), after } => {
                let was = position::all_offsets(&before.positions);
                let is = position::all_offsets(&after.positions);
                if !is.covers(&was) {
                    return Err(format!("{} {}: {was:?} -> {is:?}", after.range, after.epoch));
                }
                if after.index < before.index {
                    let was = before.index;
                    let is = after.index;
                    return Err(format!("{} {}: control index {was} -> {is}", after.range, after.epoch));
                }
                Ok(())
            }
            ObservedFact::Durable { range, before, after } if !after.covers(before) => {
                Err(format!("{range} was durable up to {before:?}, and is up to {after:?}"))
            }
            _ => Ok(()),
        }
    }
}
