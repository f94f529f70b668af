//! Reads the events for a training set from JSON lines, Parquet files or the stored event history.
//!
//! A file holds the records of one source (`--events FILE`, or SOURCE=FILE if there are several), or names the source
//! in each record. Several files of one source are read in sequence. The format is detected:
//!
//! - JSON lines of payloads: one partition, in order of arrival; no event is rejected as being in the future.
//! - JSON lines or Parquet rows of log records: `payload`, `offset`, and optionally `source`, `partition`,
//!   `log_timestamp`, `applied_at`, `admit`.
//! - Parquet rows of events: a column for each declared field of the source, `event_timestamp`, `event_id`, and the
//!   metadata columns of log records, except those with the name of a field.

mod json;
mod parquet;
mod stored;

use std::path::{Path, PathBuf};

use anyhow::{Context, bail};
use featuregrid_actors::training::TrainingHistory;
use featuregrid_protocol::ids::{Offset, PartitionId, SourceId};
use featuregrid_protocol::plan::{LatenessClock, Plan};

use super::progress::TrainingProgress;
use crate::history::HistoryReader;

#[derive(Debug)]
pub enum EventInput {
    /// FILE, or SOURCE=FILE.
    File(String),
    /// The stored event history of all sources.
    History(HistoryReader),
}

/// Reads all inputs in order.
///
/// # Errors
/// When a file cannot be read, or a row of it cannot be used: file, row and column.
pub fn read(
    plan: &Plan,
    given: &[EventInput],
    history: &mut TrainingHistory,
    progress: &TrainingProgress,
) -> anyhow::Result<()> {
    let mut sink = Sink { plan, history, progress };
    for given in given {
        let given = match given {
            EventInput::File(given) => given,
            EventInput::History(reader) => {
                stored::read(reader, &mut sink)?;
                continue;
            }
        };
        let (source, path) = source_of(plan, given)?;
        let file = File { path: &path, source };
        if super::is_parquet(&path) { parquet::read(&file, &mut sink)? } else { json::read(&file, &mut sink)? }
    }
    Ok(())
}

/// A file and the default source of its records.
struct File<'a> {
    path: &'a Path,
    source: SourceId,
}

impl File<'_> {
    fn place(&self, row: usize) -> String {
        let mark = if super::is_parquet(self.path) { ", row " } else { ":" };
        format!("{}{mark}{row}", self.path.display())
    }
}

/// Where records go.
struct Sink<'a> {
    plan: &'a Plan,
    history: &'a mut TrainingHistory,
    progress: &'a TrainingProgress,
}

impl Sink<'_> {
    /// Counts a record and returns its partition and offset. The offset defaults to the partition's next one.
    fn position(&self, source: SourceId, number: u32, offset: Option<Offset>) -> anyhow::Result<(PartitionId, Offset)> {
        self.progress.records.increment();
        let partition = PartitionId::of(source, number).with_context(|| format!("there is no partition {number}"))?;
        Ok((partition, offset.unwrap_or_else(|| self.history.next(partition))))
    }

    /// Whether records of a source skip the lateness check if they have no log timestamp.
    fn admits_undated(&self, source: SourceId) -> bool {
        self.plan.source(source).is_some_and(|source| source.lateness_clock == LatenessClock::AppendTime)
    }

    fn source(&self, name: &str) -> anyhow::Result<SourceId> {
        let id = self.plan.source_id(name);
        id.with_context(|| format!("there is no source `{name}`; available: {}", self.plan.source_names()))
    }
}

fn source_of(plan: &Plan, given: &str) -> anyhow::Result<(SourceId, PathBuf)> {
    if let Some((name, file)) = given.split_once('=')
        && let Some(source) = plan.source_id(name)
    {
        return Ok((source, PathBuf::from(file)));
    }
    match plan.sources.as_slice() {
        [_] => Ok((SourceId(0), PathBuf::from(given))),
        _ => bail!(
            "--events {given}: write SOURCE=FILE, because the definitions have several sources: {}",
            plan.source_names()
        ),
    }
}
