//! Derived features: expressions over the other features of the view and the request values.
//!
//! An input that overflowed counts as null. A resulting null has the overflow status and is not replaced by a default.

use featuregrid_protocol::expression::ValueType;
use featuregrid_protocol::plan::FeaturePlan;
use featuregrid_protocol::plan::{DerivedFeature, Operator, ViewPlan};
use featuregrid_protocol::request::TypedRequestValue;
use featuregrid_protocol::time::Timestamp;
use featuregrid_protocol::value::{self, FeatureReading, ValueStatus};

use crate::expression::{ReferenceValue, evaluate};
use crate::feature;

/// Evaluates a derived feature; `readings` are the preceding results.
pub(crate) fn answer(
    view: &ViewPlan,
    derived: &DerivedFeature,
    readings: &[FeatureReading],
    sent: &[TypedRequestValue],
) -> FeatureReading {
    // Inputs are numbered with the view's results first, then the request values.
    let results = view.features.len() + view.derived.len();
    let named = derived.formula.inputs();
    let inputs: Vec<&FeatureReading> =
        named.iter().filter(|(input, _)| *input < results).filter_map(|(result, _)| readings.get(*result)).collect();
    let has = |status| inputs.iter().any(|input| input.status == status);
    let shared = [ValueStatus::NotFound, ValueStatus::OutOfRange].into_iter().find(|status| has(*status));
    let input = |input: usize, _| match input.checked_sub(results) {
        None => result(readings.get(input)),
        Some(at) => of_request(sent.get(at)),
    };
    let value = match shared {
        Some(_) => value::Value::Null,
        None => number(evaluate(&derived.formula, &input, Timestamp::MIN), derived.formula.of),
    };
    let (value, status) = match (shared, value, &derived.default) {
        (Some(shared), value, _) => (value, shared),
        (None, value::Value::Null, _) if has(ValueStatus::Overflow) => (value::Value::Null, ValueStatus::Overflow),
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

fn result(reading: Option<&FeatureReading>) -> ReferenceValue {
    match reading.map(|reading| &reading.value) {
        None | Some(value::Value::Null) => ReferenceValue::Null,
        Some(value::Value::Bool(truth)) => ReferenceValue::Bool(*truth),
        Some(value::Value::Int(int)) => ReferenceValue::Number(*int),
        Some(value::Value::Decimal { unscaled, .. }) => ReferenceValue::Number(*unscaled),
        Some(value::Value::Float(float)) => ReferenceValue::Float(*float),
        Some(value::Value::Text(text)) => ReferenceValue::Text(text.to_string()),
        Some(value::Value::Timestamp(at)) => ReferenceValue::Timestamp(*at),
        Some(value::Value::List(_) | value::Value::Counts(_) | value::Value::Vector(_)) => {
            unreachable!("an expression takes one value")
        }
    }
}

fn of_request(sent: Option<&TypedRequestValue>) -> ReferenceValue {
    match sent {
        None | Some(TypedRequestValue::Null) => ReferenceValue::Null,
        Some(TypedRequestValue::Bool(value)) => ReferenceValue::Bool(*value),
        Some(TypedRequestValue::Number(unscaled)) => ReferenceValue::Number(i128::from(*unscaled)),
        Some(TypedRequestValue::Text(text)) => ReferenceValue::Text(text.to_string()),
        Some(TypedRequestValue::Timestamp(at)) => ReferenceValue::Timestamp(*at),
    }
}

fn number(value: ReferenceValue, of: ValueType) -> value::Value {
    match (value, of) {
        (ReferenceValue::Number(unscaled), ValueType::Decimal(scale)) if scale > 0 => {
            value::Value::Decimal { unscaled, scale }
        }
        (ReferenceValue::Number(int), _) => value::Value::Int(int),
        (ReferenceValue::Float(float), _) => value::Value::Float(float),
        _ => value::Value::Null,
    }
}
