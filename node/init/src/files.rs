//! Samples the first rows of files, with the readers of training sets. A row is either an event, or a *log record*,
//! which wraps a payload with its offset and other metadata.

use std::fs::File;
use std::path::Path;

use anyhow::{Context, bail, ensure};
use arrow_array::cast::AsArray;
use arrow_array::{ArrayRef, StringArray};
use arrow_schema::DataType;
use featuregrid_actors::decode::quote_non_finite;
use featuregrid_files::event_files::{FileRecord, LogColumn};
use featuregrid_files::input::cell::TableCell;
use featuregrid_files::input::{
    self, CsvTable, ExpectedRows, FileRows, InputFile, JsonLayout, JsonRows, ParquetTable, ParquetTypes, RowLocation,
};
use featuregrid_files::input::{DateOrder, DecimalMark, TableNotation};
use featuregrid_protocol::plan::RecordPart;

use crate::InferenceOptions;
use crate::records::{self, SampledRecord};
use crate::sample::{EventSample, members_in_order};

type NamedCells<'a> = Vec<(&'a str, TableCell<'a>)>;

/// Collects rows in `events` or in `records`, never in both.
struct FileSampler<'o> {
    options: &'o InferenceOptions,
    events: EventSample,
    records: Vec<SampledRecord>,
}

pub(crate) fn read(path: &Path, options: &InferenceOptions) -> anyhow::Result<EventSample> {
    let mut sampler = FileSampler { options, events: EventSample::default(), records: Vec::new() };
    for file in input::list_files(path)? {
        if sampler.rows_left() > 0 {
            sampler.read(&file)?;
        }
    }

    let name = || path.display().to_string();
    if !sampler.records.is_empty() {
        // `questions` asks the user to decide ambiguous notations. The records of a file have no topic name.
        ensure!(sampler.events.questions.is_empty(), sampler.events.questions.join("\n"));
        return records::read(&sampler.records, "", options).with_context(name);
    }
    ensure!(sampler.events.rows() > 0, "{}: it has no rows; name a file with some events", name());
    Ok(sampler.events)
}

impl FileSampler<'_> {
    fn rows_left(&self) -> usize {
        self.options.records - self.events.rows() - self.records.len()
    }

    fn read(&mut self, file: &InputFile) -> anyhow::Result<()> {
        let named: Vec<String> = self.options.keys.iter().chain(&self.options.time).cloned().collect();
        match input::open(
            &file.path,
            &ExpectedRows { columns: &named, types: ParquetTypes::Plain, plain_lines: false },
        )? {
            FileRows::Json(rows) => self.read_json(file, rows),
            FileRows::Csv(table) => self.read_csv(file, *table),
            FileRows::Parquet(table) => self.read_parquet(file, *table),
        }
    }

    fn read_parquet(&mut self, file: &InputFile, table: ParquetTable<File>) -> anyhow::Result<()> {
        let schema = table.schema();
        let is_local = |kind: &DataType| matches!(kind, DataType::Timestamp(_, None));
        if let Some(field) = schema.fields().iter().find(|field| is_local(field.data_type()))
            && let Some(zone) = self.options.notation.zone.as_ref().filter(|zone| *zone != "UTC")
        {
            bail!(
                "{}, column `{}`: Parquet timestamps are read as UTC, not as {zone}; save them with their zone",
                file.path.display(),
                field.name()
            );
        }

        let names: Vec<String> = schema.fields().iter().map(|field| field.name().clone()).collect();
        for batch in table.batches(&file.path, (0..names.len()).collect())? {
            let batch = batch?;
            self.add_columns(file, &names, &batch.columns, batch.numbers.len())?;
            if self.rows_left() == 0 {
                break;
            }
        }
        Ok(())
    }

    fn read_json(&mut self, file: &InputFile, rows: JsonRows) -> anyhow::Result<()> {
        // `is_log` means that the rows are in arrival order, which is assumed of JSON lines but not of an array.
        self.events.is_log = rows.layout != JsonLayout::Array;
        for row in rows.take(self.rows_left()) {
            let (line, text) = row?;
            let place = || RowLocation::Line(&file.path, line).to_string();
            let text = quote_non_finite(&text).unwrap_or(text);
            match members_in_order(&text) {
                Some(members) => {
                    let cells = members.iter().map(|(name, value)| (name.as_str(), TableCell::of_json(value.get())));
                    self.add_row(file, cells.collect()).with_context(place)?;
                }
                // A tombstone.
                None if text.trim() == "null" => {}
                None => bail!("{}: the row is not a JSON object; correct or remove it", place()),
            }
        }
        Ok(())
    }

    /// Reads all sampled rows before converting any, because a column's number or date notation may only show in a late
    /// cell.
    fn read_csv(&mut self, file: &InputFile, mut table: CsvTable) -> anyhow::Result<()> {
        let mut batches = Vec::new();
        let mut lines = Vec::new();
        while lines.len() < self.rows_left()
            && let Some(batch) = table.next().transpose()?
        {
            lines.extend(batch.numbers);
            batches.push(batch.columns);
        }
        lines.truncate(self.rows_left());

        let column =
            |at: usize| batches.iter().flat_map(|batch| batch[at].as_string::<i32>()).take(lines.len()).collect();
        let written: Vec<StringArray> = (0..table.names.len()).map(column).collect();
        let columns = self.rewrite(&table, &written, &lines)?;
        self.events.warnings.extend(table.warning());

        if let Some((_, repeated)) = table.names.iter().enumerate().find(|(at, name)| table.names[..*at].contains(name))
        {
            bail!("{}: the header has two columns named `{}`; rename one", file.path.display(), repeated);
        }
        let columns: Vec<ArrayRef> =
            columns.into_iter().map(|column| std::sync::Arc::new(column) as ArrayRef).collect();
        self.add_columns(file, &table.names, &columns, lines.len())
    }

    /// Converts locale-specific numbers and dates. If their notation is ambiguous, assumes one and notes a question for
    /// the user, so that all missing flags are reported in the same run.
    fn rewrite(
        &mut self,
        table: &CsvTable,
        written: &[StringArray],
        lines: &[usize],
    ) -> anyhow::Result<Vec<StringArray>> {
        let given = &self.options.notation;
        let read_assuming = |mark: Option<DecimalMark>, order: Option<DateOrder>| {
            let notation = TableNotation {
                decimal_mark: given.decimal_mark.or(mark),
                date_order: given.date_order.or(order),
                ..given.clone()
            };
            let mut columns = written.to_vec();
            table.rewrite_sample(&mut columns, lines, &notation).map(|()| columns)
        };

        let first_error = match read_assuming(None, None) {
            Ok(columns) => return Ok(columns),
            Err(error) => error,
        };

        // Find out whether the numbers, the dates or both are ambiguous. With an assumed date order, a remaining error
        // is about the numbers, and vice versa.
        let mark = Some(DecimalMark::Point);
        let order = Some(DateOrder::DayFirst);
        let (columns, questions) = match (read_assuming(None, order), read_assuming(mark, None)) {
            // One assumption is enough, so the first error is the only question.
            (Ok(columns), _) | (_, Ok(columns)) => (columns, vec![format!("{first_error:#}")]),
            (Err(of_numbers), Err(of_dates)) => {
                let Ok(columns) = read_assuming(mark, order) else { return Err(first_error) };
                (columns, vec![format!("{of_numbers:#}"), format!("{of_dates:#}")])
            }
        };
        self.events.questions = questions;
        Ok(columns)
    }

    fn add_columns(
        &mut self,
        file: &InputFile,
        names: &[String],
        columns: &[ArrayRef],
        rows: usize,
    ) -> anyhow::Result<()> {
        for row in 0..rows.min(self.rows_left()) {
            let cells = names.iter().zip(columns).map(|(name, column)| (name.as_str(), TableCell::of(column, row)));
            self.add_row(file, cells.collect()).with_context(|| file.path.display().to_string())?;
        }
        Ok(())
    }

    fn add_row(&mut self, file: &InputFile, cells: NamedCells<'_>) -> anyhow::Result<()> {
        // The first row decides whether all rows are log records.
        let is_first_row = self.records.is_empty() && self.events.rows() == 0;
        let has_log_records = if is_first_row { is_log_record(&cells) } else { !self.records.is_empty() };
        if has_log_records {
            self.records.push(log_record(cells)?);
            return Ok(());
        }

        // The sample has one partition number per row, so this starts a new row, in partition 0.
        self.events.partitions.push(0);
        // Folders named `name=value` in the file's path add columns, unless the row has them itself.
        let constants = file
            .constants
            .iter()
            .filter_map(|(name, value)| Some((&**name, TableCell::Text(value.as_deref()?.into()))));
        let constants: NamedCells<'_> =
            constants.filter(|(name, _)| cells.iter().all(|(cell_name, _)| cell_name != name)).collect();
        for (name, cell) in cells.into_iter().chain(constants) {
            self.events.put_cell(RecordPart::Payload, &[name.to_owned()], cell);
        }
        Ok(())
    }
}

/// Reads a row as a log record. Headers and unknown columns are ignored.
fn log_record(cells: NamedCells<'_>) -> anyhow::Result<SampledRecord> {
    let mut record = FileRecord::default();
    for (name, cell) in cells {
        // kcat prints the log timestamp as `ts`.
        let is_kcat_timestamp = name == "ts" && record.log_timestamp.is_none() && matches!(cell, TableCell::Int(_));
        let standard_name = if is_kcat_timestamp { "log_timestamp" } else { name };
        if let Some(column) = log_column(standard_name)
            && column != LogColumn::Headers
        {
            record.set(column, cell)?;
        }
    }
    Ok(SampledRecord::of_file(record))
}

fn log_column(name: &str) -> Option<LogColumn> {
    LogColumn::ALL.into_iter().find(|column| column.name().eq_ignore_ascii_case(name))
}

/// Whether a row is a log record. An event may also have `offset` and `payload`, so a row with unknown columns counts
/// only if it looks like kcat output (`topic`) or the event history (`applied_at`).
fn is_log_record(cells: &NamedCells<'_>) -> bool {
    let has = |wanted: &str| cells.iter().any(|(name, _)| name.eq_ignore_ascii_case(wanted));
    let is_known = has("topic") || has("applied_at") || cells.iter().all(|(name, _)| log_column(name).is_some());
    is_known && has("offset") && LogColumn::PAYLOADS.iter().any(|column| has(column.name()))
}
