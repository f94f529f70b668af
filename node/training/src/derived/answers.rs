//! Answers the lookups of a derived source from past events.
//!
//! Each lookup is a point-in-time read of a table or view, and is evaluated like a query of a training set. The key of
//! a lookup may depend on another lookup, so a batch of events is answered in rounds. The looked-up sources are usually
//! decoded only one time, and their rows are reused for all batches and rounds.
//!
//! `plan` has all definitions, and `readable` is a plan with only the looked-up views.
//!
//! A looked-up value that may be approximate gets a *mark*. A *repair* is a later run that recomputes marked values.

use std::collections::BTreeMap;
use std::sync::Arc;

use anyhow::bail;
use featuregrid_actors::derived::{EventLookups, LookupEvaluator};
use featuregrid_actors::training::{
    KeyBuckets, KeyFilter, QueryHandler, QueryScope, ResultBatch, RowBuckets, TrainingHistory, TrainingMode,
    TrainingQueries, TrainingReplay,
};
use featuregrid_actors::window::LookupTime;
use featuregrid_archive::HistoryReader;
use featuregrid_protocol::ids::SourceId;
use featuregrid_protocol::limits::LOOKUP_WAIT_MAX;
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::request::TypedRequestColumns;
use featuregrid_protocol::time::{Span, Timestamp};
use featuregrid_protocol::value::{EdgePrecision, FeatureReading, ValueStatus};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::pass::{BATCH_BYTES_MIN, BatchEnd};
use super::{LookupSources, PreparedLookups};
use crate::events::{self, EventInput, EventSink, EventTotals, histories, replaced_tables};
use crate::spill::TemporaryFile;
use crate::table_loads::TableLoads;

/// How far before the first batch the decoded rows can answer reads. Partitions begin at about the same time, so this
/// usually covers all later batches.
const MARGIN: Span = Span::seconds(3600);
/// The minimum number of events for a warning that a lookup of a view has never found anything.
const WARNING_EVENTS_MIN: usize = 100;

pub(super) struct PastAnswers<'a> {
    sources: LookupSources<'a>,
    source: SourceId,
    /// The rows of the looked-up sources; `None` before the first batch.
    decoded: Option<DecodedSources>,
    /// The number of events that have been answered.
    events: usize,
    /// For each lookup, the number of events for which it has found nothing.
    missed: BTreeMap<usize, usize>,
    /// For each lookup, the number of events that got the row of the table's first load.
    backdated: BTreeMap<usize, usize>,
}

struct DecodedSources {
    rows: RowBuckets,
    /// False if only the keys of one batch were decoded, so that the rows cannot be reused.
    has_all_keys: bool,
    facts: LookedUpFacts,
}

/// What the decoding of the looked-up sources has found, apart from their rows.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct LookedUpFacts {
    /// The derived source that makes the lookups.
    pub(crate) source: SourceId,
    /// The earliest time for which the decoded rows can answer a read.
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
    time: LookupTime,
    /// The request values, for on-demand features.
    sent: TypedRequestColumns,
}

/// The result of a read, as [`LookupEvaluator::accept`] takes it.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct PastAnswer {
    /// Whether the time of the read was rounded.
    pub(crate) edge: EdgePrecision,
    pub(crate) readings: Vec<FeatureReading>,
}

/// A callback that receives answers, each with the index of its read.
type TakeAnswers<'t> = dyn Fn(&mut dyn Iterator<Item = (usize, PastAnswer)>) + Sync + 't;

impl<'a> PastAnswers<'a> {
    pub(super) fn new(sources: LookupSources<'a>, source: SourceId) -> Self {
        Self { sources, source, decoded: None, events: 0, missed: BTreeMap::new(), backdated: BTreeMap::new() }
    }

    /// Answers all lookups of a batch of events.
    pub(super) fn complete(
        &mut self,
        evaluator: &LookupEvaluator,
        events: &mut [EventLookups],
        end: BatchEnd,
    ) -> anyhow::Result<()> {
        let Some(oldest) = events.iter().map(EventLookups::time).min() else { return Ok(()) };
        let decoded = match self.decoded.take() {
            Some(decoded) if decoded.has_all_keys && decoded.facts.from <= oldest => decoded,
            // The decoded rows do not cover this batch. Decode everything now, because with unordered events each batch
            // could otherwise need another decoding.
            Some(_) => self.decode(evaluator.readable(), Timestamp::MIN, None)?,
            None => self.decode(evaluator.readable(), oldest - MARGIN, only_keys(evaluator, events, end))?,
        };
        let DecodedSources { rows, facts, .. } = &*self.decoded.insert(decoded);

        let threads = self.sources.options.threads;
        // Each round answers the reads whose keys are known by now.
        loop {
            self.sources.progress.check()?;
            let (event_indexes, reads) = next_reads(evaluator, events);
            if reads.is_empty() {
                break;
            }

            let events = Mutex::new(&mut *events);
            facts.answer(evaluator, rows, &reads, threads, &|answers| {
                let mut events = events.lock();
                for (read, PastAnswer { edge, readings }) in answers {
                    evaluator.accept(&mut events[event_indexes[read]], reads[read].lookup, edge, readings);
                }
            })?;
        }

        self.events += events.len();
        for lookup in evaluator.lookups() {
            *self.missed.entry(lookup).or_default() += events.iter().filter(|event| event.has_missed(lookup)).count();
            *self.backdated.entry(lookup).or_default() +=
                events.iter().filter(|event| event.is_backdated(lookup)).count();
        }
        facts.settle(events);
        Ok(())
    }

    /// Decodes the sources of the looked-up views in `readable`, for reads at or after `from`.
    fn decode(
        &self,
        readable: &Arc<Plan>,
        from: Timestamp,
        filter: Option<KeyFilter>,
    ) -> anyhow::Result<DecodedSources> {
        let has_all_keys = filter.is_none();
        let LookupSources { plan, inputs, options, progress } = self.sources;
        let scope = looked_up_scope(readable, from);
        let records_per_group = u64::MAX;
        let groups = events::list(plan, inputs, &scope, records_per_group)?;

        let query_bytes = 0;
        let rows = Arc::new(TemporaryFile::default()).buckets(KeyBuckets::LOCAL, options.memory / 2, query_bytes);
        let history = TrainingHistory::new(Arc::clone(readable), &scope, filter, rows);
        // A looked-up source may itself be derived, so `prepare` answers its lookups first. The callback ignores when
        // events arrived, because a lookup sees all events before its time.
        let mut sink = EventSink::new(history, self.sources.prepare(&scope, &groups)?, progress, |_, _| Ok(()));
        events::read(plan, inputs, &groups, options, &mut sink)?;
        let (rows, totals) = sink.finish()?;

        Ok(DecodedSources {
            rows,
            has_all_keys,
            facts: LookedUpFacts::check(plan, inputs, self.source, readable, from, totals)?,
        })
    }

    /// Warns about lookups that rarely find anything. A wrong file or differently spelled keys would otherwise only
    /// show up as empty windows.
    pub(super) fn warn_of_misses(&self, prepared: &mut PreparedLookups) {
        let plan = self.sources.plan;
        let source = &plan.sources[self.source];
        let events = self.events;
        for (lookup, &missed) in
            source.derived().into_iter().flat_map(|derived| &derived.lookups).zip(self.missed.values())
        {
            // In a view, the first event of each entity finds nothing, so misses are only unusual if all events miss.
            let is_unusual = if plan.has_table(&lookup.view) {
                missed * 2 > events
            } else {
                missed >= events.max(WARNING_EVENTS_MIN)
            };
            if is_unusual {
                let warning = format!(
                    "lookup `{}` has found nothing for {missed} of {events} events; check the keys and times of `{}`",
                    lookup.name, lookup.view
                );
                prepared.warnings.insert(warning, format!("source `{}`", source.name));
            }
        }
    }

    fn warn_of_backdated_rows(&self, prepared: &mut PreparedLookups) {
        let source = &self.sources.plan.sources[self.source];
        let lookups = source.derived().into_iter().flat_map(|derived| &derived.lookups);
        for (lookup, events) in lookups.zip(self.backdated.values()).filter(|(_, events)| **events > 0) {
            let warning = format!(
                "{events} events are older than the versions in the topic of `{}`, so lookup `{}` gave them the rows of its first load, with the flag `inexact_input`; if those rows did not exist yet, set `backdate: false`",
                lookup.view, lookup.name
            );
            prepared.warnings.insert(warning, format!("source `{}`", source.name));
        }
    }

    pub(super) fn report(self, prepared: &mut PreparedLookups) {
        self.warn_of_backdated_rows(prepared);
        if let Some(decoded) = self.decoded {
            decoded.facts.report(prepared);
        }
    }
}

/// The scope of all reads of the looked-up views at or after `from`.
pub(crate) fn looked_up_scope(readable: &Plan, from: Timestamp) -> QueryScope {
    let mut scope = QueryScope::new(TrainingMode::AsHappened);
    for view in &readable.views {
        // A view's reach is the age of the oldest event that can affect a read, or `None` if that is unbounded.
        scope.reach(view.source, view.reach().map_or(Timestamp::MIN, |reach| from - reach));
    }
    scope
}

impl LookedUpFacts {
    /// Checks the input of the sources that `source` looks up. Fails if one has no input, and notes tables whose
    /// expired rows were not loaded.
    pub(crate) fn check(
        plan: &Plan,
        inputs: &[EventInput],
        source: SourceId,
        readable: &Plan,
        from: Timestamp,
        totals: EventTotals,
    ) -> anyhow::Result<Self> {
        let mut facts = Self { source, from, totals, expired: BTreeMap::new() };
        match histories(inputs).next() {
            None => facts.require_files(plan, inputs, readable)?,
            Some(reader) => facts.note_expired_rows(plan, inputs, readable, reader)?,
        }
        Ok(facts)
    }

    /// Without an event history, each looked-up source must be among the files.
    fn require_files(&self, plan: &Plan, inputs: &[EventInput], readable: &Plan) -> anyhow::Result<()> {
        let derived_name = &plan.sources[self.source].name;
        let decoded_sources = self.totals.facts.partitions.keys().map(|partition| partition.source());
        let sources_with_input: Vec<SourceId> =
            decoded_sources.chain(inputs.iter().filter_map(|input| input.source(plan))).collect();
        for view in &readable.views {
            if !sources_with_input.contains(&plan.sources.root_source(view.source)) {
                let source = plan.source_of(view).root_name();
                bail!(
                    "`{derived_name}` looks up `{}`, for which there is no input; add --events {source}=PATH",
                    view.name
                );
            }
        }
        Ok(())
    }

    /// The history of a table lacks the rows that had already expired when the table was loaded. Records and warns of
    /// each table in which the reads may need such rows.
    fn note_expired_rows(
        &mut self,
        plan: &Plan,
        inputs: &[EventInput],
        readable: &Plan,
        reader: &HistoryReader,
    ) -> anyhow::Result<()> {
        let derived_name = &plan.sources[self.source].name;
        let loads = TableLoads::read(readable, reader, &replaced_tables(plan, inputs))?;
        for (at, table) in readable.views.iter().enumerate() {
            let Some(until) = loads.expired_until(table.source).filter(|until| self.from <= *until) else { continue };
            let name = &table.name;
            let warning = format!(
                "events of `{derived_name}` up to {until} may need rows of `{name}` that were past their `ttl` and were not loaded"
            );
            self.totals.findings.files.insert(warning, reader.place());
            self.expired.insert(at, until);
        }
        Ok(())
    }

    /// Evaluates `reads`. `rows` must contain the rows of the looked-up sources for at least the keys that are read.
    pub(crate) fn answer(
        &self,
        evaluator: &LookupEvaluator,
        rows: &RowBuckets,
        reads: &[PastRead],
        threads: usize,
        take: &TakeAnswers<'_>,
    ) -> anyhow::Result<()> {
        let mut queries = queries_of(evaluator, reads);
        // These reads see all events before their time, so they need no record of when the events arrived.
        queries.resolve(std::iter::empty(), &self.totals.facts);
        let handler = ReadHandler { evaluator, reads, expired: &self.expired, take };
        crate::replay(&TrainingReplay::new(&queries, rows, threads), threads, std::iter::repeat(handler)).map(drop)
    }

    /// Finalizes the marks of answered events. A value that was read from an approximate result is marked as
    /// `Inherited`, which asks for a repair. But a repair can improve that result only if some event of the looked-up
    /// sources is itself marked. If none is, the marks become `Inexact`, which is permanent.
    pub(crate) fn settle(&self, events: &mut [EventLookups]) {
        if !self.totals.facts.has_marked_events() {
            for event in events {
                event.settle_inherited();
            }
        }
    }

    pub(crate) fn report(self, prepared: &mut PreparedLookups) {
        prepared.facts.add_missing_of(&self.totals.facts);
        prepared.warnings.extend(self.totals.findings.files);
    }
}

impl PastRead {
    /// The next read that `lookup` needs for `event`, from [`LookupEvaluator::next_read`].
    pub(crate) fn next(evaluator: &LookupEvaluator, event: &mut EventLookups, lookup: usize) -> Option<Self> {
        // All past rows have arrived, so act as if the lookup had already waited as long as it may.
        let read = evaluator.next_read(event, lookup, LOOKUP_WAIT_MAX)?;
        let view = evaluator.selection(lookup)?.view;
        Some(Self {
            lookup,
            view,
            key: read.key,
            time: read.time.unwrap_or(LookupTime::at(event.time())),
            sent: read.sent,
        })
    }
}

fn queries_of(evaluator: &LookupEvaluator, reads: &[PastRead]) -> TrainingQueries {
    let mut queries = TrainingQueries::new(Arc::clone(evaluator.readable()), TrainingMode::AsHappened);
    for read in reads {
        queries.push_lookup(read.view, &read.key, read.time);
    }
    queries
}

/// A filter that limits decoding to the keys that this batch reads. There is none if further keys may be needed, by a
/// second round or by another batch. One small batch is the usual case in a repair.
fn only_keys(evaluator: &LookupEvaluator, events: &mut [EventLookups], end: BatchEnd) -> Option<KeyFilter> {
    let is_small = events.iter().map(EventLookups::bytes).sum::<usize>() < BATCH_BYTES_MIN / 2;
    (end == BatchEnd::Last && is_small && evaluator.has_one_round())
        .then(|| queries_of(evaluator, &next_reads(evaluator, events).1).filter())
}

/// The reads whose keys are known, as two parallel lists: the index of each read's event, and the reads.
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
    fn request_values(&self, queries: &[u32]) -> TypedRequestColumns {
        TypedRequestColumns::of_each(queries.iter().map(|query| &self.reads[*query as usize].sent))
    }

    fn on_results(&mut self, batch: &ResultBatch) {
        let mut answers = batch.results().filter_map(|result| {
            let selection = self.evaluator.selection(self.reads[result.query].lookup)?;
            let may_lack_row =
                self.expired.get(&selection.view).is_some_and(|until| result.context.evaluation_time <= *until);
            let readings = selection.results.iter().map(|selected| {
                let mut reading = result.readings.at(*selected).to_reading();
                if may_lack_row && reading.status == ValueStatus::NotFound {
                    reading.partial_coverage = true;
                }
                reading
            });
            Some((result.query, PastAnswer { edge: result.context.edge, readings: readings.collect() }))
        });
        (self.take)(&mut answers);
    }
}
