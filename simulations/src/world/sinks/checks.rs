//! Compares each batch, and at the end all that has arrived, with the reference implementation.

use std::collections::BTreeSet;

use featuregrid_actors::sinks::SinkBatch;
use featuregrid_oracle::{ReferenceAsOf, ReferenceEvent};
use featuregrid_protocol::plan::sink::SinkPlan;
use featuregrid_protocol::position::OffsetVector;
use featuregrid_protocol::sinks::{SinkDeadLetter, SinkFailure, SinkRecord};
use featuregrid_protocol::value::Value;

use crate::environment::event_queue::SimMicros;
use crate::invariants::ObservedFact;
use crate::sinks::expected::{first_disorder, first_missing};
use crate::world::SimWorld;

/// What the simulated model answers.
pub(super) fn prediction(record: &SinkRecord) -> f64 {
    record.event.unwrap_or_default().offset as f64
}

impl SimWorld<'_, '_> {
    pub(super) fn check_batch(&mut self, batch: &SinkBatch) {
        let ended = batch
            .grants
            .iter()
            .find(|grant| self.durable.effective_manifest(grant.range).is_some_and(|it| it.epoch > grant.epoch));
        let fault = ended.map(|grant| format!("sends after the end of {grant:?}"));
        let fault = fault.or_else(|| batch.records.iter().find_map(|record| self.difference(&batch.sink, record)));
        self.observer.mark_many("sink_corrections", batch.records.iter().filter(|it| it.is_correction).count() as u64);
        self.observer.observe(self.heap.now(), &ObservedFact::Sink { name: &batch.sink.name, fault: fault.as_deref() });
    }

    pub(in crate::world) fn check_sink_hold(&mut self, held: SimMicros) {
        let most_ms = self.plan.workload.sinks.and_then(|sinks| sinks.hold_ms_max);
        if most_ms.is_some_and(|most_ms| held > i64::from(most_ms) * 1_000) {
            let fault = Some("holds ingest although its destination is healthy");
            self.observer.observe(self.heap.now(), &ObservedFact::Sink { name: "of a node", fault });
        }
    }

    fn difference(&mut self, sink: &SinkPlan, record: &SinkRecord) -> Option<String> {
        let view = &sink.views[0];
        let answer =
            self.reference.read(record.index, &record.offsets, &view.name, &record.key, ReferenceAsOf::At(record.at));
        let mut expected = record.values.clone();
        for (result, slot) in view.current.results.iter().zip(&view.current.slots) {
            expected[*slot] = answer
                .as_ref()
                .map_or_else(|error| Value::Text(error.to_string().into()), |it| it.readings[*result].value.clone());
        }
        sink.model.iter().for_each(|model| expected[model.prediction] = Value::Float(prediction(record)));
        (expected != record.values).then(|| format!("expected {expected:?} in {record:?}"))
    }

    /// What the sinks have yet to deliver.
    pub(in crate::world) fn missing_records(&mut self) -> Vec<String> {
        let Some(plan) = self.reference.latest().filter(|plan| !plan.sinks.is_empty()).cloned() else {
            return Vec::new();
        };
        let ends = OffsetVector(self.log.partitions().iter().map(|(id, log)| (*id, log.end())).collect());
        let Ok(events) = self.reference.events(plan.index, &ends, "spend") else {
            return vec!["the view of the sinks".to_owned()];
        };
        let mut missing = Vec::from_iter(self.missing_from_resend());
        for sink in &plan.sinks {
            let dead = self.sink_dead_letters.get(&sink.name).cloned().unwrap_or_default();
            // An interval that closes after a rebuild with a gap has no entity for the events that the view has lost.
            let lost = plan
                .coverage
                .iter()
                .map(|it| it.newest_missing)
                .max()
                .filter(|_| plan.backfills.count > 0 && sink.interval.is_some());
            let due: Vec<_> = events.iter().filter(|event| Some(event.ts) > lost).cloned().collect();
            let lacking = first_missing(sink, &due, self.destination.of(&sink.name), &dead);
            missing.extend(lacking.map(|event| format!("sink {} lacks {event:?}", sink.name)));
            let fault = self.excess(sink, &events, &dead);
            self.observer.observe(self.heap.now(), &ObservedFact::Sink { name: &sink.name, fault: fault.as_deref() });
        }
        missing
    }

    fn excess(&mut self, sink: &SinkPlan, events: &[ReferenceEvent], dead: &[SinkDeadLetter]) -> Option<String> {
        let workload = self.plan.workload.sinks?;
        let records = self.destination.of(&sink.name);
        let accepted: BTreeSet<_> = events.iter().map(|event| (event.partition, event.offset)).collect();
        let mut triggers = records.iter().filter_map(|record| record.event).filter(|_| !workload.may_send_duplicates);
        let nodes = self.machines.iter_mut().filter_map(|machine| machine.node.as_mut()?.sinks.as_mut());
        let mut statuses = nodes.flat_map(|sinks| sinks.engine.statuses(&sinks.feed));
        first_disorder(sink, records)
            .or_else(|| {
                triggers
                    .find(|it| !accepted.contains(&(it.partition, it.offset)))
                    .map(|it| format!("{it:?} was not accepted"))
            })
            .or_else(|| {
                dead.iter()
                    .find(|it| it.reason == SinkFailure::Skipped && !workload.may_skip)
                    .map(|it| format!("{it:?}"))
            })
            .or_else(|| {
                statuses.find(|status| !status.counts.is_balanced()).map(|status| format!("unbalanced {status:?}"))
            })
    }
}
