//! Converts the fields that a view's expressions use to typed cells, once per record.
//!
//! A field of the wrong type fails an expression regardless of its other operands, so all its fields are converted
//! before it runs.

use featuregrid_protocol::expression::{Expression, ValueType};
use featuregrid_protocol::number::{NumericDomain, ParsedNumber};
use featuregrid_protocol::time::Timestamp;
use smallvec::SmallVec;

use super::json::DecodedField;
use super::project::WrongType;
use crate::expression::{ExpressionCell, ExpressionInputs, ExpressionRow};

/// Which cells an expression reads.
#[derive(Clone, Debug)]
pub(super) struct RequiredCells(Vec<usize>);

impl RequiredCells {
    pub(super) fn of(expression: &Expression, inputs: &mut ExpressionInputs) -> Self {
        Self(expression.inputs().into_iter().map(|(slot, of)| inputs.cell(slot, of)).collect())
    }
}

/// The cells of one record, read as they are needed.
#[derive(Debug)]
pub(super) struct RecordCells<'r> {
    cells: SmallVec<[ExpressionCell<'r>; INLINE_CELLS]>,
    /// Whether a cell was read.
    read: SmallVec<[bool; INLINE_CELLS]>,
}

/// The number of cells stored without allocation; most views use fewer distinct fields.
const INLINE_CELLS: usize = 16;

impl<'r> RecordCells<'r> {
    #[inline]
    pub(super) fn new(inputs: &ExpressionInputs) -> Self {
        let count = inputs.cells().len();
        // Resize in place: moving finished vectors here would also copy their unused capacity.
        let mut cells = Self { cells: SmallVec::new(), read: SmallVec::new() };
        cells.cells.resize(count, ExpressionCell::Null);
        cells.read.resize(count, false);
        cells
    }

    /// Converts the required cells that are not loaded yet.
    pub(super) fn load(
        &mut self,
        needs: &RequiredCells,
        inputs: &ExpressionInputs,
        fields: &'r [DecodedField<'_>],
    ) -> Result<(), WrongType> {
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
    pub(super) fn row(&self, event_time: Timestamp) -> ExpressionRow<'_> {
        ExpressionRow { cells: &self.cells, event_time }
    }
}

/// Converts a field to the type `of`.
fn typed<'r>(field: &'r DecodedField<'_>, of: ValueType) -> Result<ExpressionCell<'r>, WrongType> {
    Ok(match (of, field) {
        (_, DecodedField::Missing | DecodedField::Null) => ExpressionCell::Null,
        (ValueType::Bool, DecodedField::Bool(value)) => ExpressionCell::Bool(*value),
        (ValueType::Text, DecodedField::Text(text)) => ExpressionCell::Text(text),
        (ValueType::Int, DecodedField::Number(text)) => number(text, NumericDomain::Int)?,
        (ValueType::Int, DecodedField::Text(text)) => number(text, NumericDomain::Int)?,
        (ValueType::Decimal(scale), DecodedField::Number(text)) => number(text, NumericDomain::Decimal(scale))?,
        (ValueType::Decimal(scale), DecodedField::Text(text)) => number(text, NumericDomain::Decimal(scale))?,
        (ValueType::Timestamp, field) => ExpressionCell::Timestamp(parse_timestamp(field).ok_or(WrongType)?),
        _ => return Err(WrongType),
    })
}

fn number(text: &str, domain: NumericDomain) -> Result<ExpressionCell<'static>, WrongType> {
    match domain.parse(text) {
        ParsedNumber::Unscaled(unscaled) => Ok(ExpressionCell::Number(unscaled.into())),
        ParsedNumber::Bad => Ok(ExpressionCell::Bad),
        ParsedNumber::NotANumber => Err(WrongType),
    }
}

/// Parses RFC 3339 text or whole milliseconds since 1970, within the range of printable years.
#[must_use]
pub fn parse_timestamp(field: &DecodedField<'_>) -> Option<Timestamp> {
    match field {
        DecodedField::Text(text) => Timestamp::parse(text).ok(),
        DecodedField::Number(text) => Timestamp::from_millis(text.parse().ok()?),
        DecodedField::Missing | DecodedField::Null | DecodedField::Bool(_) | DecodedField::Composite => None,
    }
}
