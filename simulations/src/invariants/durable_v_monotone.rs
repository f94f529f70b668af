//! What is durable of a range never falls, on any partition, whoever owns it: neither by a manifest, nor where one no longer
//! counts what a node's record said. The log may have forgotten everything before.

use featuregrid_protocol::position;

use super::{Fact, Invariant};
use crate::environment::heap::Micros;

/// See the module.
#[derive(Debug)]
pub(crate) struct DurableVMonotone;

impl Invariant for DurableVMonotone {
    fn name(&self) -> &'static str {
        "durable_v_monotone"
    }

    fn observe(&mut self, _: Micros, fact: &Fact<'_>) -> Result<(), String> {
        match fact {
            Fact::Manifest { before: Some(before), after } => {
                let (was, is) = (position::offsets(&before.positions), position::offsets(&after.positions));
                if !is.covers(&was) {
                    return Err(format!("{} {}: {was:?} -> {is:?}", after.range, after.epoch));
                }
                if after.index < before.index {
                    let (was, is) = (before.index, after.index);
                    return Err(format!("{} {}: control index {was} -> {is}", after.range, after.epoch));
                }
                Ok(())
            }
            Fact::Durable { range, before, after } if !after.covers(before) => {
                Err(format!("{range} was durable up to {before:?}, and is up to {after:?}"))
            }
            _ => Ok(()),
        }
    }
}
