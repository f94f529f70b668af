//! Converts the fields that a view's expressions use to typed cells, once per record.
//!
//! A field of the wrong type fails an expression regardless of its other operands, so all its fields are converted
//! before it runs.

use featuregrid_protocol::expression::{Expression, ValueType};
use featuregrid_protocol::number::{NumericDomain, ParsedNumber};
use featuregrid_protocol::time::Timestamp;
use smallvec::SmallVec;

use super::json::Field;
use super::project::WrongType;
use crate::expression::{Cell, Inputs, Row};

/// Which cells an expression reads.
#[derive(Clone, Debug)]
pub(super) struct Needs(Vec<usize>);

impl Needs {
    pub(super) fn of(expression: &Expression, inputs: &mut Inputs) -> Self {
        Self(expression.inputs().into_iter().map(|(slot, of)| inputs.cell(slot, of)).collect())
    }
}

/// The cells of one record, read as they are needed.
#[derive(Debug)]
pub(super) struct Cells<'r> {
    cells: SmallVec<[Cell<'r>; STACKED]>,
    /// Whether a cell was read.
    read: SmallVec<[bool; STACKED]>,
}

/// The number of cells stored without allocation; most views use fewer distinct fields.
const STACKED: usize = 16;

impl<'r> Cells<'r> {
    #[inline]
    pub(super) fn new(inputs: &Inputs) -> Self {
        let count = inputs.cells().len();
        // Resize in place: moving finished vectors here would also copy their unused capacity.
        let mut cells = Self { cells: SmallVec::new(), read: SmallVec::new() };
        cells.cells.resize(count, Cell::Null);
        cells.read.resize(count, false);
        cells
    }

    /// Converts the required cells that are not loaded yet.
    pub(super) fn load(&mut self, needs: &Needs, inputs: &Inputs, fields: &'r [Field<'_>]) -> Result<(), WrongType> {
        for cell in &needs.0 {
            if !self.read[*cell] {
                let (slot, of) = inputs.cells()[*cell];
                self.cells[*cell] = typed(&fields[slot], of)?;
                self.read[*cell] = true;
            }
        }
        Ok(())
    }

    /// The row that expressions run over.
    pub(super) fn row(&self, event_time: Timestamp) -> Row<'_> {
        Row { cells: &self.cells, event_time }
    }
}

/// Converts a field to the type `of`.
fn typed<'r>(field: &'r Field<'_>, of: ValueType) -> Result<Cell<'r>, WrongType> {
    Ok(match (of, field) {
        (_, Field::Missing | Field::Null) => Cell::Null,
        (ValueType::Bool, Field::Bool(value)) => Cell::Bool(*value),
        (ValueType::Text, Field::Text(text)) => Cell::Text(text),
        (ValueType::Int, Field::Number(text)) => number(text, NumericDomain::Int)?,
        (ValueType::Int, Field::Text(text)) => number(text, NumericDomain::Int)?,
        (ValueType::Decimal(scale), Field::Number(text)) => number(text, NumericDomain::Decimal(scale))?,
        (ValueType::Decimal(scale), Field::Text(text)) => number(text, NumericDomain::Decimal(scale))?,
        (ValueType::Timestamp, field) => Cell::Timestamp(instant(field).ok_or(WrongType)?),
        _ => return Err(WrongType),
    })
}

fn number(text: &str, domain: NumericDomain) -> Result<Cell<'static>, WrongType> {
    match domain.parse(text) {
        ParsedNumber::Unscaled(unscaled) => Ok(Cell::Number(unscaled.into())),
        ParsedNumber::Bad => Ok(Cell::Bad),
        ParsedNumber::NotANumber => Err(WrongType),
    }
}

/// Parses RFC 3339 text or whole milliseconds since 1970, within the range of printable years.
#[must_use]
pub fn instant(field: &Field<'_>) -> Option<Timestamp> {
    match field {
        Field::Text(text) => Timestamp::parse(text).ok(),
        Field::Number(text) => Timestamp::from_millis(text.parse().ok()?),
        Field::Missing | Field::Null | Field::Bool(_) | Field::Composite => None,
    }
}
