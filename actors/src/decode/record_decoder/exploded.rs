//! Classifies a record that `explode` splits into several rows (PROTOCOLS D).
//!
//! The record is accepted or refused as a whole: a dead letter has no row in any view, so its replay counts nothing
//! twice.

use featuregrid_protocol::limits::{RECORD_ROW_BYTES_MAX, RECORD_ROWS_MAX};
use featuregrid_protocol::mutations::{self, Mutation};
use featuregrid_protocol::plan::RecordPart;
use featuregrid_protocol::row::{RowBatch, RowPlace};

use super::{DeadReason, ParsedRecord, RawRecord, RecordDecoder, RecordOutcome};
use crate::decode::explode::ExplodedRows;
use crate::decode::project::ProjectionInput;

impl RecordDecoder {
    pub(super) fn classify_rows(
        &mut self,
        record: &RawRecord<'_>,
        rows: &ExplodedRows<'_>,
        inspect: &mut dyn FnMut(&ParsedRecord<'_>),
    ) -> RecordOutcome {
        if rows.len() > RECORD_ROWS_MAX {
            return RecordOutcome::Dead(DeadReason::TooLarge);
        }

        // First pass: check the event times of all rows.
        let source = self.source();
        let mut fields = Vec::new();
        let mut times = Vec::with_capacity(rows.len());
        for row in 0..rows.len() {
            rows.load(row, &mut fields);
            self.extractor.complete(record, &mut fields);
            match self.event_time(&fields) {
                Some(ts) => times.push(ts),
                None => return self.without_time(&fields),
            }
        }

        let Some((&oldest, &newest)) = times.iter().min().zip(times.iter().max()) else {
            return RecordOutcome::Unmatched;
        };
        let oldest = if mutations::enabled(Mutation::NewestRowDecidesLateness) { newest } else { oldest };
        let RawRecord { offset, log_timestamp, admit, .. } = *record;
        let whole = ParsedRecord { offset, log_timestamp, admit, event_time: None, fields: &[] };
        let max_before = match self.accept_times(source, &whole, oldest, newest) {
            Ok(max_before) => max_before,
            Err(outcome) => {
                if mutations::enabled(Mutation::RowsAcceptedSingly) {
                    self.classify_event(source, &ParsedRecord { fields: &fields, ..whole }, times[times.len() - 1]);
                }
                return outcome;
            }
        };

        // Second pass: project the rows, and roll back if they become too large.
        let counters_before = self.open.views.clone();
        let rows_before = self.open.rows.len();
        let triggers_before = self.triggers.as_ref().map_or(0, |triggers| triggers.rows.len());
        let bytes_before = self.open.rows.bytes();
        let mut is_rejected = false;
        for (row, ts) in times.into_iter().enumerate() {
            rows.load(row, &mut fields);
            self.extractor.complete(record, &mut fields);
            self.write_lookups(row, &mut fields);
            let event = ParsedRecord { event_time: Some(ts), fields: &fields, ..whole };
            let outcome = self.project(&event, ts, max_before, Some(row));
            is_rejected |= outcome == RecordOutcome::Dead(DeadReason::Rejected);
            inspect(&event);

            if self.open.rows.bytes() - bytes_before > RECORD_ROW_BYTES_MAX {
                // The maximum event time stays advanced: this size depends on the views, and lateness must not.
                self.open.rows = first_rows(&self.open.rows, rows_before);
                self.open.views = counters_before;
                if let Some(triggers) = &mut self.triggers {
                    triggers.rows = first_rows(&triggers.rows, triggers_before);
                }
                return RecordOutcome::Dead(DeadReason::TooLarge);
            }
        }

        match self.open.rows.len() - rows_before {
            0 if is_rejected => RecordOutcome::Dead(DeadReason::Rejected),
            0 => RecordOutcome::Unmatched,
            taken => RecordOutcome::Routed(taken),
        }
    }
}

/// Distinguishes an event from the other rows of its record: by its place, and by its id unless each row has its own.
pub(super) fn number_row(event: &mut ProjectionInput<'_>, row: usize) {
    let number = if mutations::enabled(Mutation::RowsSharePlace) { 0 } else { row };
    event.place = RowPlace::of_row(event.place.offset(), number);
    if let (Some(field), Some(list), Ok(Some(id))) = (&event.source.event_id, &event.source.explode, &mut event.id)
        && !(field.from == RecordPart::Payload && field.path.starts_with(list))
    {
        *id = id.of_row(row);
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
