//! Answers the reads of lookups from past events. The looked-up sources are decoded one time for all batches and
//! rounds.

use std::collections::BTreeMap;
use std::sync::Arc;

use anyhow::bail;
use featuregrid_actors::lookups::{EventLookups, LookupEvaluator};
use featuregrid_actors::training::{
    KeyBuckets, KeyFilter, QueryHandler, QueryScope, ResultBatch, RowBuckets, TrainingHistory, TrainingMode,
    TrainingQueries, TrainingReplay, VisibilityCutoff,
};
use featuregrid_protocol::ids::SourceId;
use featuregrid_protocol::limits::LOOKUP_WAIT_MAX;
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::request::TypedRequestColumns;
use featuregrid_protocol::time::{Span, Timestamp};
use featuregrid_protocol::value::{EdgePrecision, FeatureReading, ValueStatus};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::pass::BATCH_BYTES_MIN;
use super::{LookupSources, PreparedLookups};
use crate::events::{self, EventInput, EventSink, EventTotals, histories, replaced_tables};
use crate::spill::TemporaryFile;
use crate::table_loads::TableLoads;

/// Partitions begin at about the same time, so the rows for the first batch mostly serve all others.
const MARGIN: Span = Span::seconds(3600);
/// Among so many events, one should find something in a view.
const TELLING_EVENTS: usize = 100;

pub(super) struct PastAnswers<'a> {
    sources: LookupSources<'a>,
    source: SourceId,
    decoded: Option<DecodedSources>,
    events: usize,
    /// By lookup, the events for which it has found nothing.
    missed: BTreeMap<usize, usize>,
}

struct DecodedSources {
    rows: RowBuckets,
    has_all_keys: bool,
    facts: LookedUpFacts,
}

/// What the decoding of the looked-up sources has found, apart from their rows.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct LookedUpFacts {
    /// The derived source that looks them up.
    pub(crate) source: SourceId,
    /// They answer reads from this time on.
    from: Timestamp,
    totals: EventTotals,
    /// By the index of a table, the time up to which rows had expired before they were loaded.
    expired: BTreeMap<usize, Timestamp>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct PastRead {
    lookup: usize,
    /// Index into [`LookupEvaluator::readable`].
    view: usize,
    pub(crate) key: Vec<u8>,
    time: Timestamp,
    sent: TypedRequestColumns,
}

/// See [`LookupEvaluator::accept`].
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct PastAnswer {
    pub(crate) edge: EdgePrecision,
    pub(crate) readings: Vec<FeatureReading>,
}

/// Takes some answers, each with the index of its read.
type TakeAnswers<'t> = dyn Fn(&mut dyn Iterator<Item = (usize, PastAnswer)>) + Sync + 't;

impl<'a> PastAnswers<'a> {
    pub(super) fn new(sources: LookupSources<'a>, source: SourceId) -> Self {
        Self { sources, source, decoded: None, events: 0, missed: BTreeMap::new() }
    }

    pub(super) fn complete(&mut self, evaluator: &LookupEvaluator, events: &mut [EventLookups]) -> anyhow::Result<()> {
        let Some(oldest) = events.iter().map(EventLookups::time).min() else { return Ok(()) };
        let filter = self.decoded.is_none().then(|| only_keys(evaluator, events)).flatten();
        let decoded = match self.decoded.take() {
            Some(decoded) if decoded.has_all_keys && decoded.facts.from <= oldest => decoded,
            // Events in no order would otherwise have each batch decode them again.
            Some(_) => self.decode(evaluator.readable(), Timestamp::MIN, None)?,
            None => self.decode(evaluator.readable(), oldest - MARGIN, filter)?,
        };
        let DecodedSources { rows, facts, .. } = &*self.decoded.insert(decoded);
        let threads = self.sources.options.threads;
        loop {
            self.sources.progress.check()?;
            let (owners, reads) = next_reads(evaluator, events);
            if reads.is_empty() {
                self.events += events.len();
                for lookup in evaluator.lookups() {
                    *self.missed.entry(lookup).or_default() += events.iter().filter(|it| it.has_missed(lookup)).count();
                }
                facts.settle(events);
                return Ok(());
            }
            let events = Mutex::new(&mut *events);
            facts.answer(evaluator, rows, &reads, threads, &|answers| {
                let mut events = events.lock();
                for (read, PastAnswer { edge, readings }) in answers {
                    evaluator.accept(&mut events[owners[read]], reads[read].lookup, edge, readings);
                }
            })?;
        }
    }

    /// `readable` has the views that are looked up.
    fn decode(
        &self,
        readable: &Arc<Plan>,
        from: Timestamp,
        filter: Option<KeyFilter>,
    ) -> anyhow::Result<DecodedSources> {
        let has_all_keys = filter.is_none();
        let LookupSources { plan, inputs, options, progress } = self.sources;
        let scope = looked_up_scope(readable, from);
        let groups = events::list(plan, inputs, &scope, u64::MAX)?;
        let rows = Arc::new(TemporaryFile::default()).buckets(KeyBuckets::LOCAL, options.memory / 2, 0);
        let history = TrainingHistory::new(Arc::clone(readable), &scope, filter, rows);
        let mut sink = EventSink::new(history, self.sources.prepare(&scope, &groups)?, progress, |_, _| Ok(()));
        events::read(plan, inputs, &groups, options, &mut sink)?;
        let (rows, totals) = sink.finish()?;
        Ok(DecodedSources {
            rows,
            has_all_keys,
            facts: LookedUpFacts::check(plan, inputs, self.source, readable, from, totals)?,
        })
    }

    /// A wrong file or another spelling of the keys would otherwise only show as empty windows.
    pub(super) fn warn_of_misses(&self, prepared: &mut PreparedLookups) {
        let plan = self.sources.plan;
        let source = &plan.sources[usize::from(self.source.0)];
        let events = self.events;
        for (lookup, &missed) in source.derived.iter().flat_map(|it| &it.lookups).zip(self.missed.values()) {
            // The first event of each entity finds nothing in a view.
            let is_unusual =
                if plan.has_table(&lookup.view) { missed * 2 > events } else { missed >= events.max(TELLING_EVENTS) };
            if is_unusual {
                let warning = format!(
                    "lookup `{}` has found nothing for {missed} of {events} events; check the keys and times of `{}`",
                    lookup.name, lookup.view
                );
                prepared.warnings.insert(warning, format!("source `{}`", source.name));
            }
        }
    }

    pub(super) fn report(self, prepared: &mut PreparedLookups) {
        if let Some(decoded) = self.decoded {
            decoded.facts.report(prepared);
        }
    }
}

/// That of all reads of the looked-up views from a time on.
pub(crate) fn looked_up_scope(readable: &Plan, from: Timestamp) -> QueryScope {
    let mut scope = QueryScope::new(TrainingMode::AsHappened);
    for view in &readable.views {
        scope.reach(view.source, view.reach().map_or(Timestamp::MIN, |reach| from - reach));
    }
    scope
}

impl LookedUpFacts {
    /// Finds the sources that `source` looks up, and that are not among the input, or only in part.
    pub(crate) fn check(
        plan: &Plan,
        inputs: &[EventInput],
        source: SourceId,
        readable: &Plan,
        from: Timestamp,
        totals: EventTotals,
    ) -> anyhow::Result<Self> {
        let mut facts = Self { source, from, totals, expired: BTreeMap::new() };
        let own = &plan.sources[usize::from(source.0)].name;
        let Some(reader) = histories(inputs).next() else {
            let read = facts.totals.facts.partitions.keys().map(|partition| partition.source());
            let known: Vec<SourceId> = read.chain(inputs.iter().filter_map(|input| input.source(plan))).collect();
            let Some(view) = readable.views.iter().find(|it| !known.contains(&plan.root_source(it.source))) else {
                return Ok(facts);
            };
            let source = plan.source_of(view).import_name();
            bail!("`{own}` looks up `{}`, for which there is no input; add --events {source}=PATH", view.name);
        };
        let loads = TableLoads::read(readable, reader, &replaced_tables(plan, inputs))?;
        for (at, table) in readable.views.iter().enumerate() {
            let Some(until) = loads.expired_until(table.source).filter(|until| facts.from <= *until) else {
                continue;
            };
            let name = &table.name;
            let warning = format!(
                "events of `{own}` up to {until} may need rows of `{name}` that were past their `ttl` and were not loaded"
            );
            facts.totals.findings.files.insert(warning, reader.place());
            facts.expired.insert(at, until);
        }
        Ok(facts)
    }

    /// `rows` are those of the looked-up sources, at least for the keys of `reads`.
    pub(crate) fn answer(
        &self,
        evaluator: &LookupEvaluator,
        rows: &RowBuckets,
        reads: &[PastRead],
        threads: usize,
        take: &TakeAnswers<'_>,
    ) -> anyhow::Result<()> {
        let mut queries = queries_of(evaluator, reads);
        queries.resolve(std::iter::empty(), &self.totals.facts);
        let handler = ReadHandler { evaluator, reads, expired: &self.expired, take };
        crate::replay(&TrainingReplay::new(&queries, rows, threads), threads, std::iter::repeat(handler)).map(drop)
    }

    /// For events that have their answers. A flag that no marked event has caused needs no repair.
    pub(crate) fn settle(&self, events: &mut [EventLookups]) {
        if !self.totals.facts.has_marked_events() {
            events.iter_mut().for_each(EventLookups::settle_inherited);
        }
    }

    pub(crate) fn report(self, prepared: &mut PreparedLookups) {
        prepared.facts.add_missing_of(&self.totals.facts);
        prepared.warnings.extend(self.totals.findings.files);
    }
}

impl PastRead {
    /// See [`LookupEvaluator::next_read`].
    pub(crate) fn next(evaluator: &LookupEvaluator, event: &mut EventLookups, lookup: usize) -> Option<Self> {
        let read = evaluator.next_read(event, lookup, LOOKUP_WAIT_MAX)?;
        let view = evaluator.selection(lookup)?.view;
        Some(Self { lookup, view, key: read.key, time: read.time.unwrap_or(event.time()), sent: read.sent })
    }
}

fn queries_of(evaluator: &LookupEvaluator, reads: &[PastRead]) -> TrainingQueries {
    let mut queries = TrainingQueries::new(Arc::clone(evaluator.readable()), TrainingMode::AsHappened);
    for read in reads {
        queries.push(read.view, &read.key, read.time, &VisibilityCutoff::At(read.time));
    }
    queries
}

/// The keys that a batch reads, if they are known and it is too small to have a successor. That is usual in a repair.
fn only_keys(evaluator: &LookupEvaluator, events: &mut [EventLookups]) -> Option<KeyFilter> {
    let is_small = events.iter().map(EventLookups::bytes).sum::<usize>() < BATCH_BYTES_MIN / 2;
    (is_small && evaluator.has_one_round()).then(|| queries_of(evaluator, &next_reads(evaluator, events).1).filter())
}

/// The reads whose keys are known, after the indexes of their events.
fn next_reads(evaluator: &LookupEvaluator, events: &mut [EventLookups]) -> (Vec<usize>, Vec<PastRead>) {
    let reads = events.iter_mut().enumerate().flat_map(|(at, event)| {
        evaluator.lookups().filter_map(move |lookup| Some((at, PastRead::next(evaluator, event, lookup)?)))
    });
    reads.unzip()
}

#[derive(Clone, Copy)]
struct ReadHandler<'a> {
    evaluator: &'a LookupEvaluator,
    reads: &'a [PastRead],
    expired: &'a BTreeMap<usize, Timestamp>,
    take: &'a TakeAnswers<'a>,
}

impl QueryHandler for ReadHandler<'_> {
    fn request_values(&self, query: usize) -> TypedRequestColumns {
        self.reads[query].sent.clone()
    }

    fn on_results(&mut self, batch: &ResultBatch) {
        (self.take)(&mut batch.results().filter_map(|result| {
            let selection = self.evaluator.selection(self.reads[result.query].lookup)?;
            let may_lack_row =
                self.expired.get(&selection.view).is_some_and(|until| result.context.evaluation_time <= *until);
            let readings = selection.results.iter().map(|selected| {
                let mut reading = result.readings.at(*selected).to_reading();
                reading.partial_coverage |= may_lack_row && reading.status == ValueStatus::NotFound;
                reading
            });
            Some((result.query, PastAnswer { edge: result.context.edge, readings: readings.collect() }))
        }));
    }
}
