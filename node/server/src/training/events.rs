//! Reads the events for a training set from files or from the stored event history.
//!
//! A file holds the records of one source (`--events FILE`, or SOURCE=FILE if there are several), or names the source
//! in each record. A row is a log record if it has `payload` and `offset`, and otherwise an event.
//!
//! One thread splits the input into blocks (`json`, `table`, `stored`, through `feed`). Several interpret and decode them
//! (`block`, `log_record`, `table_layout`, `columns`, `nested`, `added_members`, `draft`). `sink` adds the results in
//! order, and collects the reasons for which some records do not count.

mod added_members;
mod block;
mod columns;
mod draft;
mod feed;
mod json;
mod log_record;
mod nested;
mod sink;
mod stored;
mod table;
mod table_layout;

use std::path::Path;
use std::sync::Arc;

use anyhow::bail;
use featuregrid_actors::training::{DraftBatch, RecordDrafter};
use featuregrid_protocol::ids::SourceId;
use featuregrid_protocol::plan::{Plan, RecordFormat, SourcePlan};

use self::block::SharedSchemas;
use self::feed::{EventFeed, InputPiece};
use self::log_record::LogColumn;
pub(super) use self::sink::{EventFindings, EventSink};
use super::{TrainingOptions, parallel};
use crate::history::HistoryReader;
use crate::input::{self, ExpectedRows, FileRows, InputFile, ParquetTypes};
use crate::machine::cores;
use crate::schemas::OfflineSchemas;

#[derive(Debug)]
pub enum EventInput {
    /// A file or a folder: PATH, or SOURCE=PATH.
    File(String),
    /// The stored event history of all sources.
    History(HistoryReader),
}

impl EventInput {
    /// The file or folder.
    pub fn path(&self, plan: &Plan) -> Option<&Path> {
        let Self::File(argument) = self else { return None };
        Some(source_of(plan, argument).ok()?.1)
    }

    /// Whether it cannot be read a second time.
    pub(super) fn is_pipe(&self, plan: &Plan) -> bool {
        self.path(plan).is_some_and(|path| path.exists() && !path.is_file() && !path.is_dir())
    }
}

/// More threads would wait for the two that read the input and add the results.
const DECODING_THREADS_MAX: usize = 8;

/// A file and the default source of its records.
struct EventFile<'p> {
    input: InputFile,
    plan: &'p Plan,
    id: SourceId,
    source: &'p SourcePlan,
}

impl<'p> EventFile<'p> {
    fn new(plan: &'p Plan, id: SourceId, input: InputFile) -> Self {
        Self { input, plan, id, source: &plan.sources[usize::from(id.0)] }
    }

    fn path(&self) -> &Path {
        &self.input.path
    }

    fn read(self, feed: &mut EventFeed<'_, 'p>) -> anyhow::Result<()> {
        let fields = columns::named_slots(self.source).flat_map(|(name, field)| columns::candidates(name, field));
        let log = LogColumn::ALL.map(|column| column.name().to_owned());
        let columns: Vec<String> = fields.map(|(name, _)| name).chain(log).collect();
        let plain_lines = matches!(self.source.format, RecordFormat::Csv(_) | RecordFormat::Text);
        let expected = ExpectedRows { columns: &columns, types: ParquetTypes::Plain, plain_lines };
        match input::open(self.path(), &expected)? {
            FileRows::Json(rows) => json::read(self, rows, feed),
            FileRows::Csv(rows) => table::read_csv(self, *rows, feed),
            FileRows::Parquet(rows) => table::read_parquet(self, *rows, feed),
        }
    }
}

/// Reads all inputs in order. An error names the file, the row and the column.
pub(super) fn read(inputs: &[EventInput], options: &TrainingOptions, sink: &mut EventSink<'_>) -> anyhow::Result<()> {
    let plan = sink.plan;
    let queries = &Arc::clone(sink.history.queries());
    let schemas = |store| SharedSchemas::new(OfflineSchemas::new(store, options.registry.clone()));
    parallel::pipeline(
        cores().min(DECODING_THREADS_MAX),
        |send| {
            let feed = &mut EventFeed {
                plan,
                queries,
                order: options.order,
                notation: &options.notation,
                schemas: schemas(None),
                send,
            };
            inputs.iter().try_for_each(|events| match events {
                EventInput::History(reader) => {
                    feed.schemas = schemas(Some(Arc::clone(reader.store().0)));
                    stored::read(reader, feed)
                }
                EventInput::File(argument) => {
                    let (id, path) = source_of(plan, argument)?;
                    input::list_files(path)?.into_iter().try_for_each(|file| EventFile::new(plan, id, file).read(feed))
                }
            })
        },
        || {
            let mut drafter = RecordDrafter::new(Arc::clone(queries));
            move |piece| match &piece {
                InputPiece::Records(block) => (draft::draft(plan, &mut drafter, block), piece),
                _ => (DraftBatch::default(), piece),
            }
        },
        |(drafts, piece)| sink.add(piece, &drafts),
    )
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
