//! Builds training sets from files: takes a spine and events, and returns the spine with feature values. The values are
//! computed by `actors`, with the code that serves reads.
//!
//! The spine is a table of entity keys and times. Each of its rows becomes one *query* for each view. A *pass* reads
//! the events, keeps the rows of the queried keys, and replays them entity by entity to answer the queries. A join
//! whose key is a feature can be queried only when that feature is known, and so needs a second *round*.
//!
//! A round normally has one pass. But an import of past events changes the values that are served from then on. To
//! reproduce a spine row that was served before the import, the row is computed with an *earlier plan*, which has the
//! imports of its time. Each earlier plan adds a pass to every round. So do queries that exceed their share of the
//! memory (`query_passes`).
//!
//! A *read index* identifies the results of a view, a joined view, or a join with its own key.
//!
//! - Input: [`spine`] and [`events`].
//! - What to compute: [`selection`] and `queries`; `joins` adds joined views, and [`labels`] later outcomes.
//! - Output: [`results`] holds the values, [`output`] writes them, and [`compare`] checks them against served values.
//! - [`checks`] compares the spine with the event history, using [`completeness`], `versions`, [`served_imports`] and
//!   `table_loads`.
//! - [`report`], [`summary`] and `warnings` describe the input.
//! - [`progress`] counts the work, `parallel` spreads it over threads, and `spill` moves events to disk.
//! - [`steps`] splits the same work into tasks for Spark.
//! - [`derived`] computes the lookups of derived sources, for training sets and for the fills of a cluster.

pub mod checks;
pub mod compare;
pub mod completeness;
pub mod event_spine;
pub mod events;
mod joins;
pub mod labels;
pub mod derived;
pub mod output;
mod parallel;
pub mod progress;
mod queries;
mod query_passes;
mod query_places;
pub mod report;
mod restores;
pub mod results;
pub mod selection;
pub mod served_imports;
mod spill;
pub mod spine;
pub mod steps;
pub mod summary;
mod table_loads;
#[cfg(test)]
mod tests;
mod versions;
mod warnings;

use std::sync::Arc;

use anyhow::{Context, bail};
use featuregrid_actors::training::{
    CountedMeasure, EventOrder, KeyBuckets, QueryHandler, QueryScope, ReplayCounts, ResultBatch, TrainingHistory,
    TrainingMode, TrainingPart, TrainingReplay,
};
use featuregrid_files::input::{TableNotation, ZoneScope};
use featuregrid_files::schemas::RegistryClient;
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::request::TypedRequestColumns;
use featuregrid_protocol::time::Timestamp;
use parking_lot::Mutex;

use self::derived::LookupSources;
use self::events::{EventInput, EventSink, EventTotals};
use self::joins::SpineJoins;
use self::progress::TrainingProgress;
use self::queries::QueryRound;
use self::query_passes::{PassQueries, QueryPasses};
use self::query_places::QueryPlaces;
use self::report::{TrainingReport, TrainingTotals};
use self::results::TrainingResults;
use self::spill::TemporaryFile;
use self::spine::{Spine, SpineTooLarge};
use self::summary::SummaryBuilder;
pub use self::table_loads::UnversionedRows;
pub use self::versions::{EarlierPlan, StoredPast};

/// A spine with its feature values.
#[derive(Debug)]
pub struct TrainingSet {
    pub spine: Spine,
    pub answers: TrainingResults,
    pub report: TrainingReport,
    /// The number of threads that may encode the output.
    pub threads: usize,
}

#[derive(Clone, Debug)]
pub struct TrainingOptions {
    /// Whether a row sees the events that were known at its time, or all that had happened by then.
    pub known: TrainingMode,
    /// The order of events. By default, tabular files without offsets are treated as sorted by time, unless the mode
    /// needs the arrival order.
    pub order: Option<EventOrder>,
    /// The approximate limit in bytes for the spine, its values and the events that are not on disk.
    pub memory: usize,
    /// How many threads decode events, and then evaluate rows.
    pub threads: usize,
    /// For files of Avro or Protobuf records with schema ids.
    pub registry: Option<RegistryClient>,
    pub notation: TableNotation,
}

impl TrainingOptions {
    /// The options for the events of this spine.
    fn for_spine(mut self, spine: &Spine) -> Self {
        if spine.has_used_zone() {
            self.notation.zone_scope = ZoneScope::NotParquet;
        }
        self
    }
}

/// Computes the features of every row of a spine from events.
///
/// The spine and its values are held in memory. The events of the requested keys go to a temporary file if they do not
/// fit beside them.
///
/// # Errors
/// A file cannot be read, a row is invalid (the error names file, row and column), no record of the files can be used,
/// or memory or disk do not suffice.
pub fn build(
    plan: &Arc<Plan>,
    spine: Spine,
    events: &[EventInput],
    options: TrainingOptions,
) -> anyhow::Result<TrainingSet> {
    build_with_progress(plan, &[], spine, events, options, &TrainingProgress::default())
}

/// Like [`build`], but reports its work to `progress`. Rows listed in an `earlier` plan are computed with that plan.
pub fn build_with_progress(
    plan: &Arc<Plan>,
    earlier: &[EarlierPlan],
    spine: Spine,
    events: &[EventInput],
    options: TrainingOptions,
    progress: &TrainingProgress,
) -> anyhow::Result<TrainingSet> {
    let options = options.for_spine(&spine);
    TrainingJob { plan, earlier, events, options, progress, purpose: JobPurpose::TrainingSet }.run(spine)
}

/// Like [`build`], for `eval`: values need not fit the columns of a table, and the duplicates of all keys are counted.
pub fn evaluate(
    plan: &Arc<Plan>,
    spine: Spine,
    events: &[EventInput],
    options: TrainingOptions,
) -> anyhow::Result<TrainingSet> {
    let progress = &TrainingProgress::default();
    let options = options.for_spine(&spine);
    TrainingJob { plan, earlier: &[], events, options, progress, purpose: JobPurpose::Evaluation }.run(spine)
}

struct TrainingJob<'a> {
    plan: &'a Arc<Plan>,
    earlier: &'a [EarlierPlan],
    events: &'a [EventInput],
    options: TrainingOptions,
    progress: &'a TrainingProgress,
    purpose: JobPurpose,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum JobPurpose {
    TrainingSet,
    /// The events of all keys are replayed to count their duplicates, and values need not fit the columns of a table.
    Evaluation,
    /// The times of all events are noted, to find holes among them.
    Label(CountedMeasure),
}

/// One reading of the events, for some queries of a round.
struct EventPass<'a> {
    /// The number of the pass, counted over all rounds.
    number: usize,
    is_first_of_round: bool,
    plan: &'a Arc<Plan>,
    queries: PassQueries<'a>,
}

impl TrainingJob<'_> {
    fn run(&self, spine: Spine) -> anyhow::Result<TrainingSet> {
        let memory = memory_beside(self.plan, &spine, self.options.memory)?;
        let joins = SpineJoins::new(self.plan, &spine);
        let rounds = QueryRound::all(self.plan, &spine, &joins)?;
        let has_pipe = self.events.iter().any(|events| events.is_pipe(self.plan));
        if rounds.len() > 1 && has_pipe {
            bail!("a pipe cannot be read twice, which a join with a feature in its `key` requires; save it as a file");
        }
        // The queries of a pass get half of the memory, and leave the rest to the events.
        let query_bytes_max = if has_pipe { usize::MAX } else { memory / 2 };

        let mut answers = TrainingResults::new(self.plan, &spine);
        let mut totals = TrainingTotals::default();
        let (plans, plan_of_row) = self.assign_plans(&spine);
        let mut number = 0;
        for round in &rounds {
            let first_of_round = number;
            // Go backwards, so that the present plan comes first and the report describes its events.
            for (plan_index, plan) in plans.iter().enumerate().rev() {
                let has_row = &|row: usize| self.earlier.is_empty() || plan_of_row[row] == plan_index;
                let mut passes = QueryPasses::new(plan, round, has_row, self.options.known, query_bytes_max);
                while let Some(queries) = passes.next(&answers)? {
                    let pass = EventPass { number, is_first_of_round: number == first_of_round, plan, queries };
                    let mut pass_totals = self.evaluate_pass(round, pass, memory, &mut answers)?;
                    if self.purpose == JobPurpose::Evaluation {
                        count_duplicates_of_all_keys(&mut pass_totals.replay, number);
                    }
                    totals.add(pass_totals);
                    number += 1;
                }
            }
            answers.arrange(round.reads());
            table_loads::flag_unfollowed_times(self.plan, round, self.options.known, &mut answers);
        }

        totals.summary.add_spine(self.plan, &spine);
        joins.evaluate(&mut answers)?;
        let mut report = totals.report(self.plan, self.events, self.options.known)?;
        report.warnings.extend(warnings::about_late_rows(&spine, &answers));
        if self.purpose != JobPurpose::Evaluation {
            answers.check().with_context(|| spine.path().display().to_string())?;
        }
        Ok(TrainingSet { spine, answers, report, threads: self.options.threads })
    }

    /// Returns the plans that are needed, with the present one last, and the index of each row's plan. The indexes are
    /// omitted if there are no earlier plans.
    fn assign_plans(&self, spine: &Spine) -> (Vec<&Arc<Plan>>, Vec<usize>) {
        if self.earlier.is_empty() {
            return (vec![self.plan], Vec::new());
        }

        let mut plans: Vec<&Arc<Plan>> = self.earlier.iter().map(|earlier| &earlier.plan).collect();
        let present = plans.len();
        let mut plan_of_row = vec![present; spine.rows.len()];
        for (index, earlier) in self.earlier.iter().enumerate() {
            for row in &earlier.rows {
                plan_of_row[*row] = index;
            }
        }

        if plan_of_row.contains(&present) {
            plans.push(self.plan);
        }
        (plans, plan_of_row)
    }

    /// A label of a derived source also reads the parent, because only the parent's history counts the late records and
    /// dead letters.
    fn scope_to_read(&self, plan: &Plan, of_queries: &QueryScope) -> QueryScope {
        let mut scope = of_queries.clone();
        if let JobPurpose::Label(counted) = self.purpose {
            let source = plan.views[counted.view].source;
            scope.reach(plan.sources.root_source(source), of_queries.earliest_needed(source).unwrap_or(Timestamp::MIN));
        }
        scope
    }

    /// Reads the events, and evaluates the queries of a pass.
    fn evaluate_pass(
        &self,
        round: &QueryRound<'_>,
        pass: EventPass<'_>,
        memory: usize,
        answers: &mut TrainingResults,
    ) -> anyhow::Result<TrainingTotals> {
        let EventPass { number, is_first_of_round, plan, queries: PassQueries { mut queries, places } } = pass;
        let Self { progress, options: TrainingOptions { known, threads, .. }, .. } = *self;
        progress.evaluated.set(0);
        progress.queries.set(places.len() as u64);

        // Prepare `history`, which collects the decoded rows of the keys that pass `filter`. The rows are held in
        // `buckets`, and move to the temporary file when memory runs out.
        let mut clocks = queries.clocks();
        let file = Arc::new(TemporaryFile::default());
        let buckets = file.buckets(KeyBuckets::LOCAL, memory, queries.bytes(&clocks) + places.bytes());
        let filter = (self.purpose != JobPurpose::Evaluation).then(|| queries.filter());
        let mut history = TrainingHistory::new(Arc::clone(plan), queries.scope(), filter, buckets);
        if let JobPurpose::Label(counted) = self.purpose {
            history.note_all_times(counted);
        }

        // Find the event files that the queries need, and the looked-up values for the events of derived sources.
        let read_scope = self.scope_to_read(plan, queries.scope());
        let groups = events::list(plan, self.events, &read_scope, u64::MAX)?;
        let lookup_sources = LookupSources {
            plan,
            inputs: self.events,
            options: &TrainingOptions { memory, ..self.options.clone() },
            progress,
        };
        let lookups = lookup_sources.prepare(queries.scope(), &groups)?;

        // Decode the events into `history`. Meanwhile, `clocks` finds the newest event time that each query can see.
        let mut sink = EventSink::new(history, lookups, progress, |partition, advances| {
            clocks.observe(partition, &advances);
            Ok(())
        });
        events::read(plan, self.events, &groups, &self.options, &mut sink)?;

        // `facts` describes the input, such as its partitions and its missing events. Fail if a query refers to a
        // partition that was not read, and then complete the queries with their clocks and these facts.
        let (rows, mut event_totals) = sink.finish()?;
        if matches!(self.purpose, JobPurpose::Label(_)) {
            // A hole may begin before the events that were read.
            for (partition, time) in events::newest_unread(plan, self.events, &read_scope, &groups)? {
                event_totals.facts.event_times.entry(partition).or_default().add(time, 0);
            }
        }
        let EventTotals { facts, .. } = &event_totals;
        queries.scope().check(plan, facts)?;
        queries.resolve(clocks.finish(), facts);

        // Replay the rows of each entity, and evaluate its queries.
        let mut summary = SummaryBuilder::default();
        let results = &Mutex::new((&mut *answers, &mut summary));
        let spine = round.spine;
        let handlers = std::iter::repeat_with(|| SpineQueries { plan, places: &places, results, progress });
        let counts = replay(&TrainingReplay::new(&queries, &rows, threads), threads, handlers)?;

        if is_first_of_round {
            summary.add_reads(plan, spine, &round.reads().collect::<Vec<_>>(), known, facts);
        }
        Ok(TrainingTotals {
            events: [(number, event_totals)].into(),
            replay: counts,
            summary,
            spilled_bytes: file.len(),
        })
    }
}

/// Extends `duplicates`, which counts only the queried keys, to all keys. Every pass finds the same total, so only the
/// first pass reports that total.
fn count_duplicates_of_all_keys(counts: &mut ReplayCounts, pass: usize) {
    counts.duplicates = if pass == 0 { counts.duplicates + counts.other_duplicates } else { 0 };
}

/// The part of `memory` that remains after the spine and its values. Fails if nothing remains.
fn memory_beside(plan: &Plan, spine: &Spine, memory: usize) -> anyhow::Result<usize> {
    let held = spine.bytes().saturating_add(TrainingResults::bytes(plan, spine));
    memory.checked_sub(held).filter(|left| *left > 0).with_context(|| {
        let path = spine.path().display();
        let rows = spine.rows.len();
        SpineTooLarge(format!("{path}: its {rows} rows and their values need {held} of {memory} bytes"))
    })
}

/// Evaluates all queries in parallel. The replay is split into independent parts, each of which gets one handler.
fn replay<H: QueryHandler>(
    replay: &TrainingReplay<'_>,
    threads: usize,
    handlers: impl Iterator<Item = H> + Send,
) -> anyhow::Result<ReplayCounts> {
    let counted = parallel::map(threads, replay.parts().zip(handlers), || {
        let mut shard = replay.new_shard();
        move |(part, mut handler): (TrainingPart<'_>, H)| part.evaluate(&mut shard, &mut handler)
    });
    let mut total = ReplayCounts::default();
    for counts in counted {
        total += counts?;
    }
    Ok(total)
}

/// Supplies the request values of queries, and stores their results.
struct SpineQueries<'a, 'r> {
    plan: &'a Plan,
    places: &'a QueryPlaces<'a>,
    results: &'a Mutex<(&'r mut TrainingResults, &'r mut SummaryBuilder)>,
    progress: &'a TrainingProgress,
}

impl QueryHandler for SpineQueries<'_, '_> {
    fn request_values(&self, queries: &[u32]) -> TypedRequestColumns {
        self.places.request_values(queries)
    }

    fn on_results(&mut self, batch: &ResultBatch) {
        // Look up all places in a separate loop, so that the cache misses overlap.
        let places: Vec<_> = batch.results().map(|result| self.places.get(result.query)).collect();
        self.progress.evaluated.add(places.len() as u64);
        let (answers, summary) = &mut *self.results.lock();
        for (result, (row, read)) in batch.results().zip(places) {
            answers.put_packed(row, read, result.readings, result.context.edge);
            summary.add_reading(self.plan, read, result);
        }
    }
}
