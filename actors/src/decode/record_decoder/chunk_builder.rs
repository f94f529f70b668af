//! Checks the times of parsed events, projects them into rows, and collects the rows and counters in chunks.
//!
//! A *row* is what one event contributes to one view. A *chunk* covers consecutive offsets, and `cut` ends it. A chunk
//! may also contain *trigger rows*, which carry the key and fields of an event to a sink.
//!
//! A *slot* is the index of a field in a record's list of extracted values. The declared fields come first, then the
//! event time, then the event id. `Mutation` branches are deliberate bugs that only tests enable.

use std::sync::Arc;

use featuregrid_protocol::ids::{Offset, PartitionId};
use featuregrid_protocol::mutations::{self, Mutation};
use featuregrid_protocol::plan::{FieldSlot, LatenessClock, Plan, RecordPart, SourcePlan};
use featuregrid_protocol::position::{PartitionCounters, PartitionPosition, RecordFingerprint, ViewCounters};
use featuregrid_protocol::row::{EventId, Row, RowBatch, RowPlace};
use featuregrid_protocol::time::Timestamp;

use super::last_record::LastRecord;
use crate::decode::DecodedChunk;
use crate::decode::absence::AbsenceTally;
use crate::decode::fault::{FaultKind, FieldFaults};
use crate::decode::field::DecodedField;
use crate::decode::project::{ProjectionInput, ProjectionOutcome, UndecidedRecords, ViewProjector, WrongType};
use crate::decode::record::{DeadReason, ParsedRecord, RecordOutcome};
use crate::decode::record_reader::source_of;
use crate::decode::rounding::RoundingTally;
use crate::decode::trigger::TriggerProjector;
use crate::view_cpu::{ViewSampler, ViewWork};

/// The position of a partition, and everything that its records have produced since the last cut.
#[derive(Debug)]
pub(crate) struct ChunkBuilder {
    plan: Arc<Plan>,
    partition: PartitionId,
    /// The event time up to which imported files replace the topic. Cached, so that newer records skip the search for
    /// their import interval.
    imported_until: Timestamp,
    pub(super) projectors: Vec<ViewProjector>,
    pub(super) triggers: Option<Box<TriggerProjector>>,
    pub(crate) view_sampler: ViewSampler,

    pub(super) position: PartitionPosition,
    pub(super) open: OpenChunk,
    /// A chunk that `make_room` has ended early, until `take_ended` collects it.
    ended: Option<DecodedChunk>,
    /// The slots whose path has not occurred in any event.
    pub(super) unseen: Vec<FieldSlot>,
    pub(super) absence: AbsenceTally,

    pub(super) last_record: LastRecord,
    /// The event time that settled the last time check: the record's newest if that was in the future, and otherwise
    /// its oldest.
    pub(super) last_event_time: Timestamp,
    pub(super) faults: FieldFaults,
    /// If the current record is a replayed dead letter, the offset at which the views rejected it.
    pub(super) rejected_at: Option<Offset>,
}

/// The chunk being filled.
#[derive(Debug)]
pub(super) struct OpenChunk {
    pub(super) from: Offset,
    /// The maximum event time and the last record before `from`.
    max_before: Timestamp,
    last_before: Option<RecordFingerprint>,
    /// The counter increments of this chunk.
    pub(super) deltas: PartitionCounters,
    /// The counters of each view, in the order of `projectors`.
    pub(super) views: Vec<ViewCounters>,
    pub(super) rows: RowBatch,
}

impl OpenChunk {
    fn at(position: &PartitionPosition, views: usize) -> Self {
        Self {
            from: position.next,
            max_before: position.max,
            last_before: position.last,
            deltas: PartitionCounters::default(),
            views: vec![ViewCounters::default(); views],
            rows: RowBatch::default(),
        }
    }
}

impl ChunkBuilder {
    pub(super) fn new(plan: Arc<Plan>, partition: PartitionId, start: PartitionPosition) -> Self {
        let projectors = ViewProjector::all(&plan, partition.source());
        Self {
            imported_until: plan.imports().imported_until(partition.source()),
            open: OpenChunk::at(&start, projectors.len()),
            unseen: all_slots(&plan, partition),
            absence: AbsenceTally::new(source_of(&plan, partition)),
            plan,
            partition,
            projectors,
            triggers: None,
            view_sampler: ViewSampler::default(),
            position: start,
            ended: None,
            last_record: LastRecord::default(),
            last_event_time: Timestamp::MIN,
            faults: FieldFaults::default(),
            rejected_at: None,
        }
    }

    /// Ends the open chunk and returns it. The next chunk has the views of `plan`.
    pub(super) fn switch(&mut self, plan: Arc<Plan>) -> Option<DecodedChunk> {
        let before = self.cut();

        self.projectors = ViewProjector::all(&plan, self.partition.source());
        self.open = OpenChunk::at(&self.position, self.projectors.len());
        self.imported_until = plan.imports().imported_until(self.partition.source());
        self.faults.rounding = RoundingTally::default();
        self.unseen = all_slots(&plan, self.partition);
        self.absence = AbsenceTally::new(source_of(&plan, self.partition));
        self.plan = plan;
        before
    }

    /// Enables trigger rows. Call this again after each [`Self::switch`], and call [`Self::take_ended`] after each
    /// record.
    pub(crate) fn enable_triggers(&mut self) {
        self.triggers = TriggerProjector::new(&self.plan, self.partition.source());
    }

    /// Records the fault of an event that has no usable time, and returns its outcome.
    pub(super) fn without_time(&mut self, fields: &[DecodedField<'_>]) -> RecordOutcome {
        let event_time_slot = source_of(&self.plan, self.partition).fields.len();
        self.faults.add(event_time_slot, FaultKind::EventTime, fields);
        RecordOutcome::Dead(DeadReason::NoTimestamp)
    }

    /// Checks the event times of a record, which span `oldest` to `newest` if `explode` splits the record into several
    /// events. Rejects a record that is too far in the future, belongs to an imported time, or is late. Otherwise
    /// advances the partition's maximum event time, and returns the previous one.
    #[inline]
    pub(super) fn accept_times(
        &mut self,
        event: &ParsedRecord<'_>,
        oldest: Timestamp,
        newest: Timestamp,
    ) -> Result<Timestamp, RecordOutcome> {
        let source = source_of(&self.plan, self.partition);
        self.last_event_time = oldest;
        if newest - event.log_timestamp > source.max_skew {
            self.last_event_time = newest;
            return Err(RecordOutcome::Dead(DeadReason::Future));
        }
        // `admit` marks a record that is accepted at any age, such as a replayed dead letter.
        if oldest < self.imported_until
            && !event.admit
            && self.plan.imports().arrives_after_import(self.partition, event.offset, oldest)
        {
            return Err(RecordOutcome::Dead(DeadReason::BeforeImport));
        }

        let clock = match source.lateness_clock {
            LatenessClock::EventTime => self.position.max,
            LatenessClock::AppendTime => event.log_timestamp,
        };
        // Events that were late before `allowed_lateness` was raised stay late.
        let late_before = source.stays_late_before(self.partition).max(clock - source.allowed_lateness);
        if oldest < late_before && !event.admit {
            if mutations::enabled(Mutation::LateMovesPrefix) {
                self.position.max = oldest;
            }
            return Err(RecordOutcome::Late);
        }

        let max_before = self.position.max;
        if self.triggers.is_some() {
            self.make_room(event.offset, max_before.max(newest));
        }
        self.position.max = max_before.max(newest);
        Ok(max_before)
    }

    /// Ends the open chunk before the record at `offset` if the new maximum event time `max` is too far past the
    /// chunk's earlier events, which sinks could then no longer evaluate (trace S7 in `docs/internals/protocols.md`).
    fn make_room(&mut self, offset: Offset, max: Timestamp) {
        if self.triggers.as_mut().is_none_or(|triggers| triggers.admits(max)) {
            return;
        }

        // The position is already past the record. Step back, so that the record falls into the next chunk.
        self.position.next = offset;
        self.ended = self.cut();
        self.position.next = offset + 1;

        // An empty chunk admits any record. This call only registers `max` as the first time of the new chunk.
        if let Some(triggers) = &mut self.triggers {
            triggers.admits(max);
        }
    }

    /// Adds the event's rows for all views and sinks. `row` is the number of the event in an exploded record.
    #[inline]
    pub(super) fn project(
        &mut self,
        event: &ParsedRecord<'_>,
        ts: Timestamp,
        max_before: Timestamp,
        row: Option<usize>,
    ) -> RecordOutcome {
        if !self.unseen.is_empty() {
            self.unseen.retain(|slot| matches!(event.fields.get(*slot), Some(DecodedField::Missing)));
        }
        self.absence.add(event.fields);

        let source = source_of(&self.plan, self.partition);
        self.faults.rounding.begin_event();
        let id = event_id(source, event.fields, max_before, &mut self.faults);
        let undecided = if source.was_served_unflagged(self.partition, event.offset) {
            UndecidedRecords::Unmatched
        } else {
            UndecidedRecords::of(source, event.log_timestamp)
        };
        let place = RowPlace::of(event.offset);
        let split_limit = undecided.split_limit();
        let input = &mut ProjectionInput { source, fields: event.fields, ts, place, id, split_limit };
        if let Some(row) = row {
            number_row(input, row);
        }

        let mut accepted = 0;
        let mut rejected = 0;
        for (projector, counters) in self.projectors.iter_mut().zip(&mut self.open.views) {
            // A backfill may have read the original of a replayed dead letter, which must not count twice in its view
            // (trace G12).
            if let (Some(original), Some(backfilled)) = (self.rejected_at, &projector.backfilled)
                && backfilled.has_read(self.partition, original)
            {
                continue;
            }
            let sample = self.view_sampler.begin();
            let outcome = projector.project(input, undecided, &mut self.open.rows, &mut self.faults);
            if let Some(sample) = sample {
                sample.end(&self.plan, usize::from(projector.index), ViewWork::Ingest);
            }
            match outcome {
                ProjectionOutcome::Unmatched => {}
                ProjectionOutcome::Row => {
                    counters.rows += 1;
                    accepted += 1;
                }
                ProjectionOutcome::Rejected => {
                    counters.rows += 1;
                    counters.rejected += 1;
                    rejected += 1;
                }
            }
        }

        // An event that an import replaces triggers no sink. The last `accepted` rows belong to this event.
        if let Some(triggers) = &mut self.triggers
            && !source.is_replaced(self.partition, input.place.offset(), ts)
        {
            triggers.project(input, &self.projectors, &self.open.rows.heads()[self.open.rows.len() - accepted..]);
        }

        match (accepted, rejected) {
            (0, 0) => RecordOutcome::Unmatched,
            (0, _) => RecordOutcome::Dead(DeadReason::Rejected),
            _ => RecordOutcome::Routed(accepted),
        }
    }

    /// Ends the open chunk; `None` if it covers nothing.
    pub(super) fn cut(&mut self) -> Option<DecodedChunk> {
        if self.open.from == self.position.next {
            return None;
        }

        let level = source_of(&self.plan, self.partition).level;
        self.position.last = self.last_record.take_fingerprint(level).or(self.position.last);
        let next =
            OpenChunk { rows: self.open.rows.empty_like(), ..OpenChunk::at(&self.position, self.projectors.len()) };
        let mut open = std::mem::replace(&mut self.open, next);

        for (projector, counters) in self.projectors.iter().zip(&open.views) {
            if *counters != ViewCounters::default() {
                open.deltas.views.insert(projector.view_id(), *counters);
            }
        }
        self.position.counters += &open.deltas;
        if let Some(triggers) = &mut self.triggers {
            open.rows = triggers.merge(&open.rows);
        }

        Some(DecodedChunk {
            index: self.plan.index,
            from: open.from,
            to: self.position.next,
            max_before: open.max_before,
            max_after: self.position.max,
            last_before: open.last_before,
            last_after: self.position.last,
            deltas: open.deltas,
            rows: open.rows,
        })
    }

    /// Appends the chunk that `make_room` has ended, if any, to `into`.
    #[inline]
    pub(crate) fn take_ended(&mut self, into: &mut Vec<DecodedChunk>) {
        if self.ended.is_some() {
            into.extend(self.ended.take());
        }
    }

    /// Passes the row of the last record to `take`, and forgets it. A table loader calls this after each record, so the
    /// open chunk has only that record's row, which is a *version* of a table row.
    pub(crate) fn take_version<T>(&mut self, take: impl FnOnce(Row<'_>) -> T) -> Option<T> {
        let taken = self.open.rows.iter().next().map(take);
        self.open.rows.clear();
        taken
    }

    /// Returns the slots whose path has not occurred in any event, and starts over with all slots.
    pub(crate) fn take_unseen_slots(&mut self) -> Vec<FieldSlot> {
        std::mem::replace(&mut self.unseen, all_slots(&self.plan, self.partition))
    }
}

fn all_slots(plan: &Plan, partition: PartitionId) -> Vec<FieldSlot> {
    (0..source_of(plan, partition).slots().count()).collect()
}

/// The id of an event. `max_before` is the partition's maximum event time before the record.
fn event_id(
    source: &SourcePlan,
    fields: &[DecodedField<'_>],
    max_before: Timestamp,
    faults: &mut FieldFaults,
) -> Result<Option<EventId>, WrongType> {
    let slot = source.fields.len() + 1;
    let Some(declared) = &source.event_id else { return Ok(None) };
    let Some(field) = fields.get(slot) else { return Ok(None) };
    if field.is_null(&declared.rules) {
        return Ok(None);
    }
    if let DecodedField::Text(text) = field {
        return Ok(Some(EventId::of(text, max_before)));
    }

    if let Some(text) = field.key(declared) {
        return Ok(Some(EventId::of(&text, max_before)));
    }
    faults.add(slot, FaultKind::EventId, fields);
    WrongType(declared.rules.on_error).ignore_if_allowed().map(|()| None)
}

/// Distinguishes an event from the other rows of its record: by its place, and by its id unless each row has its own.
fn number_row(event: &mut ProjectionInput<'_>, row: usize) {
    let number = if mutations::enabled(Mutation::RowsSharePlace) { 0 } else { row };
    event.place = RowPlace::of_row(event.place.offset(), number);

    let (Some(id_field), Some(list)) = (&event.source.event_id, &event.source.explode) else { return };
    // An id from outside the exploded list is the same for all rows, which would make them duplicates.
    let is_id_in_list = id_field.from == RecordPart::Payload && id_field.path.starts_with(list);
    if !is_id_in_list && let Ok(Some(id)) = &mut event.id {
        *id = id.of_row(row);
    }
}
