//! Splits a payload that is one CSV row (RFC 4180). CSV libraries copy every cell and guess at broken quotes; here
//! cells are borrowed, and a broken row is undecodable.

use std::borrow::Cow;

use featuregrid_protocol::plan::CsvFormat;

use super::selection::{EncodedValue, PathTree};
use crate::decode::DecodedField;

pub(super) enum CsvValue<'a> {
    Row(Vec<Self>),
    Cell(DecodedField<'a>),
}

impl<'a> CsvValue<'a> {
    /// Parses the row. Returns `None` unless there is exactly one cell per column, because a stray delimiter would
    /// shift values to other fields.
    pub(super) fn validate(payload: &'a [u8], format: &CsvFormat) -> Option<Self> {
        let delimiter = format.delimiter.as_str();
        let columns = format.columns.len();
        let mut rest = str::from_utf8(payload).ok()?.trim_start_matches('\u{feff}').trim_end_matches(['\r', '\n']);

        let mut cells = Vec::with_capacity(columns);
        for column in 0..columns {
            if column > 0 {
                rest = rest.strip_prefix(delimiter)?;
            }
            let (cell, after_cell) = match rest.strip_prefix('"') {
                Some(inside) if format.has_quotes => quoted(inside)?,
                _ => unquoted(rest, delimiter),
            };
            rest = after_cell;
            cells.push(Self::Cell(cell));
        }
        rest.is_empty().then_some(Self::Row(cells))
    }
}

/// Parses a cell without quotes, which is null if it is empty. Returns the cell and the input after it.
#[inline]
fn unquoted<'a>(input: &'a str, delimiter: &str) -> (DecodedField<'a>, &'a str) {
    let (text, after) = input.split_at(cell_length(input.as_bytes(), delimiter.as_bytes()));
    let cell = if text.is_empty() { DecodedField::Null } else { DecodedField::Text(text.into()) };
    (cell, after)
}

/// The number of bytes before the next delimiter or line feed.
fn cell_length(input: &[u8], delimiter: &[u8]) -> usize {
    // Comparing the first byte is a cheap pre-check.
    let ends_at =
        |at: &usize| input[*at] == b'\n' || (input[*at] == delimiter[0] && input[*at..].starts_with(delimiter));
    (0..input.len()).find(ends_at).unwrap_or(input.len())
}

/// Parses a quoted cell from after its opening quote. Returns the cell and the input after its closing quote.
fn quoted(input: &str) -> Option<(DecodedField<'_>, &str)> {
    let first_quote = input.find('"')?;
    let mut end = first_quote;
    // A doubled quote is an escaped quote, and does not end the cell.
    while let Some(after) = input[end..].strip_prefix("\"\"") {
        end += 2 + after.find('"')?;
    }
    let text =
        if end == first_quote { Cow::Borrowed(&input[..end]) } else { input[..end].replace("\"\"", "\"").into() };
    Some((DecodedField::Text(text), &input[end + 1..]))
}

impl<'a> EncodedValue<'a> for CsvValue<'a> {
    fn field(&self) -> DecodedField<'a> {
        match self {
            Self::Row(_) => DecodedField::COMPOSITE,
            Self::Cell(field) => field.clone(),
        }
    }

    fn is_list(&self) -> bool {
        false
    }

    fn items(&self, _: &mut dyn FnMut(&Self)) {}

    fn members(&self, node: &PathTree, visit: &mut dyn FnMut(&PathTree, &Self)) {
        let Self::Row(cells) = self else { return };
        for (column, cell) in cells.iter().enumerate() {
            if let Some(child) = node.child_of_field(column) {
                visit(child, cell);
            }
        }
    }
}
