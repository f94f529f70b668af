//! Computes the derived results of the entity that is being read. Each result that they need is computed one time.

use featuregrid_protocol::request::TypedRequestRow;
use featuregrid_protocol::value::FeatureReading;

use super::Shard;
use super::layout::{FeatureLayout, ViewLayout};
use crate::expression::EvaluationTally;

#[derive(Debug, Default)]
pub(super) struct DerivationState {
    /// One per result of the view.
    readings: Vec<FeatureReading>,
    /// Which of them are valid; those beyond its end are not.
    is_known: Vec<bool>,
    /// Of all reads so far.
    steps: u64,
}

impl DerivationState {
    /// Starts a read, for which the first results are still valid.
    #[inline]
    pub(super) fn keep_first(&mut self, results: usize) {
        self.is_known.truncate(results);
    }
}

impl Shard {
    /// The steps that the expressions of all reads have taken.
    #[must_use]
    pub fn derivation_steps(&self) -> u64 {
        self.scratch.derivation.steps
    }

    /// Computes a derived result after its dependencies. `tally` is that of the entity.
    pub(super) fn derive(
        &mut self,
        view: &ViewLayout,
        result: usize,
        sent: TypedRequestRow<'_>,
        tally: &EvaluationTally,
        of_feature: impl Fn(&Self, &FeatureLayout) -> FeatureReading,
    ) -> Option<FeatureReading> {
        let dependencies = view.dependencies.get(result)?;
        let mut state = std::mem::take(&mut self.scratch.derivation);
        state.readings.resize(view.dependencies.len(), FeatureReading::NOT_FOUND);
        state.is_known.resize(view.dependencies.len(), false);
        let steps = tally.steps();
        for needed in dependencies {
            if !std::mem::replace(&mut state.is_known[*needed], true) {
                state.readings[*needed] = match view.features.get(*needed) {
                    Some(feature) => of_feature(self, feature),
                    None => view.derivations.evaluate(*needed - view.features.len(), &state.readings, sent, tally),
                };
            }
        }
        state.steps += tally.steps() - steps;
        self.scratch.derivation = state;
        Some(self.scratch.derivation.readings[result].clone())
    }
}
