//! Reads events from CSV and Parquet: log records with a payload, or events with a column for each field.

use std::cell::OnceCell;
use std::iter::repeat_n;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use anyhow::{Context, bail};
use arrow_array::{ArrayRef, NullArray, StringArray};
use featuregrid_actors::decode::DecodedField;
use featuregrid_protocol::import::ImportTable;
use parquet::file::reader::ChunkReader;

use super::EventFile;
use super::block::BlockRows;
use super::column_warnings::CellWarnings;
use super::feed::EventFeed;
use super::log_record::FileRecord;
use super::row_payload;
use super::tabular_layout::TableLayout;
use super::visitor::{RecordVisitor, RowOfBlock};
use crate::input::cell::TableCell;
use crate::input::column::TableColumn;
use crate::input::{CsvTable, LocalTimes, ParquetTable, RowLocation, TableBatch};

pub(super) fn read_csv<'p>(
    file: EventFile<'p>,
    mut table: CsvTable,
    feed: &mut EventFeed<'_, 'p>,
) -> anyhow::Result<()> {
    let layout = TableLayout::new(file, table.names.clone(), Vec::new(), feed)?;
    let selected = (0..table.names.len()).collect();
    // Converts local notations of numbers and dates, such as a decimal comma, while the rows are read.
    table.rewrite(layout.notations(), feed.notation);
    table.rewrite_lists(layout.list_shapes(), feed.notation);

    let reader = Arc::new(TableReader { layout, selected, location: |path, line| RowLocation::Line(path, line) });
    reader.send(&mut table, feed)?;
    if let Some(text) = table.warning() {
        feed.warn(reader.layout.file.path(), text)?;
    }
    Ok(())
}

pub(super) fn read_parquet<'p>(
    file: EventFile<'p>,
    table: ParquetTable<impl ChunkReader + 'static>,
    feed: &mut EventFeed<'_, 'p>,
) -> anyhow::Result<()> {
    let schema = table.schema();
    let (names, types) = schema.fields().iter().map(|field| (field.name().clone(), field.data_type().clone())).unzip();
    let layout = TableLayout::new(file, names, types, feed)?;
    let path = layout.file.path();
    let local_times =
        LocalTimes::find(&table, &layout.read_places(), feed.notation).with_context(|| path.display().to_string())?;
    for warning in &local_times.warnings {
        feed.warn(path, warning.clone())?;
    }

    let watched = CellWarnings::new(&layout);
    let is_needed = |column: &usize| layout.reads_all_columns || layout.uses(*column) || watched.watches(*column);
    let selected = (0..schema.fields().len()).filter(is_needed).collect();
    let reader = Arc::new(TableReader { layout, selected, location: |path, row| RowLocation::Row(path, row) });
    let batches = table.batches(reader.layout.file.path(), reader.selected.clone())?;
    reader.send(batches.map(|batch| local_times.convert(batch?, &reader.selected)), feed)
}

/// What the blocks of one file share.
struct TableReader<'p> {
    layout: TableLayout<'p>,
    /// The index of each column of a batch among those of the file.
    selected: Vec<usize>,
    /// Describes a row's position for errors: a line in CSV, or a row number in Parquet.
    location: fn(&Path, usize) -> RowLocation<'_>,
}

impl<'p> TableReader<'p> {
    fn send(
        self: &Arc<Self>,
        batches: impl Iterator<Item = anyhow::Result<TableBatch>>,
        feed: &mut EventFeed<'_, 'p>,
    ) -> anyhow::Result<()> {
        let mut cell_warnings = CellWarnings::new(&self.layout);
        for batch in batches {
            let batch = batch?;
            for warning in cell_warnings.note_batch(&batch, &self.selected) {
                feed.warn(self.layout.file.path(), warning)?;
            }
            let block = TableBlock { reader: Arc::clone(self), batch, columns: OnceCell::new() };
            feed.records(BlockRows::Table(block), self.layout.order)?;
        }
        Ok(())
    }
}

pub struct TableBlock<'p> {
    reader: Arc<TableReader<'p>>,
    batch: TableBatch,
    /// One column for each name in the layout. Built by the first thread that reads rows.
    columns: OnceCell<Vec<TableColumn>>,
}

impl TableBlock<'_> {
    pub(super) fn len(&self) -> usize {
        self.batch.numbers.len()
    }

    /// The column names, and how many leading columns have a type, as an import stores them.
    pub fn header(&self) -> ImportTable {
        ImportTable { columns: self.reader.layout.names.clone(), typed: self.reader.layout.types.len() }
    }

    pub fn cells(&self, row: usize) -> Vec<TableCell<'_>> {
        self.columns.get_or_init(|| self.all_columns()).iter().map(|column| column.cell(row)).collect()
    }

    /// Converts a row to a record payload. `fields` are the values that a visitor has received for the row.
    pub(crate) fn payload(&self, row: usize, fields: &[DecodedField<'_>]) -> anyhow::Result<String> {
        row_payload::write(&self.reader.layout, self.cells(row), fields)
    }

    /// The file's columns, with nulls for those that were not read, followed by the constants from folder names.
    fn all_columns(&self) -> Vec<TableColumn> {
        let TableLayout { names, constants, .. } = &self.reader.layout;
        let mut arrays = vec![Arc::new(NullArray::new(self.len())) as ArrayRef; names.len() - constants.len()];
        for (column, array) in self.reader.selected.iter().zip(&self.batch.columns) {
            arrays[*column] = Arc::clone(array);
        }
        for value in constants {
            arrays.push(Arc::new(repeat_n(value.as_deref(), self.len()).collect::<StringArray>()));
        }
        arrays.into_iter().map(TableColumn::new).collect()
    }

    /// Passes rows to `visitor`, in a form that depends on the file:
    ///
    /// - A file with a payload column yields records, which the visitor must decode.
    /// - A source may *explode* a list into one event per item. A file with that list as a column yields records
    ///   too, whose JSON payloads are built from the columns.
    /// - Any other file yields events, whose fields are read directly from their columns.
    pub(super) fn read(&self, rows: Range<usize>, visitor: &mut impl RecordVisitor) -> anyhow::Result<()> {
        // `places` has the column of each field, and is empty if the rows have payloads. `log` has the columns with
        // parts of a log record, such as the offset. Columns from `types.len()` on are untyped text.
        let TableLayout { file, types, fields: places, log, list, row_number, .. } = &self.reader.layout;
        let columns = self.columns.get_or_init(|| self.all_columns());
        let mut fields = Vec::with_capacity(places.len());
        // For an import, a built payload also includes the columns that no field needs.
        let extra_names = if self.reader.layout.reads_all_columns { &self.reader.layout.names[..] } else { &[] };

        for index in rows {
            let at = &(self.reader.location)(file.path(), self.batch.numbers[index]);
            let row = RowOfBlock { index, at };
            let mut record = FileRecord::default();
            for (part, column) in log {
                record.set_from(*part, &columns[*column], index).with_context(|| at.to_string())?;
            }

            if let Some(column) = self.reader.layout.arrival {
                let name = &self.reader.layout.names[column];
                record.set_arrival(name, columns[column].cell(index)).with_context(|| at.to_string())?;
            }

            // A file of the event history has one row for each event of an exploded record, numbered in the column
            // `row_number`. Row 0 has the payload with all these events, so the other rows are skipped.
            let is_further_row = |column: usize| matches!(columns[column].cell(index), TableCell::Int(1..));
            if record.payload.is_none() && row_number.is_some_and(is_further_row) {
                continue;
            }

            // A row with a list column to explode is turned into a JSON payload, which the decoder explodes.
            if let Some(list) = list {
                let payload = list.payload(places, extra_names, columns, types.len(), index);
                record.payload = Some(payload.with_context(|| at.to_string())?.into_bytes().into());
                record.is_json = true;
            }
            let yields_record = places.is_empty() || list.is_some();
            if yields_record {
                visitor.record(file.id, &record, row).with_context(|| at.to_string())?;
                continue;
            }

            if names_other_source(&record, file) {
                bail!(
                    "{at}: the row belongs to a different source than its file; write one file for each, as SOURCE=FILE"
                );
            }

            fields.clear();
            let is_untyped = |column: usize| column >= types.len();
            for place in places {
                place
                    .read(&columns[place.column], index, is_untyped(place.column), &mut fields)
                    .with_context(|| at.to_string())?;
            }
            // Erasures also need the key fields of earlier definitions.
            for former in &self.reader.layout.former {
                match former {
                    Some(place) => place
                        .read(&columns[place.column], index, is_untyped(place.column), &mut fields)
                        .with_context(|| at.to_string())?,
                    None => fields.push(DecodedField::Missing),
                }
            }
            visitor.event(file.id, &record, &fields, row).with_context(|| at.to_string())?;
        }
        Ok(())
    }
}

fn names_other_source(record: &FileRecord<'_>, file: &EventFile<'_>) -> bool {
    record.source.as_ref().and_then(|name| file.plan.sources.id_of(name)).is_some_and(|named| named != file.id)
}
