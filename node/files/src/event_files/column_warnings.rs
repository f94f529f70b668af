//! Warns of CSV or Parquet columns that could be misread.
//!
//! The header shows if two columns could hold a field, as in a file that merges exports with different names. Other
//! doubts show only in the cells, because a text column may hold JSON or plain values. For a field `total` with the
//! path `order.total`, there are three such cases:
//!
//! - The column `order` has a plain value, which is read as the total, but may be an order number.
//! - The column `order` has a member that resembles the path and is not read, such as `Total` inside a JSON text.
//! - The field is read from a column `order.total`, while JSON in the column `order` has a total too.

use arrow_array::ArrayRef;
use arrow_schema::DataType;
use featuregrid_actors::decode::{DecodedField, follow_json};
use featuregrid_protocol::plan::PathStep;
use serde::de::IgnoredAny;

use super::columns::{FieldColumn, candidates, holds_path, named_slots, type_at};
use super::tabular_layout::TableLayout;
use crate::input::cell::{TableCell, looks_like_json, repaired};
use crate::input::shapes::SeenShapes;
use crate::input::{TableBatch, names};

/// A warning for each column that could hold a field which is read from another column, for each one whose times may
/// be shifted by mistake, and for old rows that are not read.
pub(super) fn header_warnings(layout: &TableLayout<'_>) -> Vec<String> {
    let mut warnings = Vec::new();
    for ((field, _), place) in named_slots(layout.file.source).zip(&layout.fields) {
        for at in (0..layout.names.len()).filter(|at| competes(layout, *at, field, place)) {
            warnings.push(competition_warning(field, &layout.names[place.column], &layout.names[at]));
        }
        warnings.extend(zone_warning(layout, field, place));
    }
    warnings.extend(old_rows_warning(layout));
    warnings
}

/// Only a payload shows that an update of Maxwell or AWS DMS has changed its row's key.
fn old_rows_warning(layout: &TableLayout<'_>) -> Option<String> {
    let is_old_row = |name: &&String| name.split('.').next().is_some_and(|member| names::are_alike(member, "old"));
    let column = layout.names.iter().find(is_old_row).filter(|_| layout.file.source.has_implied_deletes())?;
    Some(format!(
        "column `{column}` has old rows, which are not read from columns, so a row whose key has changed also stays under its old key; if keys change, export the records with the columns `offset`, `log_timestamp`, `key` and `payload`"
    ))
}

/// An archive of a topic labels the wall-clock times of Debezium as UTC, and so looks like an export of true times.
fn zone_warning(layout: &TableLayout<'_>, field: &str, place: &FieldColumn<'_>) -> Option<String> {
    let declared = place.field.rules.zone.filter(|_| place.field.rules.is_local)?;
    let DataType::Timestamp(_, Some(zone)) = type_at(layout.types.get(place.column)?, place.rest)? else { return None };
    Some(format!(
        "column `{}` has times in the zone {zone}, but field `{field}` has `local: true`, so their UTC clock times are read as times in {}; if they are true instants, export them as times of that zone, without an offset",
        layout.names[place.column],
        declared.name()
    ))
}

/// Whether the column `at` could hold `field`, which is read from `place`.
fn competes(layout: &TableLayout<'_>, at: usize, field: &str, place: &FieldColumn<'_>) -> bool {
    let choices = candidates(field, place.field);
    let rank_of =
        |column: usize| choices.iter().position(|(choice, _)| names::are_alike(choice, &layout.names[column]));
    let Some(rank) = rank_of(at).filter(|_| at != place.column) else { return false };
    let (choice, rest) = &choices[rank];
    let is_exact = layout.names[at] == *choice;
    let is_used = layout.fields.iter().any(|other| other.column == at);

    // A struct that has the path competes even if other fields read it, unless they declare another spelling.
    let is_struct_with_path = !rest.is_empty() && layout.types.get(at).is_some_and(|kind| holds_path(kind, rest));
    if is_struct_with_path && (is_exact || !is_used) {
        return true;
    }
    // Any other column competes if only its spelling has kept it from being chosen.
    !is_used && !is_exact && Some(rank) <= rank_of(place.column)
}

/// The columns that have not caused a warning yet.
pub(super) struct CellWarnings<'l>(Vec<WatchedColumn<'l>>);

/// A column whose name is the beginning of a field's path.
struct WatchedColumn<'l> {
    field: &'l str,
    place: &'l FieldColumn<'l>,
    /// The name of the column from which the field is read.
    chosen: &'l str,
    name: &'l str,
    /// The index of the column among those of the file.
    index: usize,
    /// The path inside the cell.
    rest: &'l [PathStep],
    shapes: SeenShapes,
}

impl<'l> CellWarnings<'l> {
    pub(super) fn new(layout: &'l TableLayout<'_>) -> Self {
        let mut watched = Vec::new();
        for ((field, _), place) in named_slots(layout.file.source).zip(&layout.fields) {
            for (candidate, rest) in candidates(field, place.field).into_iter().filter(|(_, rest)| !rest.is_empty()) {
                let Some(index) = names::find(layout.names.iter(), &candidate) else { continue };
                // Another struct that has the path has got its warning from the header.
                let is_settled_by_type = |kind: &DataType| match index == place.column {
                    true => !place.nested.may_have_unread_names(kind),
                    false => holds_path(kind, rest),
                };
                if !layout.types.get(index).is_some_and(is_settled_by_type) {
                    let chosen = &layout.names[place.column];
                    let name = &layout.names[index];
                    let shapes = SeenShapes::default();
                    watched.push(WatchedColumn { field, place, chosen, name, index, rest, shapes });
                }
            }
        }
        Self(watched)
    }

    /// Whether the cells of this column must be read, even if no field uses them.
    pub(super) fn watches(&self, index: usize) -> bool {
        self.0.iter().any(|column| column.index == index)
    }

    /// Returns at most one warning for each field and column of the whole file. `selected` has the index of each
    /// column of the batch among those of the file.
    pub(super) fn note_batch(&mut self, batch: &TableBatch, selected: &[usize]) -> Vec<String> {
        let mut warnings = Vec::new();
        for mut column in std::mem::take(&mut self.0) {
            // A column from a folder name is not in the batches.
            let Some(in_batch) = selected.iter().position(|index| *index == column.index) else { continue };
            match column.first_warning(&batch.columns[in_batch]) {
                Some(warning) => warnings.push(warning),
                None => self.0.push(column),
            }
        }
        warnings
    }
}

impl WatchedColumn<'_> {
    fn first_warning(&mut self, cells: &ArrayRef) -> Option<String> {
        (0..cells.len()).find_map(|row| self.warning(&TableCell::of(cells, row)))
    }

    fn warning(&mut self, cell: &TableCell<'_>) -> Option<String> {
        let Self { field, place, chosen, name, rest, .. } = *self;
        let is_chosen = name == chosen;
        match cell {
            TableCell::Null => None,
            TableCell::Text(text) if text.is_empty() => None,
            TableCell::Text(json) | TableCell::Nested(json) if looks_like_json(json) => {
                if !is_chosen {
                    let has_path = follow_json(json, rest) != DecodedField::Missing;
                    return has_path.then(|| competition_warning(field, chosen, name));
                }
                if self.shapes.has_shape_of(json) {
                    return None;
                }
                let json = &repaired(json);
                serde_json::from_str::<IgnoredAny>(json).ok()?;
                self.shapes.remember_last();

                let other_names = match cell {
                    TableCell::Text(_) => place.nested.other_names_in_text(json),
                    _ => place.nested.other_names(json),
                };
                other_names.into_iter().find_map(|other| other.inside(name, name).why_unread())
            }
            // A column that has the field's own name is meant for the field, as `user` is for the path `user.id`.
            _ => (is_chosen && !names::are_alike(name, field)).then(|| format!(
                "column `{name}` has plain values instead of JSON, and each is read as the whole field `{field}`; if the column is unrelated, rename it"
            )),
        }
    }
}

fn competition_warning(field: &str, chosen: &str, other: &str) -> String {
    format!(
        "field `{field}` is read from column `{chosen}`; to read it from `{other}` instead, remove `{chosen}`; if each has some of the values, merge them"
    )
}
