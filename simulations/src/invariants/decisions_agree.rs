//! Each control log entry has one decision, which every node applies. Activation offsets never decrease.

use std::collections::BTreeMap;

use featuregrid_protocol::control::ControlDecision;
use featuregrid_protocol::ids::ControlIndex;
use featuregrid_protocol::position::OffsetVector;

use super::{ObservedFact, SimInvariant};
use crate::environment::event_queue::SimMicros;

#[derive(Debug, Default)]
pub(super) struct DecisionsAgree {
    decisions: BTreeMap<ControlIndex, ControlDecision>,
    at: OffsetVector,
}

impl SimInvariant for DecisionsAgree {
    fn name(&self) -> &'static str {
        "decisions_agree"
    }

    fn observe(&mut self, _: SimMicros, fact: &ObservedFact<'_>) -> Result<(), String> {
        match fact {
            ObservedFact::Decided { index, decision } => {
                if let Some(before) = self.decisions.insert(*index, (*decision).clone())
                    && before != **decision
                {
                    return Err(format!("{index}: {before:?} became {decision:?}"));
                }
                if let Some((_, point)) = decision.activation() {
                    let at = point.offsets;
                    if !at.covers(&self.at) {
                        return Err(format!("{index}: A fell from {:?} to {at:?}", self.at));
                    }
                    self.at = at;
                }
                Ok(())
            }
            ObservedFact::DecisionApplied { node, index, decision } if index.0 > 0 => match self.decisions.get(index) {
                Some(known) if known == *decision => Ok(()),
                known => Err(format!("{node} obeyed {decision:?} for {index}, the store says {known:?}")),
            },
            _ => Ok(()),
        }
    }
}
