//! Compiles expressions to closures over a row of typed cells.
//!
//! Operations, cell indexes, scales and literals are resolved at compile time. A row is a slice of [`ExpressionCell`]s,
//! each decoded once however many expressions use it; field texts are borrowed. The semantics are defined in
//! [`featuregrid_protocol::expression`].
//!
//! - `logic`, `exact`, `float`, `timestamp`, `text`: the operations of each result type.
//! - `list`: operations that yield a list. `list_values`: operations that reduce one. `tally`: their step budget.
//! - `text_edits`: substrings, splitting and replacement.
//! - `shared`: operands, null handling and conditionals. `quotient`: rounded division.
//! - `condition`: filters. `undecided`: filters that cannot be evaluated. `derived_feature`: derived features.

mod condition;
mod derived_feature;
mod exact;
mod float;
mod timestamp;
mod list;
mod list_values;
mod logic;
mod quotient;
mod shared;
mod tally;
mod text;
mod text_edits;
mod undecided;

use std::fmt;
use std::sync::Arc;

pub use self::derived_feature::DerivedEvaluators;
pub(crate) use self::derived_feature::{DerivedEvaluator, of_result};
pub use self::list::CompiledList;
pub use self::tally::EvaluationTally;
pub use self::undecided::UndecidedCheck;

use self::condition::CompiledCondition;
use self::shared::CompiledOperand;

use featuregrid_protocol::expression::{AbsenceReason, Expression, SplitLimit, ValueType};
use featuregrid_protocol::number::WIDE_MAX;
use featuregrid_protocol::time::Timestamp;
use featuregrid_protocol::value::Value;

/// One input of a row, read as its type.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub enum ExpressionCell<'r> {
    /// Missing or null.
    #[default]
    Null,
    /// A number that its type cannot represent.
    Bad,
    Bool(bool),
    /// An integer or unscaled decimal.
    Number(i128),
    /// Finite, and never minus zero.
    Float(f64),
    Text(&'r str),
    Timestamp(Timestamp),
    /// A list, a vector or a histogram. Occurs only as an input, never as a computed cell.
    Collection(&'r Value),
}

impl ExpressionCell<'_> {
    /// Converts the result of an expression of type `of` to a value. A bad result becomes null.
    #[must_use]
    pub fn to_value(self, of: ValueType) -> Value {
        match self {
            Self::Null | Self::Bad => Value::Null,
            Self::Number(unscaled) => match of.scale() {
                None | Some(0) => Value::Int(unscaled),
                Some(scale) => Value::Decimal { unscaled, scale },
            },
            Self::Float(value) => Value::Float(value),
            Self::Bool(truth) => Value::Bool(truth),
            Self::Text(text) => Value::Text(text.into()),
            Self::Timestamp(at) => Value::Timestamp(at),
            Self::Collection(whole) => whole.clone(),
        }
    }
}

/// The input of an expression.
#[derive(Clone, Copy, Debug)]
pub struct ExpressionRow<'r> {
    /// The input values, at the indexes that [`ExpressionInputs`] assigned.
    pub cells: &'r [ExpressionCell<'r>],
    /// Meaningless if the row is not an event.
    pub event_time: Timestamp,
    /// Limits the work of list operations in one read. Only derived features have this budget.
    pub tally: Option<&'r EvaluationTally>,
    pub split_limit: SplitLimit,
}

/// The cells that expressions were compiled to read: one for each input and type.
#[derive(Clone, Debug, Default)]
pub struct ExpressionInputs(Vec<(usize, ValueType)>);

impl ExpressionInputs {
    /// Returns the cell index of an input, assigning one if needed.
    pub fn cell(&mut self, input: usize, of: ValueType) -> usize {
        self.0.iter().position(|known| *known == (input, of)).unwrap_or_else(|| {
            self.0.push((input, of));
            self.0.len() - 1
        })
    }

    /// Input and type of every cell.
    #[must_use]
    pub fn cells(&self) -> &[(usize, ValueType)] {
        &self.0
    }
}

/// A closure over a row.
type Code<T> = Arc<dyn Fn(&ExpressionRow<'_>) -> Result<T, AbsenceReason> + Send + Sync>;
/// A closure that returns text, borrowed from the row if possible.
type TextCode =
    Arc<dyn for<'r> Fn(&ExpressionRow<'r>) -> Result<std::borrow::Cow<'r, str>, AbsenceReason> + Send + Sync>;

/// A compiled condition.
#[derive(Clone)]
pub struct CompiledFilter(CompiledCondition);

impl CompiledFilter {
    /// Compiles a boolean expression.
    #[must_use]
    pub fn new(expression: &Expression, inputs: &mut ExpressionInputs) -> Self {
        Self(CompiledCondition::new(expression, inputs))
    }

    /// Whether the condition is true. Null counts as false.
    #[must_use]
    pub fn holds(&self, row: &ExpressionRow<'_>) -> bool {
        self.0.holds(row)
    }
}

/// A compiled expression of any type.
#[derive(Clone)]
pub struct CompiledExpression(TypedCode);

#[derive(Clone)]
enum TypedCode {
    Bool(CompiledOperand<bool>),
    Number(CompiledOperand<i128>),
    Float(CompiledOperand<f64>),
    Text(TextCode),
    Timestamp(CompiledOperand<Timestamp>),
}

impl CompiledExpression {
    #[must_use]
    pub fn new(expression: &Expression, inputs: &mut ExpressionInputs) -> Self {
        Self(match expression.of {
            ValueType::Bool => TypedCode::Bool(CompiledOperand::new(expression, inputs, logic::compile)),
            ValueType::Int | ValueType::Decimal(_) => {
                TypedCode::Number(CompiledOperand::new(expression, inputs, exact::compile))
            }
            ValueType::Float => TypedCode::Float(CompiledOperand::new(expression, inputs, float::compile)),
            ValueType::Text => TypedCode::Text(text::compile(expression, inputs)),
            ValueType::Timestamp => TypedCode::Timestamp(CompiledOperand::new(expression, inputs, timestamp::compile)),
        })
    }

    /// Compiles an exact number to the text of its unscaled digits. Decimals of up to 38 digits do not fit into 64
    /// bits, so they are passed to aggregates in this form.
    #[must_use]
    pub fn wide_digits(expression: &Expression, inputs: &mut ExpressionInputs) -> Self {
        let number = CompiledOperand::new(expression, inputs, exact::compile);
        Self(TypedCode::Text(Arc::new(move |row| match number.evaluate(row)? {
            unscaled if unscaled.unsigned_abs() <= WIDE_MAX => Ok(unscaled.to_string().into()),
            _ => Err(AbsenceReason::Bad),
        })))
    }

    /// Evaluates the expression and passes the result to `consume`. A text is valid only during that call.
    pub fn run<T>(&self, row: &ExpressionRow<'_>, consume: impl FnOnce(ExpressionCell<'_>) -> T) -> T {
        let absent = |absent| match absent {
            AbsenceReason::Null => ExpressionCell::Null,
            AbsenceReason::Bad => ExpressionCell::Bad,
        };
        match &self.0 {
            TypedCode::Bool(value) => consume(value.evaluate(row).map_or_else(absent, ExpressionCell::Bool)),
            TypedCode::Number(value) => consume(value.evaluate(row).map_or_else(absent, ExpressionCell::Number)),
            TypedCode::Float(value) => consume(value.evaluate(row).map_or_else(absent, ExpressionCell::Float)),
            TypedCode::Timestamp(value) => consume(value.evaluate(row).map_or_else(absent, ExpressionCell::Timestamp)),
            TypedCode::Text(code) => match code(row) {
                Ok(text) => consume(ExpressionCell::Text(&text)),
                Err(reason) => consume(absent(reason)),
            },
        }
    }

    fn is_absent(&self, row: &ExpressionRow<'_>) -> bool {
        self.run(row, |cell| matches!(cell, ExpressionCell::Null | ExpressionCell::Bad))
    }
}

impl fmt::Debug for CompiledFilter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Filter")
    }
}

impl fmt::Debug for CompiledExpression {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Program")
    }
}

#[cfg(test)]
mod tests;
