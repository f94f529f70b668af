//! Compilation common to all types: inputs, null, conditionals and the propagation of absent values.
//!
//! A nested closure call costs more than most operations, so an [`Operand`] reads fields and constants without one.

use std::sync::Arc;

use featuregrid_protocol::expression::{
    AbsenceReason, Expression, ExpressionFunction, ExpressionKind, ExpressionLiteral,
};
use featuregrid_protocol::time::Timestamp;

use super::condition::Condition;
use super::{Cell, Code, Inputs, Row};

/// A `Copy` type that a cell can hold.
pub(super) trait Plain: Copy + Send + Sync + 'static {
    /// `None` if the cell holds no value of this type.
    fn of(cell: Cell<'_>) -> Option<Self>;
}

impl Plain for bool {
    #[inline]
    fn of(cell: Cell<'_>) -> Option<Self> {
        if let Cell::Bool(value) = cell { Some(value) } else { None }
    }
}

impl Plain for i128 {
    #[inline]
    fn of(cell: Cell<'_>) -> Option<Self> {
        if let Cell::Number(value) = cell { Some(value) } else { None }
    }
}

impl Plain for f64 {
    #[inline]
    fn of(cell: Cell<'_>) -> Option<Self> {
        if let Cell::Float(value) = cell { Some(value) } else { None }
    }
}

impl Plain for Timestamp {
    #[inline]
    fn of(cell: Cell<'_>) -> Option<Self> {
        if let Cell::Timestamp(value) = cell { Some(value) } else { None }
    }
}

/// The row for evaluating constant expressions.
const NONE: Row<'_> = Row { cells: &[], event_time: Timestamp::MIN };

#[derive(Clone)]
pub(super) enum Operand<T> {
    /// The same for every row.
    Fixed(Result<T, AbsenceReason>),
    /// A field of the row.
    Cell(usize),
    /// Anything else.
    Code(Code<T>),
}

impl<T: Plain> Operand<T> {
    /// Compiles an operand with the `compile` function of its type.
    pub(super) fn new(
        expression: &Expression,
        inputs: &mut Inputs,
        compile: fn(&Expression, &mut Inputs) -> Code<T>,
    ) -> Self {
        if let ExpressionKind::Input(input) = expression.kind {
            return Self::Cell(inputs.cell(input, expression.of));
        }
        let code = compile(expression, inputs);
        let mut is_fixed = true;
        expression
            .visit(&mut |part| is_fixed &= !matches!(part.kind, ExpressionKind::Input(_) | ExpressionKind::EventTime));
        if is_fixed { Self::Fixed(code(&NONE)) } else { Self::Code(code) }
    }

    #[inline]
    pub(super) fn of(&self, row: &Row<'_>) -> Result<T, AbsenceReason> {
        match self {
            Self::Fixed(value) => *value,
            Self::Cell(cell) => T::of(row.cells[*cell]).ok_or_else(|| absent(row, *cell)),
            Self::Code(code) => code(row),
        }
    }
}

/// Compiles an input, a null, `? :` or `coalesce`; `None` for other expressions.
pub(super) fn compile<T: Plain>(
    expression: &Expression,
    inputs: &mut Inputs,
    whole: fn(&Expression, &mut Inputs) -> Code<T>,
) -> Option<Code<T>> {
    Some(match &expression.kind {
        ExpressionKind::Input(input) => {
            let cell = inputs.cell(*input, expression.of);
            Arc::new(move |row| T::of(row.cells[cell]).ok_or_else(|| absent(row, cell)))
        }
        ExpressionKind::Literal(ExpressionLiteral::Null) => Arc::new(|_| Err(AbsenceReason::Null)),
        ExpressionKind::Call(ExpressionFunction::If, arguments) => {
            let condition = Condition::new(&arguments[0], inputs);
            let [then, otherwise] = [1, 2].map(|at| Operand::new(&arguments[at], inputs, whole));
            Arc::new(move |row| if condition.holds(row) { then.of(row) } else { otherwise.of(row) })
        }
        ExpressionKind::Call(ExpressionFunction::Coalesce, arguments) => {
            let values = operands(arguments, inputs, whole);
            Arc::new(move |row| {
                let mut nothing = AbsenceReason::Null;
                for value in &values {
                    match value.of(row) {
                        Ok(value) => return Ok(value),
                        Err(AbsenceReason::Bad) => nothing = AbsenceReason::Bad,
                        Err(AbsenceReason::Null) => {}
                    }
                }
                Err(nothing)
            })
        }
        _ => return None,
    })
}

pub(super) fn operands<T: Plain>(
    values: &[Expression],
    inputs: &mut Inputs,
    compile: fn(&Expression, &mut Inputs) -> Code<T>,
) -> Vec<Operand<T>> {
    values.iter().map(|value| Operand::new(value, inputs, compile)).collect()
}

pub(super) fn all<C>(values: &[Expression], inputs: &mut Inputs, compile: fn(&Expression, &mut Inputs) -> C) -> Vec<C> {
    values.iter().map(|value| compile(value, inputs)).collect()
}

/// Why a cell has no value.
#[cold]
pub(super) fn absent(row: &Row<'_>, cell: usize) -> AbsenceReason {
    if row.cells[cell] == Cell::Bad { AbsenceReason::Bad } else { AbsenceReason::Null }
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
pub(super) fn fold<T: Plain>(values: Vec<Operand<T>>, choose: fn(T, T) -> T) -> Code<T> {
    Arc::new(move |row| {
        let mut values = values.iter().map(|value| value.of(row));
        let first = values.next().unwrap_or(Err(AbsenceReason::Null));
        values.fold(first, |chosen, value| both(chosen, value).map(|(chosen, value)| choose(chosen, value)))
    })
}

/// Counts the literal `bounds` that are at most `value`.
pub(super) fn bucket<T: Plain + PartialOrd>(value: Operand<T>, bounds: Vec<Operand<T>>) -> Code<i128> {
    match bounds.iter().map(|bound| bound.of(&NONE)).collect::<Result<Vec<T>, AbsenceReason>>() {
        Ok(bounds) => Arc::new(move |row| {
            let value = value.of(row)?;
            Ok(bounds.iter().filter(|bound| **bound <= value).count() as i128)
        }),
        Err(absent) => Arc::new(move |row| value.of(row).and(Err(absent))),
    }
}

/// Unreachable for type-checked expressions, whose types and argument counts are correct.
pub(super) fn unchecked(expression: &Expression) -> ! {
    unreachable!("only checked expressions can be compiled, not {expression:?}")
}
