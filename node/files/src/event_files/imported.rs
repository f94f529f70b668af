//! The files of an import (past events that a user has uploaded): their format, and how their rows become records. A
//! *table* here is the column layout of an uploaded CSV or Parquet file.
//!
//! A file is zstd. It holds one frame for each row: the event time (i64), a length (u32), both little-endian, and an
//! [`ImportedRow`] in bincode. A row of a table has all its cells, so that later definitions can use other columns.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Write};
use std::ops::Range;
use std::path::PathBuf;

use anyhow::{Context, bail};
use featuregrid_actors::decode::DecodedField;
use featuregrid_protocol::codec;
use featuregrid_protocol::ids::{Offset, PartitionId, SourceId};
use featuregrid_protocol::import::ImportTable;
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::table_log::TableRecord;
use featuregrid_protocol::time::Timestamp;
use serde::{Deserialize, Serialize};

use super::columns::FieldColumn;
use super::image_columns::ImageColumns;
use super::log_record::{FileRecord, HeaderList};
use super::visitor::{RecordVisitor, RowOfBlock};
use crate::input::RowLocation;
use crate::input::cell::TableCell;

/// The name of an encoded row in error messages.
const ROW: &str = "row of an import";

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum ImportedRow<'a> {
    Record {
        payload: Option<&'a [u8]>,
        is_json: bool,
        key: Option<&'a [u8]>,
        headers: HeaderList,
        log_timestamp: Option<Timestamp>,
    },
    Cells {
        /// The index of the row's column layout in the import's `tables`.
        table: usize,
        #[serde(borrow)]
        cells: Vec<TableCell<'a>>,
    },
    /// An encoded row of another variant, with the time at which it first arrived. Needs format level 5.
    Arrived { arrival: Timestamp, row: &'a [u8] },
}

impl<'a> ImportedRow<'a> {
    pub(crate) fn of(record: &'a FileRecord<'_>) -> Self {
        Self::Record {
            payload: record.payload.as_deref(),
            is_json: record.is_json,
            key: record.key.as_deref(),
            headers: record.headers.clone(),
            log_timestamp: record.log_timestamp,
        }
    }

    /// Encodes `new` in place of a stored row, and keeps that row's payload format and times.
    fn replace(encoded: &'a [u8], new: &'a TableRecord) -> anyhow::Result<Vec<u8>> {
        let (row, arrival) = Self::decode(encoded)?;
        let (is_json, log_timestamp) = match row {
            Self::Record { is_json, log_timestamp, .. } => (is_json, log_timestamp),
            Self::Cells { .. } | Self::Arrived { .. } => (false, None),
        };
        let [payload, key] = [&new.payload, &new.key].map(Option::as_deref);
        Self::Record { payload, is_json, key, headers: new.headers.clone(), log_timestamp }.encode(arrival)
    }

    pub(crate) fn encode(&self, arrival: Option<Timestamp>) -> anyhow::Result<Vec<u8>> {
        let row = codec::encode_body(self, ROW)?;
        let Some(arrival) = arrival else { return Ok(row) };
        Ok(codec::encode_body(&ImportedRow::Arrived { arrival, row: &row }, ROW)?)
    }

    /// The reverse of [`Self::encode`].
    fn decode(encoded: &'a [u8]) -> anyhow::Result<(Self, Option<Timestamp>)> {
        Ok(match codec::decode_body(encoded, ROW)? {
            Self::Arrived { arrival, row } => (codec::decode_body(row, ROW)?, Some(arrival)),
            row => (row, None),
        })
    }
}

pub(crate) fn write_frame(out: &mut impl Write, time: Timestamp, row: &[u8]) -> io::Result<()> {
    out.write_all(&time.0.to_le_bytes())?;
    out.write_all(&(row.len() as u32).to_le_bytes())?;
    out.write_all(row)
}

/// Interprets encoded rows under one plan.
pub struct ImportReader<'p> {
    source: SourceId,
    tables: Vec<TablePlaces<'p>>,
}

/// Where the fields of a source are among the columns of one table.
struct TablePlaces<'p> {
    /// The number of leading typed columns. Further columns are untyped text.
    typed: usize,
    /// The column of each field, or the name of the missing column.
    slots: Vec<Result<FieldColumn<'p>, String>>,
    /// The columns of the key fields of earlier definitions, which erasures need.
    former: Vec<Option<FieldColumn<'p>>>,
    images: ImageColumns,
}

impl<'p> ImportReader<'p> {
    pub fn new(plan: &'p Plan, source: SourceId, tables: &[ImportTable]) -> Self {
        // A derived source reads the records of its parent, so the parent declares the fields.
        let declared = &plan.sources[plan.sources.root_source(source)];
        let places = |table: &ImportTable| TablePlaces {
            typed: table.typed,
            slots: FieldColumn::each(plan, source, declared, &table.columns),
            former: FieldColumn::former(plan, source, declared, &table.columns),
            images: ImageColumns::find(declared, &table.columns),
        };
        Self { source, tables: tables.iter().map(places).collect() }
    }

    /// The columns that a table lacks. Their fields are null.
    pub fn missing_columns(&self) -> impl Iterator<Item = &String> {
        self.tables.iter().flat_map(|table| &table.slots).filter_map(|place| place.as_ref().err())
    }

    /// Encodes a row of a table again, with null in place of its before image.
    fn without_image(&self, encoded: &[u8]) -> anyhow::Result<Vec<u8>> {
        let (mut row, arrival) = ImportedRow::decode(encoded)?;
        if let ImportedRow::Cells { table, cells } = &mut row {
            self.tables.get(*table).context("its table is not in the index")?.images.blank(cells);
        }
        row.encode(arrival)
    }

    /// Decodes row number `offset` of the import and passes it to `visitor`. The row counts as known from `time` on,
    /// unless it has a later arrival.
    pub fn read(
        &self,
        encoded: &[u8],
        offset: Offset,
        time: Timestamp,
        location: RowOfBlock<'_>,
        visitor: &mut impl RecordVisitor,
    ) -> anyhow::Result<()> {
        let (row, arrival) = ImportedRow::decode(encoded)?;
        let metadata = FileRecord {
            partition: PartitionId::import(self.source).number(),
            offset: Some(offset),
            applied_at: Some(time),
            arrival,
            // Imported rows bypass the lateness check.
            admit: true,
            ..FileRecord::default()
        };

        match row {
            ImportedRow::Arrived { .. } => bail!("the row is damaged, because it has two arrivals"),
            ImportedRow::Record { payload, is_json, key, headers, log_timestamp } => {
                let [payload, key] = [payload, key].map(|bytes| bytes.map(Into::into));
                visitor.record(
                    self.source,
                    &FileRecord { payload, is_json, key, headers, log_timestamp, ..metadata },
                    location,
                )
            }
            ImportedRow::Cells { table, cells } => {
                let TablePlaces { typed, slots, former, .. } =
                    self.tables.get(table).context("its table is not in the index")?;
                let field = |place: &FieldColumn<'_>| {
                    let is_untyped = place.column >= *typed;
                    Some(place.read_cell(cells.get(place.column)?.clone(), is_untyped))
                };
                // The visitor gets one list: the current fields, followed by the key fields of earlier definitions.
                let current_places = slots.iter().map(|place| place.as_ref().ok());
                let former_places = former.iter().map(Option::as_ref);
                let fields = current_places
                    .chain(former_places)
                    .map(|place| place.and_then(field).unwrap_or(DecodedField::Missing));
                visitor.event(self.source, &metadata, &fields.collect::<Vec<_>>(), location)
            }
        }
    }
}

/// One file of an import.
pub struct ImportBlock<'p> {
    reader: ImportReader<'p>,
    path: PathBuf,
    first_row: Offset,
    frames: Vec<u8>,
    /// The time of each row, and its place in `frames`.
    rows: Vec<(Timestamp, Range<usize>)>,
}

impl<'p> ImportBlock<'p> {
    pub fn new(reader: ImportReader<'p>, path: PathBuf, first_row: Offset, file: &[u8]) -> anyhow::Result<Self> {
        let damaged = || format!("{} is damaged", path.display());
        let frames = zstd::decode_all(file).with_context(damaged)?;

        let mut rows = Vec::new();
        let mut rest = &frames[..];
        while !rest.is_empty() {
            let (time, after_time) = rest.split_first_chunk().with_context(damaged)?;
            let (length_bytes, after_length) = after_time.split_first_chunk().with_context(damaged)?;
            let length = u32::from_le_bytes(*length_bytes) as usize;
            let start = frames.len() - after_length.len();
            rest = after_length.get(length..).with_context(damaged)?;
            rows.push((Timestamp(i64::from_le_bytes(*time)), start..start + length));
        }
        Ok(Self { reader, path, first_row, frames, rows })
    }

    /// Retains only the rows at these indexes, and renumbers them: row `rows.start` gets the number `first_row`.
    pub fn slice(mut self, rows: Range<usize>) -> Self {
        self.rows.truncate(rows.end);
        self.rows.drain(..rows.start.min(self.rows.len()));
        self
    }

    pub fn row_count(&self) -> usize {
        self.rows.len()
    }

    /// The cells of a row; empty unless the row came from a tabular file.
    #[must_use]
    pub fn cells(&self, row: usize) -> Vec<TableCell<'_>> {
        match ImportedRow::decode(&self.frames[self.rows[row].1.clone()]) {
            Ok((ImportedRow::Cells { cells, .. }, _)) => cells,
            _ => Vec::new(),
        }
    }

    /// Whether a table of the import has columns with the old rows of changes.
    #[must_use]
    pub fn has_image_columns(&self) -> bool {
        self.reader.tables.iter().any(|table| !table.images.is_empty())
    }

    /// Encodes the file again with some rows replaced, and without the before images of the `blanked` rows. All rows
    /// keep their times.
    pub fn encode_with(
        &self,
        replacements: &BTreeMap<Offset, TableRecord>,
        blanked: &BTreeSet<Offset>,
    ) -> anyhow::Result<Vec<u8>> {
        let mut frames = Vec::with_capacity(self.frames.len());
        for (number, (time, byte_range)) in (self.first_row..).zip(&self.rows) {
            let stored = &self.frames[byte_range.clone()];
            match replacements.get(&number) {
                Some(record) => write_frame(&mut frames, *time, &ImportedRow::replace(stored, record)?)?,
                None if blanked.contains(&number) => {
                    write_frame(&mut frames, *time, &self.reader.without_image(stored)?)?;
                }
                None => write_frame(&mut frames, *time, stored)?,
            }
        }
        Ok(zstd::bulk::compress(&frames, zstd::DEFAULT_COMPRESSION_LEVEL)?)
    }

    /// The time of each row.
    pub fn times(&self) -> impl Iterator<Item = Timestamp> {
        self.rows.iter().map(|(time, _)| *time)
    }

    pub fn read(&self, rows: Range<usize>, visitor: &mut impl RecordVisitor) -> anyhow::Result<()> {
        for index in rows {
            let (time, byte_range) = self.rows[index].clone();
            let at = &RowLocation::Row(&self.path, index);
            self.reader
                .read(&self.frames[byte_range], self.first_row + index as u64, time, RowOfBlock { index, at }, visitor)
                .with_context(|| at.to_string())?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_have_their_stored_bytes() {
        let cells = vec![
            TableCell::Null,
            TableCell::Bool(true),
            TableCell::Int(-1),
            TableCell::Float(2.0),
            TableCell::Number("1".into()),
            TableCell::Text("a".into()),
            TableCell::Bytes(b"b"),
            TableCell::Time(Timestamp(1)),
            TableCell::Date(Timestamp(0)),
            TableCell::Nested("[]".into()),
        ];
        let record = FileRecord { payload: Some(b"{}"[..].into()), is_json: true, ..FileRecord::default() };
        for (row, stored) in [
            (ImportedRow::of(&record), &b"\0\x01\x02{}\x01\0\0\0"[..]),
            (
                ImportedRow::Cells { table: 3, cells },
                b"\x01\x03\n\0\x01\x01\x02\x01\x03\0\0\0\0\0\0\0@\x04\x011\x05\x01a\x06\x01b\x07\x02\x08\0\t\x02[]",
            ),
        ] {
            assert_eq!(row.encode(None).unwrap(), stored);
            let read: ImportedRow<'_> = codec::decode_body(stored, ROW).unwrap();
            assert_eq!(read, row);

            let arrived = row.encode(Some(Timestamp(1))).unwrap();
            assert_eq!(arrived, [&[2, 2, stored.len() as u8][..], stored].concat());
            assert_eq!(ImportedRow::decode(&arrived).unwrap(), (row, Some(Timestamp(1))));
        }
    }

    #[test]
    fn file_that_ends_inside_a_frame_is_damaged() {
        // Twelve zeros are a frame without a payload.
        for length in 12..=24 {
            let reader = ImportReader { source: SourceId(0), tables: Vec::new() };
            let file = zstd::encode_all(&[0; 24][..length], 1).unwrap();
            assert_eq!(ImportBlock::new(reader, PathBuf::new(), 0, &file).is_ok(), length % 12 == 0);
        }
    }
}
