//! Resolves the fields of a sequence: a feature that keeps several fields of each event, packed into one record.

use super::fields::FieldResolver;
use super::view;
use crate::definition::draft::FeatureDraft;
use crate::definition::shape::reject;
use crate::diagnostics::errors::{ErrorCollector, quoted};
use crate::diagnostics::location::LocatedText;
use crate::expression::{Expression, NameResolver as _, PatternUnit, SyntaxKind, SyntaxTree, TypeClass, ValueType};
use crate::plan::{Operator, OperatorArgument, SequenceField};

/// The name that selects the event's time, unless the source has a field of this name.
const EVENT_TIME: &str = "event_time";

#[derive(Default)]
pub(super) struct ResolvedRecord {
    pub(super) fields: Vec<SequenceField>,
    /// The values that are packed into the record, indexed by each field's `place`. The event time needs no place.
    pub(super) packed: Vec<Expression>,
}

/// Returns an empty record if the feature is not a sequence, and `None` after reporting an error.
pub(super) fn resolve(
    feature: &FeatureDraft,
    operator: Operator,
    source: &mut FieldResolver<'_>,
    errors: &mut ErrorCollector,
) -> Option<ResolvedRecord> {
    let mut record = ResolvedRecord::default();
    for name in &feature.fields {
        let sequence = feature.name.value.clone();
        let is_event_time = name.value == EVENT_TIME && !source.contains(EVENT_TIME);
        if is_event_time {
            record.fields.push(SequenceField { sequence, place: None, of: ValueType::Timestamp });
        } else if let Some(value) = field_value(name, operator, source, errors) {
            record.fields.push(SequenceField { sequence, place: Some(record.packed.len() as u8), of: value.of });
            record.packed.push(value);
        }
    }

    let are_all_valid = record.fields.len() == feature.fields.len();
    are_all_valid.then_some(record)
}

fn field_value(
    name: &LocatedText,
    operator: Operator,
    source: &mut FieldResolver<'_>,
    errors: &mut ErrorCollector,
) -> Option<Expression> {
    if name.value.contains(['(', ' ']) {
        let advice = "define an expression under `fields` of the source; the time of the event is `event_time`";
        return reject(errors, name.at, format!("{} is not the name of a field; {advice}", quoted(&name.value)));
    }
    // `view::value` rejects timestamps, which cannot be aggregated, but a sequence may contain them.
    if source.class(&name.value) == Some(TypeClass::Timestamp) {
        return source.resolve(name, None, errors);
    }

    let tree =
        SyntaxTree { at: name.at, shape: SyntaxKind::Name(name.value.clone()), patterns: PatternUnit::default() };
    view::value(operator, OperatorArgument::Any, &tree, source, errors).map(|(value, _)| value)
}
