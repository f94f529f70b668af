//! Computes the derived results (formulas over other results) of the entity that is being read. Dependencies are
//! memoized, so each is computed only once.
//!
//! The results of a view are numbered with its aggregates (`features`) first, followed by the derived results.

use featuregrid_protocol::request::TypedRequestRow;
use featuregrid_protocol::value::FeatureReading;

use super::ShardReader;
use super::layout::{FeatureLayout, ViewLayout};
use crate::expression::EvaluationTally;

#[derive(Debug, Default)]
pub(super) struct DerivationState {
    /// One reading per result of the view.
    readings: Vec<FeatureReading>,
    /// Whether each reading is valid. Readings beyond the end of this list are not.
    is_known: Vec<bool>,
    /// The total number of expression steps of all reads so far.
    steps: u64,
}

impl DerivationState {
    /// Starts a read by invalidating all readings except the first `results`.
    #[inline]
    pub(super) fn keep_first(&mut self, results: usize) {
        self.is_known.truncate(results);
    }
}

impl ShardReader<'_> {
    /// The steps that the expressions of all reads have taken.
    #[must_use]
    pub fn derivation_steps(&self) -> u64 {
        self.scratch.derivation.steps
    }

    /// Computes a derived result after its dependencies. `sent` has the request values, `tally` counts the entity's
    /// expression steps, and `of_feature` reads an aggregate.
    pub(super) fn derive(
        &mut self,
        view: &ViewLayout,
        result: usize,
        sent: TypedRequestRow<'_>,
        tally: &EvaluationTally,
        of_feature: impl Fn(&Self, &FeatureLayout) -> FeatureReading,
    ) -> Option<FeatureReading> {
        // The list is in evaluation order, and ends with `result` itself.
        let dependencies = view.dependencies.get(result)?;
        let mut state = std::mem::take(&mut self.scratch.derivation);
        state.readings.resize(view.dependencies.len(), FeatureReading::NOT_FOUND);
        state.is_known.resize(view.dependencies.len(), false);

        let steps_before = tally.steps();
        for needed in dependencies {
            if !state.is_known[*needed] {
                state.is_known[*needed] = true;
                state.readings[*needed] = match view.features.get(*needed) {
                    Some(feature) => of_feature(self, feature),
                    None => view.derivations.evaluate(*needed - view.features.len(), &state.readings, sent, tally),
                };
            }
        }

        state.steps += tally.steps() - steps_before;
        self.scratch.derivation = state;
        Some(self.scratch.derivation.readings[result].clone())
    }
}
