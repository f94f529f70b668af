//! Buffers the records of a sink in order, from their evaluation until the destination acknowledges them.
//!
//! A *position* tells how far the records of a key range are delivered. Positions travel among the records as
//! *checkpoints*, so that each is stored only after all records before it. A *grant* is an uninterrupted period in
//! which this node may send the records of a range.
//!
//! An entry passes these queues:
//!
//! 1. `scoring`: waits for the prediction of a model, if the sink has one.
//! 2. `ready`: waits for a batch.
//! 3. `batch`: waits for the destination.
//! 4. `delivered`: a checkpoint waits until the undeliverable records before it (dead letters) are stored.

mod batch;

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use featuregrid_protocol::plan::sink::{ConditionStage, ModelErrorPolicy};
use featuregrid_protocol::range::RangeId;
use featuregrid_protocol::sinks::{SinkDeadLetter, SinkFailure, SinkRecord};
use featuregrid_protocol::value::Value;

use self::batch::OpenBatch;
use super::dead_letters::{DeadLetterQueue, of_record};
use super::encode::memory_bytes;
use super::engine::TickContext;
use super::position_store::SinkCheckpoint;
use super::predictor::{ModelPredictor, PendingPrediction};
use super::retry::RetryState;
use super::{RangeGrant, SinkCounts, SinkEvaluator, SinkTicket, TriggerOutcome};
use crate::ports::MonotonicTime;

#[derive(Debug)]
enum Entry {
    /// `grant` is `None` for logged reads and replayed dead letters, which belong to no range.
    Record { record: Arc<SinkRecord>, grant: Option<RangeGrant>, prediction: Option<PendingPrediction> },
    /// A checkpoint, with a receipt if a caller waits for the delivery of the records before it.
    Checkpoint(SinkCheckpoint, Option<SinkTicket>),
}

impl Entry {
    fn record(&self) -> Option<&Arc<SinkRecord>> {
        if let Self::Record { record, .. } = self { Some(record) } else { None }
    }

    fn checkpoint(&self) -> Option<&SinkCheckpoint> {
        if let Self::Checkpoint(checkpoint, _) = self { Some(checkpoint) } else { None }
    }

    fn bytes(&self) -> usize {
        match self {
            Self::Record { record, .. } => memory_bytes(record),
            Self::Checkpoint(checkpoint, _) => checkpoint_bytes(checkpoint),
        }
    }
}

/// Estimates the size of a checkpoint. A position that adjacent ranges share is counted only one time.
fn checkpoint_bytes(checkpoint: &SinkCheckpoint) -> usize {
    const POSITION_BYTES: usize = 256;
    const CURSOR_BYTES: usize = 32;

    let mut bytes = size_of_val(&checkpoint[..]);
    for sharing in checkpoint.chunk_by(|(_, one), (_, other)| Arc::ptr_eq(one, other)) {
        let (_, position) = &sharing[0];
        bytes += POSITION_BYTES + CURSOR_BYTES * position.cursors.len();
    }
    bytes
}

#[derive(Debug, Default)]
pub(super) struct SinkOutbox {
    scoring: VecDeque<Entry>,
    ready: VecDeque<Entry>,
    batch: Option<OpenBatch>,
    /// Delivered checkpoints, each with the number of dead letters that must be stored before it is recorded.
    delivered: VecDeque<(Entry, u64)>,
    /// The earliest time for the next batch. Without a rate limit, this is the time of the last batch.
    paced_until: Option<MonotonicTime>,
    bytes: usize,
    counts: SinkCounts,
    pub(super) dead_letters: DeadLetterQueue,
    pub(super) retry: RetryState,
    /// The ticket of the command that opened the transactional producer.
    pub(super) session: Option<SinkTicket>,
}

impl SinkOutbox {
    pub(super) fn bytes(&self) -> usize {
        self.bytes + self.dead_letters.bytes
    }

    fn entries(&self) -> impl Iterator<Item = &Entry> {
        let in_batch = self.batch.iter().flat_map(|batch| &batch.entries);
        self.scoring.iter().chain(&self.ready).chain(in_batch).chain(self.delivered.iter().map(|(entry, _)| entry))
    }

    pub(super) fn counts(&self) -> SinkCounts {
        SinkCounts { waiting: self.entries().filter_map(Entry::record).count() as u64, ..self.counts }
    }

    /// The ranges whose buffered checkpoints are in the middle of a `sinks resend`, the command that sends all entities
    /// again. The recorded positions of these ranges may not show that yet.
    pub(super) fn resending_ranges(&self) -> BTreeSet<RangeId> {
        let positions = self.entries().filter_map(Entry::checkpoint).flatten();
        positions.filter(|(_, position)| position.resend.is_some()).map(|(grant, _)| grant.range).collect()
    }

    pub(super) fn push(
        &mut self,
        now: MonotonicTime,
        outcome: TriggerOutcome,
        grant: Option<RangeGrant>,
        model: Option<&mut ModelPredictor>,
    ) {
        self.counts.triggered += 1;
        match outcome {
            TriggerOutcome::Filtered => self.counts.filtered += 1,
            TriggerOutcome::Failed(dead) => self.fail(dead),
            TriggerOutcome::Record(record) => {
                let record = Arc::new(record);
                let prediction = model.map(|model| model.request(now, &record, grant));
                self.bytes += memory_bytes(&record);
                self.scoring.push_back(Entry::Record { record, grant, prediction });
            }
        }
    }

    pub(super) fn push_checkpoint(&mut self, checkpoint: SinkCheckpoint, receipt: Option<SinkTicket>) {
        let entry = Entry::Checkpoint(checkpoint, receipt);
        self.bytes += entry.bytes();
        self.scoring.push_back(entry);
    }

    /// Counts records for which there was no room, and that cannot be triggered again.
    pub(super) fn count_dropped(&mut self, records: u64) {
        self.counts.triggered += records;
        self.counts.skipped += records;
    }

    fn fail(&mut self, dead: SinkDeadLetter) {
        if dead.reason == SinkFailure::Skipped {
            self.counts.skipped += 1;
        } else {
            self.counts.dead += 1;
        }
        self.dead_letters.push(dead);
    }

    /// Drops the records and positions whose grants are no longer valid. A batch in flight is left to finish; call this
    /// again after it has failed.
    pub(super) fn retain(&mut self, is_valid: impl Fn(&RangeGrant) -> bool) {
        // A batch has a ticket while it is in flight.
        let unsent = self.batch.as_mut().filter(|batch| batch.ticket.is_none()).map(|batch| &mut batch.entries);
        for queue in [&mut self.scoring, &mut self.ready].into_iter().chain(unsent) {
            queue.retain_mut(|entry| {
                match entry {
                    Entry::Record { grant: Some(grant), record, .. } if !is_valid(&*grant) => {
                        self.bytes -= memory_bytes(record);
                        // The next grant of the range triggers this record again, so it must not be counted twice.
                        self.counts.triggered -= 1;
                        false
                    }
                    Entry::Record { .. } => true,
                    Entry::Checkpoint(checkpoint, _) => {
                        self.bytes -= checkpoint_bytes(checkpoint);
                        checkpoint.retain(|(grant, _)| is_valid(grant));
                        self.bytes += checkpoint_bytes(checkpoint);
                        true
                    }
                }
            });
        }
    }

    /// Drops everything but dead letters.
    pub(super) fn clear(&mut self) {
        // As in `retain`, a dropped record is counted when it is triggered again.
        self.counts.triggered -= self.counts().waiting;
        self.scoring.clear();
        self.ready.clear();
        self.batch = None;
        self.session = None;
        self.delivered.clear();
        self.bytes = 0;
    }

    /// Advances the entries that no longer wait for a model or for the store.
    pub(super) fn advance(&mut self, evaluator: &SinkEvaluator, context: &mut TickContext<'_>) {
        let waits =
            |entry: &Entry| matches!(entry, Entry::Record { prediction: Some(pending), .. } if pending.get().is_none());
        while let Some(mut entry) = self.scoring.pop_front_if(|entry| !waits(entry)) {
            let remains = self.apply_prediction(evaluator, &mut entry);
            if remains {
                self.ready.push_back(entry);
            } else {
                self.bytes -= entry.bytes();
            }
        }

        self.dead_letters.tick(&evaluator.sink.name, context);
        while let Some((entry, _)) = self.delivered.pop_front_if(|(_, needed)| *needed <= self.dead_letters.stored) {
            self.bytes -= entry.bytes();
            if let Entry::Checkpoint(checkpoint, receipt) = entry {
                context.positions.record(&evaluator.sink, &checkpoint);
                context.receipts.extend(receipt);
            }
        }
    }

    /// Writes the model's answer into a record. Returns `false` if the record is filtered out or becomes a dead letter.
    fn apply_prediction(&mut self, evaluator: &SinkEvaluator, entry: &mut Entry) -> bool {
        let Entry::Record { record, prediction: Some(prediction), .. } = entry else { return true };
        let Some(model) = &evaluator.sink.model else { return true };
        match prediction.get() {
            Some(Ok(value)) => Arc::make_mut(record).values[model.prediction] = Value::Float(*value),
            Some(Err(why)) if model.on_error == ModelErrorPolicy::DeadLetter => {
                self.fail(of_record(record, SinkFailure::Model, why.clone()));
                return false;
            }
            // Under any other error policy, the record continues without a prediction.
            _ => {}
        }

        let passes = evaluator.passes(record, ConditionStage::Prediction);
        self.counts.filtered += u64::from(!passes);
        passes
    }
}
