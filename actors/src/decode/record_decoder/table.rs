//! Classifies the records of a table log, the copy of a table's source in the object store. Each record is a version of
//! one row, and is never late (`docs/internals/protocols.md`, section T, rule R6).
//!
//! In a *dated* table, a version is valid from its timestamp field plus `delay`. Otherwise the loader assigns the time.
//!
//! A record's log timestamp is the time of its load, or `Timestamp::MAX` if it has none. The partition's maximum time
//! follows these load times. New decoding rules apply only from a given *format level* (a cluster-wide version), so
//! that all nodes agree during an upgrade.

use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::ids::ControlIndex;
use featuregrid_protocol::limits::RECORD_BYTES_MAX;
use featuregrid_protocol::plan::{DatedRows, FieldKind, PathStep, SourcePlan, TimeUnit};
use featuregrid_protocol::row::RowPlace;
use featuregrid_protocol::time::Timestamp;
use smallvec::SmallVec;
use xxhash_rust::xxh3::xxh3_64;

use super::chunk_builder::ChunkBuilder;
use crate::decode::field::DecodedField;
use crate::decode::headers::RecordHeaders;
use crate::decode::project::{ProjectionInput, ProjectionOutcome, RowChange};
use crate::decode::record::{DeadReason, ParsedRecord, RawRecord, RecordOutcome};
use crate::decode::record_reader::RecordReader;

pub(super) struct TableClassifier<'d> {
    pub(super) reader: &'d RecordReader,
    pub(super) chunk: &'d mut ChunkBuilder,
}

impl TableClassifier<'_> {
    /// Decodes a record, and adds its row to the chunk. `inspect` receives the record if it is accepted, which includes
    /// the outcome `Unmatched`: accepted without a row.
    pub(super) fn classify(
        &mut self,
        record: &RawRecord<'_>,
        inspect: &mut dyn FnMut(&ParsedRecord<'_>),
    ) -> RecordOutcome {
        self.clear_last_key();

        // The event time follows the declared fields.
        let time_slot = self.reader.source_plan().fields.len();
        let mut fields = vec![DecodedField::Missing; self.reader.extractor.slots];
        let change = self.extract_version(record, &mut fields);
        let row_time = if self.dated_rows().is_some() {
            self.reader.event_time(&fields)
        } else {
            // The first load may have backdated the row, in which case a header has the time.
            let time = record.headers.first_timestamp().unwrap_or_else(|| undated_time(record.log_timestamp));
            fields[time_slot] = DecodedField::Time { count: time.0, unit: TimeUnit::Micros };
            Some(time)
        };

        let RawRecord { offset, log_timestamp, admit, .. } = *record;
        let mut event = ParsedRecord { offset, log_timestamp, admit, event_time: row_time, fields: &fields };
        let outcome = if is_unserved(self.reader.source_plan(), record) {
            // A record that was loaded for a backfill may be unreadable under the served definitions. Even then it must
            // not become a dead letter, because the history and the backfill's view need it. So accept it without a
            // row.
            self.advance_to_load_time(log_timestamp);
            event.event_time.get_or_insert(undated_time(log_timestamp));
            RecordOutcome::Unmatched
        } else {
            match change {
                Ok(change) => {
                    let change = self.redirect_withdrawal(record, &mut event, change);
                    self.project_version(&event, change)
                }
                Err(reason) => RecordOutcome::Dead(reason),
            }
        };

        if outcome.is_accepted() {
            inspect(&event);
        }
        outcome
    }

    /// Like [`Self::classify`], for a record that was read from columns.
    pub(super) fn classify_parsed(&mut self, event: &ParsedRecord<'_>) -> RecordOutcome {
        let mut fields = event.fields.to_vec();
        self.reader.extractor.rewrite(&mut fields);
        // There are no record bytes to hash, so the checksum is 0.
        self.project_version(&ParsedRecord { fields: &fields, ..*event }, RowChange::Put(0))
    }

    /// Applies the load time of an erased record, which has neither a key nor a row.
    pub(super) fn classify_remains(&mut self, log_timestamp: Timestamp) -> RecordOutcome {
        self.clear_last_key();
        self.advance_to_load_time(log_timestamp);
        RecordOutcome::Unmatched
    }

    /// Parses the record into `fields`, and returns whether it sets or deletes a row.
    fn extract_version<'r>(
        &self,
        record: &RawRecord<'r>,
        fields: &mut Vec<DecodedField<'r>>,
    ) -> Result<RowChange<'r>, DeadReason> {
        let change = match record.payload {
            None => RowChange::Delete(record.headers.last(RecordHeaders::ROW_KEY)),
            Some(payload) if payload.len() > RECORD_BYTES_MAX => return Err(DeadReason::TooLarge),
            Some(_) => self.reader.extractor.payload(record, fields).map(|()| RowChange::Put(checksum(record)))?,
        };
        self.reader.extractor.complete(record, fields);

        // The file loader stores vectors in headers, as raw bytes.
        let source = self.reader.source_plan();
        if source.files().is_none() {
            return Ok(change);
        }
        for (field, value) in source.fields.iter().zip(fields) {
            if let (Some(FieldKind::Vector(_)), [PathStep::Name(column)]) = (field.kind, &field.path[..])
                && let Some(bytes) = record.headers.last(&[RecordHeaders::VECTOR_PREFIX, column].concat())
            {
                *value = DecodedField::Bytes(bytes);
            }
        }
        Ok(change)
    }

    /// If the record withdraws a version that its file no longer contains, moves `event` to that version's time. The
    /// record then restores the previous row, or else deletes the key (`docs/internals/protocols.md`, section T, rule
    /// R10).
    ///
    /// For example, a key has versions of 1 May and 1 June, and the latter is removed from its file. The loader appends
    /// the row of 1 May again, with 1 June in the header `WITHDRAWS`. This function places that row at 1 June, where it
    /// overrides the withdrawn version, and notes that it has been valid since 1 May.
    fn redirect_withdrawal<'r>(
        &self,
        record: &RawRecord<'_>,
        event: &mut ParsedRecord<'_>,
        change: RowChange<'r>,
    ) -> RowChange<'r> {
        let Some(dated) = self.dated_rows() else { return change };
        let Some(withdrawn) = record.headers.number(RecordHeaders::WITHDRAWS) else { return change };

        let original_time = event.event_time.replace(Timestamp(withdrawn));
        match (change, original_time) {
            (RowChange::Put(checksum), Some(time)) => RowChange::Restore { checksum, since: time + dated.delay },
            // `None` means that the key is computed from the record's fields.
            (RowChange::Put(_), None) => RowChange::Delete(None),
            _ => change,
        }
    }

    /// Checks the time of a version, and has the *projector* of the table's view turn its fields into a row of the
    /// chunk.
    fn project_version(&mut self, event: &ParsedRecord<'_>, change: RowChange<'_>) -> RecordOutcome {
        let dated = self.dated_rows();
        let time = match event.event_time {
            Some(time) => time,
            None if dated.is_some() => return self.chunk.without_time(event.fields),
            None => undated_time(event.log_timestamp),
        };
        self.chunk.last_event_time = time;
        let source = self.reader.source_plan();
        let is_far_ahead_of_load = time - event.log_timestamp > source.max_skew;
        if is_far_ahead_of_load && source.level < FormatLevel::FUTURE_TABLE_ROWS {
            return RecordOutcome::Dead(DeadReason::Future);
        }

        self.advance_to_load_time(event.log_timestamp);
        // Track the declared fields that no record has had so far.
        self.chunk.unseen.retain(|slot| matches!(event.fields.get(*slot), Some(DecodedField::Missing)));
        // A table has one view, or none if this decoder only classifies records.
        let (Some(projector), Some(counters)) = (self.chunk.projectors.first_mut(), self.chunk.open.views.first_mut())
        else {
            return RecordOutcome::Unmatched;
        };

        let ts = dated.map_or(time, |dated| time + dated.delay);
        let input = ProjectionInput::new(source, event.fields, ts, RowPlace::of(event.offset));
        self.chunk.faults.rounding.begin_event();
        counters.rows += 1;
        let outcome = projector.project_version(&input, change, &mut self.chunk.open.rows, &mut self.chunk.faults);
        if outcome == ProjectionOutcome::Row {
            // A deletion, whose row has no words, is expected to lack the fields.
            if self.chunk.open.rows.heads().last().is_some_and(|row| row.number_len > 0) {
                self.chunk.absence.add(event.fields);
            }
            return RecordOutcome::Routed(1);
        }
        counters.rejected += 1;
        RecordOutcome::Dead(DeadReason::Rejected)
    }

    /// Raises the partition's maximum time to the load time of a record.
    fn advance_to_load_time(&mut self, log_timestamp: Timestamp) {
        self.chunk.position.max = self.chunk.position.max.max(undated_time(log_timestamp));
    }

    fn dated_rows(&self) -> Option<DatedRows> {
        self.reader.source_plan().table()?.dated
    }

    /// Forgets the previous record's key, which callers can query after each record.
    fn clear_last_key(&mut self) {
        for projector in &mut self.chunk.projectors {
            projector.key.clear();
        }
    }
}

/// Whether the record was loaded for a backfill whose definitions are not served (`docs/internals/protocols.md`,
/// section T, rule R11).
pub(super) fn is_unserved(source: &SourcePlan, record: &RawRecord<'_>) -> bool {
    let stage = record.headers.number(RecordHeaders::STAGE).map(ControlIndex);
    stage.is_some_and(|stage| source.past.unserved_stages.contains(&stage))
}

/// The load time of a record, which is also the time of an undated row: the log timestamp, or the Unix epoch for a
/// record from a file that has none.
pub(super) fn undated_time(log_timestamp: Timestamp) -> Timestamp {
    if log_timestamp == Timestamp::MAX { Timestamp(0) } else { log_timestamp }
}

/// The checksum that is stored with a row. Loader headers are excluded, so a record has the same checksum in its source
/// and in the table log.
pub(crate) fn checksum(record: &RawRecord<'_>) -> u64 {
    // For short records, a copy costs much less than the state of a streaming hash.
    let mut all = SmallVec::<u8, 512>::new();
    let mut add = |bytes: Option<&[u8]>| {
        // Each part is length-prefixed, and `u64::MAX` distinguishes an absent part from an empty one.
        all.extend(bytes.map_or(u64::MAX, |bytes| bytes.len() as u64).to_le_bytes());
        all.extend(bytes.unwrap_or_default());
    };

    add(record.key);
    add(record.payload);
    record.headers.for_each(|name, value| {
        if !RecordHeaders::is_of_loader(name) {
            add(Some(name));
            add(value);
        }
    });
    xxh3_64(&all)
}
