//! Runs the tasks of a sink in their shards, and reads the views of other entities wherever they are.

use std::sync::Arc;
use std::time::{Duration, Instant};

use featuregrid_actors::shard::{ResultSelection, ViewAnswer, ViewReading};
use featuregrid_actors::sinks::{RangeEvaluation, RangeTask, SinkEvaluator, TriggerOutcome, including_time};
use featuregrid_actors::window::AsOf;
use featuregrid_protocol::limits::DURATION_MAX;
use featuregrid_protocol::plan::sink::SinkView;
use featuregrid_protocol::position::OffsetVector;
use featuregrid_protocol::sinks::SinkRecord;
use futures_util::future::join_all;

use super::NodeSinks;
use crate::routing::{EntityLookup, ReadError, ReadRouter, RoutedRead};

const READ_TIMEOUT: Duration = Duration::from_secs(2);
/// Keeps the reply of another node small.
const JOINED_ENTITIES: usize = 512;

pub(super) async fn evaluate(
    router: &ReadRouter,
    evaluator: &Arc<SinkEvaluator>,
    mut tasks: Vec<RangeTask>,
) -> Vec<RangeEvaluation> {
    let shards = router.by_shard(&tasks.iter().map(|task| task.grant.range).collect());
    let requests = shards.into_iter().map(|(shard, ranges)| {
        let mut own: Vec<_> = tasks.extract_if(.., |task| ranges.contains(&task.grant.range)).collect();
        async move {
            let mut evaluations = Vec::new();
            // One slice at a time, so that reads and frames come between them.
            while let Some(first) = own.first() {
                let turn = own.drain(..if first.is_scan() { 1 } else { own.len() }).collect();
                evaluations.extend(shard.evaluate(Arc::clone(evaluator), turn).await.unwrap_or_default());
            }
            evaluations
        }
    });
    let mut evaluations: Vec<_> = join_all(requests).await.into_iter().flatten().collect();
    for view in evaluator.sink.views.iter().filter(|view| view.is_joined) {
        let mut outcomes: Vec<_> = evaluations.iter_mut().flat_map(|it| &mut it.outcomes).collect();
        for outcomes in outcomes.chunks_mut(JOINED_ENTITIES) {
            if let Err(error) = join(router, evaluator, view, outcomes).await {
                tracing::debug!(sink = evaluator.sink.name, view = view.name, %error, "the evaluation is repeated");
                return Vec::new();
            }
        }
    }
    evaluations
}

async fn join(
    router: &ReadRouter,
    evaluator: &SinkEvaluator,
    view: &SinkView,
    outcomes: &mut [&mut TriggerOutcome],
) -> Result<(), ReadError> {
    let lookup = |(at, outcome): (usize, &&mut TriggerOutcome)| {
        let TriggerOutcome::Record(record) = outcome else { return None };
        Some((at, EntityLookup { key: evaluator.key_in(view, record)?.into(), as_of: AsOf::At(record.at) }))
    };
    let mut open: Vec<_> = outcomes.iter().enumerate().filter_map(lookup).collect();
    // A second round repeats the reads that were rounded down.
    while !open.is_empty() {
        let records = open
            .iter()
            .filter_map(|(at, _)| if let TriggerOutcome::Record(it) = &*outcomes[*at] { Some(it) } else { None });
        let entities = open.iter().map(|(_, entity)| entity.clone()).collect();
        let readings = read(router, evaluator, view, &records.collect::<Vec<_>>(), entities).await?;
        for ((at, entity), reading) in std::mem::take(&mut open).into_iter().zip(readings) {
            let TriggerOutcome::Record(record) = &mut *outcomes[at] else { continue };
            if reading.evaluation_time < record.at {
                open.push((at, EntityLookup { as_of: AsOf::At(including_time(record.at)), ..entity }));
            } else if SinkEvaluator::fill(record, &view.current, reading).is_none() {
                *outcomes[at] = TriggerOutcome::out_of_range(record);
            }
        }
    }
    Ok(())
}

async fn read(
    router: &ReadRouter,
    evaluator: &SinkEvaluator,
    view: &SinkView,
    records: &[&SinkRecord],
    entities: Arc<[EntityLookup]>,
) -> Result<Vec<ViewReading>, ReadError> {
    let mut at_least = OffsetVector::default();
    if evaluator.plan.views[view.view].source == evaluator.sink.source {
        let events = records.iter().filter_map(|record| record.event);
        events.for_each(|event| at_least.raise(&OffsetVector([(event.partition, event.offset + 1)].into())));
    }
    let read = RoutedRead {
        index: evaluator.plan.index,
        selections: [ResultSelection { view: view.view, results: view.current.results.as_slice().into() }].into(),
        sent: [evaluator.request_values(view, records)].into(),
        entities,
        at_least,
        deadline: Instant::now() + READ_TIMEOUT,
    };
    // A replica in its first backlog does not serve yet, but has all that these events need.
    let accepts_backlog = !read.at_least.0.is_empty() && !router.replicas().view().recovering.is_empty();
    let answers = if accepts_backlog { router.read_fresh(read, DURATION_MAX).await } else { router.read(read).await };
    Ok(answers?.iter().map(ViewAnswer::to_reading).collect())
}

impl NodeSinks {
    /// Adds the current features of all views for which the record has keys.
    pub async fn fill_current(&self, evaluator: &SinkEvaluator, record: &mut SinkRecord) -> Result<(), ReadError> {
        for view in &evaluator.sink.views {
            let Some(key) = evaluator.key_in(view, record) else { continue };
            let entity = EntityLookup { key: key.into(), as_of: AsOf::Now { clock: record.at } };
            for reading in read(&self.context.router, evaluator, view, &[record], [entity].into()).await? {
                SinkEvaluator::fill(record, &view.current, reading);
            }
        }
        Ok(())
    }
}
