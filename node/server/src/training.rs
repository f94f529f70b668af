//! Builds training sets from files: takes a spine and events, and returns the spine with feature values. The values are
//! computed by `actors`, with the code that serves reads.
//!
//! Parts: [`spine`] and [`events`] read the input (JSONL or Parquet), [`results`] holds the values, [`table`] writes
//! the output, [`compare`] checks it against served values. [`completeness`] and [`versions`] check the spine against
//! the event history, and [`progress`] counts the work.

pub mod results;
mod columnar;
pub mod compare;
pub mod completeness;
pub mod events;
pub mod progress;
pub mod spine;
pub mod table;
pub mod versions;

use std::path::Path;
use std::sync::Arc;

use anyhow::{Context, bail};
use featuregrid_actors::shard::ViewReading;
use featuregrid_actors::training::{
    QueryHandler, TrainingHistory, TrainingHistoryError, TrainingMode, TrainingQueries,
};
use featuregrid_protocol::key::{self, KeyHash};
use featuregrid_protocol::limits::{KEY_PART_BYTES_MAX, TRAINING_PARTS_MAX};
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::position::PartitionCounters;
use featuregrid_protocol::request::TypedRequestColumns;

use self::events::EventInput;
use self::progress::TrainingProgress;
use self::results::TrainingResults;
use self::spine::Spine;

/// Whether the file name ends in `.parquet`. All other files are JSON lines.
#[must_use]
pub fn is_parquet(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension.eq_ignore_ascii_case("parquet"))
}

/// A spine with its feature values.
#[derive(Debug)]
pub struct TrainingSet {
    pub spine: Spine,
    pub answers: TrainingResults,
    /// The outcomes of all event records.
    pub counters: PartitionCounters,
    /// Rows of the requested entities, over all views.
    pub applied: usize,
    /// Rows with a duplicate event id.
    pub duplicate: u64,
    /// The number of passes over the events, each for a different part of the keys.
    pub parts: u64,
}

#[derive(Clone, Copy, Debug)]
pub struct TrainingOptions {
    /// Which events count.
    pub known: TrainingMode,
    /// The approximate limit in bytes for the spine, its values and the events of one part of its keys.
    pub memory: usize,
}

/// Computes the features of every row of a spine from events.
///
/// The spine and its values are held in memory, with the events of the requested keys. If these do not fit, the files
/// are read in several passes, each for a different part of the keys.
///
/// # Errors
/// A file cannot be read, a row is invalid (the error names file, row and column), or memory does not suffice.
pub fn build(
    plan: &Arc<Plan>,
    spine: Spine,
    events: &[EventInput],
    options: TrainingOptions,
) -> anyhow::Result<TrainingSet> {
    build_with_progress(plan, spine, events, options, &TrainingProgress::default())
}

/// Like [`build`], and counts its work in `progress`.
pub fn build_with_progress(
    plan: &Arc<Plan>,
    spine: Spine,
    events: &[EventInput],
    options: TrainingOptions,
    progress: &TrainingProgress,
) -> anyhow::Result<TrainingSet> {
    let held = spine.bytes().saturating_add(TrainingResults::bytes(plan, &spine));
    let Some(left) = options.memory.checked_sub(held).filter(|left| *left > 0) else {
        bail!(
            "{}: its {} rows and their values need {held} of {} bytes; split it, or increase --memory",
            spine.path().display(),
            spine.rows.len(),
            options.memory
        )
    };
    let mut answers = TrainingResults::new(plan, &spine);
    let mut parts = 1;
    loop {
        match evaluate_parts(plan, &spine, events, (options.known, left), parts, &mut answers, progress) {
            Ok((counters, applied, duplicate)) => {
                answers.arrange();
                answers.check().with_context(|| spine.path().display().to_string())?;
                return Ok(TrainingSet { spine, answers, counters, applied, duplicate, parts });
            }
            Err(error) if parts < TRAINING_PARTS_MAX && is_too_large(&error) => {
                // Discard the results of completed parts.
                answers = TrainingResults::new(plan, &spine);
                parts *= 2;
            }
            Err(error) if is_too_large(&error) => {
                let parts = format!("one of {parts} parts of the keys is too large");
                return Err(error.context(parts + "; split the spine, or increase --memory"));
            }
            Err(error) => return Err(error),
        }
    }
}

fn is_too_large(error: &anyhow::Error) -> bool {
    matches!(error.downcast_ref(), Some(TrainingHistoryError::TooLarge { .. }))
}

/// Reads the events once per part of the keys. Returns the record counters, and the numbers of rows and duplicates of
/// the requested keys.
fn evaluate_parts(
    plan: &Arc<Plan>,
    spine: &Spine,
    events: &[EventInput],
    (known, memory): (TrainingMode, usize),
    parts: u64,
    answers: &mut TrainingResults,
    progress: &TrainingProgress,
) -> anyhow::Result<(PartitionCounters, usize, u64)> {
    let mut counters = PartitionCounters::default();
    let mut applied = 0;
    let mut duplicate = 0;
    for part in 0..parts {
        let (queries, places) = build_queries(plan, spine, known, |hash| hash % parts == part)?;
        let mut history = TrainingHistory::new(queries, memory);
        progress.evaluated.set(0);
        progress.queries.set(places.len() as u64);
        events::read(plan, events, &mut history, progress)?;
        history.evaluate(SpineQueries { plan, spine, places: &places, answers, progress })?;
        counters = history.counters();
        applied += history.rows();
        duplicate += history.duplicates();
    }
    Ok((counters, applied, duplicate))
}

/// Maps each query to its spine row and view.
struct SpineQueries<'a> {
    plan: &'a Plan,
    spine: &'a Spine,
    places: &'a [(u32, u16)],
    answers: &'a mut TrainingResults,
    progress: &'a TrainingProgress,
}

impl QueryHandler for SpineQueries<'_> {
    fn request_values(&self, query: usize) -> TypedRequestColumns {
        let (row, view) = self.places[query];
        // Cannot fail: the values were validated when the query was built.
        self.spine.request_values(self.plan, view.into(), row as usize).unwrap_or_default()
    }

    fn on_result(&mut self, query: usize, reading: ViewReading) {
        let (row, view) = self.places[query];
        self.answers.put(row as usize, view.into(), &reading);
        self.progress.evaluated.increment();
    }
}

/// Builds a query for each row and each view for which it has the join keys, if the key hash is in the part. Also
/// returns the row and view of each query.
fn build_queries(
    plan: &Arc<Plan>,
    spine: &Spine,
    known: TrainingMode,
    is_of_part: impl Fn(u64) -> bool,
) -> anyhow::Result<(TrainingQueries, Vec<(u32, u16)>)> {
    let mut queries = TrainingQueries::new(Arc::clone(plan), known);
    let mut places = Vec::new();
    let views = spine.views(plan)?;
    let mut bytes = Vec::new();
    for (number, row) in spine.rows.iter().enumerate() {
        let mut has_view = false;
        for (view, columns) in &views {
            let Some((as_of, cutoff)) = row.query(*view) else { continue };
            bytes.clear();
            let mut is_whole = true;
            for column in columns {
                let Some(part) = spine.key(*column, number)? else {
                    is_whole = false;
                    break;
                };
                if part.len() > KEY_PART_BYTES_MAX {
                    let name = &spine.columns[*column].name;
                    bail!(
                        "{}, column `{name}`: the key has more than {KEY_PART_BYTES_MAX} bytes, the limit",
                        spine.location(number)
                    );
                }
                key::encode([part.as_ref()], &mut bytes);
            }
            has_view |= is_whole;
            if is_whole && is_of_part(KeyHash::of(&bytes).0) {
                spine.request_values(plan, *view, number)?;
                queries.push(*view, &bytes, as_of, cutoff);
                places.push((number as u32, *view as u16));
            }
        }
        if !has_view {
            bail!("{}: no view has a value for each of its join keys in this row", spine.location(number));
        }
    }
    Ok((queries, places))
}
