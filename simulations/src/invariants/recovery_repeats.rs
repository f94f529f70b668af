//! A range that stands up again from what was durable before is the same again, however often that is cut off by another
//! crash, on whatever node.

use std::collections::BTreeMap;

use featuregrid_protocol::ids::{ControlIndex, Nonce};
use featuregrid_protocol::position::OffsetVector;
use featuregrid_protocol::range::RangeId;

use super::{Fact, Invariant};
use crate::environment::heap::Micros;

/// See the module.
#[derive(Debug, Default)]
pub(super) struct RecoveryRepeats {
    seen: BTreeMap<(RangeId, Nonce, ControlIndex, OffsetVector), [u8; 32]>,
}

impl Invariant for RecoveryRepeats {
    fn name(&self) -> &'static str {
        "recovery_repeats"
    }

    fn observe(&mut self, _: Micros, fact: &Fact<'_>) -> Result<(), String> {
        let Fact::Recovered { node, range, version, index, v, state } = fact else { return Ok(()) };
        let known = *self.seen.entry((*range, *version, *index, (*v).clone())).or_insert(*state);
        if known == *state {
            return Ok(());
        }
        Err(format!("{node}: {range} under {index} at {v:?} stood up differently from the manifest {version} before"))
    }
}
