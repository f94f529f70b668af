//! Reads files of events as blocks of records, for training sets, imports and backfills.
//!
//! A row is a *log record* if it has `payload` and `offset`, and otherwise an *event*, with a value for each field.
//!
//! - `json`, `tabular` and `imported` split a file into blocks, and pass them to a `feed`.
//! - Any thread can interpret a `block`, using `log_record`, `tabular_layout`, `columns`, `nested` and `added_members`.
//! - `column_warnings` and `member_warnings` warn of names that could be misread, in tabular files and in JSON.
//!   They use `shapes` to skip rows that are like earlier ones.
//! - `source_files` splits and interprets files on one thread.
//! - `row_payload` turns a row into a payload.
//! - `staged_records` warns about changes in a table's history that may have been cancelled.

mod added_members;
mod block;
mod column_warnings;
mod columns;
mod feed;
mod image_columns;
mod imported;
mod json;
mod log_record;
mod member_warnings;
mod nested;
mod row_payload;
mod source_files;
mod staged_records;
mod tabular;
mod tabular_layout;
mod visitor;

use std::path::Path;

use anyhow::Context;
use bytes::Bytes;
use featuregrid_protocol::ids::SourceId;
use featuregrid_protocol::plan::{Plan, RecordFormat, SourcePlan};

pub use self::block::{BlockRows, RecordBlock, SharedSchemas};
pub use self::feed::{EventFeed, InputPiece, LeftOutOfFile, LeftOutRecords};
pub use self::imported::{ImportBlock, ImportReader};
pub(crate) use self::imported::{ImportedRow, write_frame};
pub use self::json::PayloadSender;
pub use self::log_record::{FileRecord, LogColumn};
pub(crate) use self::row_payload::USE_RECORDS;
pub use self::source_files::SourceFiles;
pub use self::visitor::{RecordVisitor, RowOfBlock};
use crate::input::{self, ExpectedRows, FileRows, InputFile, ParquetTable, ParquetTypes};

/// The members that kcat writes in addition to the [`LogColumn`]s.
const KCAT_COLUMNS: [&str; 4] = ["topic", "ts", "tstype", "broker"];

/// A file and the default source of its records.
pub struct EventFile<'p> {
    input: InputFile,
    plan: &'p Plan,
    id: SourceId,
    /// The source that defines the columns. For a derived source this is its parent, because files have no looked-up
    /// fields.
    source: &'p SourcePlan,
}

impl<'p> EventFile<'p> {
    pub fn new(plan: &'p Plan, id: SourceId, input: InputFile) -> Self {
        Self { input, plan, id, source: &plan.sources[plan.sources.root_source(id)] }
    }

    fn path(&self) -> &Path {
        &self.input.path
    }

    pub fn read(self, feed: &mut EventFeed<'_, 'p>) -> anyhow::Result<()> {
        let rows = self.open()?;
        self.read_rows(rows, feed)
    }

    pub fn open(&self) -> anyhow::Result<FileRows> {
        // All column names that the file may use for a field or for a part of a log record. These identify a CSV
        // header.
        let fields = columns::named_slots(self.source).flat_map(|(name, field)| columns::candidates(name, field));
        let log = LogColumn::ALL.map(|column| column.name().to_owned());
        let columns: Vec<String> = fields.map(|(name, _)| name).chain(log).collect();
        let plain_lines = matches!(self.source.format, RecordFormat::Csv(_) | RecordFormat::Text);
        let expected = ExpectedRows { columns: &columns, types: ParquetTypes::Plain, plain_lines };
        input::open(self.path(), &expected)
    }

    /// Whether a file for a table source holds log records rather than plain rows. Plain rows may also have columns
    /// named `offset` and `payload`, so they are recognized by the table's other declared columns.
    pub fn has_log_records(&self, rows: &mut FileRows) -> anyhow::Result<bool> {
        let columns: Vec<String> = match rows {
            FileRows::Json(rows) => match rows.peek()? {
                Some(first) if json::is_log_record(self, first) => input::members(first)?.into_keys().collect(),
                _ => return Ok(false),
            },
            FileRows::Csv(table) => table.names.clone(),
            FileRows::Parquet(table) => table.schema().fields().iter().map(|field| field.name().clone()).collect(),
        };

        let has = |name: &str| input::names::find(columns.iter(), name).is_some();

        // For JSON, `is_log_record` has already checked these two columns.
        let has_offset_and_payload =
            matches!(rows, FileRows::Json(_)) || (has(LogColumn::Payload.name()) && has(LogColumn::Offset.name()));
        if !has_offset_and_payload {
            return Ok(false);
        }

        let is_log_column =
            |name: &str| LogColumn::ALL.iter().any(|column| column.name() == name) || KCAT_COLUMNS.contains(&name);
        let has_declared_columns = self.source.columns().into_iter().any(|name| !is_log_column(name) && has(name));
        // History files also have the declared columns, but they have a log timestamp as well.
        Ok(!has_declared_columns || has(LogColumn::LogTimestamp.name()))
    }

    pub fn read_rows(self, rows: FileRows, feed: &mut EventFeed<'_, 'p>) -> anyhow::Result<()> {
        match rows {
            FileRows::Json(rows) => json::read(self, rows, feed),
            FileRows::Csv(rows) => tabular::read_csv(self, *rows, feed),
            FileRows::Parquet(rows) => tabular::read_parquet(self, *rows, feed),
        }
    }

    /// Reads a Parquet file that is in memory, such as one of the event history.
    pub fn read_parquet(self, content: Bytes, feed: &mut EventFeed<'_, 'p>) -> anyhow::Result<()> {
        let rows =
            ParquetTable::open(content, ParquetTypes::Plain).with_context(|| self.path().display().to_string())?;
        tabular::read_parquet(self, rows, feed)
    }
}
