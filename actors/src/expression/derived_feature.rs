//! Derived features: expressions over other results of the same view and over request values.
//!
//! A view's *results* are numbered: first its aggregated features, then its derived ones. *Request values* (`sent`) are
//! supplied by the reader. The `tally` limits the work of list operations, and collects their errors.

use std::borrow::Borrow;

use featuregrid_protocol::expression::{Expression, ExpressionKind, SplitLimit, ValueType};
use featuregrid_protocol::limits::COMPUTED_TEXT_BYTES_MAX;
use featuregrid_protocol::plan::{DerivedFeature, FormulaInput, ViewPlan};
use featuregrid_protocol::request::{TypedRequestRow, TypedRequestValue};
use featuregrid_protocol::time::Timestamp;
use featuregrid_protocol::value::{FeatureReading, Value, ValueStatus};

use super::{CompiledExpression, CompiledList, EvaluationTally, ExpressionCell, ExpressionInputs, ExpressionRow};
use crate::aggregate;

/// The compiled derived features of a view, in dependency order.
#[derive(Debug)]
pub struct DerivedEvaluators(Vec<DerivedEvaluator>);

#[derive(Debug)]
pub(crate) struct DerivedEvaluator {
    program: FormulaProgram,
    /// Where each cell comes from. The program reads its inputs from a row of cells.
    inputs: Vec<CellOrigin>,
    /// Whether the formula uses a list or a histogram, directly or through other formulas. If so, even a non-null
    /// result can have the status OVERFLOW.
    uses_lists: bool,
    split_limit: SplitLimit,
    /// A longer text result becomes null.
    text_bytes_max: usize,
    /// The result type.
    of: ValueType,
    /// Replaces a null result.
    default: Option<Value>,
}

#[derive(Clone, Copy, Debug)]
enum CellOrigin {
    Value(FormulaInput),
    /// The flags of the result with this index.
    Flags(usize),
}

/// In a compiled formula, `flags(x)` is an input whose number is this much higher than that of `x`.
const FIRST_FLAGS_INPUT: usize = usize::MAX / 2;

#[derive(Debug)]
enum FormulaProgram {
    /// The formula just names an input, which may be a list, a histogram or a vector.
    Copy,
    Single(CompiledExpression),
    List(CompiledList),
}

impl DerivedEvaluators {
    #[must_use]
    pub fn new(view: &ViewPlan) -> Self {
        let Self(mut evaluators) = Self::of_formulas(&view.derived, |input| view.formula_input(input));
        // Propagate `uses_lists` from the derived features that each formula reads.
        let first_derived = view.features.len();
        for at in 0..evaluators.len() {
            let inherited = evaluators[at]
                .results()
                .any(|result| result >= first_derived && evaluators[result - first_derived].uses_lists);
            evaluators[at].uses_lists |= inherited;
            evaluators[at].text_bytes_max = COMPUTED_TEXT_BYTES_MAX;
        }
        Self(evaluators)
    }

    /// Compiles formulas on their own, as joined views need them. For a feature view, `new` then also limits the length
    /// of texts. `resolve` tells what an input number of a formula refers to.
    pub(crate) fn of_formulas(formulas: &[DerivedFeature], resolve: impl Fn(usize) -> FormulaInput) -> Self {
        Self(formulas.iter().map(|derived| DerivedEvaluator::compile(derived, &resolve)).collect())
    }

    /// Evaluates one derived feature from the preceding results and the request values.
    ///
    /// # Panics
    /// If the view has no such derived feature.
    #[must_use]
    pub fn evaluate(
        &self,
        derived: usize,
        readings: &[FeatureReading],
        sent: TypedRequestRow<'_>,
        tally: &EvaluationTally,
    ) -> FeatureReading {
        // The time is never read, because `as_of()` is available only in joined views.
        self.0[derived].evaluate(readings, sent, Timestamp::MIN, tally)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &DerivedEvaluator> {
        self.0.iter()
    }
}

impl DerivedEvaluator {
    fn compile(derived: &DerivedFeature, resolve: &impl Fn(usize) -> FormulaInput) -> Self {
        let formula =
            &derived.formula.replacing_flags(&|result| Expression::input(FIRST_FLAGS_INPUT + result, ValueType::Int));
        // Compiling assigns a cell to each input that the formula uses.
        let mut inputs = ExpressionInputs::default();
        let program = match formula.kind {
            ExpressionKind::Input(input) => {
                // Register the input as cell 0, which `run` copies.
                inputs.cell(input, formula.of);
                FormulaProgram::Copy
            }
            // Only a list has a maximum length.
            _ if formula.length_max().is_some() => FormulaProgram::List(CompiledList::new(formula, &mut inputs)),
            _ => FormulaProgram::Single(CompiledExpression::new(formula, &mut inputs)),
        };

        let mut uses_lists = false;
        formula.visit(&mut |part| uses_lists |= part.list_function().is_some());
        let origin = |input: usize| match input.checked_sub(FIRST_FLAGS_INPUT) {
            Some(result) => CellOrigin::Flags(result),
            None => CellOrigin::Value(resolve(input)),
        };
        Self {
            program,
            inputs: inputs.cells().iter().map(|(input, _)| origin(*input)).collect(),
            uses_lists,
            split_limit: SplitLimit::of_result(formula),
            text_bytes_max: usize::MAX,
            of: formula.of,
            default: derived.default.as_ref().map(|constant| aggregate::default(formula.of, constant)),
        }
    }

    /// The indexes of the results whose values the formula uses.
    pub(crate) fn results(&self) -> impl Iterator<Item = usize> {
        self.inputs.iter().filter_map(|input| {
            if let CellOrigin::Value(FormulaInput::Result(result)) = input { Some(*result) } else { None }
        })
    }

    /// The status of an input as this formula sees it. An overflowed histogram is still usable, because the counts that
    /// it contains are exact.
    pub(crate) fn status_of(&self, input: &FeatureReading<impl Borrow<Value>>) -> ValueStatus {
        match (input.status, input.value.borrow()) {
            (ValueStatus::Overflow, Value::Counts(_)) if self.uses_lists => ValueStatus::Present,
            (status, _) => status,
        }
    }

    /// Evaluates the formula. The first rule that applies determines the status:
    ///
    /// 1. An input is `NotFound` or `OutOfRange`: that status, without a value.
    /// 2. The evaluation exceeds a limit: `Overflow`.
    /// 3. An input has overflowed, and the formula uses lists or yields null: `Overflow`.
    /// 4. The formula yields null: `Defaulted` if the feature has a default, or else `NullValue`.
    /// 5. Otherwise `Present`, or `Defaulted` if an input is.
    pub(crate) fn evaluate(
        &self,
        readings: &[FeatureReading<impl Borrow<Value>>],
        sent: TypedRequestRow<'_>,
        as_of: Timestamp,
        tally: &EvaluationTally,
    ) -> FeatureReading {
        // The result inherits the flags and the status of its inputs.
        let mut inherited = FeatureReading {
            value: Value::Null,
            status: ValueStatus::Present,
            inexact_input: false,
            partial_coverage: false,
            rounded: false,
        };
        let mut cells: smallvec::SmallVec<ExpressionCell<'_>, 8> = smallvec::SmallVec::new();
        let mut has_overflowed_input = false;
        for input in &self.inputs {
            let cell = match *input {
                CellOrigin::Flags(result) => flags_of(&readings[result], tally),
                CellOrigin::Value(FormulaInput::Request(value)) => of_request(sent.get(value)),
                CellOrigin::Value(FormulaInput::Result(result)) => {
                    let reading = &readings[result];
                    inherited.inexact_input |= reading.inexact_input;
                    inherited.rounded |= reading.rounded;
                    inherited.partial_coverage |= reading.partial_coverage;
                    match self.status_of(reading) {
                        ValueStatus::NotFound | ValueStatus::OutOfRange => inherited.status = reading.status,
                        ValueStatus::Defaulted if inherited.status == ValueStatus::Present => {
                            inherited.status = ValueStatus::Defaulted
                        }
                        ValueStatus::Overflow => has_overflowed_input = true,
                        ValueStatus::Defaulted
                        | ValueStatus::Present
                        | ValueStatus::NullValue
                        | ValueStatus::OutsideMaxAge => {}
                    }
                    of_result(reading.value.borrow())
                }
            };
            cells.push(cell);
        }
        if matches!(inherited.status, ValueStatus::NotFound | ValueStatus::OutOfRange) {
            return inherited;
        }

        let value = self.run(&ExpressionRow {
            cells: &cells,
            event_time: as_of,
            tally: Some(tally),
            split_limit: self.split_limit,
        });
        let has_invalid_item = tally.has_invalid_item.take();
        let exceeds_limit = tally.has_overflow.take();
        inherited.inexact_input |= has_invalid_item;
        let inherits_overflow = has_overflowed_input && (self.uses_lists || matches!(value, Value::Null));
        if exceeds_limit || inherits_overflow {
            return FeatureReading { value, status: ValueStatus::Overflow, ..inherited };
        }

        match (value, &self.default) {
            (Value::Null, Some(default)) => {
                FeatureReading { value: default.clone(), status: ValueStatus::Defaulted, ..inherited }
            }
            (Value::Null, None) => FeatureReading { status: ValueStatus::NullValue, ..inherited },
            (value, _) => FeatureReading { value, ..inherited },
        }
    }

    fn run(&self, row: &ExpressionRow<'_>) -> Value {
        match &self.program {
            FormulaProgram::Copy => row.cells[0].to_value(self.of),
            FormulaProgram::List(list) => list.run(row),
            FormulaProgram::Single(single) => single.run(row, |cell| match cell {
                ExpressionCell::Text(text) if text.len() > self.text_bytes_max => Value::Null,
                cell => cell.to_value(self.of),
            }),
        }
    }
}

#[inline]
pub(crate) fn of_result(value: &Value) -> ExpressionCell<'_> {
    match value {
        Value::Null => ExpressionCell::Null,
        Value::List(_) | Value::Counts(_) | Value::Vector(_) => ExpressionCell::Collection(value),
        Value::Bool(truth) => ExpressionCell::Bool(*truth),
        Value::Int(value) | Value::Decimal { unscaled: value, .. } => ExpressionCell::Number(*value),
        Value::Float(value) => ExpressionCell::Float(*value),
        Value::Text(text) => ExpressionCell::Text(text),
        Value::Timestamp(at) => ExpressionCell::Timestamp(*at),
    }
}

/// The bits of `FeatureColumn.flags` that a reply has for this reading.
fn flags_of<V>(reading: &FeatureReading<V>, tally: &EvaluationTally) -> ExpressionCell<'static> {
    let [rounded, inexact_input, partial_coverage] =
        [reading.rounded || tally.is_time_rounded, reading.inexact_input, reading.partial_coverage].map(i128::from);
    ExpressionCell::Number(rounded | inexact_input << 1 | partial_coverage << 2)
}

fn of_request(sent: &TypedRequestValue) -> ExpressionCell<'_> {
    match sent {
        TypedRequestValue::Null => ExpressionCell::Null,
        TypedRequestValue::List(list) => ExpressionCell::Collection(list),
        TypedRequestValue::Bool(value) => ExpressionCell::Bool(*value),
        TypedRequestValue::Number(unscaled) => ExpressionCell::Number((*unscaled).into()),
        TypedRequestValue::Text(text) => ExpressionCell::Text(text),
        TypedRequestValue::Timestamp(at) => ExpressionCell::Timestamp(*at),
    }
}
