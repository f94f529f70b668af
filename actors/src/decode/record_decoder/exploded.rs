//! Classifies a record that `explode` splits into several rows (`docs/internals/protocols.md`, section D).
//!
//! The record is accepted or refused as a whole: a dead letter has no row in any view, so its replay counts nothing
//! twice.
//!
//! Output goes to `chunk.open`, the batch being filled, and to `chunk.triggers`, the rows for sinks. `Mutation`
//! branches are deliberate bugs that only tests enable.

use featuregrid_protocol::limits::{RECORD_ROW_BYTES_MAX, RECORD_ROWS_MAX};
use featuregrid_protocol::mutations::{self, Mutation};
use featuregrid_protocol::row::RowBatch;
use featuregrid_protocol::time::{TimeRange, Timestamp};

use super::events::EventClassifier;
use crate::decode::explode::ExplodedRows;
use crate::decode::field::DecodedField;
use crate::decode::record::{DeadReason, ParsedRecord, RawRecord, RecordOutcome};

impl EventClassifier<'_> {
    /// Whether any row must be treated as the copy of an erased event.
    #[cold]
    fn has_copied_row(&mut self, record: &RawRecord<'_>, rows: &ExplodedRows<'_>, newest: Timestamp) -> bool {
        let mut fields = Vec::new();
        for row in 0..rows.len() {
            rows.load(row, &mut fields);
            self.reader.extractor.complete(record, &mut fields);
            if self.is_copy(&record.parsed(self.reader.event_time(&fields), &fields), row, newest) {
                return true;
            }
        }
        false
    }

    /// Checks the times of all `rows`, and then *projects* each one: turns it into an output row for each view that
    /// matches. `inspect` sees the fields of each exploded row after its projection.
    pub(super) fn classify_rows(
        &mut self,
        record: &RawRecord<'_>,
        rows: &ExplodedRows<'_>,
        inspect: &mut dyn FnMut(&ParsedRecord<'_>),
    ) -> RecordOutcome {
        if rows.len() > RECORD_ROWS_MAX {
            return RecordOutcome::Dead(DeadReason::TooLarge);
        }

        let mut fields = Vec::new();
        let Some(times) = self.row_times(record, rows, &mut fields) else { return self.chunk.without_time(&fields) };

        let Some((&oldest, &newest)) = times.iter().min().zip(times.iter().max()) else {
            return RecordOutcome::Unmatched;
        };
        let oldest = if mutations::enabled(Mutation::NewestRowDecidesLateness) { newest } else { oldest };
        // Only the record's offset and log metadata, without an event time or fields.
        let metadata = record.parsed(None, &[]);
        if self.erasures.may_be_copy(newest) && self.has_copied_row(record, rows, newest) {
            return self.classify_copy(&metadata, TimeRange { oldest, newest });
        }
        // Accepting the times advances the partition's maximum event time. `max_before` is the previous maximum.
        let max_before = match self.chunk.accept_times(&metadata, oldest, newest) {
            Ok(max_before) => max_before,
            Err(outcome) => {
                if mutations::enabled(Mutation::RowsAcceptedSingly) {
                    self.classify_event(&ParsedRecord { fields: &fields, ..metadata }, times[times.len() - 1]);
                }
                return outcome;
            }
        };

        // Project the rows. Save the state of the output first, to roll back if the output becomes too large.
        let counters_before = self.chunk.open.views.clone();
        let output_rows_before = self.chunk.open.rows.len();
        let triggers_before = self.chunk.triggers.as_ref().map_or(0, |triggers| triggers.rows.len());
        let bytes_before = self.chunk.open.rows.bytes();
        let mut is_rejected = false;
        for (row, ts) in times.into_iter().enumerate() {
            rows.load(row, &mut fields);
            self.reader.extractor.complete(record, &mut fields);
            self.write_lookups(row, &mut fields);
            let event = ParsedRecord { event_time: Some(ts), fields: &fields, ..metadata };
            let outcome = self.project(&event, ts, max_before, Some(row));
            is_rejected |= outcome == RecordOutcome::Dead(DeadReason::Rejected);
            inspect(&event);

            if self.chunk.open.rows.bytes() - bytes_before > RECORD_ROW_BYTES_MAX {
                // The maximum event time is not rolled back. The size of the output depends on which views exist, so a
                // rollback would let the views decide which later records are late.
                //
                // The counts of approximate lookups (of a derived source) are not rolled back either, because with
                // exact values the rows might have fitted.
                self.chunk.open.rows = first_rows(&self.chunk.open.rows, output_rows_before);
                self.chunk.open.views = counters_before;
                if let Some(triggers) = &mut self.chunk.triggers {
                    triggers.rows = first_rows(&triggers.rows, triggers_before);
                }
                return RecordOutcome::Dead(DeadReason::TooLarge);
            }
        }

        match self.chunk.open.rows.len() - output_rows_before {
            0 if is_rejected => RecordOutcome::Dead(DeadReason::Rejected),
            0 => RecordOutcome::Unmatched,
            output_rows => RecordOutcome::Routed(output_rows),
        }
    }

    /// The event time of each row. Returns `None` at the first row without one, and leaves that row in `fields`.
    #[inline]
    fn row_times<'r>(
        &self,
        record: &RawRecord<'r>,
        rows: &'r ExplodedRows<'_>,
        fields: &mut Vec<DecodedField<'r>>,
    ) -> Option<Vec<Timestamp>> {
        let mut times = Vec::with_capacity(rows.len());
        for row in 0..rows.len() {
            rows.load(row, fields);
            // Add the fields that come from outside the payload, such as the record's key.
            self.reader.extractor.complete(record, fields);
            times.push(self.reader.event_time(fields)?);
        }
        Some(times)
    }
}

fn first_rows(rows: &RowBatch, count: usize) -> RowBatch {
    let mut first = RowBatch::default();
    for row in rows.iter().take(count) {
        first.copy(&row);
    }
    first
}

#[cfg(test)]
mod tests;
