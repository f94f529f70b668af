//! Warns about the request values that a selected result needs and that no column of the spine supplies. Such a value
//! is null in every row, so a model would be trained on the result's default.

use std::collections::{BTreeMap, BTreeSet};

use featuregrid_protocol::plan::{
    FormulaInput, JoinedViewPlan, Plan, ReadableView, RequestValue, ServiceResult, ViewPlan,
};

use super::Spine;

impl Spine {
    /// One warning for each missing request value.
    pub(super) fn missing_value_warnings(&self, plan: &Plan) -> Vec<String> {
        let is_supplied =
            |value: &RequestValue| self.column(&value.name).or_else(|| self.column(value.records.as_ref()?)).is_some();

        let mut needed_by: BTreeMap<(&str, Option<&str>), Vec<ServiceResult>> = BTreeMap::new();
        for result in self.results(plan) {
            for value in needed_values(plan, result).into_iter().filter(|value| !is_supplied(value)) {
                let results = needed_by.entry((&value.name, value.records.as_deref())).or_default();
                if results.last() != Some(&result) {
                    results.push(result);
                }
            }
        }

        let warnings = needed_by.into_iter().map(|((name, records), results)| {
            let first = plan.reads().feature_reference(results[0]);
            let others = if results.len() > 1 { format!(" and {} more", results.len() - 1) } else { String::new() };
            let alternative = records.map(|records| format!(" or `{records}`")).unwrap_or_default();
            format!(
                "the spine has no column for the request value `{name}`, so it is null in every row of `{first}`{others}; add a column `{name}`{alternative}, with nulls if reads do not send the value"
            )
        });
        warnings.collect()
    }
}

/// The request values that a result is computed from. Those of lookups are not included, because events supply them.
fn needed_values(plan: &Plan, ServiceResult { view, result }: ServiceResult) -> Vec<&RequestValue> {
    match plan.reads().readable(view) {
        ReadableView::Stored(stored) => of_stored_view(stored, result).collect(),
        ReadableView::Joined(joined) => of_joined_view(plan, joined, result),
    }
}

fn of_stored_view(view: &ViewPlan, result: usize) -> impl Iterator<Item = &RequestValue> {
    view.formula_inputs(result).into_iter().filter_map(|input| match input {
        FormulaInput::Request(at) => Some(&view.request[at]),
        FormulaInput::Result(_) => None,
    })
}

/// Follows the formulas of a joined view, the keys of its joins, and the results that its joins read.
fn of_joined_view<'p>(plan: &'p Plan, view: &'p JoinedViewPlan, result: usize) -> Vec<&'p RequestValue> {
    let mut needed = Vec::new();
    let mut visited = BTreeSet::new();
    let mut formulas = vec![&view.derived[result].formula];
    while let Some(formula) = formulas.pop() {
        for (number, _) in formula.inputs() {
            if !visited.insert(number) {
                continue;
            }
            match (view.inputs.get(number), view.formula_input(number)) {
                (Some(input), _) => {
                    let join = &view.joins[input.join];
                    needed.extend(of_stored_view(&plan.views[join.view], input.result));
                    formulas.extend(join.key.iter().flatten().map(|part| &part.formula));
                }
                (None, FormulaInput::Result(_)) => formulas.push(&view.derived[number - view.inputs.len()].formula),
                (None, FormulaInput::Request(at)) => needed.push(&view.request[at]),
            }
        }
    }
    needed
}
