//! Lineage: finds the results that a result depends on, through formulas, joins and the lookups of derived sources.
//!
//! A result is one named output of a view, which `ServiceResult` identifies by two indexes. A derived source adds
//! looked-up results (`LookupInput`) to each event. A derived feature is unrelated: a formula over other results.

use std::collections::BTreeSet;

use super::sink::{EventInput, SinkPlan};
use super::{DerivedPlan, FormulaInput, JoinedViewPlan, LookupInput, Plan, ReadableView, ServiceResult};
use crate::expression::Expression;

/// The results that a formula of a joined view uses, including those that the keys of its joins are computed from.
///
/// A formula refers to its inputs by number. For example, a view uses three results of joins (`joined.inputs`), and has
/// two results of its own. The former are the inputs 0 to 2, the latter are 3 and 4, and request values follow.
fn joined_inputs(joined: &JoinedViewPlan, view: usize, formula: &Expression) -> Vec<ServiceResult> {
    let mut found = Vec::new();
    for (number, _) in formula.inputs() {
        if let Some(input) = joined.inputs.get(number) {
            let join = &joined.joins[input.join];
            found.push(ServiceResult { view: join.view, result: input.result });
            found.extend(join.key.iter().flatten().flat_map(|part| joined_inputs(joined, view, &part.formula)));
        } else if matches!(joined.formula_input(number), FormulaInput::Result(_)) {
            found.push(ServiceResult { view, result: number - joined.inputs.len() });
        }
    }
    found
}

impl SinkPlan {
    /// The results that the sink reads for its records and its conditions.
    pub fn results(&self) -> impl Iterator<Item = ServiceResult> {
        self.views.iter().flat_map(|read| {
            // `previous` has the results that are evaluated just before the triggering event.
            let results = read.current.results.iter().chain(&read.previous.results);
            results.map(|&result| ServiceResult { view: read.view, result })
        })
    }
}

/// Finds the results that other results, lookups and sinks are computed from.
#[derive(Clone, Copy)]
pub struct FeatureLineage<'p> {
    pub(super) plan: &'p Plan,
}

impl<'p> FeatureLineage<'p> {
    /// Returns `results` together with all their direct and indirect inputs.
    pub fn with_inputs(self, results: impl IntoIterator<Item = ServiceResult>) -> BTreeSet<ServiceResult> {
        let mut waiting = Vec::from_iter(results);
        let mut found = BTreeSet::new();
        while let Some(next) = waiting.pop() {
            if found.insert(next) {
                waiting.extend(self.direct_inputs(next));
            }
        }
        found
    }

    /// The results that `inputs` look up, including those needed for the keys and request values of their lookups.
    pub fn looked_up_results(
        self,
        derived: &'p DerivedPlan,
        inputs: impl IntoIterator<Item = &'p LookupInput>,
    ) -> Vec<ServiceResult> {
        let mut waiting = Vec::from_iter(inputs);
        let mut visited_lookups = BTreeSet::new();
        let mut found = BTreeSet::new();
        while let Some(input) = waiting.pop() {
            let view_name = &derived.lookups[input.lookup].view;
            if let Some(view) = self.plan.reads().readable_index(view_name)
                && let Some((_, result)) = self.plan.derivations().result_of_input(derived, input)
            {
                found.insert(ServiceResult { view, result });
            }
            if visited_lookups.insert(input.lookup) {
                waiting.extend(derived.needs(input.lookup).into_iter().map(|at| &derived.inputs[at]));
            }
        }
        found.into_iter().collect()
    }

    /// [`SinkPlan::results`], and what is looked up for the fields that the sink uses.
    #[must_use]
    pub fn results_of_sink(self, sink: &SinkPlan) -> Vec<ServiceResult> {
        let Some(derived) = self.plan.sources.derived(sink.source) else { return sink.results().collect() };
        // A slot is the index of a field of the source. `input_at` is `None` for a field that is not looked up.
        let slots = sink.inputs.iter().flat_map(|(_, input)| match input {
            EventInput::Key(key) => key.slots(),
            EventInput::Value(value) => value.inputs().into_iter().map(|(slot, _)| slot).collect(),
        });
        let inputs = slots.filter_map(|slot| Some(&derived.inputs[derived.input_at(slot)?]));
        sink.results().chain(self.looked_up_results(derived, inputs)).collect()
    }

    fn direct_inputs(self, ServiceResult { view, result }: ServiceResult) -> Vec<ServiceResult> {
        let stored = match self.plan.reads().readable(view) {
            ReadableView::Joined(joined) => return joined_inputs(joined, view, &joined.derived[result].formula),
            ReadableView::Stored(stored) => stored,
        };

        // An aggregate depends only on the lookups in its filter, key and value (its measure).
        if let Some(aggregate) = stored.features.get(result) {
            let Some(source) = self.plan.sources.derived(stored.source) else { return Vec::new() };
            let measure = stored.ladders[aggregate.ladder].columns[aggregate.column].measure;
            return self.looked_up_results(source, source.inputs_of_measure(stored, measure));
        }

        // Derived features are numbered after the aggregates. Any other result is a table field, which has no inputs.
        let Some(derived_feature) = stored.derived.get(result - stored.features.len()) else { return Vec::new() };
        let mut found = Vec::new();
        for (number, _) in derived_feature.formula.inputs() {
            if let FormulaInput::Result(used) = stored.formula_input(number) {
                found.push(ServiceResult { view, result: used });
            }
        }
        found
    }
}
