//! Turns the rows of a tabular file into JSON payloads, for a source whose `explode` setting makes one event from each
//! item of a list column.

use anyhow::bail;
use featuregrid_protocol::plan::{PathStep, RecordPart, SourcePlan};

use super::columns::FieldColumn;
use crate::input::cell::{TableCell, json_object, looks_like_json};
use crate::input::column::TableColumn;
use crate::input::name_tree::NameTree;
use crate::input::names;

/// The column of the list and its name in the definitions.
pub(super) struct ListColumn<'p> {
    pub(super) column: usize,
    name: &'p str,
    nested: NameTree,
}

impl<'p> ListColumn<'p> {
    /// Finds the list column. Returns `None` if each row is a single event.
    pub(super) fn find(
        source: &'p SourcePlan,
        columns: &[String],
        fields: &[FieldColumn<'_>],
    ) -> anyhow::Result<Option<Self>> {
        let Some([PathStep::Name(name), ..]) = source.explode.as_deref() else { return Ok(None) };
        let Some(column) = names::find(columns.iter(), name) else { return Ok(None) };

        // `rest` is the part of a field's path inside its cell. The column must cover exactly the first step: for the
        // path `user.id`, a column `user` does, but a column `user.id` does not.
        let is_top_level_member = |place: &FieldColumn<'_>| {
            place.field.from == RecordPart::Payload && place.field.path.len() == place.rest.len() + 1
        };
        if !fields.iter().all(is_top_level_member) {
            bail!(
                "column `{name}` can be exploded only if the table has the shape of a JSON payload; write one row per event"
            );
        }
        Ok(Some(Self { column, name, nested: NameTree::below(source, &[]) }))
    }

    /// Builds the payload of one row from the list, the members that `fields` read, and any further named columns.
    ///
    /// `names` has the names of the leading `columns`, which are added even if no field needs them. The columns from
    /// `first_untyped` on hold plain text, which is converted to the type that the field needs.
    pub(super) fn payload(
        &self,
        fields: &[FieldColumn<'_>],
        names: &[String],
        columns: &[TableColumn],
        first_untyped: usize,
        row: usize,
    ) -> anyhow::Result<String> {
        let list = self.nested.complete_cell(self.name, columns[self.column].cell(row))?;
        let mut members = vec![(self.name, unquoted(list))];
        for place in fields {
            if let Some(PathStep::Name(name)) = place.field.path.first()
                && members.iter().all(|(added, _)| added != name)
            {
                let is_untyped = place.column >= first_untyped;
                let cell = place.typed(columns[place.column].cell(row), is_untyped);
                let cell = self.nested.complete_cell(name, cell)?;
                // If the field's path continues inside the cell, the cell must be embedded as JSON and not as a string.
                members.push((name, if place.rest.is_empty() { cell } else { unquoted(cell) }));
            }
        }

        for (name, column) in names.iter().zip(columns) {
            if members.iter().all(|(added, _)| added != name) {
                members.push((name, column.cell(row)));
            }
        }
        Ok(json_object(members.into_iter()))
    }
}

/// Treats a text that looks like a JSON array or object as nested JSON.
fn unquoted(cell: TableCell<'_>) -> TableCell<'_> {
    match cell {
        TableCell::Text(json) if looks_like_json(&json) => TableCell::Nested(json),
        other => other,
    }
}
