//! Computes the lookups of past events with the evaluator and the training engine of the product.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::Arc;

use featuregrid_actors::decode::{RawRecord, RecordDecoder};
use featuregrid_actors::derived::{EventLookups, LookupEvaluator};
use featuregrid_actors::shard::ViewReading;
use featuregrid_actors::training::{
    HistoryFacts, TrainingHistory, TrainingHistoryError, TrainingMode, TrainingQueries,
};
use featuregrid_protocol::definition::compile;
use featuregrid_protocol::derived::RecordLookups;
use featuregrid_protocol::ids::{ControlIndex, Offset, PartitionId, SourceId};
use featuregrid_protocol::plan::{BackfillPlan, Plan};
use featuregrid_protocol::position::PartitionPosition;

use super::loading::select;
use super::reference::WAIT;
use super::world::{DerivedWorld, partitions, source_id};

/// Encoded lookups by the place of their record, also those of earlier fills.
pub(super) type FilledRecords = BTreeMap<(PartitionId, Offset), Vec<u8>>;

impl DerivedWorld {
    /// Runs the fills whose records are there, and returns whether all have ended.
    pub(super) fn complete_fills(&mut self, backfill: &BackfillPlan) -> bool {
        for source in
            backfill.target.derivations().derived_sources().into_iter().filter(|it| backfill.fills.contains_key(it))
        {
            if self.fills.contains_key(&(source, backfill.index)) {
                continue;
            }
            if !self.may_fill(backfill, source) {
                return false;
            }
            self.load_orders();
            let filled = self.fill(backfill, source).unwrap_or_else(|error| unreachable!("{error}"));
            self.note(&format!("{source:?} has {} filled records", filled.len()));
            self.mark("fills");
            self.fills.insert((source, backfill.index), filled);
        }
        true
    }

    fn may_fill(&self, BackfillPlan { target, at, .. }: &BackfillPlan, source: SourceId) -> bool {
        let began = self.control.activated;
        let ends = self.ends();
        let has_caught_up = |partition| {
            let mut unread = self.records(target.sources.root_partition(partition), ends.get(partition)..Offset::MAX);
            unread.next().is_none_or(|record| record.log_timestamp > began)
        };
        self.now - began >= WAIT
            && partitions(source).all(|partition| ends.get(partition) >= at.offsets.get(partition))
            && target.derivations().looked_up(source).flat_map(|view| partitions(view.source)).all(has_caught_up)
    }

    /// The lookups that replace those of a record under `plan`.
    pub(super) fn filled(&self, plan: &Plan, partition: PartitionId, offset: Offset) -> Option<&[u8]> {
        self.last_fill(plan, partition.source())?.get(&(partition, offset)).map(Vec::as_slice)
    }

    fn last_fill(&self, plan: &Plan, source: SourceId) -> Option<&FilledRecords> {
        Some(&self.fills[&(source, plan.source(source)?.past.derived.fill?)])
    }

    fn fill(&self, backfill: &BackfillPlan, source: SourceId) -> Result<FilledRecords, TrainingHistoryError> {
        let target = &backfill.target;
        let plan = self.plan_of_past(backfill);
        let own = source_id(&plan, &target.sources[source].name);
        let Some(evaluator) = LookupEvaluator::of_past(&plan, own) else { unreachable!("the source is derived") };
        let mut filled = self.last_fill(&self.plan(), source).cloned().unwrap_or_default();
        let mut places = Vec::new();
        let mut events = Vec::new();
        for partition in partitions(source) {
            let start = PartitionPosition::start(0);
            let mut decoder = RecordDecoder::without_views(Arc::clone(&plan), partition.in_source(own), start);
            for record in self.history_records(target, partition, 0..backfill.at.offsets.get(partition)) {
                prepare(&mut decoder, &record, filled.get(&(partition, record.offset)).map(Vec::as_slice));
                let mut event = None;
                decoder.record_and_inspect(&record, |parsed| event = Some(evaluator.begin(parsed)));
                let Some(mut event) = event else { continue };
                event.recall(decoder.take_lookups().of_row(0), &backfill.fills[&source]);
                if !event.is_complete() {
                    places.push((partition, record.offset));
                    events.push(event);
                }
            }
        }
        let mut has_marked_events = false;
        while !events.iter().all(EventLookups::is_complete) {
            has_marked_events |= self.answer_from_past(target, &evaluator, &mut events)?.has_marked_events();
        }
        if !has_marked_events {
            events.iter_mut().for_each(EventLookups::settle_inherited);
        }
        let lookups = events.into_iter().map(|event| RecordLookups(vec![event.into_values()]).encode());
        filled.extend(places.into_iter().zip(lookups));
        Ok(filled)
    }

    /// As in the server, it has no earlier versions, and so its sources have other ids.
    fn plan_of_past(&self, backfill: &BackfillPlan) -> Arc<Plan> {
        let plan = compile(&backfill.request.definitions, "derived.yaml", None, ControlIndex(0));
        let mut plan = plan.unwrap_or_else(|errors| unreachable!("{errors}"));
        for source in &mut plan.sources {
            source.past.earlier_formats =
                self.control.history.earlier_formats(source_id(&backfill.target, &source.name));
            source.past.derived.is_recorded = source.is_derived();
        }
        Arc::new(plan)
    }

    /// Makes one round of reads.
    fn answer_from_past(
        &self,
        target: &Plan,
        evaluator: &LookupEvaluator,
        events: &mut [EventLookups],
    ) -> Result<HistoryFacts, TrainingHistoryError> {
        let mut queries = TrainingQueries::new(Arc::clone(evaluator.readable()), TrainingMode::AsHappened);
        let mut reads = Vec::new();
        let mut sources = BTreeSet::new();
        for (at, event) in events.iter_mut().enumerate() {
            for lookup in evaluator.lookups() {
                if let Some((read, selection)) =
                    evaluator.next_read(event, lookup, WAIT).zip(evaluator.selection(lookup))
                {
                    let Some(time) = read.time else { unreachable!("a fill has no present") };
                    queries.push_lookup(selection.view, &read.key, time);
                    sources.insert(evaluator.readable().views[selection.view].source);
                    reads.push((at, lookup, selection));
                }
            }
        }
        let mut history = TrainingHistory::in_memory(&queries, usize::MAX);
        sources.into_iter().try_for_each(|source| self.read_looked_up(target, source, &mut history))?;
        let accept = |query: usize, whole: ViewReading| {
            let (event, lookup, selection) = reads[query];
            evaluator.accept(&mut events[event], lookup, whole.edge, select(whole, selection).readings);
        };
        history.evaluate(queries, accept).map(|(facts, _)| facts)
    }

    /// `own` is the id of a source in the plan of `history`.
    fn read_looked_up(
        &self,
        target: &Plan,
        own: SourceId,
        history: &mut TrainingHistory,
    ) -> Result<(), TrainingHistoryError> {
        let source = source_id(target, &history.plan().sources[own].name);
        if target.sources.has_table_log(source) {
            let mut rows = self.records(PartitionId::of_table(source), 0..Offset::MAX);
            return rows.try_for_each(|row| history.record(PartitionId::of_table(own), &row, None).map(drop));
        }
        for partition in partitions(source) {
            history.register_partition(partition.in_source(own))?;
            for record in self.history_records(target, partition, 0..Offset::MAX) {
                if let Some(decoder) = history.decoder_mut(partition.in_source(own)) {
                    prepare(decoder, &record, self.filled(target, partition, record.offset));
                }
                history.record(partition.in_source(own), &record, None)?;
            }
        }
        Ok(())
    }
}

/// Gives a decoder the format and the filled lookups of its next record.
fn prepare(decoder: &mut RecordDecoder, record: &RawRecord<'_>, filled: Option<&[u8]>) {
    let Ok(()) = decoder.schemas().load::<Infallible>(record, |_| unreachable!("none has a schema"));
    decoder.set_filled_lookups(filled);
}
