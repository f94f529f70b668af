//! Texts that stand for the values of results. They are hashed into stored ids of lookups, so they must not change.

use std::collections::BTreeSet;

use super::change::signatures;
use crate::expression::canonical;
use crate::plan::{FieldPlan, FormulaInput, JoinKey, SourcePlan, TableRow, TableValue, ViewPlan};

/// Stands for a result of a view of `source`, with all that it is computed from.
#[must_use]
pub fn result_meaning(source: &SourcePlan, view: &ViewPlan, result: usize) -> String {
    let own = own_meanings(source, view);
    let inputs = view.formula_inputs(result).into_iter().skip(1).filter_map(|input| match input {
        FormulaInput::Result(used) => Some(format!("\n{} {}", view.results().nth(used)?, own[used])),
        FormulaInput::Request(_) => None,
    });
    own[result].clone() + &String::from_iter(BTreeSet::from_iter(inputs))
}

/// A text for each result, which stays the same when other results are added or changed.
pub(super) fn own_meanings(source: &SourcePlan, view: &ViewPlan) -> Vec<String> {
    if let Some(row) = &view.table {
        return table_meanings(source, view, row);
    }
    // Another event id drops other events as duplicates.
    let event_id = source.event_id.as_ref().map(field_meaning).unwrap_or_default();
    let rows = format!("{} {:?} {:?} {event_id}", view.id, view.max_age, view.missing);
    signatures(view).into_iter().map(|(_, result)| format!("{rows} {result}")).collect()
}

fn table_meanings(source: &SourcePlan, view: &ViewPlan, row: &TableRow) -> Vec<String> {
    let field = |slot| source.slots().nth(slot).map(field_meaning).unwrap_or_default();
    let keys = view.keys.iter().map(|(name, key)| match key {
        JoinKey::Field(slot) => format!("{name} {}", field(*slot)),
        JoinKey::Computed(expression) => format!("{name} {}", canonical(expression, &field)),
    });
    let dated = source.table.as_ref().and_then(|table| table.dated);
    let dated = dated.map(|it| format!("{:?} {:?} {}", it.delay, it.ttl, field_meaning(&source.event_timestamp)));
    let rows: Vec<_> = keys.chain(row.delete_if.iter().map(|it| canonical(it, &field))).chain(dated).collect();
    let values = row.fields.iter().map(|it| match &it.value {
        TableValue::Scalar(value) => canonical(value, &field),
        TableValue::List(slot, _) | TableValue::Vector(slot, _) => field(*slot),
    });
    values.map(|value| format!("{} {} {value}", source.origin(), rows.join("\n"))).collect()
}

fn field_meaning(field: &FieldPlan) -> String {
    let FieldPlan { kind, rules, .. } = field;
    format!("{} {kind:?} {}{}", field.place_settings(), rules.reading.name(), rules.settings())
}
