//! Compiles expressions to closures over a row of typed cells.
//!
//! Operations, cell indexes, scales and literals are resolved at compile time. A row is a slice of [`Cell`]s, each
//! decoded once however many expressions use it; field texts are borrowed. The semantics are defined in
//! [`featuregrid_protocol::expression`].
//!
//! - `logic`, `exact`, `float`, `timestamp`, `text`: the operations of each result type.
//! - `shared`: operands, null handling and conditionals. `quotient`: rounded division.
//! - `condition`: filters. `derived`: derived features.

mod condition;
mod derived;
mod exact;
mod float;
mod instant;
mod logic;
mod quotient;
mod shared;
mod text;

use std::fmt;
use std::sync::Arc;

pub use self::derived::Derivations;

use self::condition::Condition;
use self::shared::Operand;

use featuregrid_protocol::expression::{AbsenceReason, Expression, ValueType};
use featuregrid_protocol::time::Timestamp;

/// One input of a row, read as its type.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub enum Cell<'r> {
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
}

/// The input of an expression.
#[derive(Clone, Copy, Debug)]
pub struct Row<'r> {
    /// Indexed as assigned by [`Inputs`].
    pub cells: &'r [Cell<'r>],
    /// Meaningless if the row is not an event.
    pub event_time: Timestamp,
}

/// The cells that expressions were compiled to read: one for each input and type.
#[derive(Clone, Debug, Default)]
pub struct Inputs(Vec<(usize, ValueType)>);

impl Inputs {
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
type Code<T> = Arc<dyn Fn(&Row<'_>) -> Result<T, AbsenceReason> + Send + Sync>;
/// A closure that returns text, borrowed from the row if possible.
type TextCode = Arc<dyn for<'r> Fn(&Row<'r>) -> Result<std::borrow::Cow<'r, str>, AbsenceReason> + Send + Sync>;

/// A compiled condition.
#[derive(Clone)]
pub struct Filter(Condition);

impl Filter {
    /// Compiles a boolean expression.
    #[must_use]
    pub fn new(expression: &Expression, inputs: &mut Inputs) -> Self {
        Self(Condition::new(expression, inputs))
    }

    /// Whether the condition is true. Null counts as false.
    #[must_use]
    pub fn holds(&self, row: &Row<'_>) -> bool {
        self.0.holds(row)
    }
}

/// A compiled expression of any type.
#[derive(Clone)]
pub struct Program(Run);

#[derive(Clone)]
enum Run {
    Bool(Operand<bool>),
    Number(Operand<i128>),
    Float(Operand<f64>),
    Text(TextCode),
    Timestamp(Operand<Timestamp>),
}

impl Program {
    #[must_use]
    pub fn new(expression: &Expression, inputs: &mut Inputs) -> Self {
        Self(match expression.of {
            ValueType::Bool => Run::Bool(Operand::new(expression, inputs, logic::compile)),
            ValueType::Int | ValueType::Decimal(_) => Run::Number(Operand::new(expression, inputs, exact::compile)),
            ValueType::Float => Run::Float(Operand::new(expression, inputs, float::compile)),
            ValueType::Text => Run::Text(text::compile(expression, inputs)),
            ValueType::Timestamp => Run::Timestamp(Operand::new(expression, inputs, instant::compile)),
        })
    }

    /// Evaluates the expression and passes the result to `see`. A text is valid only during that call.
    pub fn run<T>(&self, row: &Row<'_>, see: impl FnOnce(Cell<'_>) -> T) -> T {
        let absent = |absent| match absent {
            AbsenceReason::Null => Cell::Null,
            AbsenceReason::Bad => Cell::Bad,
        };
        match &self.0 {
            Run::Bool(value) => see(value.of(row).map_or_else(absent, Cell::Bool)),
            Run::Number(value) => see(value.of(row).map_or_else(absent, Cell::Number)),
            Run::Float(value) => see(value.of(row).map_or_else(absent, Cell::Float)),
            Run::Timestamp(value) => see(value.of(row).map_or_else(absent, Cell::Timestamp)),
            Run::Text(code) => match code(row) {
                Ok(text) => see(Cell::Text(&text)),
                Err(reason) => see(absent(reason)),
            },
        }
    }

    fn is_absent(&self, row: &Row<'_>) -> bool {
        self.run(row, |cell| matches!(cell, Cell::Null | Cell::Bad))
    }
}

impl fmt::Debug for Filter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Filter")
    }
}

impl fmt::Debug for Program {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Program")
    }
}
