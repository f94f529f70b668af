//! Compilation common to all types: inputs, null, conditionals and the propagation of absent values.
//!
//! A nested closure call costs more than most operations, so a [`CompiledOperand`] reads fields and constants without
//! one.
//!
//! A *cell* is one typed input of a row. An *absent* value is null or *bad* (invalid, as after an overflow).

use std::sync::Arc;

use featuregrid_protocol::expression::{
    AbsenceReason, Expression, ExpressionFunction, ExpressionKind, ExpressionLiteral, SplitLimit,
};
use featuregrid_protocol::time::Timestamp;

use super::condition::CompiledCondition;
use super::{Code, ExpressionCell, ExpressionInputs, ExpressionRow, list_values};

/// A `Copy` type that a cell can hold.
pub(super) trait CellScalar: Copy + Send + Sync + 'static {
    /// `None` if the cell holds no value of this type.
    fn of(cell: ExpressionCell<'_>) -> Option<Self>;
}

impl CellScalar for bool {
    #[inline]
    fn of(cell: ExpressionCell<'_>) -> Option<Self> {
        if let ExpressionCell::Bool(value) = cell { Some(value) } else { None }
    }
}

impl CellScalar for i128 {
    #[inline]
    fn of(cell: ExpressionCell<'_>) -> Option<Self> {
        if let ExpressionCell::Number(value) = cell { Some(value) } else { None }
    }
}

impl CellScalar for f64 {
    #[inline]
    fn of(cell: ExpressionCell<'_>) -> Option<Self> {
        if let ExpressionCell::Float(value) = cell { Some(value) } else { None }
    }
}

impl CellScalar for Timestamp {
    #[inline]
    fn of(cell: ExpressionCell<'_>) -> Option<Self> {
        if let ExpressionCell::Timestamp(value) = cell { Some(value) } else { None }
    }
}

/// The row for evaluating constant expressions.
pub(super) const EMPTY_ROW: ExpressionRow<'_> =
    ExpressionRow { cells: &[], event_time: Timestamp::MIN, tally: None, split_limit: SplitLimit::Long };

#[derive(Clone)]
pub(super) enum CompiledOperand<T> {
    /// The same for every row.
    Fixed(Result<T, AbsenceReason>),
    /// A field of the row.
    Cell(usize),
    /// Anything else.
    Code(Code<T>),
}

impl<T: CellScalar> CompiledOperand<T> {
    /// Compiles an operand with the `compile` function of its type.
    pub(super) fn new(
        expression: &Expression,
        inputs: &mut ExpressionInputs,
        compile: fn(&Expression, &mut ExpressionInputs) -> Code<T>,
    ) -> Self {
        if let ExpressionKind::Input(input) = expression.kind {
            return Self::Cell(inputs.cell(input, expression.of));
        }

        // Constant folding: an expression that does not depend on the row is evaluated now. List functions are
        // excluded, because they can read loop variables from the row.
        let code = compile(expression, inputs);
        let mut is_fixed = true;
        expression.visit(&mut |part| {
            let reads_row = matches!(part.kind, ExpressionKind::Input(_) | ExpressionKind::EventTime);
            if reads_row || part.list_function().is_some() {
                is_fixed = false;
            }
        });
        if is_fixed { Self::Fixed(code(&EMPTY_ROW)) } else { Self::Code(code) }
    }

    #[inline]
    pub(super) fn evaluate(&self, row: &ExpressionRow<'_>) -> Result<T, AbsenceReason> {
        match self {
            Self::Fixed(value) => *value,
            Self::Cell(cell) => T::of(row.cells[*cell]).ok_or_else(|| absent(row, *cell)),
            Self::Code(code) => code(row),
        }
    }
}

/// Compiles an input, a null, `? :`, `coalesce` or a value from a list; `None` for other expressions.
pub(super) fn compile<T: CellScalar>(
    expression: &Expression,
    inputs: &mut ExpressionInputs,
    compile_operand: fn(&Expression, &mut ExpressionInputs) -> Code<T>,
) -> Option<Code<T>> {
    Some(match &expression.kind {
        ExpressionKind::Input(input) => {
            let cell = inputs.cell(*input, expression.of);
            Arc::new(move |row| T::of(row.cells[cell]).ok_or_else(|| absent(row, cell)))
        }
        ExpressionKind::Literal(ExpressionLiteral::Null) => Arc::new(|_| Err(AbsenceReason::Null)),
        ExpressionKind::Call(ExpressionFunction::If, arguments) => {
            let condition = CompiledCondition::new(&arguments[0], inputs);
            let [then, otherwise] = [1, 2].map(|at| CompiledOperand::new(&arguments[at], inputs, compile_operand));
            Arc::new(move |row| if condition.holds(row) { then.evaluate(row) } else { otherwise.evaluate(row) })
        }
        ExpressionKind::Call(ExpressionFunction::Coalesce, arguments) => {
            let values = operands(arguments, inputs, compile_operand);
            Arc::new(move |row| {
                let mut reason = AbsenceReason::Null;
                for value in &values {
                    match value.evaluate(row) {
                        Ok(value) => return Ok(value),
                        Err(AbsenceReason::Bad) => reason = AbsenceReason::Bad,
                        Err(AbsenceReason::Null) => {}
                    }
                }
                Err(reason)
            })
        }
        ExpressionKind::Call(ExpressionFunction::List(_), _) => {
            let item = list_values::compile(expression, inputs);
            Arc::new(move |row| scalar(item(row)?.cell()))
        }
        _ => return None,
    })
}

pub(super) fn operands<T: CellScalar>(
    values: &[Expression],
    inputs: &mut ExpressionInputs,
    compile: fn(&Expression, &mut ExpressionInputs) -> Code<T>,
) -> Vec<CompiledOperand<T>> {
    values.iter().map(|value| CompiledOperand::new(value, inputs, compile)).collect()
}

pub(super) fn all<C>(
    values: &[Expression],
    inputs: &mut ExpressionInputs,
    compile: fn(&Expression, &mut ExpressionInputs) -> C,
) -> Vec<C> {
    values.iter().map(|value| compile(value, inputs)).collect()
}

#[inline]
pub(super) fn scalar<T: CellScalar>(cell: ExpressionCell<'_>) -> Result<T, AbsenceReason> {
    T::of(cell).ok_or(if matches!(cell, ExpressionCell::Bad) { AbsenceReason::Bad } else { AbsenceReason::Null })
}

/// Why a cell has no value.
#[cold]
pub(super) fn absent(row: &ExpressionRow<'_>, cell: usize) -> AbsenceReason {
    if row.cells[cell] == ExpressionCell::Bad { AbsenceReason::Bad } else { AbsenceReason::Null }
}

/// Combines two results. Null takes precedence over bad.
#[inline]
pub(super) fn both<L, R>(
    left: Result<L, AbsenceReason>,
    right: Result<R, AbsenceReason>,
) -> Result<(L, R), AbsenceReason> {
    match (left, right) {
        (Ok(left), Ok(right)) => Ok((left, right)),
        (Err(AbsenceReason::Null), _) | (_, Err(AbsenceReason::Null)) => Err(AbsenceReason::Null),
        _ => Err(AbsenceReason::Bad),
    }
}

/// Reduces the values with `choose`.
pub(super) fn fold<T: CellScalar>(values: Vec<CompiledOperand<T>>, choose: fn(T, T) -> T) -> Code<T> {
    Arc::new(move |row| {
        let mut results = values.iter().map(|operand| operand.evaluate(row));
        let mut chosen = results.next().unwrap_or(Err(AbsenceReason::Null));
        for result in results {
            chosen = both(chosen, result).map(|(left, right)| choose(left, right));
        }
        chosen
    })
}

/// Counts the literal `bounds` that are at most `value`.
pub(super) fn bucket<T: CellScalar + PartialOrd>(
    value: CompiledOperand<T>,
    bounds: Vec<CompiledOperand<T>>,
) -> Code<i128> {
    match bounds.iter().map(|bound| bound.evaluate(&EMPTY_ROW)).collect::<Result<Vec<T>, AbsenceReason>>() {
        Ok(bounds) => Arc::new(move |row| {
            let value = value.evaluate(row)?;
            Ok(bounds.iter().filter(|bound| **bound <= value).count() as i128)
        }),
        // With an absent bound, the result is always absent. If `value` is absent too, its reason takes precedence.
        Err(reason) => Arc::new(move |row| value.evaluate(row).and(Err(reason))),
    }
}

/// Unreachable for type-checked expressions, whose types and argument counts are correct.
pub(super) fn unchecked(expression: &Expression) -> ! {
    unreachable!("only checked expressions can be compiled, not {expression:?}")
}
