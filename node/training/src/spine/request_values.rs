//! Converts the cells of a spine to the request values of a read, by the rules of a served read.

use anyhow::Context;
use featuregrid_files::input::cell::TableCell;
use featuregrid_protocol::plan::{FieldKind, Plan, RequestValue};
use featuregrid_protocol::request::{self, RawRequestValue, TypedRequestColumns, TypedRequestValue};
use featuregrid_protocol::time::{Timestamp, civil};

use super::{Spine, SpineCells, cells};

/// The request values of a read that declares neither texts nor lists. Each depends only on its own cell, so the
/// columns are looked up once for all rows.
pub(crate) struct SmallValues<'a> {
    plan: &'a Plan,
    spine: &'a Spine,
    read: usize,
    columns: Vec<SmallColumn<'a>>,
}

struct SmallColumn<'a> {
    /// `None` if the spine has no such column.
    cells: Option<&'a SpineCells>,
    kind: FieldKind,
    /// Set if the column has times without a zone.
    zone: Option<&'a str>,
}

impl Spine {
    /// The request values of a row for a read index, from the columns with the declared names.
    pub(crate) fn request_values(&self, plan: &Plan, read: usize, row: usize) -> anyhow::Result<TypedRequestColumns> {
        let value_of = |name: &str| {
            let cell = self.request_cell(read, self.column(name)?, row);
            let view = plan.reads().readable(read);
            let is_time = |declared: &RequestValue| declared.name == name && declared.kind == FieldKind::Timestamp;
            // Unlike the cells of a table, the texts of JSON have no type that could mark them as local times.
            if let (TableCell::Text(text), Some(zone)) = (&cell, self.zone.as_deref())
                && view.request().iter().any(is_time)
                && Timestamp::parse(text).is_err()
                && let Some(time) = civil::parse(text, zone)
            {
                return Some(RawRequestValue::Timestamp(time));
            }
            Some(request::of_key(plan, view, name, cell.into()))
        };
        let as_written = request::of_row(plan, read, value_of).with_context(|| self.location(row))?;
        let Some(zone) = self.zone.as_deref() else { return Ok(as_written) };
        if self.local_times.is_empty() {
            return Ok(as_written);
        }

        let values = plan.reads().readable(read).request().iter().enumerate().map(|(at, declared)| {
            let value = as_written.row(0).get(at).clone();
            if self.local_times.contains(declared) { cells::in_zone(value, zone) } else { value }
        });
        Ok(TypedRequestColumns::of_one(values.collect()))
    }

    /// Returns `None` if the read declares a text or a list.
    pub(crate) fn small_values<'a>(&'a self, plan: &'a Plan, read: usize) -> Option<SmallValues<'a>> {
        let column_of = |declared: &RequestValue| {
            let is_large = matches!(declared.kind, FieldKind::Text | FieldKind::List(_) | FieldKind::Vector(_));
            (!is_large).then(|| SmallColumn {
                cells: self.column(&declared.name).map(|at| &self.columns[at].cells),
                kind: declared.kind,
                zone: self.zone.as_deref().filter(|_| self.local_times.contains(declared)),
            })
        };
        let columns = plan.reads().readable(read).request().iter().map(column_of).collect::<Option<_>>()?;
        Some(SmallValues { plan, spine: self, read, columns })
    }
}

impl SmallValues<'_> {
    /// The number of values in each row.
    pub(crate) fn count(&self) -> usize {
        self.columns.len()
    }

    /// Appends the same values that [`Spine::request_values`] returns.
    pub(crate) fn append(&self, row: usize, values: &mut Vec<TypedRequestValue>) -> anyhow::Result<()> {
        for (at, column) in self.columns.iter().enumerate() {
            let value = match column.convert(row) {
                Some(value) => value,
                // The general conversion handles the rare cases, and describes what is wrong.
                None => self.spine.request_values(self.plan, self.read, row)?.row(0).get(at).clone(),
            };
            values.push(value);
        }
        Ok(())
    }
}

impl SmallColumn<'_> {
    /// Returns `None` if the cell is invalid.
    fn convert(&self, row: usize) -> Option<TypedRequestValue> {
        let Some(column) = self.cells else { return Some(TypedRequestValue::Null) };
        let value = TypedRequestValue::read(&column.cell(row).into(), self.kind)?;
        Some(match self.zone {
            Some(zone) => cells::in_zone(value, zone),
            None => value,
        })
    }
}
