//! Fills the request values that a call has not sent, and finds those that its results need.
//!
//! A request value is the column that was sent, even if that is null. Otherwise it is *implied* by the join key of its
//! name, or by that field of a pushed event. A spine has one column for both, so training follows the same rule.

use std::collections::BTreeSet;

use super::{RawRequestValue, TypedRequestColumns, TypedRequestValue};
use crate::plan::{FieldKind, FormulaInput, JoinedViewPlan, Plan, ReadableView, RequestValue, ServiceResult, ViewPlan};

/// Spells the text value `name` of `view` like the join key of that name, if it is a number or ends in `.0`. So `7.0`
/// gives the same value as `7` wherever both name one entity. Any other value is unchanged.
#[must_use]
pub fn of_key<'r>(plan: &Plan, view: ReadableView<'_>, name: &str, key: RawRequestValue<'r>) -> RawRequestValue<'r> {
    let is_plain_text = matches!(&key, RawRequestValue::Text(text) if !text.ends_with(".0"));
    let is_declared_text = |declared: &RequestValue| declared.name == name && declared.kind == FieldKind::Text;
    if is_plain_text || !view.request().iter().any(is_declared_text) {
        return key;
    }
    let own = match view {
        ReadableView::Stored(own) => Some(own),
        ReadableView::Joined(_) => None,
    };
    let mut views = own.into_iter().chain(plan.views.iter());
    let keyed = views.find_map(|view| Some((view, view.keys.iter().position(|(key, _)| key == name)?)));
    let Some((keyed, part)) = keyed else { return key };

    let text = match &key {
        RawRequestValue::Number(digits) => plan.source_of(keyed).reading.number_key(digits),
        RawRequestValue::Text(text) => text.as_ref().into(),
        _ => return key,
    };
    let spelled = plan.key_encoder().read_key(keyed, part, &text);
    spelled.map_or(RawRequestValue::Null, |text| RawRequestValue::Text(text.into_owned().into()))
}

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

/// The request values that a result is computed from. A value may be listed more than once.
#[must_use]
pub fn needed_values(plan: &Plan, ServiceResult { view, result }: ServiceResult) -> Vec<&RequestValue> {
    match plan.reads().readable(view) {
        view if view.request().is_empty() => Vec::new(),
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
