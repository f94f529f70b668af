//! Computes the feature values of a sink's records.
//!
//! Each trigger of a sink gets an *outcome*: a record to send, or the reason why there is none. This takes two steps:
//!
//! 1. The shard of the triggering entity evaluates the views of that entity.
//! 2. The read router reads the remaining views, which may be on other nodes. These are tables, joined views and the
//!    views of other entities, and all have `is_joined` set.
//!
//! If the sink reads a table or a joined view, its records also get *tokens*. A token has the offsets at which one view
//! was read, so that a training set can reproduce the record.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::{Duration, Instant};

use featuregrid_actors::joins::JoinedRead;
use featuregrid_actors::shard::{ResultSelection, ViewReading};
use featuregrid_actors::sinks::{RangeEvaluation, RangeTask, SinkEvaluator, TriggerOutcome, including_time};
use featuregrid_actors::window::AsOf;
use featuregrid_base::obstacles::{ObstacleCause, ObstacleReporter};
use featuregrid_protocol::limits::DURATION_MAX;
use featuregrid_protocol::plan::sink::SinkView;
use featuregrid_protocol::position::OffsetVector;
use featuregrid_protocol::sinks::SinkRecord;
use featuregrid_protocol::time::Timestamp;
use featuregrid_protocol::value::{Value, ValueStatus};
use futures_util::future::join_all;

use super::table_waits::LookupError;
use super::{NodeSinks, SinkContext};
use crate::joins::{ReadConditions, group_by_join_keys};
use crate::routing::{ReadError, ReadRouter};

const READ_TIMEOUT: Duration = Duration::from_secs(2);
/// The number of records per read, which keeps the reply of another node small.
const JOINED_ENTITIES: usize = 512;

/// One view of one record.
struct JoinedReading {
    reading: ViewReading,
    /// One entry for each join of the view, and one for the view itself.
    reads: Vec<CompletedRead>,
    /// The `index` of the first of `reads` whose evaluation time is out of range.
    out_of_range: Option<usize>,
}

/// The time and the offsets at which one view or join was read.
struct CompletedRead {
    /// The number by which the plan identifies the view or the join.
    index: usize,
    time: Timestamp,
    token: Arc<OffsetVector>,
}

/// Evaluates the tasks of a sink. Returns no evaluations if a read fails, and the tasks are then repeated.
pub(super) async fn evaluate(
    context: &SinkContext,
    evaluator: &Arc<SinkEvaluator>,
    tasks: Vec<RangeTask>,
) -> Vec<RangeEvaluation> {
    let mut evaluations = evaluate_in_shards(&context.services.router, evaluator, tasks).await;

    let sink = &evaluator.sink;
    let mut outcomes: Vec<_> = evaluations.iter_mut().flat_map(|evaluation| &mut evaluation.outcomes).collect();
    let may_read_tables = sink.tokens.is_some();
    if may_read_tables {
        add_own_tokens(evaluator, &mut outcomes);
    }

    for view in sink.views.iter().filter(|view| view.is_joined) {
        let Err(error) = look_up(context, evaluator, view, &mut outcomes).await else { continue };
        tracing::debug!(sink = sink.name, view = view.name, %error, "retrying the evaluation");
        let (awaited, help) = match error {
            ReadError::Loading { table, .. } => (format!("table `{table}`"), "see `featuregrid tables`"),
            ReadError::UnreadableSource { name } => (format!("source `{name}`"), "see docs/operate/recovery.md"),
            _ => return Vec::new(),
        };
        // Show in the node's status what the sink is waiting for.
        let mut loading = context.loading.lock();
        let obstacle = loading.entry(sink.name.clone()).or_insert_with(|| ObstacleReporter::new(ObstacleCause::Sink));
        obstacle.report(format!("{awaited}, which sink `{}` reads", sink.name), help);
        return Vec::new();
    }

    // All lookups have succeeded, so the sink no longer waits.
    if !outcomes.is_empty() {
        let mut loading = context.loading.lock();
        if let Some(obstacle) = loading.remove(&sink.name) {
            obstacle.clear();
        }
    }
    evaluations
}

/// Has each task evaluated by the shard that holds its range. The shards work concurrently.
async fn evaluate_in_shards(
    router: &ReadRouter,
    evaluator: &Arc<SinkEvaluator>,
    mut tasks: Vec<RangeTask>,
) -> Vec<RangeEvaluation> {
    let shards = router.by_shard(&tasks.iter().map(|task| task.grant.range).collect());
    let requests = shards.into_iter().map(|(shard, ranges)| {
        let mut shard_tasks: Vec<_> = tasks.extract_if(.., |task| ranges.contains(&task.grant.range)).collect();
        async move {
            let mut evaluations = Vec::new();
            // A task that scans entities is slow, so it is sent alone, and the shard can serve reads and ingest in
            // between.
            while let Some(first) = shard_tasks.first() {
                let count = if first.is_scan() { 1 } else { shard_tasks.len() };
                let turn = shard_tasks.drain(..count).collect();
                evaluations.extend(shard.evaluate(Arc::clone(evaluator), turn).await.unwrap_or_default());
            }
            evaluations
        }
    });
    join_all(requests).await.into_iter().flatten().collect()
}

/// Adds to each record the tokens of the views that its shard has evaluated.
fn add_own_tokens(evaluator: &SinkEvaluator, outcomes: &mut [&mut TriggerOutcome]) {
    for outcome in outcomes {
        if let TriggerOutcome::Record(record) = outcome {
            let offsets = record.offsets.clone();
            for view in evaluator.sink.own_views() {
                evaluator.add_token(record, view.view, record.at, &offsets);
            }
        }
    }
}

/// Adds the values of one view to the records, after its tables have loaded the rows that arrived before the events.
async fn look_up(
    SinkContext { services, table_waits, .. }: &SinkContext,
    evaluator: &SinkEvaluator,
    view: &SinkView,
    outcomes: &mut [&mut TriggerOutcome],
) -> Result<(), ReadError> {
    // A record has no staleness, so it must not have the frozen values of another source.
    let plan = &evaluator.plan;
    let is_blocked = |source| services.progress.is_source_blocked(plan, source);
    let sources = plan.reads().stored_views(view.view).map(|view| view.source);
    let mut of_events = sources.filter(|source| !plan.sources.has_table_log(*source));
    if let Some(source) = of_events.find(|source| is_blocked(*source) && !is_blocked(evaluator.sink.source)) {
        return Err(ReadError::UnreadableSource { name: plan.sources[source].name.clone() });
    }

    let events = ends_of_events(outcomes.iter().filter_map(|outcome| with_keys(view, outcome)));
    match table_waits.offsets(&services.progress, &evaluator.plan, view.view, &events).await {
        Ok(table_offsets) => {
            for outcomes in outcomes.chunks_mut(JOINED_ENTITIES) {
                match join(&services.router, evaluator, view, &table_offsets, outcomes).await {
                    Err(ReadError::TooManySteps | ReadError::TooLarge) => {
                        join_singly(&services.router, evaluator, view, &table_offsets, outcomes).await?
                    }
                    joined => joined?,
                }
            }
        }
        Err(LookupError::Read(error)) => return Err(error),
        Err(LookupError::Behind(why)) => {
            for outcome in outcomes {
                if let Some(record) = with_keys(view, outcome) {
                    **outcome = TriggerOutcome::skipped(record, &why);
                }
            }
        }
    }
    Ok(())
}

/// The record of an outcome, if there is one and it has the keys of `view`.
fn with_keys<'o>(view: &SinkView, outcome: &'o TriggerOutcome) -> Option<&'o SinkRecord> {
    match outcome {
        TriggerOutcome::Record(record) if has_keys(view, record) => Some(record),
        _ => None,
    }
}

/// For each partition, the offset after the last event that triggered one of the records.
fn ends_of_events<'r>(records: impl Iterator<Item = &'r SinkRecord>) -> OffsetVector {
    let mut ends = OffsetVector::default();
    for event in records.filter_map(|record| record.event) {
        let end = ends.0.entry(event.partition).or_default();
        *end = (event.offset + 1).max(*end);
    }
    ends
}

/// Like [`join`], for records whose expressions take too many steps together.
async fn join_singly(
    router: &ReadRouter,
    evaluator: &SinkEvaluator,
    view: &SinkView,
    table_offsets: &OffsetVector,
    outcomes: &mut [&mut TriggerOutcome],
) -> Result<(), ReadError> {
    for outcome in outcomes {
        match join(router, evaluator, view, table_offsets, std::slice::from_mut(outcome)).await {
            Err(ReadError::TooManySteps | ReadError::TooLarge) if let Some(record) = with_keys(view, outcome) => {
                **outcome = TriggerOutcome::skipped(record, "its lists are too long to be read")
            }
            joined => joined?,
        }
    }
    Ok(())
}

/// Reads one view for the records, each at its lookup time, and stores the values in them.
async fn join(
    router: &ReadRouter,
    evaluator: &SinkEvaluator,
    view: &SinkView,
    table_offsets: &OffsetVector,
    outcomes: &mut [&mut TriggerOutcome],
) -> Result<(), ReadError> {
    let records = outcomes.iter().enumerate().filter_map(|(index, outcome)| Some((index, with_keys(view, outcome)?)));
    let mut pending: Vec<_> =
        records.map(|(index, record)| (index, AsOf::At(evaluator.lookup_time(view, record)))).collect();
    // A view may answer for an earlier time than requested: a read for an event at 12:00:07 may be rounded down to
    // 12:00:05, and then lacks that event. Such a record returns to `pending`, and the next round reads it at 12:00:10
    // (`including_time`), which needs no rounding.
    while !pending.is_empty() {
        let (outcome_indexes, times): (Vec<_>, Vec<_>) = std::mem::take(&mut pending).into_iter().unzip();
        let records = outcome_indexes.iter().filter_map(|index| {
            if let TriggerOutcome::Record(record) = &*outcomes[*index] { Some(record) } else { None }
        });
        let readings = read(router, evaluator, view, table_offsets, &records.collect::<Vec<_>>(), &times).await?;

        for (index, JoinedReading { reading, reads, out_of_range }) in outcome_indexes.into_iter().zip(readings) {
            let TriggerOutcome::Record(record) = &mut *outcomes[index] else { continue };
            let wanted = evaluator.lookup_time(view, record);
            if reads.iter().any(|completed| completed.time < wanted) {
                pending.push((index, AsOf::At(including_time(wanted))));
                continue;
            }

            // `fill` fails if the evaluation time is outside the time that the state covers.
            let is_filled = evaluator.fill(record, &view.current, reading).is_some();
            if is_filled {
                for completed in &reads {
                    evaluator.add_token(record, completed.index, completed.time, &completed.token);
                }
            } else {
                *outcomes[index] = evaluator.beyond_reach(record, out_of_range);
            }
        }
    }
    Ok(())
}

/// Whether the record has all join keys of `view`. A key is a text unless it is null.
fn has_keys(view: &SinkView, record: &SinkRecord) -> bool {
    view.keys.iter().all(|slot| matches!(record.values[*slot], Value::Text(_)))
}

/// Reads a view for records that all have its keys, after its tables have reached `table_offsets`.
async fn read(
    router: &ReadRouter,
    evaluator: &SinkEvaluator,
    view: &SinkView,
    table_offsets: &OffsetVector,
    records: &[&SinkRecord],
    times: &[AsOf],
) -> Result<Vec<JoinedReading>, ReadError> {
    let plan = &*evaluator.plan;
    let read = JoinedRead::new(
        plan,
        vec![ResultSelection { view: view.view, results: view.current.results.as_slice().into() }],
    );
    let request_values: Vec<_> =
        read.views().into_iter().map(|index| evaluator.request_values_of(view, index, records)).collect();
    // `read.direct` has the views that are read with the records' own join keys. Views with the same join keys form a
    // group, for which the closure lists the key of each record.
    let direct_views = read.direct.iter().cloned().zip(request_values.iter().cloned());
    let Ok(groups) = group_by_join_keys(plan, direct_views, |stored, _| {
        Ok::<_, Infallible>(
            records.iter().map(|record| evaluator.key_in(stored, record).unwrap_or_default().into()).collect(),
        )
    });

    let (mut at_least, accepts_backlog) = needed_offsets(router, evaluator, view, records);
    at_least.raise(table_offsets);
    let conditions = ReadConditions {
        router,
        metrics: None,
        plan,
        times,
        at_least: &at_least,
        // With a staleness limit, however large, a replica that does not serve yet may answer.
        max_staleness: accepts_backlog.then_some(DURATION_MAX),
        deadline: Instant::now() + READ_TIMEOUT,
        ticket: None,
    };
    let answers = conditions.read(&read, &groups, &request_values).await?;

    // The answers have a column for each view that was read, and a row for each record.
    let (selections, columns) = answers.columns();
    let of_row = |row: usize| {
        let reads = selections.iter().zip(&columns).map(|(selection, column)| (selection.view, column[row]));
        // A joined view comes after its joins.
        let (_, view_answer) = reads.clone().next_back()?;
        let out_of_range = reads.clone().find_map(|(index, answer)| {
            answer.readings.iter().any(|reading| reading.status == ValueStatus::OutOfRange).then_some(index)
        });
        let reads = reads.map(|(index, answer)| CompletedRead {
            index,
            time: answer.context.evaluation_time,
            token: Arc::clone(answer.token),
        });
        Some(JoinedReading { reading: view_answer.to_reading(), reads: reads.collect(), out_of_range })
    };
    Ok((0..records.len()).filter_map(of_row).collect())
}

/// Returns the offsets that the read must have reached, and whether a replica in its initial replay may answer.
///
/// Such a replica does not serve yet, and may itself be waiting for this sink. Its state suffices when it includes
/// these events and everything that the other sources had at the node's start (trace J6 in
/// `docs/internals/protocols.md`).
fn needed_offsets(
    router: &ReadRouter,
    evaluator: &SinkEvaluator,
    view: &SinkView,
    records: &[&SinkRecord],
) -> (OffsetVector, bool) {
    let plan = &evaluator.plan;
    let reads_source = |source| plan.reads().stored_views(view.view).any(|stored| stored.source == source);
    let mut at_least = evaluator.offsets_of_events(view.view, &ends_of_events(records.iter().copied()));

    let has_table = plan.reads().stored_views(view.view).any(|stored| plan.sources.has_table_log(stored.source));
    let waits_for_offsets = has_table || !at_least.0.is_empty();
    let accepts_backlog = waits_for_offsets && !router.replicas().view().recovering.is_empty();
    if accepts_backlog {
        // `rebuild.target()` has the offsets at which the initial replay ends. `reachable` omits those that are not
        // worth waiting for, as in halted partitions.
        let mut at_start = router.progress().reachable(router.progress().rebuild.target());
        at_start
            .0
            .retain(|partition, _| !evaluator.shares_events(partition.source()) && reads_source(partition.source()));
        at_least.raise(&at_start);
    }
    (at_least, accepts_backlog)
}

impl NodeSinks {
    /// Adds the current features of all views for which the record has keys.
    ///
    /// # Errors
    /// A read has failed.
    pub async fn fill_current(&self, evaluator: &SinkEvaluator, record: &mut SinkRecord) -> Result<(), ReadError> {
        for view in &evaluator.sink.views {
            if has_keys(view, record) {
                let now = [AsOf::Now { clock: record.at }];
                for joined in
                    read(&self.context.services.router, evaluator, view, &OffsetVector::default(), &[record], &now)
                        .await?
                {
                    evaluator.fill(record, &view.current, joined.reading);
                }
            }
        }
        Ok(())
    }
}
