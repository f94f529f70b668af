//! Classifies the records of an event source or a derived source. Only these records can be late.
//!
//! To *classify* a record is to decide its outcome, and to add its rows to the current batch (`chunk`). Normally the
//! record's fields are extracted, its time is checked, and it is *projected* into one row for each matching view. There
//! are three special cases:
//!
//! - A *derived* source adds looked-up values to the fields.
//! - With `explode`, a record has several events, numbered from 0.
//! - A record of an erased key is reduced to its *remains*, which are its event times.

use featuregrid_protocol::time::{TimeRange, Timestamp};

use super::chunk_builder::ChunkBuilder;
use super::erasure_state::{DecoderErasures, RecordSurvey};
use super::lookups::{LookupSlots, fields_with_lookups};
use crate::decode::field::DecodedField;
use crate::decode::record::{ParsedRecord, RawRecord, RecordOutcome};
use crate::decode::record_reader::RecordReader;

pub(super) struct EventClassifier<'d> {
    pub(super) reader: &'d RecordReader,
    pub(super) chunk: &'d mut ChunkBuilder,
    pub(super) erasures: &'d mut DecoderErasures,
    /// The looked-up values, if the source is derived.
    pub(super) lookups: Option<&'d mut LookupSlots>,
}

impl EventClassifier<'_> {
    #[inline]
    pub(super) fn classify(
        &mut self,
        record: &RawRecord<'_>,
        mut inspect: impl FnMut(&ParsedRecord<'_>),
    ) -> RecordOutcome {
        if let Err(outcome) = self.reader.check_envelope(record) {
            return outcome;
        }

        // `admit` is set for a replayed dead letter, whose header may name the offset of the original.
        self.chunk.rejected_at = if record.admit { record.headers.rejected_offset() } else { None };
        if let Some(lookups) = &mut self.lookups
            && let Err(outcome) = lookups.begin_record(record)
        {
            return outcome;
        }
        if let Some(triggers) = &mut self.chunk.triggers {
            triggers.begin_record(record.headers);
        }

        if self.reader.extractor.explodes() {
            return match self.reader.extractor.rows(record) {
                Ok(rows) => self.classify_rows(record, &rows, &mut inspect),
                Err(reason) => RecordOutcome::Dead(reason),
            };
        }

        let mut fields = Vec::with_capacity(self.reader.extractor.slots);
        if let Err(reason) = self.reader.extractor.payload(record, &mut fields) {
            return RecordOutcome::Dead(reason);
        }
        // Add the fields from outside the payload, and decode the encoded values.
        self.reader.extractor.complete(record, &mut fields);
        self.write_lookups(0, &mut fields);
        let event = record.parsed(self.reader.event_time(&fields), &fields);

        // A record of an erased key adds no rows. Only its remains are applied, and are saved for the caller.
        if self.erasures.may_be_erased(self.reader, event.offset, event.log_timestamp)
            && let Some(remains) = self.erasures.remains_of_fields(self.reader, self.lookups.as_deref(), &event)
        {
            let times = RawRecord::from(&remains).erased_times();
            self.erasures.last_remains = Some(remains);
            return self.classify_remains(&event, times);
        }

        let Some(ts) = event.event_time else { return self.chunk.without_time(&fields) };
        if self.erasures.may_be_copy(ts) && self.is_copy(&event, 0, ts) {
            return self.classify_copy(&event, TimeRange::at(ts));
        }
        let outcome = self.classify_event(&event, ts);
        if outcome.is_accepted() {
            inspect(&event);
        }
        outcome
    }

    /// Like [`Self::classify`], for a record that was read from columns.
    #[inline]
    pub(super) fn classify_parsed(&mut self, event: &ParsedRecord<'_>) -> RecordOutcome {
        let Some(ts) = event.event_time else { return self.chunk.without_time(event.fields) };
        // Columns have no headers, so an empty record loads only the lookups that a backfill has supplied.
        if let Some(lookups) = &mut self.lookups
            && let Err(outcome) = lookups.begin_record(&RawRecord::default())
        {
            return outcome;
        }

        let fields = if self.lookups.is_some() {
            fields_with_lookups(self.reader, self.lookups.as_deref(), event)
        } else if self.reader.extractor.may_rewrite(event.fields) {
            // `rewrite` applies settings such as `nulls` and `encoding`.
            let mut fields = event.fields.to_vec();
            self.reader.extractor.rewrite(&mut fields);
            fields
        } else {
            return self.classify_event(event, ts);
        };
        self.classify_event(&ParsedRecord { fields: &fields, ..*event }, ts)
    }

    /// Whether the event in `row` of its record must be treated as the copy of an erased one.
    pub(super) fn is_copy(&mut self, event: &ParsedRecord<'_>, row: usize, newest: Timestamp) -> bool {
        let lookups = self.lookups.as_ref().map_or(&[][..], |lookups| lookups.current.of_row(row));
        self.erasures.is_copy(self.reader, lookups, event, newest)
    }

    /// Reduces the copy of an erased record to its remains. A late copy is refused like any other late record.
    #[cold]
    pub(super) fn classify_copy(&mut self, record: &ParsedRecord<'_>, times: TimeRange) -> RecordOutcome {
        if let Err(outcome) = self.chunk.accept_times(record, times.oldest, times.newest) {
            return outcome;
        }
        self.erasures.last_remains = Some(RecordSurvey { times, ..RecordSurvey::default() }.remains());
        RecordOutcome::Unmatched
    }

    /// Applies the event times of an erased record, which still decide the lateness of later records.
    #[cold]
    pub(super) fn classify_remains(&mut self, original: &ParsedRecord<'_>, times: Option<TimeRange>) -> RecordOutcome {
        // Accepted remains have no rows, like an event that matches no view. An erased record must not become a dead
        // letter, so a refused one is counted as a tombstone.
        let Some(times) = times else { return RecordOutcome::Tombstone };
        match self.chunk.accept_times(original, times.oldest, times.newest) {
            Ok(_) => RecordOutcome::Unmatched,
            Err(_) => RecordOutcome::Tombstone,
        }
    }

    #[inline(always)]
    pub(super) fn classify_event(&mut self, event: &ParsedRecord<'_>, ts: Timestamp) -> RecordOutcome {
        match self.chunk.accept_times(event, ts, ts) {
            Ok(max_before) => {
                // In a source with `explode`, even a record's only event has a number.
                let row = self.reader.extractor.explodes().then_some(0);
                self.project(event, ts, max_before, row)
            }
            Err(outcome) => outcome,
        }
    }

    /// Adds the rows of an accepted event. `max_before` is the partition's maximum event time before the record, and
    /// `row` the number of the event in an exploded record.
    #[inline(always)]
    pub(super) fn project(
        &mut self,
        event: &ParsedRecord<'_>,
        ts: Timestamp,
        max_before: Timestamp,
        row: Option<usize>,
    ) -> RecordOutcome {
        if let Some(lookups) = &self.lookups {
            // If the key comes from an approximate lookup, the event may belong to another entity. This is a *doubt*.
            lookups.count_doubts(row.unwrap_or(0), ts, &mut self.chunk.open.deltas);
        }
        self.chunk.project(event, ts, max_before, row)
    }

    #[inline]
    pub(super) fn write_lookups(&self, row: usize, fields: &mut [DecodedField<'_>]) {
        if let Some(lookups) = &self.lookups {
            lookups.write(row, fields);
        }
    }
}
