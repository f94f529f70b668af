//! Decodes one partition record by record: classifies each record, produces its rows and advances the position.
//!
//! A *row* is what one event contributes to one view. Rows collect in the open *chunk*, which covers consecutive
//! offsets, until the caller ends it with `cut`.
//!
//! Each record passes these steps:
//!
//! 1. `schemas` loads the schemas that the record needs.
//! 2. If the record's key was erased, `erasure` replaces the record by its *remains*: its offset and times.
//! 3. A [`RecordReader`] parses the record.
//! 4. A *classifier* decides the outcome, such as late or routed to views, and adds rows to the [`ChunkBuilder`].
//!
//! The classifier depends on the kind of source:
//!
//! - `events` is for plain events, and for *derived* sources, which add looked-up values to the events of a parent.
//! - `table` is for tables.
//! - `row_key` is for sources in which each record replaces an earlier one. A hidden *row view* stores the newest
//!   record of each key.
//!
//! Lateness depends only on the record and, with the event-time clock, on the earlier records of its partition. The
//! wall clock, other partitions and definitions play no part, so every replay gives the same result.

mod backfill;
mod carrying;
mod file_rows;
mod chunk_builder;
mod draft;
mod erasure;
mod erasure_state;
mod events;
mod exploded;
mod kind_state;
mod last_record;
mod lookups;
mod row_key;
mod schemas;
mod table;

use std::sync::Arc;

use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::ids::{Offset, PartitionId};
use featuregrid_protocol::limits::{FRAME_BYTES, FRAME_RECORDS_MAX, FRAME_ROWS_MAX};
use featuregrid_protocol::plan::{FieldSlot, Plan, SourcePlan};
use featuregrid_protocol::position::PartitionPosition;
use featuregrid_protocol::time::Timestamp;

pub(crate) use self::carrying::RowValues;
use self::chunk_builder::ChunkBuilder;
pub(crate) use self::draft::DraftTimes;
pub use self::erasure::ErasureMatcher;
use self::erasure_state::DecoderErasures;
use self::events::EventClassifier;
pub use self::file_rows::FileRowValues;
use self::kind_state::KindState;
use self::row_key::ChangeClassifier;
pub use self::row_key::ChangedRow;
pub use self::schemas::SchemaLoader;
use self::table::TableClassifier;
pub(crate) use self::table::checksum;
use super::DecodedChunk;
use super::absence::AbsenceTally;
use super::fault::FieldFault;
use super::record::{ParsedRecord, RawRecord, RecordOutcome};
use super::record_reader::RecordReader;
use super::rounding::RoundingTally;

/// Decodes one partition, live or in a replay.
#[derive(Debug)]
pub struct RecordDecoder {
    pub(super) reader: RecordReader,
    /// The kind of the source, with the state that only this kind needs.
    kind: KindState,
    erasures: DecoderErasures,
    /// The open chunk, and the position: the next offset and the maximum event time so far.
    pub(crate) chunk: ChunkBuilder,
    /// While a backfill runs, a second decoder that adds the rows of the views being built.
    prepared: Option<Box<Self>>,
}

impl RecordDecoder {
    /// Starts decoding at `start`. An offset alone would not suffice, because lateness depends on the maximum event
    /// time so far (trace A5 in `docs/internals/protocols.md`).
    #[must_use]
    pub fn new(plan: Arc<Plan>, partition: PartitionId, start: PartitionPosition) -> Self {
        Self {
            reader: RecordReader::new(Arc::clone(&plan), partition),
            kind: KindState::new(&plan, partition),
            erasures: DecoderErasures::new(&plan, partition),
            chunk: ChunkBuilder::new(plan, partition, start),
            prepared: None,
        }
    }

    /// Like [`Self::new`], but only classifies records and produces no rows. For callers that archive the events.
    #[must_use]
    pub fn without_views(plan: Arc<Plan>, partition: PartitionId, start: PartitionPosition) -> Self {
        let mut decoder = Self::new(plan, partition, start).without_row_view();
        // Each view has a *projector*, which turns an event into that view's row.
        decoder.chunk.projectors.clear();
        decoder.chunk.open.views.clear();
        decoder
    }

    /// Marks the decoder as reading a log. This enables the source's `undated` policy, which decides what happens to a
    /// record without a log timestamp. The policy does not apply to files, whose events rarely have one.
    #[must_use]
    pub fn of_log(mut self) -> Self {
        self.reader.reads_log = true;
        self
    }

    /// Stops producing rows for the row view, for callers that handle only [`Plan::views`].
    #[must_use]
    pub fn without_row_view(mut self) -> Self {
        if let KindState::ChangingRows(row_key) = &mut self.kind {
            row_key.row_view = None;
        }
        self
    }

    /// Processes the next record. Offsets that were already processed are ignored, because a log may redeliver records
    /// after a reconnect.
    pub fn record(&mut self, record: &RawRecord<'_>) -> Option<RecordOutcome> {
        self.record_and_inspect(record, |_| {})
    }

    /// Like [`Self::record`], and passes the parsed record to `inspect` if it passed the time checks, whether or not a
    /// view accepts it. With `explode`, each row is passed.
    pub fn record_and_inspect(
        &mut self,
        record: &RawRecord<'_>,
        inspect: impl FnMut(&ParsedRecord<'_>),
    ) -> Option<RecordOutcome> {
        // A source's columns or schemas can change, so use those that were in force at this offset.
        self.reader.select_format(record.offset);
        let max_before = self.chunk.position.max;
        let outcome = self.process(record.offset, |this| this.classify(record, inspect))?;

        // Remember the record, to detect later if Kafka has replaced it. Older storage formats have no place for that.
        if let Some(epoch) = record.leader_epoch
            && self.reader.source_plan().level >= FormatLevel::RECORD_FINGERPRINTS
        {
            self.chunk.last_record.set(record, epoch);
        }
        if self.prepared.is_some() {
            // Let the backfill's decoder add its rows for this record. To judge the record's time in the same way, that
            // decoder needs the maximum event time from before the record.
            self.prepare(record, outcome, max_before);
        }
        Some(outcome)
    }

    /// Passes the fields outside the list of `explode` to `inspect`, for a record whose list has no rows.
    pub fn inspect_outer_fields(&self, record: &RawRecord<'_>, inspect: impl FnOnce(&ParsedRecord<'_>)) {
        let mut fields = Vec::new();
        if self.reader.extractor.payload(record, &mut fields).is_ok() {
            self.reader.extractor.complete(record, &mut fields);
            inspect(&record.parsed(self.reader.event_time(&fields), &fields));
        }
    }

    /// Like [`Self::record`], for a record that was read from columns instead of a payload. For a derived source,
    /// `event` contains the fields of the parent source.
    pub fn event(&mut self, event: &ParsedRecord<'_>) -> Option<RecordOutcome> {
        // `rejected_at` marks the current record as the replay of a dead letter (a record that was rejected earlier). A
        // record from columns is never one, so clear what the previous record has left.
        self.chunk.rejected_at = None;
        self.process(event.offset, |this| {
            // The matcher returns remains only if the event belongs to an erased key. The remains are then classified
            // in place of the event, because their times still decide the lateness of later records.
            if this.has_erasures()
                && let Some(remains) = this.erasure_matcher().remains_of_event(event)
            {
                let fields = this.all_fields(event);
                return this.classify_remains(&ParsedRecord { fields: &fields, ..*event }, remains, &mut |_| {});
            }

            let Self { reader, kind, chunk, erasures, .. } = this;
            match kind {
                KindState::Events | KindState::Derived(_) => {
                    EventClassifier { reader, chunk, erasures, lookups: kind.lookups_mut() }.classify_parsed(event)
                }
                KindState::Table => TableClassifier { reader, chunk }.classify_parsed(event),
                KindState::ChangingRows(row_key) => ChangeClassifier { reader, chunk, row_key }.classify_parsed(event),
            }
        })
    }

    /// Advances past `offset`, runs `classify` and counts the outcome. Returns `None` if the offset was already
    /// processed.
    #[inline(always)]
    fn process(&mut self, offset: Offset, classify: impl FnOnce(&mut Self) -> RecordOutcome) -> Option<RecordOutcome> {
        if offset < self.chunk.position.next {
            return None;
        }

        self.chunk.position.next = offset + 1;
        self.chunk.faults.list.clear();
        self.erasures.last_remains = None;
        if let Some(lookups) = self.kind.lookups() {
            // At its first offset, a derived source inherits the parent's maximum event time.
            lookups.pass_start(offset, &mut self.chunk.position);
        }

        let outcome = classify(self);
        let deltas = &mut self.chunk.open.deltas;
        deltas.records += 1;
        match outcome {
            RecordOutcome::Routed(_) => deltas.routed += 1,
            RecordOutcome::Unmatched => deltas.unmatched += 1,
            RecordOutcome::Tombstone => deltas.tombstones += 1,
            RecordOutcome::Late => deltas.late += 1,
            RecordOutcome::Dead(_) => deltas.dead_lettered += 1,
        }
        Some(outcome)
    }

    fn classify(&mut self, record: &RawRecord<'_>, mut inspect: impl FnMut(&ParsedRecord<'_>)) -> RecordOutcome {
        // The rows must be the same before and after a rewrite has blanked the record's before image.
        let blanked = if self.erasures.rows_use_before { self.erasure_matcher().blanked(record) } else { None };
        let blanked = blanked.as_ref().map(|content| record.with_content(content));
        let record = blanked.as_ref().unwrap_or(record);

        // A record is erased if it belongs to an erased key, or if its remains, which have no payload, are already
        // stored in its place. `skip_record` returns `None` for a record that it leaves to the classifier.
        let may_be_erased = self.has_erasures() || record.payload.is_none();
        if may_be_erased && let Some(outcome) = self.skip_record(record, &mut inspect) {
            return outcome;
        }

        let Self { reader, kind, chunk, erasures, .. } = self;
        match kind {
            KindState::Events | KindState::Derived(_) => {
                EventClassifier { reader, chunk, erasures, lookups: kind.lookups_mut() }.classify(record, inspect)
            }
            KindState::Table => TableClassifier { reader, chunk }.classify(record, &mut inspect),
            KindState::ChangingRows(row_key) => {
                ChangeClassifier { reader, chunk, row_key }.classify(record, &mut inspect)
            }
        }
    }

    /// Skips to `next`, past offsets without records: transaction markers, compacted records, the end of a fetch.
    pub fn advance_to(&mut self, next: Offset) {
        if next > self.chunk.position.next {
            self.chunk.position.next = next;
            if let Some(lookups) = self.kind.lookups() {
                // The skip may pass the first offset of a derived source; see `process`.
                lookups.pass_start(next, &mut self.chunk.position);
            }
        }
    }

    /// Ends the open chunk; `None` if it covers nothing.
    pub fn cut(&mut self) -> Option<DecodedChunk> {
        self.chunk.cut()
    }

    /// Lets the next record have `offset`, which the last one had. The chunk must have been cut.
    pub(crate) fn repeat_offset(&mut self, offset: Offset) {
        self.chunk.position.next = offset;
        self.chunk.open.from = offset;
    }

    /// From the next record on, `plan` is in force; the chunk before it is returned.
    pub fn switch(&mut self, plan: Arc<Plan>) -> Option<DecodedChunk> {
        self.kind = KindState::new(&plan, self.reader.partition);
        self.erasures.switch(&plan, self.reader.partition);
        self.reader.switch(Arc::clone(&plan));
        self.prepared = None;
        self.chunk.switch(plan)
    }

    #[must_use]
    pub fn partition(&self) -> PartitionId {
        self.reader.partition
    }

    /// The active plan.
    #[must_use]
    pub fn plan(&self) -> &Plan {
        &self.reader.plan
    }

    /// The partition's source in the active plan.
    #[must_use]
    #[inline]
    pub fn source_plan(&self) -> &SourcePlan {
        self.reader.source_plan()
    }

    /// The current position. The counters and the last record's fingerprint are updated only by `cut`.
    #[must_use]
    pub fn position(&self) -> &PartitionPosition {
        &self.chunk.position
    }

    /// The leader epoch of the last record, if the format level stores fingerprints in positions.
    #[must_use]
    pub fn leader_epoch(&self) -> Option<i32> {
        self.chunk.last_record.leader_epoch().or(self.chunk.position.last.map(|last| last.leader_epoch))
    }

    /// Whether the open chunk has reached the size limit of a frame, the batch in which rows are sent to shards.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.chunk.open.rows.len() >= FRAME_ROWS_MAX
            || self.chunk.position.next - self.chunk.open.from >= FRAME_RECORDS_MAX
            || self.chunk.open.rows.bytes() >= FRAME_BYTES
    }

    /// Rows of the open chunk.
    #[must_use]
    pub fn rows(&self) -> usize {
        self.chunk.open.rows.len()
    }

    /// The values of the last record that were needed and could not be used.
    #[must_use]
    pub fn faults(&self) -> &[FieldFault] {
        &self.chunk.faults.list
    }

    /// The rounding of numbers under the active plan since the last call.
    pub fn take_rounding(&mut self) -> RoundingTally {
        std::mem::take(&mut self.chunk.faults.rounding)
    }

    /// The paths that events have lacked under the active plan.
    pub fn absence(&mut self) -> &mut AbsenceTally {
        &mut self.chunk.absence
    }

    /// The indexes of the declared fields whose path has not occurred in any event under the active plan.
    #[must_use]
    pub fn unseen_slots(&self) -> &[FieldSlot] {
        &self.chunk.unseen
    }

    /// The event time that the most recent time check used.
    #[must_use]
    pub fn last_event_time(&self) -> Timestamp {
        self.chunk.last_event_time
    }

    /// The row that the last record has replaced or deleted. A dead letter may have one too.
    #[must_use]
    pub fn changed_row(&self) -> Option<&ChangedRow> {
        self.kind.row_key()?.changed_row.as_ref()
    }

    /// Whether the history and backfills need the last record, which had this outcome.
    pub(crate) fn is_archived(&self, outcome: RecordOutcome) -> bool {
        outcome.is_accepted() || self.changed_row().is_some()
    }

    /// The canonical key of the last record of a table. A rejected record may have one too.
    #[must_use]
    pub fn last_row_key(&self) -> Option<&[u8]> {
        match &self.kind {
            KindState::Table => {
                // A table has one projector, whose key buffer is empty if the record had no usable key.
                self.chunk.projectors.first().map(|projector| &projector.key[..]).filter(|key| !key.is_empty())
            }
            KindState::ChangingRows(row_key) => row_key.changed_row.as_ref().map(|row| &row.key[..]),
            KindState::Events | KindState::Derived(_) => None,
        }
    }
}

#[cfg(test)]
mod tests;
