//! Converts the *local times* of a Parquet file, which are its timestamps without a zone and its dates, to instants.
//!
//! As in CSV, their zone is that of the field that reads them, or else that of `--zone`. Without either they are UTC.
//! The batches are converted when the file is read, so an import stores instants.

use std::sync::Arc;

use anyhow::bail;
use arrow_array::cast::AsArray as _;
use arrow_array::{Array, ArrayRef, ListArray, MapArray, StringArray, StructArray, TimestampMicrosecondArray};
use arrow_schema::{ArrowError, DataType, FieldRef, Fields};
use featuregrid_protocol::plan::{FieldPlan, PathStep};
use featuregrid_protocol::time::civil;
use parquet::file::reader::ChunkReader;

use super::cell::TableCell;
use super::{ParquetTable, TableBatch, TableNotation, ZoneScope, names};

pub(super) const UTC: &str = "UTC";

/// A place in a Parquet file, and how it is read.
#[derive(Clone, Copy, Debug)]
pub struct ReadPlace<'a> {
    pub column: usize,
    /// The path inside the cell.
    pub path: &'a [PathStep],
    pub usage: TimeUse<'a>,
}

#[derive(Clone, Copy, Debug)]
pub enum TimeUse<'a> {
    /// A field reads the place as a time.
    Field(&'a FieldPlan),
    /// The place has the arrival or the log timestamp of a record.
    Record,
    /// A field reads the place in another way, for example as a key.
    Other,
}

/// The conversions for the batches of one file.
#[derive(Debug, Default)]
pub struct LocalTimes {
    conversions: Vec<PlaceConversion>,
    /// A warning for each column that stays in UTC although the user may expect another zone.
    pub warnings: Vec<String>,
}

#[derive(Debug, PartialEq)]
struct PlaceConversion {
    column: usize,
    path: Vec<PathStep>,
    target: TimeTarget,
}

#[derive(Debug, PartialEq)]
enum TimeTarget {
    /// Instants, from local times in this zone.
    Instants(String),
    /// The texts of dates. Each field then interprets them by its own rules, as in CSV.
    DateTexts,
}

impl LocalTimes {
    /// Decides the zone of each place. The places of fields must precede those of [`TimeUse::Record`].
    ///
    /// # Errors
    /// Two fields declare different zones for one place.
    pub fn find(
        table: &ParquetTable<impl ChunkReader + 'static>,
        places: &[ReadPlace<'_>],
        notation: &TableNotation,
    ) -> anyhow::Result<Self> {
        let schema = table.schema();
        let flag = notation.zone.as_deref().filter(|zone| *zone != UTC);
        let is_flag_for_file = notation.zone_scope == ZoneScope::AllFiles || table.is_frame();

        let mut found = Self::default();
        for place in places.iter().filter(|place| !matches!(place.usage, TimeUse::Other)) {
            // Further columns come from the names of folders.
            let Some(column) = schema.fields().get(place.column) else { continue };
            let name = column.name();
            let sharing = || places.iter().filter(|other| (other.column, other.path) == (place.column, place.path));

            let leaf = leaf_type(column.data_type(), place.path);
            if !leaf.is_some_and(is_local) {
                let has_own_zone = matches!(place.usage, TimeUse::Field(field) if field.rules.zone.is_some());
                if let Some(zone) = flag
                    && !has_own_zone
                    && table.has_int96(place.column)
                {
                    found.warn(format!(
                        "column `{name}` has INT96 timestamps, which are read as UTC, and not in {zone}"
                    ));
                }
                continue;
            }

            let zone = match (declared_zone(name, sharing())?, place.usage, flag) {
                (Some(declared), ..) => declared,
                (None, _, Some(zone)) if is_flag_for_file => zone,
                (None, TimeUse::Record, Some(zone)) if found.converts_from(zone) => zone,
                (None, TimeUse::Field(field), Some(zone)) => {
                    found.warn(format!(
                        "column `{name}` has times without a zone, which are read as UTC, because `--zone` may be meant only for other input; write `zone: {zone}` or `zone: UTC` in the field `{}`",
                        field.name
                    ));
                    UTC
                }
                (None, TimeUse::Record, _) if flag.is_some() || (notation.zone.is_none() && found.converts_any()) => {
                    found.warn(format!(
                        "column `{name}` has times without a zone, which are read as UTC; export them with their zone"
                    ));
                    UTC
                }
                _ => UTC,
            };
            if zone != UTC {
                // A date that is also a key or a text must keep its spelling.
                let is_shared_date =
                    leaf == Some(&DataType::Date32) && sharing().any(|other| matches!(other.usage, TimeUse::Other));
                let target = if is_shared_date { TimeTarget::DateTexts } else { TimeTarget::Instants(zone.to_owned()) };
                found.add(PlaceConversion { column: place.column, path: place.path.to_vec(), target });
            }
        }
        Ok(found)
    }

    fn add(&mut self, conversion: PlaceConversion) {
        if !self.conversions.contains(&conversion) {
            self.conversions.push(conversion);
        }
    }

    fn warn(&mut self, warning: String) {
        if !self.warnings.contains(&warning) {
            self.warnings.push(warning);
        }
    }

    fn converts_any(&self) -> bool {
        !self.conversions.is_empty()
    }

    fn converts_from(&self, zone: &str) -> bool {
        self.conversions.iter().any(|known| matches!(&known.target, TimeTarget::Instants(from) if from == zone))
    }

    /// Converts a batch. `selected` has the index of each of its columns among those of the file.
    pub fn convert(&self, mut batch: TableBatch, selected: &[usize]) -> anyhow::Result<TableBatch> {
        for PlaceConversion { column, path, target } in &self.conversions {
            if let Some(at) = selected.iter().position(|index| index == column) {
                batch.columns[at] = converted(&batch.columns[at], path, target)?;
            }
        }
        Ok(batch)
    }
}

/// The zone that the fields of one place declare. With `local: true`, the decoder applies the zone, so the file must be
/// read as UTC.
fn declared_zone<'a, 'p: 'a>(
    column: &str,
    places: impl Iterator<Item = &'a ReadPlace<'p>>,
) -> anyhow::Result<Option<&'p str>> {
    let mut declared: Option<(&FieldPlan, &str)> = None;
    for place in places {
        let TimeUse::Field(field) = place.usage else { continue };
        let Some(zone) = &field.rules.zone else { continue };
        let zone = if field.rules.is_local { UTC } else { zone.name() };
        if let Some((other, other_zone)) = declared
            && other_zone != zone
        {
            bail!(
                "column `{column}` has times without a zone, for which the fields `{}` and `{}` differ in `zone` or `local`; export the column with its zone, or as text",
                other.name,
                field.name
            );
        }
        declared = Some((field, zone));
    }
    Ok(declared.map(|(_, zone)| zone))
}

fn is_local(kind: &DataType) -> bool {
    matches!(kind, DataType::Timestamp(_, None) | DataType::Date32)
}

/// The type of the values at `path`. All items of a list, and all values of a map, have the same type.
fn leaf_type<'k>(kind: &'k DataType, path: &[PathStep]) -> Option<&'k DataType> {
    match kind {
        DataType::Struct(members) => leaf_type(members[member_at(members, path)?].data_type(), &path[1..]),
        DataType::List(item) => leaf_type(item.data_type(), inside_item(path)),
        DataType::Map(entry, _) => {
            let DataType::Struct(key_and_value) = entry.data_type() else { return None };
            leaf_type(key_and_value.last()?.data_type(), path.get(1..)?)
        }
        leaf => Some(leaf),
    }
}

/// The index of the member that the first step of `path` names.
fn member_at(members: &Fields, path: &[PathStep]) -> Option<usize> {
    names::find(members.iter().map(|member| member.name()), path.first()?.name()?)
}

/// The rest of a path inside the items of a list. The path of an exploded list has no index.
fn inside_item(path: &[PathStep]) -> &[PathStep] {
    if let [PathStep::Index(_), rest @ ..] = path { rest } else { path }
}

/// A copy of `array` whose local times at `path` are converted. The steps are those of [`leaf_type`].
fn converted(array: &ArrayRef, path: &[PathStep], target: &TimeTarget) -> Result<ArrayRef, ArrowError> {
    match array.data_type() {
        DataType::Struct(members) => match member_at(members, path) {
            Some(at) => Ok(Arc::new(with_converted_member(array.as_struct().clone(), at, &path[1..], target)?)),
            None => Ok(Arc::clone(array)),
        },
        DataType::List(_) => {
            let (item, offsets, items, nulls) = array.as_list::<i32>().clone().into_parts();
            let items = converted(&items, inside_item(path), target)?;
            Ok(Arc::new(ListArray::try_new(retyped(&item, items.data_type()), offsets, items, nulls)?))
        }
        DataType::Map(..) => {
            let (entry, offsets, entries, nulls, is_sorted) = array.as_map().clone().into_parts();
            let entries = with_converted_member(entries, 1, path.get(1..).unwrap_or_default(), target)?;
            Ok(Arc::new(MapArray::try_new(retyped(&entry, entries.data_type()), offsets, entries, nulls, is_sorted)?))
        }
        kind if is_local(kind) => Ok(converted_leaf(array.as_ref(), target)),
        _ => Ok(Arc::clone(array)),
    }
}

fn with_converted_member(
    array: StructArray,
    at: usize,
    path: &[PathStep],
    target: &TimeTarget,
) -> Result<StructArray, ArrowError> {
    let (members, mut columns, nulls) = array.into_parts();
    columns[at] = converted(&columns[at], path, target)?;
    let members: Fields =
        members.iter().zip(&columns).map(|(member, cells)| retyped(member, cells.data_type())).collect();
    StructArray::try_new(members, columns, nulls)
}

fn retyped(field: &FieldRef, kind: &DataType) -> FieldRef {
    Arc::new(field.as_ref().clone().with_data_type(kind.clone()))
}

fn converted_leaf(array: &dyn Array, target: &TimeTarget) -> ArrayRef {
    let cells = (0..array.len()).map(|row| TableCell::of(array, row));
    match target {
        TimeTarget::DateTexts => {
            Arc::new(cells.map(|cell| (cell != TableCell::Null).then(|| cell.into_text())).collect::<StringArray>())
        }
        TimeTarget::Instants(zone) => {
            // A time outside of the calendar stays, and the decoder rejects it.
            let micros = cells.map(|cell| match cell {
                TableCell::Time(time) | TableCell::Date(time) => Some(civil::as_local(time, zone).unwrap_or(time).0),
                _ => None,
            });
            Arc::new(micros.collect::<TimestampMicrosecondArray>().with_timezone(UTC))
        }
    }
}
