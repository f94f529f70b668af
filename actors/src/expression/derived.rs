//! Derived features: expressions over other results of the same view and over request values.

use featuregrid_protocol::expression::ExpressionKind;
use featuregrid_protocol::expression::ValueType;
use featuregrid_protocol::plan::DerivedFeature;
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
pub(crate) struct DerivedEvaluator {
    program: CompiledExpression,
    /// The source of each cell.
    inputs: Vec<FormulaInput>,
    /// Whether the formula is only its input, which may then be a list, a histogram or a vector.
    is_copy: bool,
    /// The result type.
    of: ValueType,
    /// Replaces a null result.
    default: Option<Value>,
}

impl DerivedEvaluators {
    #[must_use]
    pub fn new(view: &ViewPlan) -> Self {
        Self::of_formulas(&view.derived, |input| view.formula_input(input))
    }

    pub(crate) fn of_formulas(formulas: &[DerivedFeature], resolve: impl Fn(usize) -> FormulaInput) -> Self {
        let compiled = formulas.iter().map(|derived| {
            let mut inputs = ExpressionInputs::default();
            let program = CompiledExpression::new(&derived.formula, &mut inputs);
            let inputs = inputs.cells().iter().map(|(input, _)| resolve(*input)).collect();
            let of = derived.formula.of;
            DerivedEvaluator {
                program,
                inputs,
                is_copy: matches!(derived.formula.kind, ExpressionKind::Input(_)),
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
        self.0[derived].evaluate(readings, sent, Timestamp::MIN)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &DerivedEvaluator> {
        self.0.iter()
    }
}

impl DerivedEvaluator {
    /// The indexes of the results that it uses.
    pub(crate) fn results(&self) -> impl Iterator<Item = usize> {
        self.inputs
            .iter()
            .filter_map(|input| if let FormulaInput::Result(result) = input { Some(*result) } else { None })
    }

    pub(crate) fn evaluate(
        &self,
        readings: &[FeatureReading],
        sent: TypedRequestRow<'_>,
        as_of: Timestamp,
    ) -> FeatureReading {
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
        let value = match self.results().next().map(|result| &readings[result].value) {
            Some(whole @ (Value::List(_) | Value::Counts(_) | Value::Vector(_))) if self.is_copy => whole.clone(),
            _ => self.program.run(&ExpressionRow { cells: &cells, event_time: as_of }, |cell| match cell {
                ExpressionCell::Null | ExpressionCell::Bad => Value::Null,
                ExpressionCell::Number(unscaled) => number(unscaled, self.of),
                ExpressionCell::Float(value) => Value::Float(value),
                ExpressionCell::Bool(truth) => Value::Bool(truth),
                ExpressionCell::Text(text) => Value::Text(text.into()),
                ExpressionCell::Timestamp(at) => Value::Timestamp(at),
            }),
        };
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
        // The definitions reject formulas over lists, histograms and vectors.
        Value::Null | Value::List(_) | Value::Counts(_) | Value::Vector(_) => ExpressionCell::Null,
        Value::Bool(truth) => ExpressionCell::Bool(*truth),
        Value::Int(value) | Value::Decimal { unscaled: value, .. } => ExpressionCell::Number(*value),
        Value::Float(value) => ExpressionCell::Float(*value),
        Value::Text(text) => ExpressionCell::Text(text),
        Value::Timestamp(at) => ExpressionCell::Timestamp(*at),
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
