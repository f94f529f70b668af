//! Warns of CSV or Parquet cells that make a field with a nested path doubtful. The header cannot show these, because a
//! text column may hold JSON or plain values. For a field `total` with the path `order.total`, there are three cases:
//!
//! - The column `order` has a plain value, which is read as the total, but may be an order number.
//! - The column `order` has JSON with `Total`, which is not read, because names inside a text must match exactly.
//! - The field is read from a column `order.total`, while JSON in the column `order` has a total too.

use arrow_array::ArrayRef;
use featuregrid_actors::decode::{DecodedField, follow_json};
use featuregrid_protocol::plan::PathStep;

use super::columns::{FieldColumn, candidates, named_slots};
use super::tabular_layout::TableLayout;
use crate::input::cell::TableCell;
use crate::input::{TableBatch, names};

/// The columns that have not caused a warning yet.
pub(super) struct CellWarnings<'l>(Vec<WatchedColumn<'l>>);

/// A column without a nested type, whose name is the beginning of a field's path.
struct WatchedColumn<'l> {
    field: &'l str,
    place: &'l FieldColumn<'l>,
    /// The name of the column from which the field is read.
    chosen: &'l str,
    name: &'l str,
    /// The index of the column in a batch.
    in_batch: usize,
    /// The path inside the cell.
    rest: &'l [PathStep],
}

impl<'l> CellWarnings<'l> {
    /// `selected` has the index of each column of a batch among those of the file.
    pub(super) fn new(layout: &'l TableLayout<'_>, selected: &[usize]) -> Self {
        let mut watched = Vec::new();
        for ((field, _), place) in named_slots(layout.file.source).zip(&layout.fields) {
            for (candidate, rest) in candidates(field, place.field).into_iter().filter(|(_, rest)| !rest.is_empty()) {
                let Some(column) = names::find(layout.names.iter(), &candidate) else { continue };
                let Some(in_batch) = selected.iter().position(|other| *other == column) else { continue };
                if !layout.types.get(column).is_some_and(|kind| kind.is_nested()) {
                    let chosen = &layout.names[place.column];
                    let name = &layout.names[column];
                    watched.push(WatchedColumn { field, place, chosen, name, in_batch, rest });
                }
            }
        }
        Self(watched)
    }

    /// Returns at most one warning for each field and column of the whole file.
    pub(super) fn note_batch(&mut self, batch: &TableBatch) -> Vec<String> {
        let mut warnings = Vec::new();
        for column in std::mem::take(&mut self.0) {
            match column.first_warning(&batch.columns[column.in_batch]) {
                Some(warning) => warnings.push(warning),
                None => self.0.push(column),
            }
        }
        warnings
    }
}

impl WatchedColumn<'_> {
    fn first_warning(&self, cells: &ArrayRef) -> Option<String> {
        (0..cells.len()).find_map(|row| self.warning(&TableCell::of(cells, row)))
    }

    fn warning(&self, cell: &TableCell<'_>) -> Option<String> {
        let Self { field, place, chosen, name, rest, .. } = *self;
        let is_chosen = name == chosen;
        match cell {
            TableCell::Null => None,
            TableCell::Text(text) if text.is_empty() => None,
            TableCell::Text(json) if json.starts_with(['{', '[']) => {
                let has_path = || follow_json(json, rest) != DecodedField::Missing;
                if !is_chosen {
                    return has_path().then(|| competition_warning(field, chosen, name));
                }
                (place.nested.may_have_alias(json) && !has_path()).then(|| format!(
                    "the JSON in column `{name}` lacks the path of field `{field}` in some rows, where a name may be spelled differently; names inside a text must match exactly"
                ))
            }
            // A column that has the field's own name is meant for the field, as `user` is for the path `user.id`.
            _ => (is_chosen && !names::are_alike(name, field)).then(|| format!(
                "column `{name}` has plain values instead of JSON, and each is read as the whole field `{field}`; if the column is unrelated, rename it"
            )),
        }
    }
}

pub(super) fn competition_warning(field: &str, chosen: &str, other: &str) -> String {
    format!("field `{field}` is read from column `{chosen}`; to read it from `{other}` instead, remove `{chosen}`")
}
