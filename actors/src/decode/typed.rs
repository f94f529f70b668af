//! Converts the fields that a view's expressions use to typed cells, once per record.
//!
//! A field of the wrong type fails an expression regardless of its other operands, so all its fields are converted
//! before it runs.
//!
//! A *slot* is the index of a field in a record's list of extracted values. A *cell* is the value of one slot as one
//! type. A source's `reading` setting selects strict (version 1) or lenient (version 2) conversions.

use featuregrid_protocol::expression::{Expression, ValueType};
use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::number::{DEFAULT_DOMAIN, NumericDomain, ParsedNumber};
use featuregrid_protocol::plan::{FieldRules, FieldSlot, ReadingVersion};
use smallvec::SmallVec;

use super::fault::{FaultKind, FieldFaults};
use super::field::DecodedField;
use super::project::{ProjectionInput, WrongType};
use crate::expression::{ExpressionCell, ExpressionInputs, ExpressionRow};

/// Which cells an expression reads.
#[derive(Clone, Debug)]
pub(super) struct RequiredCells(Vec<usize>);

impl RequiredCells {
    pub(super) fn of(expression: &Expression, inputs: &mut ExpressionInputs) -> Self {
        Self(expression.inputs().into_iter().map(|(slot, of)| inputs.cell(slot, of)).collect())
    }

    /// Whether the expression reads a field that [`DecodedField::is_uncarried`].
    #[cold]
    pub(super) fn has_uncarried_field(&self, inputs: &ExpressionInputs, event: &ProjectionInput<'_>) -> bool {
        self.0.iter().any(|cell| event.fields[inputs.cells()[*cell].0].is_uncarried())
    }
}

/// The cells of one record, read as they are needed.
#[derive(Debug)]
pub(super) struct RecordCells<'r> {
    cells: SmallVec<ExpressionCell<'r>, INLINE_CELLS>,
    /// Whether a cell was read.
    read: SmallVec<bool, INLINE_CELLS>,
    pub(super) faults: &'r mut FieldFaults,
}

/// The number of cells stored without allocation; most views use fewer distinct fields.
const INLINE_CELLS: usize = 16;

impl<'r> RecordCells<'r> {
    #[inline]
    pub(super) fn new(inputs: &ExpressionInputs, faults: &'r mut FieldFaults) -> Self {
        let count = inputs.cells().len();
        // Resize in place: moving finished vectors here would also copy their unused capacity.
        let mut cells = Self { cells: SmallVec::new(), read: SmallVec::new(), faults };
        cells.cells.resize(count, ExpressionCell::Null);
        cells.read.resize(count, false);
        cells
    }

    /// Converts the required cells that are not loaded yet. A value of the wrong type becomes a bad cell, and the
    /// result is then an error with the field's `on_error` policy.
    pub(super) fn load(
        &mut self,
        needs: &RequiredCells,
        inputs: &ExpressionInputs,
        event: &ProjectionInput<'r>,
    ) -> Result<(), WrongType> {
        let mut result = Ok(());
        for cell in &needs.0 {
            if self.read[*cell] {
                continue;
            }

            let (slot, of) = inputs.cells()[*cell];
            let converted = match (of, &event.fields[slot]) {
                (_, DecodedField::Missing | DecodedField::Null) => Some(ExpressionCell::Null),
                (ValueType::Text, DecodedField::Text(text)) => Some(ExpressionCell::Text(text)),
                (ValueType::Bool, DecodedField::Bool(truth)) => Some(ExpressionCell::Bool(*truth)),
                (ValueType::Int, _) => self.number(slot, NumericDomain::Int, event),
                (ValueType::Decimal(scale), _) => self.number(slot, NumericDomain::Decimal(scale), event),
                (_, field) => by_rules(field, of, &event.source.fields[slot].rules, event.source.level),
            };

            if let Some(converted) = converted {
                self.cells[*cell] = converted;
                self.read[*cell] = true;
            } else {
                // The cell stays unread, so that every expression that needs it gets the error.
                self.cells[*cell] = ExpressionCell::Bad;
                self.faults.add(slot, FaultKind::WrongType(of), event.fields);
                // An error that rejects the record takes precedence over one that may be ignored.
                if result != Err(WrongType::REJECTS) {
                    result = Err(WrongType(event.error_policy(slot)));
                }
            }
        }
        result
    }

    /// Converts a field to a number, and records any rounding or overflow. Returns `None` if the field has the wrong
    /// type.
    #[inline]
    fn number(
        &mut self,
        slot: FieldSlot,
        domain: NumericDomain,
        event: &ProjectionInput<'r>,
    ) -> Option<ExpressionCell<'r>> {
        let field = &event.fields[slot];
        let parsed = match field {
            DecodedField::Number(text) | DecodedField::Text(text) => domain.parse(text),
            typed => typed.number(domain),
        };

        let declaration = &event.source.fields[slot];
        let unscaled = match parsed {
            ParsedNumber::Unscaled(unscaled) => unscaled.into(),
            // A number beyond 64 bits may still fit a field that is declared as `decimal(38, s)`.
            ParsedNumber::Bad
                if declaration.is_wide()
                    && let Some(unscaled) = field.wide_number(domain.scale()) =>
            {
                unscaled
            }
            ParsedNumber::Bad => {
                self.faults.add(slot, FaultKind::OutOfRange(domain.into()), event.fields);
                return Some(ExpressionCell::Bad);
            }
            ParsedNumber::NotANumber if field.is_null(&declaration.rules) => return Some(ExpressionCell::Null),
            ParsedNumber::NotANumber => return None,
        };

        // Rounding to a declared type is expected, and only counted. Rounding to the default type is a fault.
        if declaration.kind.is_some() {
            self.faults.rounding.count(slot, unscaled, || field.digits_beyond(domain.scale()));
        } else if domain == DEFAULT_DOMAIN && field.digits_beyond(domain.scale()).is_some() {
            self.faults.add(slot, FaultKind::Rounded, event.fields);
        }
        Some(ExpressionCell::Number(unscaled))
    }

    /// Records a fault for each input of a computed key that has no usable value.
    pub(super) fn blame_key(&mut self, needs: &RequiredCells, inputs: &ExpressionInputs, event: &ProjectionInput<'_>) {
        for cell in &needs.0 {
            self.faults.add(inputs.cells()[*cell].0, FaultKind::ComputedKey, event.fields);
        }
    }

    /// The row that expressions run over.
    pub(super) fn row(&self, event: &ProjectionInput<'_>) -> ExpressionRow<'_> {
        ExpressionRow { cells: &self.cells, event_time: event.ts, tally: None, split_limit: event.split_limit }
    }
}

/// Performs the conversions that depend on the rules of a field. Returns `None` if the value has the wrong type.
pub(super) fn by_rules<'r>(
    field: &'r DecodedField<'_>,
    of: ValueType,
    rules: &FieldRules,
    level: FormatLevel,
) -> Option<ExpressionCell<'r>> {
    let is_lenient = rules.reading == ReadingVersion::Two;
    Some(match (of, field) {
        (ValueType::Text, DecodedField::Bytes(bytes)) => ExpressionCell::Text(std::str::from_utf8(bytes).ok()?),
        (ValueType::Text, DecodedField::Number(text)) if is_lenient => ExpressionCell::Text(text),
        (ValueType::Text, DecodedField::Bool(truth)) if is_lenient => {
            ExpressionCell::Text(if *truth { "true" } else { "false" })
        }
        _ if field.is_null(rules) => ExpressionCell::Null,
        (ValueType::Bool, _) => ExpressionCell::Bool(field.truth(rules)?),
        (ValueType::Timestamp, _) => ExpressionCell::Timestamp(field.timestamp(rules, level)?),
        // Adding zero turns -0 into 0, as expressions expect.
        (ValueType::Float, DecodedField::Float(float)) if float.is_finite() => ExpressionCell::Float(float + 0.0),
        (ValueType::Float, _) => match field.text()?.trim().parse::<f64>().ok()? {
            float if float.is_nan() => ExpressionCell::Null,
            float if float.is_finite() => ExpressionCell::Float(float + 0.0),
            _ => return None,
        },
        _ => return None,
    })
}
