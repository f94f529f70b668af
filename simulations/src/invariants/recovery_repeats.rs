//! Restoring the same snapshot yields the same state on any node, however often a crash interrupts it.

use std::collections::BTreeMap;

use featuregrid_protocol::ids::{ControlIndex, Nonce};
use featuregrid_protocol::position::OffsetVector;
use featuregrid_protocol::range::RangeId;

use super::{ObservedFact, SimInvariant};
use crate::environment::event_queue::SimMicros;

#[derive(Debug, Default)]
pub(super) struct RecoveryRepeats {
    seen: BTreeMap<(RangeId, Nonce, ControlIndex, OffsetVector), [u8; 32]>,
}

impl SimInvariant for RecoveryRepeats {
    fn name(&self) -> &'static str {
        "recovery_repeats"
    }

    fn observe(&mut self, _: SimMicros, fact: &ObservedFact<'_>) -> Result<(), String> {
        let ObservedFact::Recovered { node, range, version, index, v, state } = fact else { return Ok(()) };
        let known = *self.seen.entry((*range, *version, *index, (*v).clone())).or_insert(*state);
        if known == *state {
            return Ok(());
        }
        Err(format!("{node}: {range} under {index} at {v:?} stood up differently from the manifest {version} before"))
    }
}
