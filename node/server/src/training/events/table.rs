//! Reads events from CSV and Parquet: log records with a payload, or events with a column for each field.

use std::iter::repeat_n;
use std::path::Path;
use std::sync::Arc;

use anyhow::{Context, bail};
use arrow_array::{ArrayRef, StringArray};
use arrow_schema::DataType;
use featuregrid_actors::training::EventOrder;
use featuregrid_protocol::plan::RecordPart;
use parquet::file::reader::ChunkReader;

use super::columns::FieldColumn;
use super::log_record::{FileRecord, LogColumn};
use super::nested::ListColumn;
use super::{EventFile, EventSink};
use crate::input::cell::TableCell;
use crate::input::column::TableColumn;
use crate::input::{CsvTable, ParquetTable, RowLocation, TableBatch, names};
use crate::training::parallel;

pub(super) fn read_csv(file: &EventFile<'_>, mut table: CsvTable, sink: &mut EventSink<'_>) -> anyhow::Result<()> {
    let reader = TableReader::new(file, table.names.clone(), Vec::new(), sink)?;
    let selected: Vec<usize> = (0..table.names.len()).collect();
    table.try_for_each(|batch| reader.read(batch?, &selected, RowLocation::Line, sink))
}

pub(super) fn read_parquet(
    file: &EventFile<'_>,
    table: ParquetTable<impl ChunkReader + 'static>,
    sink: &mut EventSink<'_>,
) -> anyhow::Result<()> {
    let schema = table.schema();
    let (names, types) = schema.fields().iter().map(|field| (field.name().clone(), field.data_type().clone())).unzip();
    let reader = TableReader::new(file, names, types, sink)?;
    let selected: Vec<usize> = (0..schema.fields().len()).filter(|column| reader.uses(*column)).collect();
    let batches = table.batches(file.path, selected.clone())?;
    parallel::read_ahead(batches, |batch| reader.read(batch, &selected, RowLocation::Row, sink))
}

/// The meaning of the columns of one file.
struct TableReader<'a> {
    file: &'a EventFile<'a>,
    /// The file's own columns, and then those from folder names.
    names: Vec<String>,
    /// The types of the Parquet columns. All further columns are untyped text.
    types: Vec<DataType>,
    constants: Vec<Option<&'a str>>,
    /// By slot; empty if the rows have payloads.
    fields: Vec<FieldColumn<'a>>,
    log: Vec<(LogColumn, usize)>,
    list: Option<ListColumn<'a>>,
    /// The event history has a line for each row of an exploded record. This column numbers them.
    row_number: Option<usize>,
}

impl<'a> TableReader<'a> {
    fn new(
        file: &'a EventFile<'a>,
        mut names: Vec<String>,
        types: Vec<DataType>,
        sink: &mut EventSink<'_>,
    ) -> anyhow::Result<Self> {
        let mut constants = Vec::new();
        for (name, value) in file.constants {
            if !names.iter().any(|own| names::are_alike(own, name)) {
                names.push(name.clone());
                constants.push(value.as_deref());
            }
        }
        let mut reader =
            Self { file, names, types, constants, fields: Vec::new(), log: Vec::new(), list: None, row_number: None };
        let has_payload = LogColumn::PAYLOADS.iter().any(|column| reader.find(*column).is_some());
        if !has_payload || reader.find(LogColumn::Offset).is_none() {
            match FieldColumn::all(sink.plan, file.id, file.source, &reader.names) {
                Ok(fields) => reader.fields = fields,
                Err(_) if has_payload => {}
                Err(missing) => return Err(missing.context(file.path.display().to_string())),
            }
        }
        if reader.fields.is_empty() {
            reader.row_number = reader
                .names
                .iter()
                .zip(&reader.types)
                .position(|(name, kind)| name == "row" && *kind == DataType::Int32);
        } else {
            reader.list = ListColumn::find(file.source, &reader.names, &reader.fields)
                .with_context(|| file.path.display().to_string())?;
        }
        if let (Some(list), Some(id)) = (&file.source.explode, &file.source.event_id)
            && !id.path.starts_with(list)
            && !reader.fields.is_empty()
            && reader.list.is_none()
        {
            sink.warn(
                file.path,
                "each row is a record, so rows with the same `event_id` and key are duplicates".into(),
            );
        }
        let has_offset = reader.find(LogColumn::Offset).is_some();
        let order = sink.begin_file(!has_offset)?;
        for column in LogColumn::ALL.into_iter().filter(|column| column.applies_to(order)) {
            let is_log = reader.fields.is_empty();
            let is_declared = |part| is_log && file.source.slots().any(|field| field.from == part);
            let (is_read, is_needed) = match column {
                LogColumn::Payload | LogColumn::PayloadBytes | LogColumn::PayloadBase64 => (is_log, false),
                LogColumn::Key => (is_log, is_declared(RecordPart::Key)),
                LogColumn::Headers => (is_log, is_declared(RecordPart::Headers)),
                // In a plain table, names such as `source` and `partition` have other meanings.
                _ => (is_log || order == EventOrder::Arrival, false),
            };
            match reader.find(column) {
                Some(index) if is_read => reader.log.push((column, index)),
                None if is_needed => {
                    sink.warn(file.path, format!("column `{}` is missing, so fields from it are null", column.name()));
                }
                _ => {}
            }
        }
        Ok(reader)
    }

    /// The index of a column of the log. A declared field takes precedence.
    fn find(&self, column: LogColumn) -> Option<usize> {
        let has = |name: &str| self.names.iter().any(|own| own == name);
        // The event history has columns for fields too. If one has the name, the record's column begins with `_`.
        let is_history = !self.types.is_empty() && ["payload", "applied_at", "event_timestamp"].into_iter().all(has);
        let is_binary =
            column == LogColumn::PayloadBytes || is_history && matches!(column, LogColumn::Key | LogColumn::Headers);
        let index = if is_binary {
            self.names.iter().zip(&self.types).position(|(name, kind)| {
                name.trim_start_matches('_') == column.name() && matches!(kind, DataType::Binary | DataType::List(_))
            })
        } else {
            names::find(self.names.iter(), column.name())
        };
        index.filter(|index| self.fields.iter().all(|field| field.column != *index))
    }

    fn uses(&self, column: usize) -> bool {
        self.fields.iter().any(|field| field.column == column)
            || self.log.iter().any(|(_, own)| *own == column)
            || self.list.as_ref().is_some_and(|list| list.column == column)
            || self.row_number == Some(column)
    }

    /// Reads a batch of the `selected` columns.
    fn read(
        &self,
        batch: TableBatch,
        selected: &[usize],
        location: fn(&'a Path, usize) -> RowLocation<'a>,
        sink: &mut EventSink<'_>,
    ) -> anyhow::Result<()> {
        let constant = |value| Arc::new(repeat_n(value, batch.numbers.len()).collect::<StringArray>()) as ArrayRef;
        let mut arrays = vec![constant(None); self.names.len() - self.constants.len()];
        arrays.extend(self.constants.iter().copied().map(constant));
        for (column, array) in selected.iter().zip(batch.columns) {
            arrays[*column] = array;
        }
        let columns: Vec<TableColumn<'_>> = arrays.iter().map(|array| TableColumn::new(array.as_ref())).collect();
        let mut fields = Vec::with_capacity(self.fields.len());
        for (row, number) in batch.numbers.iter().enumerate() {
            let at = location(self.file.path, *number);
            let mut record = FileRecord::default();
            for (column, index) in &self.log {
                record.set_from(*column, &columns[*index], row).with_context(|| at.to_string())?;
            }
            let is_further_row = |column: usize| matches!(columns[column].cell(row), TableCell::Int(1..));
            if record.payload.is_none() && self.row_number.is_some_and(is_further_row) {
                continue;
            }
            if let Some(list) = &self.list {
                record.payload = Some(list.payload(&self.fields, &columns, self.types.len(), row).into_bytes().into());
                record.is_json = true;
            }
            if self.fields.is_empty() || self.list.is_some() {
                sink.record(self.file.id, &record, at).with_context(|| at.to_string())?;
                continue;
            }
            if record.source.as_ref().and_then(|name| sink.plan.source_id(name)).is_some_and(|id| id != self.file.id) {
                bail!("{at}: the row is of another source than its file; write one file for each, as SOURCE=FILE");
            }
            fields.clear();
            for field in &self.fields {
                fields.push(field.read(&columns[field.column], row, field.column >= self.types.len()));
            }
            sink.event(self.file, &record, &fields, at).with_context(|| at.to_string())?;
        }
        Ok(())
    }
}
