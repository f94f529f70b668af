//! One test case: definitions, log, delivery and reads, all drawn from the seed and case number, so that it can be run
//! alone.

use std::fmt::Debug;
use std::sync::Arc;

use featuregrid_oracle::{ReferenceAnswer, ReferenceAsOf, ReferenceError, ReferenceModel, ReferenceState};
use featuregrid_protocol::ids::{ControlIndex, PartitionId};
use featuregrid_protocol::key;
use featuregrid_protocol::limits::EVALUATION_TIME_STEP;
use featuregrid_protocol::plan::{Plan, ViewPlan, Window};
use featuregrid_protocol::position::{OffsetVector, PartitionCounters};
use featuregrid_protocol::request::{TypedRequestColumns, TypedRequestValue};
use featuregrid_protocol::time::{Span, Timestamp};
use featuregrid_protocol::value::FeatureReading;

use super::log::{CaseParameters, LogStep, partitions, steps};
use super::payloads::near_window_edge;
use super::product::{OutcomeCounts, ProductPipeline};
use super::tally::{ReadCoverage, WindowsCoverage};
use super::trace::TraceHasher;
use super::{plans, training};
use crate::random::RandomStream;

/// Maximum number of records read before their rows are sent; more do not fit a frame.
const WAITING_MAX: u64 = 200;
/// Number of recent event times near which reads are placed.
const RECENT_EVENTS: usize = 16;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WindowsCase {
    pub seed: u64,
    pub number: u64,
}

/// A value or other state that differs from the reference implementation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CaseDifference {
    pub case: WindowsCase,
    /// `view key feature as_of want got`.
    pub line: String,
}

impl WindowsCase {
    /// The root of the case's random streams.
    #[must_use]
    pub fn root(self) -> RandomStream {
        RandomStream::new(self.seed).fork(&format!("case {}", self.number))
    }

    /// Compares serving and training sets over the caller's successive plans and log, and returns the number of served
    /// values that were found. Only delivery and reads are drawn.
    ///
    /// # Errors
    /// The differences.
    pub fn check_log(self, plans: &[Arc<Plan>], steps: Vec<LogStep>) -> Result<u64, String> {
        let extent = CaseParameters {
            records: steps.len() as u64,
            comparisons: 200,
            restores: 50,
            keys: 2,
            ..CaseParameters::FEW
        };
        let mut counted = ReadCoverage::default();
        let mut run = CaseRun::of_log(&self.root(), extent, plans.to_vec(), steps.clone());
        run.run_to_end(&mut WindowsCoverage::default(), &mut counted).map_err(|CaseFailure(lines)| lines.join("\n"))?;
        training::check_log(self, Arc::clone(&plans[0]), steps, &mut training::TrainingCoverage::default())?;
        Ok(counted.compared)
    }

    /// Runs the case and returns its trace hash and differences. Coverage is counted even if there are differences.
    pub(super) fn run(self, tally: &mut WindowsCoverage, counted: &mut ReadCoverage) -> (u64, Vec<CaseDifference>) {
        let root = self.root();
        let mut run = CaseRun::new(&root, CaseParameters::draw(&mut root.fork("extent")));
        tally.count_case(&run.extent, &run.plans[0]);
        if let Err(CaseFailure(lines)) = run.run_to_end(tally, counted) {
            let case = self;
            return (run.trace.finish(), lines.into_iter().map(|line| CaseDifference { case, line }).collect());
        }
        (run.trace.finish(), Vec::new())
    }

    /// Runs another log, of busy keys that stay in memory, so that reads find the merged tiles of earlier ones.
    pub(super) fn run_busy(self, tally: &mut WindowsCoverage) -> Vec<CaseDifference> {
        let mut run = CaseRun::new(&self.root().fork("busy"), CaseParameters::BUSY);
        run.product.evicts = false;
        let mut counted = ReadCoverage::default();
        let lines = run.run_to_end(&mut WindowsCoverage::default(), &mut counted).err().map(|CaseFailure(lines)| lines);
        tally.count_event("values of busy keys", counted.compared);
        lines.into_iter().flatten().map(|line| CaseDifference { case: self, line }).collect()
    }
}

/// The differences or errors that end a case.
struct CaseFailure(Vec<String>);

impl From<ReferenceError> for CaseFailure {
    fn from(error: ReferenceError) -> Self {
        Self(vec![error.to_string()])
    }
}

struct CaseRun {
    extent: CaseParameters,
    plans: Vec<Arc<Plan>>,
    partitions: Vec<PartitionId>,
    steps: Vec<LogStep>,
    oracle: ReferenceModel,
    product: ProductPipeline,
    /// Index of the plan in force.
    index: usize,
    reads: RandomStream,
    delivery: RandomStream,
    /// Records read but not yet sent, per partition.
    waiting: Vec<u64>,
    held: Option<usize>,
    seen: Vec<Timestamp>,
    trace: TraceHasher,
}

impl CaseRun {
    fn new(root: &RandomStream, extent: CaseParameters) -> Self {
        let plans = plans::draw(&mut root.fork("plans"), &extent);
        let steps = steps(root, &extent, &partitions(&plans[0]));
        Self::of_log(root, extent, plans, steps)
    }

    fn of_log(root: &RandomStream, extent: CaseParameters, plans: Vec<Arc<Plan>>, steps: Vec<LogStep>) -> Self {
        let mut oracle = ReferenceModel::new();
        oracle.activate(ControlIndex(0), OffsetVector::default(), plans[0].clone());
        let partitions = partitions(&plans[0]);
        let product = ProductPipeline::new(plans[0].clone(), &partitions);
        let mut trace = TraceHasher::default();
        plans.iter().for_each(|plan| trace.plan(plan));
        steps.iter().for_each(|step| trace.step(step));
        Self {
            extent,
            plans,
            waiting: vec![0; partitions.len()],
            partitions,
            steps,
            oracle,
            product,
            index: 0,
            reads: root.fork("reads"),
            delivery: root.fork("delivery"),
            held: None,
            seen: Vec::new(),
            trace,
        }
    }

    fn run_to_end(&mut self, tally: &mut WindowsCoverage, counted: &mut ReadCoverage) -> Result<(), CaseFailure> {
        let switch_every = self.extent.records / self.plans.len() as u64 + 1;
        tally.count_event("records", self.extent.records);
        for (at, step) in (1..).zip(std::mem::take(&mut self.steps)) {
            self.seen.push(step.drawn);
            self.deliver(&step)?;
            if at % switch_every == 0 {
                tally.count_event("changes of definitions", 1);
                self.switch();
            }
            if self.delivery.chance(self.extent.restores) {
                tally.count_event("restores from bytes", 1);
                self.product.restore(&mut self.delivery).map_err(|error| CaseFailure(vec![error]))?;
            }
            let is_last = at == self.extent.records;
            if is_last {
                self.partitions.iter().for_each(|partition| self.product.cut(*partition));
            }
            if is_last || self.reads.chance(self.extent.comparisons) {
                self.compare(tally, counted, is_last)?;
            }
        }
        Ok(())
    }

    /// Reads a record; its rows are sent at once, later, or much later than those of other partitions.
    fn deliver(&mut self, step: &LogStep) -> Result<(), CaseFailure> {
        self.oracle.push(step.partition, step.record.clone())?;
        self.product.record(step.partition, &step.record);
        let random = &mut self.delivery;
        if random.chance(20) {
            let partition = random.below(self.partitions.len() as u64) as usize;
            self.held = random.chance(700).then_some(partition);
        }
        let Some(at) = self.partitions.iter().position(|partition| *partition == step.partition) else { return Ok(()) };
        self.waiting[at] += 1;
        let is_held = self.held == Some(at) && self.waiting[at] < WAITING_MAX;
        if !is_held && self.delivery.chance(300) {
            self.waiting[at] = 0;
            self.product.cut(step.partition);
        }
        Ok(())
    }

    fn switch(&mut self) {
        self.index += 1;
        let plan = &self.plans[self.index];
        let v = self.product.switch(plan.clone());
        self.oracle.activate(ControlIndex(self.index as u64), v, plan.clone());
        self.waiting.fill(0);
    }

    /// Compares the record counters and a sample of values.
    fn compare(
        &mut self,
        tally: &mut WindowsCoverage,
        counted: &mut ReadCoverage,
        is_last: bool,
    ) -> Result<(), CaseFailure> {
        let k = ControlIndex(self.index as u64);
        let totals = self.oracle.state_at(k, &self.product.read_to())?.totals();
        same("records", self.product.outcomes(), OutcomeCounts::from(&totals))?;
        let v = self.product.token();
        let cut = self.oracle.state_at(k, &v)?;
        let mut accounting = cut.accounting();
        accounting.retain(|_, counters: &mut PartitionCounters| counters.records > 0);
        same("accounting", self.product.accounting(), accounting)?;
        if is_last {
            tally.count_outcomes(&totals);
        }
        self.trace.numbers([totals.late, totals.routed, totals.records]);
        let mut differing = Vec::new();
        for (view, plan) in self.plans[self.index].views.iter().enumerate() {
            let rows = self.product.rows(plan.id);
            same(&plan.name, rows, (cut.applied(&plan.name)?, cut.duplicates(&plan.name)?))?;
            if is_last {
                tally.count_event("duplicates", rows.1);
            }
            if self.reads.chance(400) {
                continue;
            }
            let mut keys: Vec<&[u8]> = cut.keys(&plan.name)?.collect();
            let random = &mut self.reads;
            while keys.len() > self.extent.keys {
                keys.swap_remove(random.below(keys.len() as u64) as usize);
            }
            // Occasionally add a key without events.
            keys.extend(random.chance(100).then_some(&b"\x01\0?"[..]));
            for key in keys {
                let (chosen, as_of) = draw_evaluation_time(&cut, plan, &self.seen, random);
                let sent = plans::draw_request_values(plan, random);
                let columns = TypedRequestColumns::of_one(sent.clone());
                let want = cut.read_with(&plan.name, key, as_of, &sent)?;
                if random.chance(100) {
                    tally.count_event("reads that repeat another", 1);
                    let others = TypedRequestColumns::of_one(plans::draw_request_values(plan, random));
                    self.product.read(view, key, as_of, others.row(0));
                    self.product.repeat_read();
                }
                let got = self.product.read(view, key, as_of, columns.row(0));
                counted.add(chosen, plan, &want);
                self.trace.read(key, format_args!("{view} {as_of:?} {sent:?}"), &got);
                if got != want {
                    differing.extend(lines(plan, key, as_of, &sent, &want, &got));
                }
            }
        }
        if differing.is_empty() { Ok(()) } else { Err(CaseFailure(differing)) }
    }
}

/// Draws an evaluation time, with the name of the strategy used.
fn draw_evaluation_time(
    cut: &ReferenceState<'_>,
    view: &ViewPlan,
    seen: &[Timestamp],
    random: &mut RandomStream,
) -> (&'static str, ReferenceAsOf) {
    let source = cut.plan().source_of(view);
    let t = cut.t_max(view.source);
    let oldest = t - source.slack;
    let usual = ("just behind T", ReferenceAsOf::At(t + Span::TICK));
    let near = Span(random.between(-2_000_000, 2_000_000));
    let recent = seen.len().saturating_sub(RECENT_EVENTS);
    let event = random.pick(&seen[recent..]).copied().unwrap_or(t);
    let tick = Span(random.between(-1, 1));
    let told = |at: Timestamp| Some(at).filter(|at| *at >= oldest);
    let (name, at) = match random.below(8) {
        // The clock runs ahead of T on an idle source, and a node's clock may lag behind T.
        0 => {
            return (
                "now",
                ReferenceAsOf::Now(
                    t + [near, Span(random.between(-25_000_000, 600_000_000))][random.below(2) as usize],
                ),
            );
        }
        1 => ("within the slack", Some(oldest + Span(random.between(-1_000_000, source.slack.0)))),
        2 => ("beside an event", told(event + tick)),
        3 => ("on a step", told((t + near).floor(EVALUATION_TIME_STEP) + tick)),
        4 => ("where windows end", told(near_window_edge(t + near, random))),
        5 | 6 => {
            let window = random.pick(&view.features).map(|feature| feature.window);
            let on = |hop: Span, span: Span, times: i64| event.floor(hop) + span + Span(hop.0 * times);
            let at = match window {
                Some(Window::Session { session, .. }) if random.chance(500) => Some(event + session.gap + tick),
                _ => window.and_then(Window::tail).map(|level| on(level.hop, level.span, random.between(-1, 1)) + tick),
            };
            ("on the tail of a window", at.and_then(told))
        }
        _ => return usual,
    };
    at.map_or(usual, |at| (name, ReferenceAsOf::At(at)))
}

/// Compares state other than feature values.
fn same<T: PartialEq + Debug>(what: &str, got: T, want: T) -> Result<(), CaseFailure> {
    if got == want { Ok(()) } else { Err(CaseFailure(vec![format!("{what}: want {want:?} got {got:?}")])) }
}

/// Every result that differs, as `view key feature as_of want got`.
fn lines(
    view: &ViewPlan,
    key: &[u8],
    as_of: ReferenceAsOf,
    sent: &[TypedRequestValue],
    want: &ReferenceAnswer,
    got: &ReferenceAnswer,
) -> Vec<String> {
    let key = key::parts(key).join("/");
    let (ReferenceAsOf::At(at) | ReferenceAsOf::Now(at)) = as_of;
    let mut lines = Vec::new();
    let mut line = |feature: &str, want: String, got: String| {
        let feature = feature.replace(' ', "");
        lines.extend((want != got).then(|| format!("{} {key:?} {feature} {at} {want} {got}", view.name)));
    };
    let shown = |answer: &ReferenceAnswer| format!("{}/{:?}", answer.evaluation_time, answer.edge);
    line("(instant)", shown(want), shown(got));
    let names = view.results().chain(std::iter::repeat("(no such result)"));
    for ((name, want), got) in names.zip(&want.readings).zip(&got.readings) {
        line(name, told(want), told(got));
    }
    if lines.is_empty() {
        lines.push(format!("{} {key:?} {at}: want {want:?} got {got:?}, having sent {sent:?}", view.name));
    }
    lines
}

fn told(reading: &FeatureReading) -> String {
    let flag = |is_set: bool, name: &'static str| if is_set { name } else { "" };
    let inexact = flag(reading.inexact_input, "/inexact");
    let partial = flag(reading.partial_coverage, "/partial");
    format!("{:?}/{}{inexact}{partial}", reading.value, reading.status.name()).replace(' ', "")
}
