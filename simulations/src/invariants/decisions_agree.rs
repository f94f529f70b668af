//! Each control log entry has one decision, which every node applies. Activation offsets never decrease.

use std::collections::BTreeMap;

use featuregrid_protocol::control::ControlDecision;
use featuregrid_protocol::ids::ControlIndex;
use featuregrid_protocol::position::OffsetVector;

use super::{Fact, Invariant};
use crate::environment::heap::SimMicros;

#[derive(Debug, Default)]
pub(super) struct DecisionsAgree {
    decided: BTreeMap<ControlIndex, ControlDecision>,
    at: OffsetVector,
}

impl Invariant for DecisionsAgree {
    fn name(&self) -> &'static str {
        "decisions_agree"
    }

    fn observe(&mut self, _: SimMicros, fact: &Fact<'_>) -> Result<(), String> {
        match fact {
            Fact::Decided { index, decision } => {
                if let Some(before) = self.decided.insert(*index, (*decision).clone())
                    && before != **decision
                {
                    return Err(format!("{index}: {before:?} became {decision:?}"));
                }
                if let ControlDecision::Active(at) = decision {
                    if !at.covers(&self.at) {
                        return Err(format!("{index}: A fell from {:?} to {at:?}", self.at));
                    }
                    self.at = at.clone();
                }
                Ok(())
            }
            Fact::Obeyed { node, index, decision } if index.0 > 0 => match self.decided.get(index) {
                Some(known) if known == *decision => Ok(()),
                known => Err(format!("{node} obeyed {decision:?} for {index}, the store says {known:?}")),
            },
            _ => Ok(()),
        }
    }
}
