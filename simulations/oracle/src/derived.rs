//! Derived features: expressions over the other features of the view and the request values.
//!
//! An input that overflowed counts as null. A resulting null has the overflow status and is not replaced by a default.
//! A formula over lists has that status even with a value. A full histogram overflows only for counts that it lacks.

use featuregrid_protocol::expression::{Expression, ExpressionLiteral, SplitLimit, ValueType};
use featuregrid_protocol::plan::FeaturePlan;
use featuregrid_protocol::plan::{DerivedFeature, Operator, ViewPlan};
use featuregrid_protocol::request::TypedRequestValue;
use featuregrid_protocol::time::Timestamp;
use featuregrid_protocol::value::{self, FeatureReading, ValueStatus};

use crate::expression::{ReferenceScope, ReferenceValue};
use crate::feature;

/// Evaluates a derived feature; `readings` are the preceding results.
pub(crate) fn answer(
    view: &ViewPlan,
    derived: &DerivedFeature,
    readings: &[FeatureReading],
    sent: &[TypedRequestValue],
    is_time_rounded: bool,
) -> FeatureReading {
    let flags_of = |result: usize| {
        let FeatureReading { rounded, inexact_input, partial_coverage, .. } = readings[result];
        let flags = [(rounded || is_time_rounded, 1), (inexact_input, 2), (partial_coverage, 4)];
        let sum = flags.into_iter().filter(|(is_set, _)| *is_set).map(|(_, number)| number).sum();
        Expression::literal(ExpressionLiteral::Number(sum), ValueType::Int)
    };
    let derived = &DerivedFeature { formula: derived.formula.replacing_flags(&flags_of), ..derived.clone() };

    // Inputs are numbered with the view's results first, then the request values.
    let results = view.features.len() + view.derived.len();
    let named = derived.formula.inputs();
    let inputs: Vec<&FeatureReading> =
        named.iter().filter(|(input, _)| *input < results).filter_map(|(result, _)| readings.get(*result)).collect();
    let has = |status| inputs.iter().any(|input| input.status == status);
    let shared = [ValueStatus::NotFound, ValueStatus::OutOfRange].into_iter().find(|status| has(*status));
    let input = |input: usize, _| match input.checked_sub(results) {
        None => readings.get(input).map_or(ReferenceValue::Null, |reading| (&reading.value).into()),
        Some(at) => of_request(sent.get(at)),
    };
    let scope = ReferenceScope::new(&input, Timestamp::MIN).with_split_limit(SplitLimit::of_result(&derived.formula));
    let value = scope.evaluate(&derived.formula).bounded().into_result(derived.formula.of);
    let overflows =
        inputs.iter().filter(|input| input.status == ValueStatus::Overflow).any(|input| match input.value {
            value::Value::Counts(_) => scope.needs_lost_count(&derived.formula),
            _ => value == value::Value::Null || uses_lists(view, derived),
        });
    let (value, status) = match (shared, value, &derived.default) {
        (Some(shared), ..) => (value::Value::Null, shared),
        (None, value, _) if overflows => (value, ValueStatus::Overflow),
        (None, value::Value::Null, None) => (value::Value::Null, ValueStatus::NullValue),
        (None, value::Value::Null, Some(default)) => {
            let operator = if derived.formula.of == ValueType::Float { Operator::Mean } else { Operator::Sum };
            (feature::default(operator, default), ValueStatus::Defaulted)
        }
        (None, value, _) if has(ValueStatus::Defaulted) => (value, ValueStatus::Defaulted),
        (None, value, _) => (value, ValueStatus::Present),
    };
    FeatureReading {
        value,
        status,
        inexact_input: inputs.iter().any(|input| input.inexact_input),
        partial_coverage: inputs.iter().any(|input| input.partial_coverage),
        rounded: inputs.iter().any(|input| input.rounded),
    }
}

/// Whether a result is, or depends on, a feature that `is_meant`.
pub(crate) fn depends_on(view: &ViewPlan, result: usize, is_meant: &dyn Fn(&FeaturePlan) -> bool) -> bool {
    let Some(derived) = result.checked_sub(view.features.len()) else { return is_meant(&view.features[result]) };
    let results = view.features.len() + view.derived.len();
    let inputs = view.derived.get(derived).map(|derived| derived.formula.inputs()).unwrap_or_default();
    inputs.into_iter().any(|(input, _)| input < results && depends_on(view, input, is_meant))
}

/// Whether its formula, or one that it depends on, has a function of lists.
fn uses_lists(view: &ViewPlan, derived: &DerivedFeature) -> bool {
    let mut has_function = false;
    derived.formula.visit(&mut |part| has_function |= part.list_function().is_some());
    let formula_of = |(input, _): (usize, _)| view.derived.get(input.checked_sub(view.features.len())?);
    has_function || derived.formula.inputs().into_iter().filter_map(formula_of).any(|used| uses_lists(view, used))
}

fn of_request(sent: Option<&TypedRequestValue>) -> ReferenceValue {
    match sent {
        None | Some(TypedRequestValue::Null) => ReferenceValue::Null,
        Some(TypedRequestValue::Bool(value)) => ReferenceValue::Bool(*value),
        Some(TypedRequestValue::Number(unscaled)) => ReferenceValue::Number(i128::from(*unscaled)),
        Some(TypedRequestValue::Text(text)) => ReferenceValue::Text(text.to_string()),
        Some(TypedRequestValue::Timestamp(at)) => ReferenceValue::Timestamp(*at),
        Some(TypedRequestValue::List(list)) => list.as_ref().into(),
    }
}
