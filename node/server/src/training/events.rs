//! Reads the events for a training set from files or from the stored event history.
//!
//! A file holds the records of one source (`--events FILE`, or SOURCE=FILE if there are several), or names the source
//! in each record. A row is a log record if it has `payload` and `offset`, and otherwise an event.
//!
//! Parts: `json`, `table` and `stored` read rows, `log_record`, `columns` and `nested` interpret them, and `sink`
//! passes them to the decoder and collects the reasons for which some do not count.

mod columns;
mod json;
mod log_record;
mod nested;
mod sink;
mod stored;
mod table;

use std::path::Path;
use std::sync::Arc;

use anyhow::bail;
use featuregrid_protocol::ids::SourceId;
use featuregrid_protocol::plan::{Plan, RecordFormat, SourcePlan};

use self::log_record::LogColumn;
pub(super) use self::sink::{EventFindings, EventSink};
use crate::history::HistoryReader;
use crate::input::{self, ExpectedRows, FileRows, InputFile, ParquetTypes};

#[derive(Debug)]
pub enum EventInput {
    /// A file or a folder: PATH, or SOURCE=PATH.
    File(String),
    /// The stored event history of all sources.
    History(HistoryReader),
}

impl EventInput {
    /// Whether it cannot be read a second time.
    pub(super) fn is_pipe(&self, plan: &Plan) -> bool {
        let Self::File(argument) = self else { return false };
        source_of(plan, argument).is_ok_and(|(_, path)| path.exists() && !path.is_file() && !path.is_dir())
    }
}

/// A file and the default source of its records.
struct EventFile<'a> {
    path: &'a Path,
    constants: &'a [(String, Option<String>)],
    id: SourceId,
    source: &'a SourcePlan,
}

impl<'a> EventFile<'a> {
    fn new(plan: &'a Plan, id: SourceId, path: &'a Path) -> Self {
        Self { path, constants: &[], id, source: &plan.sources[usize::from(id.0)] }
    }

    fn read(&self, sink: &mut EventSink<'_>) -> anyhow::Result<()> {
        let fields = columns::named_slots(self.source).flat_map(|(name, field)| columns::candidates(name, field));
        let log = LogColumn::ALL.map(|column| column.name().to_owned());
        let columns: Vec<String> = fields.map(|(name, _)| name).chain(log).collect();
        let plain_lines = matches!(self.source.format, RecordFormat::Csv { .. } | RecordFormat::Text);
        let expected = ExpectedRows { columns: &columns, types: ParquetTypes::Plain, plain_lines };
        match input::open(self.path, &expected)? {
            FileRows::Json(rows) => json::read(self, rows, sink),
            FileRows::Csv(rows) => table::read_csv(self, *rows, sink),
            FileRows::Parquet(rows) => table::read_parquet(self, *rows, sink),
        }
    }
}

/// Reads all inputs in order. An error names the file, the row and the column.
pub(super) fn read(inputs: &[EventInput], sink: &mut EventSink<'_>) -> anyhow::Result<()> {
    for events in inputs {
        match events {
            EventInput::History(reader) => {
                sink.schemas.set_store(Arc::clone(reader.store().0));
                stored::read(reader, sink)?;
            }
            EventInput::File(argument) => {
                let (id, path) = source_of(sink.plan, argument)?;
                for InputFile { path, constants } in &input::list_files(path)? {
                    EventFile { constants, ..EventFile::new(sink.plan, id, path) }.read(sink)?;
                }
            }
        }
    }
    Ok(())
}

fn source_of<'a>(plan: &Plan, argument: &'a str) -> anyhow::Result<(SourceId, &'a Path)> {
    let available = plan.source_names();
    if let Some((name, path)) = argument.split_once('=') {
        if let Some(source) = plan.source_id(name) {
            return Ok((source, Path::new(path)));
        }
        if Path::new(path).exists() && !Path::new(argument).exists() {
            bail!("--events {argument}: there is no source `{name}`; available: {available}");
        }
    }
    if plan.sources.len() != 1 {
        bail!("--events {argument}: write SOURCE=FILE, because the definitions have several sources: {available}");
    }
    Ok((SourceId(0), Path::new(argument)))
}
