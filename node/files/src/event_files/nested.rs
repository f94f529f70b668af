//! Turns the rows of a table into JSON payloads if a column holds the list that the source explodes.

use anyhow::bail;
use featuregrid_protocol::plan::{PathStep, RecordPart, SourcePlan};

use super::columns::FieldColumn;
use crate::input::cell::{TableCell, json_object};
use crate::input::column::TableColumn;
use crate::input::names;

/// The column of the list and its name in the definitions.
pub(super) struct ListColumn<'p> {
    pub(super) column: usize,
    name: &'p str,
}

impl<'p> ListColumn<'p> {
    /// `None` if each row is a single event.
    pub(super) fn find(
        source: &'p SourcePlan,
        columns: &[String],
        fields: &[FieldColumn<'_>],
    ) -> anyhow::Result<Option<Self>> {
        let Some([PathStep::Name(name), ..]) = source.explode.as_deref() else { return Ok(None) };
        let Some(column) = names::find(columns.iter(), name) else { return Ok(None) };
        if fields.iter().any(|it| it.field.from != RecordPart::Payload || it.field.path.len() != it.rest.len() + 1) {
            bail!(
                "column `{name}` can be exploded only if the table has the shape of a JSON payload; write one row per event"
            );
        }
        Ok(Some(Self { column, name }))
    }

    /// The columns from index `typed` on are untyped text. Those with `names` are added even if no field needs them.
    pub(super) fn payload(
        &self,
        fields: &[FieldColumn<'_>],
        names: &[String],
        columns: &[TableColumn],
        typed: usize,
        row: usize,
    ) -> String {
        let mut members = vec![(self.name, unquoted(columns[self.column].cell(row)))];
        for place in fields {
            if let Some(PathStep::Name(name)) = place.field.path.first()
                && members.iter().all(|(own, _)| own != name)
            {
                let cell = place.typed(columns[place.column].cell(row), place.column >= typed);
                members.push((name, if place.rest.is_empty() { cell } else { unquoted(cell) }));
            }
        }
        for (name, column) in names.iter().zip(columns) {
            if members.iter().all(|(own, _)| own != name) {
                members.push((name, column.cell(row)));
            }
        }
        json_object(members.into_iter())
    }
}

fn unquoted(cell: TableCell<'_>) -> TableCell<'_> {
    match cell {
        TableCell::Text(json) if json.starts_with(['[', '{']) => TableCell::Nested(json),
        other => other,
    }
}
