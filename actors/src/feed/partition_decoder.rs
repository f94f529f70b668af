//! Decodes the records of one partition into chunks (the rows of consecutive offsets), starting at any position. When
//! the definitions change, the decoder ends its chunk and switches plans at the change's *activation offset*.
//!
//! A *plan* is one version of the definitions, and the `history` lists all plans with their activation offsets.

use std::sync::Arc;

use featuregrid_protocol::ids::{ControlIndex, Offset, PartitionId};
use featuregrid_protocol::plan::LatePolicy;
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::position::PartitionPosition;
use featuregrid_protocol::schema::ParsedSchema;

use crate::decode::RoundingTally;
use crate::decode::{AbsenceReport, DecodedChunk, RawRecord, RecordDecoder, RecordOutcome};
use crate::ownership::control::ActivationHistory;
use crate::schemas::NeededSchema;
use crate::view_cpu::ViewSampler;

/// Switches plans at the activation offsets of the control log.
#[derive(Debug)]
pub struct PartitionDecoder {
    history: Arc<ActivationHistory>,
    partition: PartitionId,
    /// Decodes single records under the current plan, and collects their rows in the open chunk.
    interpreter: RecordDecoder,
    /// The activation offset and the number of the next plan, if there is one.
    next_switch: Option<(Offset, ControlIndex)>,
    /// The offsets of key ranges whose state is ahead of this decoder, the nearest last. A chunk ends exactly at each,
    /// so that those ranges can continue with the next chunk.
    boundaries: Vec<Offset>,
    /// The offset of the next plan switch or boundary, whichever comes first.
    next_end: Offset,
    /// The chunks that have ended and were not taken yet.
    ready: Vec<DecodedChunk>,
    /// While the next record waits for a schema, all input is ignored.
    needed_schema: Option<NeededSchema>,
}

impl PartitionDecoder {
    #[must_use]
    pub fn new(history: Arc<ActivationHistory>, partition: PartitionId, start: PartitionPosition) -> Self {
        let plan = Arc::clone(history.plan_at(partition, start.next));
        let next_switch = history.next_switch(partition, start.next);
        let mut interpreter = RecordDecoder::new(Arc::clone(&plan), partition, start).of_log();
        // Also produce the rows for sinks and for a running backfill.
        interpreter.chunk.enable_triggers();
        if let Some(backfill) = plan.backfill() {
            interpreter.enable_backfill(backfill);
        }

        let next_end = next_switch.map_or(Offset::MAX, |(at, _)| at);
        Self {
            history,
            partition,
            interpreter,
            next_switch,
            boundaries: Vec::new(),
            next_end,
            ready: Vec::new(),
            needed_schema: None,
        }
    }

    /// What times the rows that the views make of each record.
    pub fn view_sampler(&mut self) -> &mut ViewSampler {
        &mut self.interpreter.chunk.view_sampler
    }

    /// Adopts newer activations. None of them may start before the current offset.
    pub fn update_history(&mut self, history: Arc<ActivationHistory>) {
        let next = self.next();
        // Plans are switched lazily, before the next record. So first perform any switch that is due under the old
        // history.
        self.pass_ends(next);
        // The new definitions take effect exactly at the current offset.
        if history.index_at(self.partition, next) != self.history.index_at(self.partition, next) {
            self.switch(Arc::clone(history.plan_at(self.partition, next)));
            // The new definitions may contain the schema.
            self.resume();
        }

        self.next_switch = history.next_switch(self.partition, next);
        self.history = history;
        self.next_end = self.nearest_end();
    }

    /// Ends a chunk at each of these offsets, too.
    #[must_use]
    pub fn ending_at(mut self, boundaries: impl Iterator<Item = Offset>) -> Self {
        let next = self.next();
        self.boundaries = boundaries.filter(|boundary| *boundary > next).collect();
        self.boundaries.sort_unstable_by(|a, b| b.cmp(a));
        self.boundaries.dedup();
        self.next_end = self.nearest_end();
        self
    }

    /// Takes the next record of a source that needs no schema registry.
    pub fn record(&mut self, record: &RawRecord<'_>) -> Option<RecordOutcome> {
        self.record_with_schemas(record, |_| None)
    }

    /// Takes the next record, or waits before it if it needs a schema that `schemas` does not have.
    #[inline]
    pub fn record_with_schemas(
        &mut self,
        record: &RawRecord<'_>,
        schemas: impl Fn(&NeededSchema) -> Option<Arc<ParsedSchema>>,
    ) -> Option<RecordOutcome> {
        if self.needed_schema.is_some() {
            return None;
        }

        self.pass_ends(record.offset);
        let loaded = self.interpreter.schemas().load(record, |needed| schemas(needed).ok_or_else(|| needed.clone()));
        if let Err(needed) = loaded {
            self.interpreter.advance_to(record.offset);
            self.needed_schema = Some(needed);
            return None;
        }

        // A chunk never spans a change of Kafka's leader epoch, so that the epoch of every record in it is known.
        if self.interpreter.leader_epoch().is_some_and(|epoch| Some(epoch) != record.leader_epoch) {
            self.cut();
        }
        let outcome = self.interpreter.record(record);
        // With sinks, the decoder may have ended a chunk by itself.
        self.interpreter.chunk.take_ended(&mut self.ready);
        if self.interpreter.is_full() {
            self.cut();
        }
        outcome
    }

    #[must_use]
    pub fn needed_schema(&self) -> Option<NeededSchema> {
        self.needed_schema.clone()
    }

    /// Ends the wait for a schema. The records from [`Self::next`] on must be delivered again.
    pub fn resume(&mut self) {
        self.needed_schema = None;
    }

    /// The late policy at the current offset.
    #[must_use]
    pub fn late_policy(&self) -> LatePolicy {
        self.interpreter.source_plan().late_policy
    }

    /// Skips to `next`; there are no more records before it.
    pub fn advance_to(&mut self, next: Offset) {
        if self.needed_schema.is_none() {
            self.pass_ends(next);
            self.interpreter.advance_to(next);
        }
    }

    /// The underlying decoder, which has the details of the last record.
    #[must_use]
    pub fn record_decoder(&self) -> &RecordDecoder {
        &self.interpreter
    }

    pub fn take_absence(&mut self) -> Vec<AbsenceReport> {
        self.interpreter.absence().take_reports()
    }

    pub fn take_rounding(&mut self) -> RoundingTally {
        self.interpreter.take_rounding()
    }

    /// Ends the open chunk, whatever its size.
    pub fn cut(&mut self) {
        self.ready.extend(self.interpreter.cut());
    }

    /// The chunks that ended, in order.
    pub fn take(&mut self) -> Vec<DecodedChunk> {
        std::mem::take(&mut self.ready)
    }

    #[must_use]
    pub fn partition(&self) -> PartitionId {
        self.partition
    }

    /// Next offset.
    #[must_use]
    pub fn next(&self) -> Offset {
        self.interpreter.position().next
    }

    /// The current position. The counters and the last record's fingerprint are updated only when a chunk ends.
    #[must_use]
    pub fn position(&self) -> &PartitionPosition {
        self.interpreter.position()
    }

    /// Handles every boundary and plan switch up to and including the offset `next`. Each ends a chunk.
    #[inline]
    fn pass_ends(&mut self, next: Offset) {
        while self.next_end <= next {
            let at = self.next_end;
            self.interpreter.advance_towards(at, self.history.plan_at(self.partition, at));
            self.boundaries.pop_if(|boundary| *boundary == at);
            match self.next_switch.take_if(|(switch, _)| *switch == at) {
                Some((_, index)) => {
                    self.next_switch = self.history.next_switch(self.partition, at);
                    if let Some(plan) = self.history.plan(index) {
                        self.switch(Arc::clone(plan));
                    }
                }
                None => self.cut(),
            }
            self.next_end = self.nearest_end();
        }
    }

    fn switch(&mut self, plan: Arc<Plan>) {
        self.ready.extend(self.interpreter.switch(Arc::clone(&plan)));
        self.interpreter.chunk.enable_triggers();
        if let Some(backfill) = plan.backfill() {
            self.interpreter.enable_backfill(backfill);
        }
    }

    fn nearest_end(&self) -> Offset {
        let switch = self.next_switch.map_or(Offset::MAX, |(at, _)| at);
        self.boundaries.last().copied().unwrap_or(Offset::MAX).min(switch)
    }
}

#[cfg(test)]
mod tests {
    use featuregrid_protocol::definition;
    use featuregrid_protocol::position::OffsetVector;

    use super::*;

    const DEFINITIONS: &str = "
project: shop
entities: { user: { join_keys: [user_id] } }
sources: { payments: { kafka: { topic: payments }, format: json, fields: { user_id: user_id }, event_timestamp: ts } }
feature_views: { spend: { entity: user, source: payments, features: { n: { count: true, window: lifetime } } } }
";

    #[test]
    fn new_activation_does_not_replace_a_switch_that_is_due() {
        let partition = PartitionId::default();
        let plan = |index| Arc::new(definition::compile(DEFINITIONS, "", None, ControlIndex(index)).unwrap());
        let mut history = ActivationHistory::new(plan(0));
        let mut decoder = PartitionDecoder::new(Arc::new(history.clone()), partition, PartitionPosition::start(0));
        for offset in 0..3 {
            let next = offset + 1;
            history.activate(ControlIndex(next), OffsetVector([(partition, next)].into()), plan(next));
            decoder.update_history(Arc::new(history.clone()));
            decoder.record(&RawRecord { offset, ..RawRecord::default() });
        }
        decoder.cut();
        assert_eq!(Vec::from_iter(decoder.take().iter().map(|chunk| chunk.index.0)), [0, 1, 2]);
    }
}
