//! Does for the records of files what a loader does for those of a topic: it unwraps tombstones, and carries previous
//! values over Debezium's placeholders. For that, the values of all current rows are held in memory.

use std::collections::BTreeMap;

use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::plan::{FieldSlot, SourcePlan};
use featuregrid_protocol::row::RowPlace;
use featuregrid_protocol::time::Timestamp;

use super::row_key::extract_row;
use super::{RecordDecoder, RowValues};
use crate::decode::fault::FieldFaults;
use crate::decode::field::DecodedField;
use crate::decode::headers::RecordHeaders;
use crate::decode::placeholder::is_placeholder;
use crate::decode::project::ProjectionInput;
use crate::decode::record::{ParsedRecord, RawRecord, RecordOutcome};

/// The current rows of one source, by canonical key.
#[derive(Debug, Default)]
pub struct FileRowValues(BTreeMap<Vec<u8>, FileRowVersion>);

#[derive(Debug)]
struct FileRowVersion {
    log_timestamp: Timestamp,
    values: RowValues,
}

impl FileRowValues {
    /// Whether the source's records replace rows, and come from files instead of a cluster's history.
    pub(crate) fn applies_to(source: &SourcePlan) -> bool {
        source.has_row_topic() && source.past.first_load_end.is_none() && source.level >= FormatLevel::CARRIED_VALUES
    }

    /// Replaces [`RecordDecoder::record_and_inspect`], for any kind of source.
    pub fn record(
        &mut self,
        decoder: &mut RecordDecoder,
        record: &RawRecord<'_>,
        inspect: impl FnMut(&ParsedRecord<'_>),
    ) -> Option<RecordOutcome> {
        if !Self::applies_to(decoder.source_plan()) {
            return decoder.record_and_inspect(record, inspect);
        }

        let mut record = record.unwrap_tombstone(decoder.source_plan());
        let mut content;
        // A copy of a cluster's history already has the values that were served.
        if record.headers.last(RecordHeaders::CARRIED).is_none() && decoder.needs_carried_header(&record) {
            let mut fields = Vec::new();
            if decoder.reader.extractor.payload(&record, &mut fields).is_ok() {
                decoder.reader.extractor.complete(&record, &mut fields);
                let previous = self.previous(decoder, &record.parsed(None, &fields));
                content = record.content();
                decoder.carry(&mut content, previous);
                record = record.with_content(&content);
            }
        }

        let outcome = decoder.record_and_inspect(&record, inspect)?;
        self.replace(decoder, outcome, record.log_timestamp, decoder.last_row_values(&record));
        if has_left_row_unchanged(decoder, outcome) {
            // Without a readable payload, the record's key may still identify the row.
            let mut fields = Vec::new();
            if extract_row(&decoder.reader.extractor, &record, &mut fields).is_err() {
                decoder.reader.extractor.complete(&record, &mut fields);
            }
            self.forget(decoder, &record.parsed(None, &fields));
        }
        Some(outcome)
    }

    /// Replaces [`RecordDecoder::event`], and passes an accepted event to `inspect`.
    pub(crate) fn event(
        &mut self,
        decoder: &mut RecordDecoder,
        event: &ParsedRecord<'_>,
        inspect: &mut dyn FnMut(&ParsedRecord<'_>),
    ) -> Option<RecordOutcome> {
        let mut decode = |decoder: &mut RecordDecoder, event: &ParsedRecord<'_>| {
            let outcome = decoder.event(event)?;
            if outcome.is_accepted() {
                inspect(event);
            }
            Some(outcome)
        };
        if !Self::applies_to(decoder.source_plan()) {
            return decode(decoder, event);
        }

        let slots: Vec<FieldSlot> =
            (0..event.fields.len()).filter(|slot| is_placeholder(&event.fields[*slot])).collect();
        let mut entries = Vec::new();
        if !slots.is_empty() {
            let mut converted = event.fields.to_vec();
            decoder.reader.extractor.rewrite(&mut converted);
            let previous = self.previous(decoder, &ParsedRecord { fields: &converted, ..*event });
            (entries, _) = decoder.carried_entries(&slots, previous, usize::MAX);
        }
        let mut fields: Vec<_> = event.fields.iter().map(DecodedField::borrowed).collect();
        if let Some(unchanged) = &decoder.reader.extractor.unchanged {
            unchanged.fields.apply(&entries, &slots, &mut fields);
        }

        let has_carried_time = slots.contains(&decoder.source_plan().fields.len());
        let event_time = if has_carried_time { decoder.reader.event_time(&fields) } else { event.event_time };
        let outcome = decode(decoder, &ParsedRecord { fields: &fields, event_time, ..*event })?;
        self.replace(decoder, outcome, event.log_timestamp, decoder.last_row_values_of(&fields));
        if has_left_row_unchanged(decoder, outcome) {
            decoder.reader.extractor.rewrite(&mut fields);
            self.forget(decoder, &ParsedRecord { fields: &fields, ..*event });
        }
        Some(outcome)
    }

    /// Drops the values of the row of a rejected record, which may have changed any of them.
    fn forget(&mut self, decoder: &mut RecordDecoder, rejected: &ParsedRecord<'_>) {
        if let Some(key) = key_of(decoder, rejected) {
            self.0.remove(&key);
        }
    }

    fn previous(&self, decoder: &mut RecordDecoder, event: &ParsedRecord<'_>) -> Option<&RowValues> {
        let key = key_of(decoder, event)?;
        // If the files are not in the order of the changes, a later version must not leak into the past.
        self.0.get(&key).filter(|version| version.log_timestamp <= event.log_timestamp).map(|version| &version.values)
    }

    fn replace(
        &mut self,
        decoder: &RecordDecoder,
        outcome: RecordOutcome,
        log_timestamp: Timestamp,
        values: Option<RowValues>,
    ) {
        let Some(key) = decoder.last_changed_key(outcome) else { return };
        match values {
            Some(values) => self.0.insert(key.to_vec(), FileRowVersion { log_timestamp, values }),
            None => self.0.remove(key),
        };
    }
}

/// Whether the last record was a dead letter that has left its row as it was.
fn has_left_row_unchanged(decoder: &RecordDecoder, outcome: RecordOutcome) -> bool {
    matches!(outcome, RecordOutcome::Dead(_)) && decoder.last_changed_key(outcome).is_none()
}

/// The canonical key of the row that a record changes.
fn key_of(decoder: &mut RecordDecoder, event: &ParsedRecord<'_>) -> Option<Vec<u8>> {
    let source = decoder.reader.source_plan();
    let place = RowPlace::of(event.offset);
    let input = ProjectionInput { source, fields: event.fields, ts: Timestamp(0), place, id: Ok(None) };
    match decoder.kind.row_key() {
        Some(row_key) => row_key.projector.key(&input, &mut FieldFaults::default()).ok(),
        None => decoder.chunk.projectors.first_mut()?.table_key(&input),
    }
}
