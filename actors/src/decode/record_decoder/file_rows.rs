//! Does for the records of files what a loader does for those of a topic: it unwraps tombstones, supplies implied
//! deletes, and carries previous values over Debezium's placeholders. For that, the values of all current rows are held
//! in memory.

use std::collections::BTreeMap;

use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::plan::{FieldSlot, SourcePlan};
use featuregrid_protocol::row::RowPlace;
use featuregrid_protocol::table_log::TableRecord;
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

    /// The delete that must be decoded before `record`, if that is an update which changes its row's key.
    pub(crate) fn implied_delete(decoder: &mut RecordDecoder, record: &RawRecord<'_>) -> Option<TableRecord> {
        let deletes = record.update_as_deletes(decoder.source_plan())?;
        let old_key = key_of_record(decoder, &record.with_content(&deletes.old))?;
        let has_changed = key_of_record(decoder, &record.with_content(&deletes.new)) != Some(old_key);
        (has_changed && meets_delete_if(decoder, &record.with_content(&deletes.old))).then_some(deletes.old)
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
            self.forget(key_of_record(decoder, &record));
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
            self.forget(key_of(decoder, &ParsedRecord { fields: &fields, ..*event }));
        }
        Some(outcome)
    }

    /// Drops the values of the row of a rejected record, which may have changed any of them.
    fn forget(&mut self, rejected_key: Option<Vec<u8>>) {
        if let Some(key) = rejected_key {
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

fn input_of<'e>(source: &'e SourcePlan, event: &ParsedRecord<'e>) -> ProjectionInput<'e> {
    ProjectionInput::new(source, event.fields, Timestamp(0), RowPlace::of(event.offset))
}

/// The canonical key of the row that a record changes.
fn key_of(decoder: &mut RecordDecoder, event: &ParsedRecord<'_>) -> Option<Vec<u8>> {
    let input = input_of(decoder.reader.source_plan(), event);
    match decoder.kind.row_key() {
        Some(row_key) => row_key.projector.key(&input, &mut FieldFaults::default()).ok(),
        None => decoder.chunk.projectors.first_mut()?.table_key(&input),
    }
}

/// Like [`key_of`], for a record that is not parsed yet.
fn key_of_record(decoder: &mut RecordDecoder, record: &RawRecord<'_>) -> Option<Vec<u8>> {
    let fields = fields_of(decoder, record);
    key_of(decoder, &record.parsed(None, &fields))
}

fn meets_delete_if(decoder: &RecordDecoder, record: &RawRecord<'_>) -> bool {
    let fields = fields_of(decoder, record);
    let input = input_of(decoder.reader.source_plan(), &record.parsed(None, &fields));
    match decoder.kind.row_key() {
        Some(row_key) => row_key.projector.deletes(&input, &mut FieldFaults::default()).unwrap_or(false),
        None => decoder.chunk.projectors.first().is_some_and(|projector| projector.table_deletes(&input)),
    }
}

fn fields_of<'r>(decoder: &RecordDecoder, record: &RawRecord<'r>) -> Vec<DecodedField<'r>> {
    let mut fields = Vec::new();
    if extract_row(&decoder.reader.extractor, record, &mut fields).is_err() {
        // Without a readable payload, the record's key may still identify the row.
        decoder.reader.extractor.complete(record, &mut fields);
    }
    fields
}
