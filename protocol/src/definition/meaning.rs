//! The "meaning" of a result: a canonical text of all settings that determine its values.
//!
//! A result is one named output of a view. Comparing meanings shows whether a change redefines a result. Meanings are
//! also hashed into the stored ids of lookups, so their format must not change.

use std::collections::BTreeSet;

use super::change::signatures;
use crate::expression::canonical;
use crate::plan::{FieldPlan, FormulaInput, JoinKey, SourcePlan, TableRow, TableValue, ViewPlan};

/// The meaning of one result of a view, including the meanings of all results that it is computed from.
#[must_use]
pub fn result_meaning(source: &SourcePlan, view: &ViewPlan, result: usize) -> String {
    let meanings = own_meanings(source, view);
    // `formula_inputs` begins with the result itself.
    let inputs = view.formula_inputs(result).into_iter().skip(1).filter_map(|input| match input {
        FormulaInput::Result(used) => Some(format!("\n{} {}", view.results().nth(used)?, meanings[used])),
        FormulaInput::Request(_) => None,
    });
    let sorted_inputs = BTreeSet::from_iter(inputs);
    meanings[result].clone() + &String::from_iter(sorted_inputs)
}

/// The meaning of each result, without those of its inputs. Adding or changing other results does not affect it.
pub(super) fn own_meanings(source: &SourcePlan, view: &ViewPlan) -> Vec<String> {
    if let Some(row) = &view.table {
        return table_meanings(source, view, row);
    }

    // The event id matters, because it determines which events are dropped as duplicates.
    let event_id = source.event_id.as_ref().map(field_meaning).unwrap_or_default();
    let view_settings = format!("{} {:?} {:?} {event_id}", view.id, view.max_age, view.missing);
    // A signature describes the definition of one result, such as its operator and window.
    signatures(view).into_iter().map(|(_, signature)| format!("{view_settings} {signature}")).collect()
}

/// The meaning of each field of a table: the origin of the rows, the settings that select a row, and the field's value.
fn table_meanings(source: &SourcePlan, view: &ViewPlan, row: &TableRow) -> Vec<String> {
    // A slot is the index of a field in its source.
    let field = |slot| source.slots().nth(slot).map(field_meaning).unwrap_or_default();
    let keys = view.keys.iter().map(|(name, key)| match key {
        JoinKey::Field(slot) => format!("{name} {}", field(*slot)),
        JoinKey::Computed(expression) => format!("{name} {}", canonical(expression, &field)),
    });
    // `dated` is set if the rows have a timestamp of their own.
    let dated = source.table().and_then(|table| table.dated);
    let time_settings =
        dated.map(|times| format!("{:?} {:?} {}", times.delay, times.ttl, field_meaning(&source.event_timestamp)));
    let delete_if = row.delete_if.as_ref().map(|condition| canonical(condition, &field));
    let row_settings: Vec<_> = keys.chain(delete_if).chain(time_settings).collect();

    let values = row.fields.iter().map(|result| match &result.value {
        TableValue::Scalar(value) => canonical(value, &field),
        TableValue::List(slot, _) | TableValue::Vector(slot, _) => field(*slot),
    });
    values.map(|value| format!("{} {} {value}", source.origin(), row_settings.join("\n"))).collect()
}

fn field_meaning(field: &FieldPlan) -> String {
    let FieldPlan { kind, rules, .. } = field;
    format!("{} {kind:?} {}{}", field.place_settings(), rules.reading.name(), rules.settings())
}
