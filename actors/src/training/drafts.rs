//! Decodes batches of records out of order, so that several threads can share the decoding for a training set.
//!
//! A *draft* is a record that was decoded ahead of its turn. The batches are later added in order to the
//! `TrainingHistory`, which collects the rows of all events. The checks that depend on earlier records, such as
//! lateness, are made only then. Records without a draft are decoded again at that point.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use featuregrid_protocol::ids::SourceId;
use featuregrid_protocol::ids::{Offset, PartitionId};
use featuregrid_protocol::plan::{FieldSlot, Plan};
use featuregrid_protocol::position::PartitionPosition;
use featuregrid_protocol::row::RowBatch;
use featuregrid_protocol::time::Timestamp;

use super::history::EventOrder;
use crate::decode::RoundingTally;
use crate::decode::{
    DraftTimes, FileRowValues, ParsedRecord, RawRecord, RecordDecoder, RecordOutcome, has_placeholder_column,
    is_event_with_placeholder,
};

/// What the input tells about a record, apart from its content.
#[derive(Clone, Copy, Debug)]
pub struct RecordOrigin {
    /// The record's index in the batch. Indexes must ascend.
    pub item: usize,
    pub partition: PartitionId,
    /// Whether the input specifies an offset. If not, the record gets the next offset of its partition.
    pub has_offset: bool,
    pub applied_at: Option<Timestamp>,
}

#[derive(Debug)]
pub(super) struct DraftRecord {
    pub(super) origin: RecordOrigin,
    pub(super) offset: Offset,
    pub(super) log_timestamp: Timestamp,
    /// Whether the record is exempt from the lateness check.
    pub(super) admit: bool,
    pub(super) times: DraftTimes,
    /// The indexes of the record's rows in [`DraftBatch::rows`].
    pub(super) rows: Range<usize>,
}

/// The records of a batch that were decoded without errors or warnings, with their rows.
#[derive(Debug, Default)]
pub struct DraftBatch {
    pub(super) records: Vec<DraftRecord>,
    pub(super) rows: RowBatch,
    /// For each partition, the declared fields that occur in none of its records.
    pub(super) unseen: BTreeMap<PartitionId, Vec<FieldSlot>>,
    /// The counts of rounded values in all records of the batch, with or without a draft.
    pub(super) rounding: Vec<(SourceId, RoundingTally)>,
}

/// Builds one [`DraftBatch`] after the other, for [`TrainingHistory::add_batch`](super::TrainingHistory::add_batch).
#[derive(Debug)]
pub struct RecordDrafter {
    decoders: DraftDecoders,
    order: EventOrder,
    batch: DraftBatch,
}

impl RecordDrafter {
    #[must_use]
    pub fn new(plan: Arc<Plan>) -> Self {
        let decoders = DraftDecoders { plan, used: BTreeMap::new(), idle: BTreeMap::new() };
        Self { decoders, order: EventOrder::Arrival, batch: DraftBatch::default() }
    }

    /// Sets the event order, which must match the history's order when the batch is added.
    pub fn set_order(&mut self, order: EventOrder) {
        self.order = order;
    }

    /// The decoder, for loading the schemas of the next record. `None` if its records get no drafts.
    pub fn decoder_mut(&mut self, partition: PartitionId) -> Option<&mut RecordDecoder> {
        self.decoders.of(partition)
    }

    pub fn record(&mut self, origin: RecordOrigin, record: &RawRecord<'_>) {
        // A replayed dead letter gets no draft, because the history must relate it to its original.
        let names_original = record.admit && record.headers.replay_of().is_some();
        // An event with Debezium's placeholder gets none either, so that it is reported.
        let source = self.decoders.plan.source(origin.partition.source());
        let has_placeholder = source.is_some_and(|source| is_event_with_placeholder(source, record));
        if !names_original && !has_placeholder && record.headers.rejected_offset().is_none() {
            // If events are ordered by time instead of arrival, all are exempt from the lateness check.
            let record = RawRecord { admit: self.order.admits(record.admit), ..*record };
            self.draft(origin, record.offset, record.log_timestamp, record.admit, |decoder| decoder.record(&record));
        }
    }

    pub fn event(&mut self, origin: RecordOrigin, event: &ParsedRecord<'_>) {
        let source = self.decoders.plan.source(origin.partition.source());
        if source.is_some_and(|source| has_placeholder_column(source, event.fields)) {
            return;
        }
        let event = ParsedRecord { admit: self.order.admits(event.admit), ..*event };
        self.draft(origin, event.offset, event.log_timestamp, event.admit, |decoder| decoder.event(&event));
    }

    #[inline]
    fn draft(
        &mut self,
        origin: RecordOrigin,
        offset: Offset,
        log_timestamp: Timestamp,
        admit: bool,
        decode: impl FnOnce(&mut RecordDecoder) -> Option<RecordOutcome>,
    ) {
        let Some(decoder) = self.decoders.of(origin.partition) else { return };
        // No draft is possible if decoding needs the offset, and that is only assigned later.
        if !origin.has_offset && decoder.reads_offset() {
            return;
        }

        let first = self.batch.rows.len();
        if let Some(times) = decoder.draft(&mut self.batch.rows, decode) {
            let rows = first..self.batch.rows.len();
            self.batch.records.push(DraftRecord { origin, offset, log_timestamp, admit, times, rows });
        }
    }

    /// Ends the batch.
    pub fn finish(&mut self) -> DraftBatch {
        let records = Vec::with_capacity(self.batch.records.len());
        let next = DraftBatch { records, rows: self.batch.rows.empty_like(), ..DraftBatch::default() };
        let mut batch = std::mem::replace(&mut self.batch, next);

        while let Some((id, mut decoder)) = self.decoders.used.pop_first() {
            batch.rounding.push((id.source(), decoder.take_rounding()));
            batch.unseen.insert(id, decoder.chunk.take_unseen_slots());
            self.decoders.idle.insert(id, decoder);
        }
        batch
    }
}

#[derive(Debug)]
struct DraftDecoders {
    plan: Arc<Plan>,
    /// The decoders that the current batch has used.
    used: BTreeMap<PartitionId, RecordDecoder>,
    /// The decoders of earlier batches, for reuse.
    idle: BTreeMap<PartitionId, RecordDecoder>,
}

impl DraftDecoders {
    #[inline]
    fn of(&mut self, partition: PartitionId) -> Option<&mut RecordDecoder> {
        // Lookups, replaced rows and carried values must be found in order, so their sources get no drafts.
        let source = self.plan.source(partition.source())?;
        if source.has_enriched_records() || FileRowValues::applies_to(source) {
            return None;
        }
        let new = || RecordDecoder::new(Arc::clone(&self.plan), partition, PartitionPosition::start(0));
        Some(self.used.entry(partition).or_insert_with(|| self.idle.remove(&partition).unwrap_or_else(new)))
    }
}
