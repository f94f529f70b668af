//! Fills the request values that a call has not sent, and finds those that its results need.
//!
//! A request value is the column that was sent, even if that is null. Otherwise it is *implied* by the join key of its
//! name, or by that field of a pushed event. A spine has one column for both, so training follows the same rule.

use std::collections::BTreeSet;

use super::{RawRequestValue, TypedRequestColumns, TypedRequestValue};
use crate::plan::{FormulaInput, JoinedViewPlan, Plan, ReadableView, RequestValue, ServiceResult, ViewPlan};

/// Fills the columns that `view` lacks with what `implied` returns for them. Returns the names that stay null, for
/// some entity, because nothing supplies them or because the implied value does not have the declared type.
pub fn fill<'p, 'r>(
    view: ReadableView<'p>,
    columns: &mut TypedRequestColumns,
    implied: impl Fn(&RequestValue) -> Option<Vec<RawRequestValue<'r>>>,
) -> Vec<&'p str> {
    let mut unsupplied = Vec::new();
    for (index, declared) in view.request().iter().enumerate() {
        if columns.0.get(index).is_some_and(|sent| !sent.is_empty()) {
            continue;
        }
        let Some(values) = implied(declared) else {
            unsupplied.push(declared.name.as_str());
            continue;
        };

        let typed: Vec<_> = values.iter().map(|raw| TypedRequestValue::read(raw, declared.kind)).collect();
        if typed.contains(&None) {
            unsupplied.push(declared.name.as_str());
        }
        columns.0.resize(view.request().len(), Vec::new());
        columns.0[index] = typed.into_iter().map(Option::unwrap_or_default).collect();
    }
    unsupplied
}

/// The names of the request values that these results are computed from.
#[must_use]
pub fn needed_names(plan: &Plan, results: impl IntoIterator<Item = ServiceResult>) -> BTreeSet<&str> {
    let mut names = BTreeSet::new();
    for ServiceResult { view, result } in results {
        match plan.reads().readable(view) {
            view if view.request().is_empty() => {}
            ReadableView::Stored(view) => add_of_view(view, result, &mut names),
            ReadableView::Joined(view) => add_of_joined_view(plan, view, result, &mut names),
        }
    }
    names
}

fn add_of_view<'p>(view: &'p ViewPlan, result: usize, names: &mut BTreeSet<&'p str>) {
    for input in view.formula_inputs(result) {
        if let FormulaInput::Request(index) = input {
            names.insert(&view.request[index].name);
        }
    }
}

fn add_of_joined_view<'p>(plan: &'p Plan, view: &'p JoinedViewPlan, result: usize, names: &mut BTreeSet<&'p str>) {
    let mut open = vec![view.inputs.len() + result];
    let mut seen = BTreeSet::new();
    while let Some(number) = open.pop() {
        if !seen.insert(number) {
            continue;
        }
        let formulas = match (view.formula_input(number), view.inputs.get(number)) {
            (FormulaInput::Request(index), _) => {
                names.insert(&view.request[index].name);
                continue;
            }
            // The result of a join depends on the join's key.
            (FormulaInput::Result(_), Some(input)) => {
                let join = &view.joins[input.join];
                add_of_view(&plan.views[join.view], input.result, names);
                join.key.as_deref().unwrap_or_default()
            }
            (FormulaInput::Result(_), None) => std::slice::from_ref(&view.derived[number - view.inputs.len()]),
        };
        open.extend(formulas.iter().flat_map(|derived| derived.formula.inputs()).map(|(input, _)| input));
    }
}
