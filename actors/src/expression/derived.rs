//! Derived features: expressions over other results of the same view and over request values.

use featuregrid_protocol::expression::ValueType;
use featuregrid_protocol::plan::{FormulaInput, ViewPlan};
use featuregrid_protocol::request::{TypedRequestRow, TypedRequestValue};
use featuregrid_protocol::time::Timestamp;
use featuregrid_protocol::value::{FeatureReading, Value, ValueStatus};

use super::{CompiledExpression, ExpressionCell, ExpressionInputs, ExpressionRow};
use crate::aggregate;

/// The compiled derived features of a view, in dependency order.
#[derive(Debug)]
pub struct DerivedEvaluators(Vec<DerivedEvaluator>);

#[derive(Debug)]
struct DerivedEvaluator {
    program: CompiledExpression,
    /// The source of each cell.
    inputs: Vec<FormulaInput>,
    /// The result type.
    of: ValueType,
    /// Replaces a null result.
    default: Option<Value>,
}

impl DerivedEvaluators {
    #[must_use]
    pub fn new(view: &ViewPlan) -> Self {
        let compiled = view.derived.iter().map(|derived| {
            let mut inputs = ExpressionInputs::default();
            let program = CompiledExpression::new(&derived.formula, &mut inputs);
            let inputs = inputs.cells().iter().map(|(input, _)| view.formula_input(*input)).collect();
            let of = derived.formula.of;
            DerivedEvaluator {
                program,
                inputs,
                of,
                default: derived.default.as_ref().map(|constant| aggregate::default(of, constant)),
            }
        });
        Self(compiled.collect())
    }

    /// Evaluates one derived feature from the preceding results and the request values.
    ///
    /// # Panics
    /// If the view has no such derived feature.
    #[must_use]
    pub fn evaluate(&self, derived: usize, readings: &[FeatureReading], sent: TypedRequestRow<'_>) -> FeatureReading {
        self.0[derived].evaluate(readings, sent)
    }
}

impl DerivedEvaluator {
    fn evaluate(&self, readings: &[FeatureReading], sent: TypedRequestRow<'_>) -> FeatureReading {
        let mut shared = FeatureReading {
            value: Value::Null,
            status: ValueStatus::Present,
            inexact_input: false,
            partial_coverage: false,
            rounded: false,
        };
        let mut cells: smallvec::SmallVec<[ExpressionCell<'_>; 8]> = smallvec::SmallVec::new();
        let mut absent = ValueStatus::NullValue;
        for given in &self.inputs {
            cells.push(match *given {
                FormulaInput::Request(value) => of_request(sent.get(value)),
                FormulaInput::Result(result) => {
                    let reading = &readings[result];
                    shared.inexact_input |= reading.inexact_input;
                    shared.rounded |= reading.rounded;
                    shared.partial_coverage |= reading.partial_coverage;
                    match reading.status {
                        ValueStatus::NotFound | ValueStatus::OutOfRange => shared.status = reading.status,
                        ValueStatus::Defaulted if shared.status == ValueStatus::Present => {
                            shared.status = ValueStatus::Defaulted
                        }
                        ValueStatus::Overflow => absent = ValueStatus::Overflow,
                        ValueStatus::Defaulted
                        | ValueStatus::Present
                        | ValueStatus::NullValue
                        | ValueStatus::OutsideMaxAge => {}
                    }
                    of_result(&reading.value)
                }
            });
        }
        if matches!(shared.status, ValueStatus::NotFound | ValueStatus::OutOfRange) {
            return shared;
        }
        let value = self.program.run(&ExpressionRow { cells: &cells, event_time: Timestamp::MIN }, |cell| match cell {
            ExpressionCell::Number(unscaled) => number(unscaled, self.of),
            ExpressionCell::Float(value) => Value::Float(value),
            ExpressionCell::Null
            | ExpressionCell::Bad
            | ExpressionCell::Bool(_)
            | ExpressionCell::Text(_)
            | ExpressionCell::Timestamp(_) => Value::Null,
        });
        match (value, &self.default) {
            (Value::Null, Some(value)) if absent == ValueStatus::NullValue => {
                FeatureReading { value: value.clone(), status: ValueStatus::Defaulted, ..shared }
            }
            (Value::Null, _) => FeatureReading { status: absent, ..shared },
            (value, _) => FeatureReading { value, ..shared },
        }
    }
}

pub(crate) fn of_result(value: &Value) -> ExpressionCell<'_> {
    match value {
        // The definitions reject formulas over lists and histograms.
        Value::Null | Value::List(_) | Value::Counts(_) => ExpressionCell::Null,
        Value::Bool(truth) => ExpressionCell::Bool(*truth),
        Value::Int(value) | Value::Decimal { unscaled: value, .. } => ExpressionCell::Number(*value),
        Value::Float(value) => ExpressionCell::Float(*value),
        Value::Text(text) => ExpressionCell::Text(text),
    }
}

fn of_request(sent: &TypedRequestValue) -> ExpressionCell<'_> {
    match sent {
        TypedRequestValue::Null => ExpressionCell::Null,
        TypedRequestValue::Bool(value) => ExpressionCell::Bool(*value),
        TypedRequestValue::Number(unscaled) => ExpressionCell::Number((*unscaled).into()),
        TypedRequestValue::Text(text) => ExpressionCell::Text(text),
        TypedRequestValue::Timestamp(at) => ExpressionCell::Timestamp(*at),
    }
}

fn number(unscaled: i128, of: ValueType) -> Value {
    match of.scale() {
        None | Some(0) => Value::Int(unscaled),
        Some(scale) => Value::Decimal { unscaled, scale },
    }
}
