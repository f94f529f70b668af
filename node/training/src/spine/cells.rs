//! The columns of a spine, the input table of a training set. Cells are stored in their input representation, so that
//! the output has the same values and types.

use std::borrow::Cow;

use anyhow::{Context, bail};
use arrow_array::ArrayRef;
use arrow_schema::{DataType, FieldRef};
use featuregrid_files::input::cell::{TableCell, is_number, without_trailing_zeros};
use featuregrid_protocol::request::TypedRequestValue;
use featuregrid_protocol::time::{Timestamp, civil, epoch};
use featuregrid_protocol::value::Value;
use serde_json::Value as Json;

#[derive(Clone, Debug)]
pub struct SpineColumn {
    pub name: String,
    pub cells: SpineCells,
}

#[derive(Clone, Debug)]
pub enum SpineCells {
    /// JSON texts; `None` if the row lacks the member.
    Json(Vec<Option<Box<str>>>),
    /// Batches from Parquet, each with the number of its first row.
    Arrow(FieldRef, Vec<(usize, ArrayRef)>),
}

impl SpineCells {
    pub(crate) fn cell(&self, row: usize) -> TableCell<'_> {
        match self {
            Self::Json(cells) => cells[row].as_deref().map_or(TableCell::Null, TableCell::of_json),
            Self::Arrow(_, batches) => {
                let (first, array) = &batches[batches.partition_point(|(first, _)| *first <= row) - 1];
                TableCell::of(array.as_ref(), row - first)
            }
        }
    }

    pub(crate) fn is_absent(&self, row: usize) -> bool {
        matches!(self, Self::Json(cells) if cells[row].is_none())
    }

    /// The cell as JSON; `None` where it is null.
    #[must_use]
    pub fn json(&self, row: usize) -> Option<Json> {
        match self.cell(row) {
            TableCell::Text(text) => Some(text.into()),
            other => serde_json::from_str(&other.into_json()).ok()?,
        }
    }

    /// Whether the column contains timestamps or dates without a zone: as cells, as list items, or in this struct
    /// field.
    pub(super) fn has_local_times(&self, field: &str) -> bool {
        let Self::Arrow(column, _) = self else { return false };
        let mut data_type = column.data_type();
        loop {
            data_type = match data_type {
                DataType::List(item) | DataType::LargeList(item) | DataType::FixedSizeList(item, _) => item.data_type(),
                DataType::Struct(fields) if let Some((_, member)) = fields.find(field) => member.data_type(),
                _ => return matches!(data_type, DataType::Timestamp(_, None) | DataType::Date32 | DataType::Date64),
            };
        }
    }

    /// Whether a column of valid times, with this number of rows, has one without a zone.
    pub(super) fn needs_zone(&self, rows: usize) -> bool {
        self.has_local_times("") || (0..rows).any(|row| self.timestamp(row, None).is_err())
    }

    /// A join key as text, and whether it is a number.
    pub(super) fn key(&self, row: usize) -> anyhow::Result<Option<(Cow<'_, str>, bool)>> {
        // pandas turns integers into floats if their column has a null, so convert them back.
        Ok(Some(match self.cell(row).with_whole_floats() {
            TableCell::Null => return Ok(None),
            wrong @ (TableCell::Bool(_) | TableCell::Nested(_)) => {
                bail!("{:.60} is not a key; keys must be strings or numbers", wrong.into_json())
            }
            // Parquet pads a decimal to the scale of its column, and these zeros are not part of the key.
            TableCell::Number(decimal) if matches!(self, Self::Arrow(..)) => {
                (without_trailing_zeros(&decimal).to_owned().into(), true)
            }
            number @ (TableCell::Int(_) | TableCell::Float(_) | TableCell::Number(_)) => (number.into_text(), true),
            other => (other.into_text(), false),
        }))
    }

    /// Parses a cell that is a time as text, a timestamp, a date, or a Unix time whose unit is inferred from its
    /// magnitude. `zone` applies to times without a zone; for timestamps and dates it defaults to UTC.
    pub(super) fn timestamp(&self, row: usize, zone: Option<&str>) -> anyhow::Result<Option<Timestamp>> {
        let column_has_zone = match self {
            Self::Arrow(field, _) => matches!(field.data_type(), DataType::Timestamp(_, Some(_))),
            Self::Json(_) => false,
        };
        Ok(Some(match self.cell(row).with_whole_floats() {
            TableCell::Null => return Ok(None),
            TableCell::Time(time) | TableCell::Date(time) => match zone {
                Some(zone) if !column_has_zone => {
                    civil::as_local(time, zone).with_context(|| format!("{time} is not a time"))?
                }
                _ => time,
            },
            TableCell::Text(text) if !is_number(&text) => parse_time(text.trim(), zone)?,
            other => {
                let text = other.into_text();
                epoch::by_size(&text)
                    .with_context(|| format!("{text:.60} is not a time; write RFC 3339, or seconds since 1970"))?
            }
        }))
    }
}

/// Reinterprets the times of a request value, which were read as UTC, as local times in `zone`.
pub(super) fn in_zone(mut value: TypedRequestValue, zone: &str) -> TypedRequestValue {
    let shift = |time: &mut Timestamp| *time = civil::as_local(*time, zone).unwrap_or(*time);
    match &mut value {
        TypedRequestValue::Timestamp(time) => shift(time),
        TypedRequestValue::List(list) => {
            if let Value::List(items) = &mut **list {
                for item in items.iter_mut() {
                    if let Value::Timestamp(time) = item {
                        shift(time);
                    }
                }
            }
        }
        _ => {}
    }
    value
}

/// Parses a time as text. `zone` applies if it has no offset.
pub fn parse_time(text: &str, zone: Option<&str>) -> anyhow::Result<Timestamp> {
    let with_offset = Timestamp::parse(text).or_else(|error| civil::parse_exported(text).ok_or(error));
    // Without a zone, parsing as UTC only serves to give better advice.
    with_offset.or_else(|error| match civil::parse(text, zone.unwrap_or("UTC")) {
        Some(time) if zone.is_some() => Ok(time),
        Some(_) => bail!("{error}, or name the zone of such times, for example with `--zone UTC`"),
        None => Err(error.into()),
    })
}
