//! Reads the events for a training set from files or from the stored event history.
//!
//! A file holds the records of one source (`--events FILE`, or SOURCE=FILE if there are several), or names the source
//! in each record.
//!
//! Reading is a pipeline. One thread splits the files into blocks ([`featuregrid_files::event_files`]), several threads
//! decode the blocks, and the calling thread adds the results in order.
//!
//! - `groups` lists the files. For the event history, `needed_files` selects them and `history` checks for gaps.
//! - `draft` decodes a block in advance, out of order. A record that gets no such *draft* is decoded when it is added.
//! - `sink` adds the decoded records, and collects the reasons why some are not used.
//! - `left_out` counts the late records and dead letters that were not replayed.
//! - `records` reads files that are to be appended to a topic, and `table_files` reads the files of a table.

mod draft;
mod groups;
mod history;
mod left_out;
mod needed_files;
mod records;
mod sink;
mod table_files;

use std::path::Path;
use std::sync::Arc;

use anyhow::{anyhow, bail};
use featuregrid_actors::training::{DraftBatch, RecordDrafter};
use featuregrid_archive::HistoryReader;
use featuregrid_files::event_files::{EventFeed, InputPiece, SharedSchemas};
use featuregrid_files::schemas::OfflineSchemas;
use featuregrid_protocol::ids::SourceId;
use featuregrid_protocol::plan::Plan;

pub(crate) use self::groups::{FileGroup, list, list_unfilled, newest_unread};
pub use self::records::{AppendableRecord, read_records};
pub(crate) use self::sink::{EventFindings, EventSink, EventTotals, PreparedLookups};
use crate::{TrainingOptions, parallel};

pub(crate) const NO_HISTORY_ADVICE: &str = "a node writes one only if it runs with --store, and `history.every` is not off; for lookups it then writes one every 5 minutes";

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

    /// The source of the records of a file, unless they name another.
    pub(crate) fn source(&self, plan: &Plan) -> Option<SourceId> {
        let Self::File(argument) = self else { return None };
        Some(source_of(plan, argument).ok()?.0)
    }

    /// Whether the input is a pipe or a similar stream, which cannot be read a second time.
    pub(crate) fn is_pipe(&self, plan: &Plan) -> bool {
        self.path(plan).is_some_and(|path| path.exists() && !path.is_file() && !path.is_dir())
    }
}

pub(crate) fn histories(inputs: &[EventInput]) -> impl Iterator<Item = &HistoryReader> {
    inputs.iter().filter_map(|input| if let EventInput::History(reader) = input { Some(reader) } else { None })
}

/// The tables whose rows are given as files. These files are read instead of the tables' history.
pub(crate) fn replaced_tables(plan: &Plan, inputs: &[EventInput]) -> Vec<SourceId> {
    inputs.iter().filter_map(|input| input.source(plan)).filter(|source| plan.sources.has_table_log(*source)).collect()
}

/// More threads would wait for the two that read the input and add the results.
const DECODING_THREADS_MAX: usize = 8;

/// Reads groups of these inputs in order. An error names the file, the row and the column.
pub(crate) fn read(
    plan: &Arc<Plan>,
    inputs: &[EventInput],
    groups: &[FileGroup],
    options: &TrainingOptions,
    sink: &mut EventSink<'_>,
) -> anyhow::Result<()> {
    // The files are read with the whole `plan`. Rows are decoded only for the views of the sink, which may be fewer.
    let decoding_plan = &Arc::clone(sink.plan());
    let wants_drafts = sink.wants_drafts();
    parallel::pipeline(
        options.threads.min(DECODING_THREADS_MAX),
        // The reading thread produces the pieces.
        |send| split(plan, inputs, groups, options, send),
        // Each decoding thread calls this when it starts, and applies the returned function to its pieces.
        || {
            let mut drafter = RecordDrafter::new(Arc::clone(decoding_plan));
            move |piece| {
                (if wants_drafts { draft_piece(plan, &mut drafter, &piece) } else { DraftBatch::default() }, piece)
            }
        },
        // The calling thread receives the pieces with their drafts, in the original order.
        |(drafts, piece)| sink.add(piece, &drafts),
    )
}

fn draft_piece(plan: &Plan, drafter: &mut RecordDrafter, piece: &InputPiece<'_>) -> DraftBatch {
    match piece {
        InputPiece::Records(block) => draft::draft(plan, drafter, block),
        _ => DraftBatch::default(),
    }
}

/// Reads the groups, and passes their records to `send` in undecoded blocks.
pub(crate) fn split<'p>(
    plan: &'p Plan,
    inputs: &[EventInput],
    groups: &[FileGroup],
    options: &TrainingOptions,
    send: &mut dyn FnMut(InputPiece<'p>) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let schemas = |store| SharedSchemas::offline(OfflineSchemas::new(store, options.registry.clone()));
    let notation = &options.notation.for_files(inputs.iter().filter_map(|input| input.path(plan)));
    let feed = &mut EventFeed {
        plan,
        mode: options.known,
        reads_all_columns: false,
        order: options.order,
        notation,
        schemas: schemas(None),
        send,
    };

    for groups_of_input in groups.chunk_by(|one, other| one.input == other.input) {
        let events = &inputs[groups_of_input[0].input];
        // `FileGroup::read` sets the order of arrival for the records of a table, which must not apply to the next
        // input.
        feed.order = options.order;
        // The schemas of a cluster's store also serve the files after it, which may be archives of the same topics.
        if let EventInput::History(reader) = events {
            feed.schemas = schemas(Some(Arc::clone(reader.store().0)));
        }
        for group in groups_of_input {
            group.read(events, feed)?;
        }
    }
    Ok(())
}

/// Parses an `--events` argument, PATH or SOURCE=PATH.
fn source_of<'a>(plan: &Plan, argument: &'a str) -> anyhow::Result<(SourceId, &'a Path)> {
    // A derived source gets its events from another source, so no file can be given for it.
    let underived = plan.sources.iter().filter(|source| !source.is_derived());
    let available = Vec::from_iter(underived.map(|source| source.name.as_str())).join(", ");

    if let Some((name, path)) = argument.split_once('=') {
        if let Some(source) = plan.sources.id_of(name) {
            plan.sources[source].require_own_events().map_err(|why| anyhow!("--events {argument}: {why}"))?;
            return Ok((source, Path::new(path)));
        }
        // Tell a misspelled source name from a path that contains `=`.
        if Path::new(path).exists() && !Path::new(argument).exists() {
            bail!("--events {argument}: there is no source `{name}`; available: {available}");
        }
    }

    if plan.sources.iter().filter(|source| !source.is_derived()).count() != 1 {
        bail!("--events {argument}: write SOURCE=FILE, because the definitions have several sources: {available}");
    }
    // Source 0 is either the only underived source, or derived from it.
    Ok((plan.sources.root_source(SourceId(0)), Path::new(argument)))
}
