//! Compares training sets with the values served at each token, and with the reference implementation at past times.

use std::collections::BTreeMap;
use std::sync::Arc;

use featuregrid_actors::decode;
use featuregrid_actors::training::{
    RecordDrafter, RecordOrigin, TrainingHistory, TrainingHistoryError, TrainingMode, TrainingQueries, VisibilityCutoff,
};
use featuregrid_oracle::{ReferenceAnswer, ReferenceAsOf, ReferenceModel, ReferenceRecord};
use featuregrid_protocol::ids::{ControlIndex, Offset, PartitionId};
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::position::{OffsetVector, PartitionCounters};
use featuregrid_protocol::request::TypedRequestRow;
use featuregrid_protocol::time::{Span, Timestamp};
use featuregrid_protocol::value::{EdgePrecision, ValueStatus};

use super::case::WindowsCase;
use super::log::{CaseParameters, LogStep, partitions, steps};
use super::product::ProductPipeline;
use super::{agree, plans};

struct RecordedRead {
    view: usize,
    key: Vec<u8>,
    as_of: Timestamp,
    token: OffsetVector,
    /// When, by the node's clock.
    at: Timestamp,
    answer: ReferenceAnswer,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TrainingCoverage {
    /// Rows compared "as known", by token and by clock.
    pub known: u64,
    /// Rows compared "as it happened".
    pub happened: u64,
    /// Rows for which the two modes differ.
    pub differ: u64,
    pub out_of_range: u64,
    /// Rows with a rounded evaluation time.
    pub rounded: u64,
    /// Records that were decoded ahead of their turn.
    pub drafted: u64,
}

/// The records with the times at which they were applied, and the reads served in between.
struct TrainingRun {
    log: Vec<(LogStep, Timestamp)>,
    served: Vec<RecordedRead>,
}

fn run(case: WindowsCase, plan: &Arc<Plan>, partitions: &[PartitionId], steps: Vec<LogStep>) -> TrainingRun {
    let mut random = case.root().fork("training");
    let mut product = ProductPipeline::new(plan.clone(), partitions);
    let mut served = Vec::new();
    let mut log: Vec<(LogStep, Timestamp)> = Vec::new();
    let mut waiting: BTreeMap<PartitionId, Vec<usize>> = BTreeMap::new();
    let mut keys = Vec::new();
    for (clock, step) in (0..).map(Timestamp).zip(steps) {
        product.record(step.partition, &step.record);
        let partition = step.partition;
        waiting.entry(partition).or_default().push(log.len());
        log.push((step, Timestamp::MAX));
        if random.chance(400) {
            product.cut(partition);
            for record in waiting.remove(&partition).into_iter().flatten() {
                log[record].1 = clock;
            }
        }
        for _ in 0..random.below(4) {
            let view = random.below(plan.views.len() as u64) as usize;
            if keys.is_empty() || random.chance(300) {
                keys = product.keys(view);
            }
            let Some(key) = random.pick(&keys).cloned() else { continue };
            let t = product.t_max(plan.views[view].source);
            // From ten seconds behind T up to the slack, rows are tiled and evaluation times rounded.
            let (from, to) = [(0, 1_000_000), (-2_000_000, 0), (-15_000_000, -10_000_000), (-25_000_000, 0)]
                [random.below(4) as usize];
            let as_of = t + Span(random.between(from, to));
            let answer = product.read(view, &key, ReferenceAsOf::At(as_of), TypedRequestRow::default());
            served.push(RecordedRead { view, key, as_of, token: product.token(), at: clock, answer });
        }
    }
    TrainingRun { log, served }
}

fn empty_history(
    plan: &Arc<Plan>,
    run: &TrainingRun,
    (known, memory): (TrainingMode, usize),
    knows: impl Fn(&RecordedRead) -> VisibilityCutoff,
) -> (TrainingHistory, TrainingQueries) {
    let mut questions = TrainingQueries::new(plan.clone(), known);
    for served in &run.served {
        questions.push(served.view, &served.key, served.as_of, &knows(served));
    }
    (TrainingHistory::in_memory(&questions, memory), questions)
}

fn raw(step: &LogStep) -> decode::RawRecord<'_> {
    let ReferenceRecord { offset, log_timestamp, admit, ref payload } = step.record;
    decode::RawRecord { offset, log_timestamp, admit, payload: payload.as_deref(), ..decode::RawRecord::default() }
}

fn add_each(history: &mut TrainingHistory, log: &[(LogStep, Timestamp)]) -> Result<(), TrainingHistoryError> {
    log.iter()
        .try_for_each(|(step, applied_at)| history.record(step.partition, &raw(step), Some(*applied_at)).map(drop))
}

/// Adds the log in batches of random sizes, as the threads of the server do. Returns the number of accepted drafts.
fn add_batches(history: &mut TrainingHistory, run: &TrainingRun, case: WindowsCase) -> Result<u64, String> {
    let mut random = case.root().fork("batches");
    let mut drafter = RecordDrafter::new(Arc::clone(history.plan()));
    let mut drafted = 0;
    for batch in run.log.chunk_by(|_, _| !random.chance(100)) {
        for (item, (step, applied_at)) in batch.iter().enumerate() {
            let applied_at = Some(*applied_at);
            drafter.record(RecordOrigin { item, partition: step.partition, has_offset: true, applied_at }, &raw(step));
        }
        let accepted = history.add_batch(&drafter.finish(), batch.len(), |history, at| add_each(history, &batch[at]));
        drafted += accepted.map(|it| it.routed + it.unmatched).map_err(|error| error.to_string())?;
        history.spill_if_full().map_err(|error| error.to_string())?;
    }
    Ok(drafted)
}

/// The counters of the records and those of the rows.
type TrainingCounts = (PartitionCounters, (usize, u64));

fn answers(
    history: TrainingHistory,
    queries: TrainingQueries,
) -> Result<(Vec<ReferenceAnswer>, TrainingCounts), String> {
    let mut answers = BTreeMap::new();
    let each = |question, reading: featuregrid_actors::shard::ViewReading| {
        let answer = ReferenceAnswer {
            evaluation_time: reading.evaluation_time,
            edge: reading.edge,
            readings: reading.readings,
        };
        answers.insert(question, answer);
    };
    let (facts, rows) = history.evaluate(queries, each).map_err(|error| error.to_string())?;
    Ok((answers.into_values().collect(), (facts.counters(), (rows.applied, rows.duplicates))))
}

/// Repeats every served read of a case against training sets.
///
/// # Errors
/// The first difference.
pub fn check(case: WindowsCase, tally: &mut TrainingCoverage) -> Result<(), String> {
    let plan = plans::draw(&mut case.root().fork("plans"), &CaseParameters::FEW).swap_remove(0);
    let steps = steps(&case.root(), &CaseParameters::FEW, &partitions(&plan));
    check_log(case, plan, steps, tally)
}

/// Like [`check`], for the caller's plan and log.
pub(super) fn check_log(
    case: WindowsCase,
    plan: Arc<Plan>,
    steps: Vec<LogStep>,
    tally: &mut TrainingCoverage,
) -> Result<(), String> {
    let partitions = partitions(&plan);
    let run = run(case, &plan, &partitions, steps);
    let context = |what: &str, served: &RecordedRead| {
        let RecordedRead { view, key, as_of, token, .. } = served;
        format!("training, {what}: view {view} key {key:?} as of {as_of} at {token:?}")
    };
    // With little memory, rows are spilled and sorted in windows.
    let mut random = case.root().fork("memory");
    let mut memory = || if random.chance(500) { usize::MAX } else { random.below(8000) as usize };
    let (mut singly, queries) = empty_history(&plan, &run, (TrainingMode::AsKnown, memory()), |served| {
        VisibilityCutoff::Token(served.token.clone())
    });
    // History files are read partition by partition.
    for partition in &partitions {
        for own in run.log.split(|(step, _)| step.partition != *partition) {
            add_each(&mut singly, own).map_err(|error| error.to_string())?;
        }
    }
    let (by_token, single_counts) = answers(singly, queries)?;
    let (mut batched, queries) =
        empty_history(&plan, &run, (TrainingMode::AsKnown, memory()), |served| VisibilityCutoff::At(served.at));
    tally.drafted += add_batches(&mut batched, &run, case)?;
    let (by_clock, batch_counts) = answers(batched, queries)?;
    agree(batch_counts, single_counts, || "training: counts of batches".into())?;
    agree((by_token.len(), by_clock.len()), (run.served.len(), run.served.len()), || "training: rows".into())?;
    for (served, (by_token, by_clock)) in run.served.iter().zip(by_token.into_iter().zip(by_clock)) {
        agree(&by_token, &served.answer, || context("by token", served))?;
        agree(&by_clock, &served.answer, || context("by clock", served))?;
        tally.known += 1;
        tally.rounded += u64::from(served.answer.edge == EdgePrecision::Rounded);
        tally.out_of_range += u64::from(served.answer.readings.iter().all(|got| got.status == ValueStatus::OutOfRange));
    }
    let mut oracle = ReferenceModel::new();
    oracle.activate(ControlIndex(0), OffsetVector::default(), plan.clone());
    for (step, _) in &run.log {
        oracle.push(step.partition, step.record.clone()).map_err(|error| error.to_string())?;
    }
    let all = OffsetVector(partitions.iter().map(|partition| (*partition, Offset::MAX)).collect());
    let cut = oracle.state_at(ControlIndex(0), &all).map_err(|error| error.to_string())?;
    let (mut happened, queries) =
        empty_history(&plan, &run, (TrainingMode::AsHappened, memory()), |served| VisibilityCutoff::At(served.at));
    add_batches(&mut happened, &run, case)?;
    let (happened, (mut got, _)) = answers(happened, queries)?;
    for (served, got) in run.served.iter().zip(happened) {
        let name = &plan.views[served.view].name;
        let want = cut.read_as_happened(name, &served.key, served.as_of).map_err(|error| error.to_string())?;
        tally.differ += u64::from(got.readings != served.answer.readings);
        agree(got, want, || context("as happened", served))?;
        tally.happened += 1;
    }
    let mut want = cut.totals();
    (want.views, got.views) = Default::default();
    agree(got, want, || "training: where records went".into())
}
