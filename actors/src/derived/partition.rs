//! Carries the records of one partition from the parent source's log to the derived log (`docs/internals/protocols.md`,
//! section L, rules R2 and R3).
//!
//! A derived source adds looked-up values to the events of its parent. A record passes through three calls:
//!
//! 1. `prepare` sets up the decoders for the record's offset.
//! 2. `record` decodes the record. If it is accepted, its lookups start, and it waits in a queue.
//! 3. `take_segment` takes the records whose lookups are complete, in order, as one *segment* of the derived log. Each
//!    has its original offset, and the looked-up values in a header.
//!
//! An *evaluator* computes the lookups of one version of the definitions. There is one for the definitions in force,
//! and a second if a running backfill has other lookups.
//!
//! `Mutation` branches are deliberate bugs that only tests enable.

use std::collections::VecDeque;
use std::sync::Arc;

use featuregrid_protocol::derived::{DerivedCursor, LookupMark, LookupValue, RecordLookups, RecordPlace};
use featuregrid_protocol::ids::{Offset, PartitionId, SourceId};
use featuregrid_protocol::limits::SEGMENT_BYTES;
use featuregrid_protocol::mutations::{Mutation, enabled};
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::position::{LogCursor, PartitionPosition};
use featuregrid_protocol::schema::ParsedSchema;
use featuregrid_protocol::table_log::{LoaderCursor, SegmentHead, SourcePosition, TableRecord, TableSegment};
use featuregrid_protocol::time::Timestamp;

use super::repair::cursor_under;
use super::{EventLookups, LookupEvaluator};
use crate::decode::{RawRecord, RecordDecoder, RecordHeaders};
use crate::ownership::control::ActivationHistory;
use crate::ports::MonotonicTime;
use crate::schemas::NeededSchema;

pub(super) struct PartitionLoader {
    /// The end offset of the derived log. `cursor` is the loader's state at that offset.
    end: Offset,
    cursor: DerivedCursor,
    /// Classifies the parent's records, under the plan in force at their offsets.
    pub(super) parent: RecordDecoder,
    /// The offset from which the decoders need another plan.
    next_switch: Offset,
    /// For each evaluator, a separate decoder if its definitions have different fields than the plan of `parent`.
    decoders: Vec<Option<RecordDecoder>>,
    /// Recognizes erased records by the keys of the derived source. Present only while an erasure lies ahead in the
    /// log.
    eraser: Option<RecordDecoder>,
    source: SourceId,
    pub(super) pending: VecDeque<PendingRecord>,
    /// The approximate memory use of `pending`.
    pub(super) bytes: usize,
    /// The number of records refused up to the position of `parent`.
    refused: u64,
}

pub(super) struct PendingRecord {
    place: RecordPlace,
    record: TableRecord,
    pub(super) arrived: MonotonicTime,
    /// The lookups in progress, indexed by evaluator and then by row.
    pub(super) events: Vec<Vec<EventLookups>>,
    bytes: usize,
    /// The parent's maximum event time before and after this record.
    max_before: Timestamp,
    max_after: Timestamp,
    refused_before: u64,
}

impl PartitionLoader {
    /// Continues the derived log of `partition` after its last segment, whose `head` has the end offset and the
    /// loader's saved state. `begin` is the first offset of the parent that belongs to the cluster.
    pub(super) fn new(history: &ActivationHistory, partition: PartitionId, head: &SegmentHead, begin: Offset) -> Self {
        let plan = &history.latest().plan;
        let cursor = cursor_under(history, partition, head);
        let max = if enabled(Mutation::L2NoMaximum) { Timestamp::MIN } else { cursor.max };
        let position = LogCursor { next: head.end.max(begin), max }.into();
        let mut parent =
            RecordDecoder::without_views(Arc::clone(plan), plan.sources.root_partition(partition), position);
        // The derived log may begin in the middle of the parent's log.
        parent.skip_to(plan.sources[partition.source()].past.derived.start_of(partition));

        Self {
            end: head.end,
            refused: cursor.counts.refused,
            cursor: DerivedCursor { index: plan.index, ..cursor },
            parent,
            // Makes the first record build the decoders.
            next_switch: 0,
            decoders: Vec::new(),
            eraser: None,
            source: partition.source(),
            pending: VecDeque::new(),
            bytes: 0,
        }
    }

    /// Switches plans if necessary, and loads the record's schemas. Call this before [`Self::record`].
    pub(super) fn prepare<E>(
        &mut self,
        history: &ActivationHistory,
        evaluators: &[LookupEvaluator],
        record: &RawRecord<'_>,
        mut schemas: impl FnMut(&NeededSchema) -> Result<Arc<ParsedSchema>, E>,
    ) -> Result<(), E> {
        if record.offset >= self.next_switch {
            self.switch_plan(history, evaluators, record.offset);
        }

        for decoder in self.decoders.iter_mut().flatten().chain(&mut self.eraser).chain([&mut self.parent]) {
            decoder.schemas().load(record, &mut schemas)?;
        }
        Ok(())
    }

    /// Rebuilds all decoders for the plan in force at `offset`.
    fn switch_plan(&mut self, history: &ActivationHistory, evaluators: &[LookupEvaluator], offset: Offset) {
        let partition = self.parent.partition();
        let plan = history.plan_at(partition, offset);
        self.parent =
            RecordDecoder::without_views(Arc::clone(plan), partition, self.parent.position().clone()).of_log();
        self.next_switch = history.next_switch(partition, offset).map_or(Offset::MAX, |(at, _)| at);

        // These decoders extract the fields of other definitions, from records that were written under `plan`.
        let decoder_of = |definitions: &Plan, partition| {
            let decoding_plan = definitions.as_under(plan);
            RecordDecoder::without_views(Arc::new(decoding_plan), partition, PartitionPosition::start(0))
        };
        self.eraser = match evaluators.last() {
            // An erasure lies ahead if it is newer than the plan in force at this record.
            Some(newest) if newest.definitions.erasures.last_index() > plan.index => {
                Some(decoder_of(&newest.definitions, partition.in_source(self.source)))
            }
            _ => None,
        };

        let decoders = evaluators.iter().map(|LookupEvaluator { definitions, .. }| {
            let has_other_fields = definitions.source(partition.source())?.fields != self.parent.source_plan().fields;
            has_other_fields.then(|| decoder_of(definitions, partition))
        });
        self.decoders = decoders.collect();
    }

    /// Decodes a record of the parent. If it is accepted, starts the lookups of its events and queues a copy.
    pub(super) fn record(&mut self, evaluators: &[LookupEvaluator], record: &RawRecord<'_>, arrived: MonotonicTime) {
        let max_before = self.parent.position().max;
        let mut events = vec![Vec::new(); evaluators.len()];
        let outcome = self.parent.record_and_inspect(record, |event| {
            // Evaluators without a decoder of their own use the events of `parent`.
            for at in (0..evaluators.len()).filter(|at| self.decoders[*at].is_none()) {
                events[at].push(evaluators[at].begin(event));
            }
        });
        // A record that was read before has no outcome.
        let Some(outcome) = outcome else { return };
        // The replay of a rejected record is skipped, because the original was already copied.
        if !outcome.is_accepted() || record.repeats_rejected() {
            self.refused += 1;
            return;
        }

        for (at, decoder) in self.decoders.iter_mut().enumerate() {
            let Some(decoder) = decoder else { continue };
            // `admit` skips the lateness check, which `parent` has already made.
            decoder.record_and_inspect(&RawRecord { admit: true, ..*record }, |event| {
                events[at].push(evaluators[at].begin(event))
            });
        }

        self.enqueue(record, events, arrived, max_before);
    }

    /// Queues a copy of the record that `parent` has just accepted. Of an erased record, only the *remains* are queued:
    /// its offset and times.
    fn enqueue(
        &mut self,
        record: &RawRecord<'_>,
        mut events: Vec<Vec<EventLookups>>,
        arrived: MonotonicTime,
        max_before: Timestamp,
    ) {
        let RawRecord { offset, log_timestamp, admit, .. } = *record;
        let copy = copy_without_internal_headers(record);
        let remains = self.remains_if_erased(record, &copy);
        let is_erased = remains.is_some();
        if is_erased {
            // The remains need no lookups.
            for lookups in &mut events {
                lookups.clear();
            }
        }

        // The parent may be newer than an erasure, so that no rewrite of this segment follows.
        let blanked = || self.parent.erasure_matcher().blanked(&record.with_content(&copy));
        let content = remains.or_else(blanked).unwrap_or(copy);
        let bytes = size_of::<PendingRecord>()
            + content.bytes()
            + events.iter().flatten().map(EventLookups::bytes).sum::<usize>();
        self.bytes += bytes;
        let place = RecordPlace { offset, log_timestamp, admit };
        self.pending.push_back(PendingRecord {
            place,
            record: content,
            arrived,
            events,
            bytes,
            max_before,
            max_after: self.parent.position().max,
            refused_before: self.refused,
        });
    }

    /// What replaces the record that `parent` has just decoded, or `None` if it is not erased. If the erased key is
    /// itself a looked-up value, it is not known yet, so the readers and the later rewrite of the segment handle it.
    fn remains_if_erased(&mut self, record: &RawRecord<'_>, copy: &TableRecord) -> Option<TableRecord> {
        match (self.parent.erased(), &mut self.eraser) {
            (Some(remains), _) => Some(remains.clone()),
            (None, Some(eraser)) => eraser.erasure_matcher().remains(&record.with_content(copy)),
            (None, None) => None,
        }
    }

    /// Takes the records before `until`, up to the first that lacks a lookup. `None` if the derived log would not grow.
    pub(super) fn take_segment(
        &mut self,
        evaluators: &[LookupEvaluator],
        until: Offset,
        now: Timestamp,
    ) -> Option<TableSegment> {
        let first = self.end;
        let mut segment = TableSegment::default();
        let mut bytes = 0;
        let is_ready = |queued: &PendingRecord| {
            queued.place.offset < until && queued.events.iter().flatten().all(EventLookups::is_complete)
        };
        while let Some(pending) = self.pending.pop_front_if(|queued| bytes < SEGMENT_BYTES && is_ready(queued)) {
            let PendingRecord { place, mut record, events, .. } = pending;
            self.bytes -= pending.bytes;
            self.advance(LogCursor { next: place.offset + 1, max: pending.max_after }, pending.refused_before);
            let lookups = self.finish_record(evaluators, place.offset, events);
            if !RawRecord::from(&record).is_erased() {
                record.add_header(RecordLookups::HEADER, lookups.encode());
            }
            bytes += record.bytes();
            segment.records.push(record);
            segment.places.push(place);
        }

        // Refused records are never queued, but the segment covers their offsets too. For example, if 7 was taken, 8
        // and 9 were refused and 10 is pending, the segment ends at 10.
        let (next, max, refused) = match self.pending.front() {
            Some(pending) => (pending.place.offset, pending.max_before, pending.refused_before),
            None => (self.parent.position().next, self.parent.position().max, self.refused),
        };
        if next <= until {
            self.advance(LogCursor { next, max }, refused);
        }

        let end = self.end;
        (first < end).then(|| {
            let cursor =
                LoaderCursor { position: SourcePosition::Parent(self.cursor.clone()), ..LoaderCursor::default() };
            TableSegment { head: SegmentHead { first, end, load_time: now, cursor }, ..segment }
        })
    }

    fn advance(&mut self, to: LogCursor, refused: u64) {
        self.end = to.next;
        self.cursor.max = to.max;
        self.cursor.counts.refused = refused;
    }

    /// Counts a record and its marks, and returns the values of all evaluators. A *mark* flags a value as approximate,
    /// so that a later backfill can repair it.
    fn finish_record(
        &mut self,
        evaluators: &[LookupEvaluator],
        offset: Offset,
        events: Vec<Vec<EventLookups>>,
    ) -> RecordLookups {
        self.cursor.counts.copied += 1;
        if let Some(newest) = evaluators.last()
            && let Some(events_of_newest) = events.last()
        {
            for event in events_of_newest {
                newest.count_marks(event, &mut self.cursor.counts);
            }
        }

        let rows = merge_values(events);

        // Record how far repairs are needed. `Unfilled` means that the looked-up view was not ready.
        for value in rows.iter().flatten().filter(|value| value.needs_repair()) {
            self.cursor.marked_until.insert(value.id, offset + 1);
            if value.mark == Some(LookupMark::Unfilled) {
                self.cursor.unfilled_until = offset + 1;
            }
        }
        RecordLookups(rows)
    }
}

/// Combines the values of all evaluators into one list for each event. If two have the same lookup, the first one wins.
fn merge_values(by_evaluator: Vec<Vec<EventLookups>>) -> Vec<Vec<LookupValue>> {
    let mut rows: Vec<Vec<LookupValue>> = vec![Vec::new(); by_evaluator.iter().map(Vec::len).max().unwrap_or(0)];
    for events in by_evaluator {
        for (row, event) in rows.iter_mut().zip(events) {
            let mut values = event.into_values();
            values.retain(|value| row.iter().all(|known| known.id != value.id));
            row.append(&mut values);
        }
    }
    rows
}

/// The content of a record, without the internal headers, which a producer must not be able to set.
fn copy_without_internal_headers(record: &RawRecord<'_>) -> TableRecord {
    let mut headers = record.headers.to_vec();
    headers.retain(|(name, _)| !name.starts_with(RecordLookups::HEADER) && name != RecordHeaders::REWRITTEN);
    TableRecord { key: record.key.map(<[u8]>::to_vec), payload: record.payload.map(<[u8]>::to_vec), headers }
}
