//! Converts a row of a CSV or Parquet file to a record payload, from which the source decodes the same field values.
//!
//! A field's *place* is its column, and the `rest` of its path inside the cell. The field at `address.town` has the
//! rest `town` in a column `address`, and no rest in a column `address.town`.

use std::borrow::Cow;

use anyhow::{Context, bail, ensure};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use featuregrid_actors::decode::{DecodedField, follow_json};
use featuregrid_protocol::plan::{CsvFormat, FieldEncoding, PathStep, RecordFormat, RecordPart};

use super::columns::{FieldColumn, FieldUse};
use super::tabular_layout::TableLayout;
use crate::input::cell::{TableCell, is_number, json_object, looks_like_json};

pub(crate) const USE_RECORDS: &str =
    "push a file of records as their producer writes them, or add this file with `featuregrid import`";

enum PayloadValue<'a> {
    Cell(TableCell<'a>),
    Object(PayloadObject<'a>),
}

#[derive(Default)]
struct PayloadObject<'a>(Vec<(&'a str, PayloadValue<'a>)>);

impl<'a> PayloadObject<'a> {
    /// Sets the value at `path`. Returns false if the path is empty, or conflicts with an existing value.
    fn insert(&mut self, path: &[&'a str], cell: TableCell<'a>) -> bool {
        let Some((name, rest)) = path.split_first() else { return false };
        match self.0.iter_mut().find(|(existing, _)| existing == name) {
            Some((_, PayloadValue::Object(inner))) => inner.insert(rest, cell),
            Some((_, PayloadValue::Cell(existing))) => {
                // Setting the same value again is not a conflict.
                rest.is_empty() && existing.clone().into_text() == cell.into_text()
            }
            None => {
                // Wrap the cell in one object for each remaining step, innermost first.
                let mut value = PayloadValue::Cell(cell);
                for step in rest.iter().rev() {
                    value = PayloadValue::Object(Self(vec![(*step, value)]));
                }
                self.0.push((name, value));
                true
            }
        }
    }

    fn into_cells(self) -> impl Iterator<Item = (&'a str, TableCell<'a>)> {
        self.0.into_iter().map(|(name, value)| match value {
            PayloadValue::Cell(cell) => (name, cell),
            PayloadValue::Object(inner) => (name, TableCell::Nested(json_object(inner.into_cells()).into())),
        })
    }
}

/// Builds the payload for the row `cells`. `values` are the source's fields as they were read from that row.
pub(super) fn write(
    layout: &TableLayout<'_>,
    cells: Vec<TableCell<'_>>,
    values: &[DecodedField<'_>],
) -> anyhow::Result<String> {
    let mut payload = PayloadObject::default();
    for (place, value) in layout.fields.iter().zip(values) {
        insert_field(&mut payload, place, &cells[place.column], value)?;
    }

    // Keep the undeclared columns too, because later definitions may use them.
    for (column, (name, cell)) in layout.names.iter().zip(cells).enumerate() {
        // Skipping an empty cell loses nothing, as where pandas has flattened an object that some rows lack.
        if layout.fields.iter().all(|place| place.column != column) && cell != TableCell::Null {
            let is_inserted = payload.insert(&name.split('.').collect::<Vec<_>>(), cell);
            ensure!(
                is_inserted,
                "column `{name}` maps to the same path as another column in the event; rename or remove one of them"
            );
        }
    }

    match &layout.file.source.format {
        RecordFormat::Json => Ok(json_object(payload.into_cells())),
        RecordFormat::Csv(format) => csv_row(format, &payload.into_cells().collect::<Vec<_>>()),
        RecordFormat::Text | RecordFormat::Binary(_) => {
            bail!("rows can be written only as JSON or CSV, which is not the format of the source; {USE_RECORDS}")
        }
    }
}

/// Adds a declared field to the payload. `value` was read from `column_cell`, the row's cell in the field's column.
fn insert_field<'a>(
    payload: &mut PayloadObject<'a>,
    place: &'a FieldColumn<'_>,
    column_cell: &TableCell<'a>,
    value: &'a DecodedField<'_>,
) -> anyhow::Result<()> {
    let field = place.field;
    let unwritable = || format!("a column cannot be written to {}; {USE_RECORDS}", field.location());
    ensure!(field.from == RecordPart::Payload, unwritable());
    // A pattern may lack the seconds or the offset, so a time that is written in it might not read back the same.
    ensure!(
        field.rules.pattern.is_none() || !matches!(value, DecodedField::Time { .. }),
        "{} has a `pattern`, but its column has timestamps; write them as text in that pattern, or use `featuregrid import`",
        field.location()
    );

    let is_inside_cell = !place.rest.is_empty();
    let (steps, cell) = match column_cell {
        // The JSON that encloses the field is copied whole, to the path of its column.
        TableCell::Nested(json) | TableCell::Text(json) if is_inside_cell && looks_like_json(json) => {
            // Member names match loosely in a file, but exactly in a payload, where the value would be lost.
            let is_found = follow_json(json, place.rest) != DecodedField::Missing;
            ensure!(
                is_found || *value == DecodedField::Missing,
                "the column spells {} differently; rename its members",
                field.location()
            );
            let steps_to_cell = field.path.len() - place.rest.len();
            (&field.path[..steps_to_cell], TableCell::Nested(json.clone()))
        }
        // The cell that would enclose the field is null, so the payload omits the field.
        TableCell::Null if is_inside_cell => return Ok(()),
        _ => (&field.path[..], cell_of(place, value).with_context(unwritable)?),
    };

    // A list index has no name, so a path with one cannot be written.
    let path: Vec<&str> = steps.iter().map(PathStep::name).collect::<Option<_>>().with_context(unwritable)?;
    let is_inserted = payload.insert(&path, cell);
    ensure!(is_inserted, unwritable());
    Ok(())
}

/// The cell to write for a value; `None` if a payload cannot represent the value.
fn cell_of<'a>(place: &FieldColumn<'_>, value: &'a DecodedField<'_>) -> Option<TableCell<'a>> {
    Some(match value {
        DecodedField::Missing | DecodedField::Null => TableCell::Null,
        DecodedField::Bool(truth) => TableCell::Bool(*truth),
        DecodedField::Int(int) => TableCell::Int(*int),
        DecodedField::Float(_) | DecodedField::Number(_) | DecodedField::Decimal { .. } => {
            TableCell::Number(value.text()?)
        }
        // Numeric text becomes a JSON number if the field is used as one. `notation` is `None` for a field that is
        // nested in its cell, or has an encoding or a pattern. The text of such a field must stay as written.
        DecodedField::Text(text)
            if place.usage == FieldUse::Number
                && place.notation(/* is_event_time */ false).is_some()
                && is_number(text) =>
        {
            TableCell::Number(Cow::Borrowed(text))
        }
        DecodedField::Text(_) | DecodedField::Time { .. } => TableCell::Text(value.text()?),
        DecodedField::Composite(json) => TableCell::Nested(Cow::Borrowed(json)),
        DecodedField::Bytes(bytes) if place.field.rules.encoding == Some(FieldEncoding::Base64) => {
            TableCell::Text(BASE64_STANDARD.encode(bytes).into())
        }
        DecodedField::Bytes(_) | DecodedField::Invalid(_) => return None,
    })
}

fn csv_row(format: &CsvFormat, cells: &[(&str, TableCell<'_>)]) -> anyhow::Result<String> {
    let written = |column: &String| {
        let found = cells.iter().find(|(name, cell)| name == column && *cell != TableCell::Null);
        let Some(text) = found.map(|(_, cell)| cell.clone().into_text()) else { return Ok(String::new()) };
        let breaks_row = text.contains(&format.delimiter) || text.contains(['\r', '\n']);
        // An empty text is quoted to tell it from a null.
        if format.has_quotes && (breaks_row || text.is_empty() || text.contains('"')) {
            return Ok(format!("\"{}\"", text.replace('"', "\"\"")));
        }
        ensure!(!breaks_row, "column `{column}` has the delimiter or a line break, and the source has `quote: none`");
        Ok(text.into_owned())
    };
    Ok(format.columns.iter().map(written).collect::<anyhow::Result<Vec<_>>>()?.join(&format.delimiter))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_share_their_objects_and_no_value_replaces_another() {
        let mut payload = PayloadObject::default();
        let entries: [(&[&str], i64); 6] = [
            (&["a", "b"], 1),
            (&["a", "c"], 2),
            (&["a", "b"], 1),
            (&["a", "b"], 3),
            (&["a"], 4),
            (&["a", "b", "d"], 5),
        ];
        let inserted = entries.map(|(path, value)| payload.insert(path, TableCell::Int(value)));
        assert_eq!(inserted, [true, true, true, false, false, false]);
        assert_eq!(json_object(payload.into_cells()), r#"{"a":{"b":1,"c":2}}"#);
    }

    #[test]
    fn csv_tells_null_from_an_empty_text() {
        let columns = ["a", "b", "c"].map(str::to_owned).into();
        let format = CsvFormat { columns, delimiter: ";".to_owned(), has_quotes: true };
        let cells = [("c", TableCell::Text("x;\"y".into())), ("a", TableCell::Text("".into()))];
        assert_eq!(csv_row(&format, &cells).unwrap(), r#""";;"x;""y""#);
        assert!(csv_row(&CsvFormat { has_quotes: false, ..format }, &cells).is_err());
    }
}
