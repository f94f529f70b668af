//! Classifies the records of a table log, the copy of a table's source in the object store. Each record is a version of
//! one row, and is never late (PROTOCOLS T R6).
//!
//! In a *dated* table, a version is valid from its timestamp field plus `delay`. Otherwise the loader assigns the time.

use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::ids::ControlIndex;
use featuregrid_protocol::limits::RECORD_BYTES_MAX;
use featuregrid_protocol::plan::{DatedRows, FieldKind, PathStep, TimeUnit};
use featuregrid_protocol::row::{Row, RowPlace};
use featuregrid_protocol::time::Timestamp;
use smallvec::SmallVec;
use xxhash_rust::xxh3::xxh3_64;

use super::{DeadReason, ParsedRecord, RawRecord, RecordDecoder, RecordOutcome, source_of};
use crate::decode::field::DecodedField;
use crate::decode::headers::RecordHeaders;
use crate::decode::project::{ProjectionInput, ProjectionOutcome, RowChange};

impl RecordDecoder {
    pub(super) fn classify_version(
        &mut self,
        record: &RawRecord<'_>,
        inspect: &mut dyn FnMut(&ParsedRecord<'_>),
    ) -> RecordOutcome {
        for projector in &mut self.projectors {
            projector.key.clear();
        }

        let time_slot = self.source().fields;
        let mut fields = vec![DecodedField::Missing; self.extractor.slots];
        let change = self.extract_version(record, &mut fields);
        let row_time = if self.dated_rows().is_some() {
            self.event_time(&fields)
        } else {
            let time = record.headers.first_timestamp().unwrap_or_else(|| undated_time(record.log_timestamp));
            fields[time_slot] = DecodedField::Time { count: time.0, unit: TimeUnit::Micros };
            Some(time)
        };

        let RawRecord { offset, log_timestamp, admit, .. } = *record;
        let mut event = ParsedRecord { offset, log_timestamp, admit, event_time: row_time, fields: &fields };
        let outcome = match change {
            // Other definitions may be able to read the record, so it must reach the history and the backfill's view.
            _ if self.is_unserved(record) => {
                self.position.max = self.position.max.max(undated_time(log_timestamp));
                event.event_time.get_or_insert(undated_time(log_timestamp));
                RecordOutcome::Unmatched
            }
            Ok(change) => {
                let change = self.redirect_withdrawal(record, &mut event, change);
                self.project_version(&event, change)
            }
            Err(reason) => RecordOutcome::Dead(reason),
        };

        if outcome.is_accepted() {
            inspect(&event);
        }
        outcome
    }

    fn extract_version<'r>(
        &self,
        record: &RawRecord<'r>,
        fields: &mut Vec<DecodedField<'r>>,
    ) -> Result<RowChange<'r>, DeadReason> {
        let change = match record.payload {
            None => RowChange::Delete(record.headers.last(RecordHeaders::ROW_KEY)),
            Some(payload) if payload.len() > RECORD_BYTES_MAX => return Err(DeadReason::TooLarge),
            Some(_) => self.extractor.payload(record, fields).map(|()| RowChange::Put(checksum(record)))?,
        };
        self.extractor.complete(record, fields);

        // The file loader stores vectors in headers, as raw bytes.
        let source = self.source_plan();
        for (field, value) in source.fields.iter().zip(fields).filter(|_| source.files().is_some()) {
            if let (Some(FieldKind::Vector(_)), [PathStep::Name(column)]) = (field.kind, &field.path[..])
                && let Some(bytes) = record.headers.last(&[RecordHeaders::VECTOR_PREFIX, column].concat())
            {
                *value = DecodedField::Bytes(bytes);
            }
        }
        Ok(change)
    }

    /// Whether the record was loaded for a backfill whose definitions are not served (PROTOCOLS T R11).
    pub(super) fn is_unserved(&self, record: &RawRecord<'_>) -> bool {
        let stage = record.headers.number(RecordHeaders::STAGE).map(ControlIndex);
        stage.is_some_and(|stage| self.source_plan().past.unserved_stages.contains(&stage))
    }

    /// If the record withdraws a version that its file no longer contains, moves `event` to that version's time. The
    /// record then restores the previous row, or else deletes the key (PROTOCOLS T R10).
    fn redirect_withdrawal<'r>(
        &self,
        record: &RawRecord<'_>,
        event: &mut ParsedRecord<'_>,
        change: RowChange<'r>,
    ) -> RowChange<'r> {
        let Some((dated, withdrawn)) = self.dated_rows().zip(record.headers.number(RecordHeaders::WITHDRAWS)) else {
            return change;
        };

        let original_time = event.event_time.replace(Timestamp(withdrawn));
        match (change, original_time) {
            (RowChange::Put(checksum), Some(time)) => RowChange::Restore { checksum, since: time + dated.delay },
            (RowChange::Put(_), None) => RowChange::Delete(None),
            _ => change,
        }
    }

    pub(super) fn project_version(&mut self, event: &ParsedRecord<'_>, change: RowChange<'_>) -> RecordOutcome {
        let dated = self.dated_rows();
        let Some(time) = event.event_time.or_else(|| dated.is_none().then(|| undated_time(event.log_timestamp))) else {
            return self.without_time(event.fields);
        };
        self.last_event_time = time;
        let source = source_of(&self.plan, self.partition);
        if time - event.log_timestamp > source.max_skew && source.level < FormatLevel::FUTURE_TABLE_ROWS {
            return RecordOutcome::Dead(DeadReason::Future);
        }

        self.position.max = self.position.max.max(undated_time(event.log_timestamp));
        self.unseen.retain(|slot| matches!(event.fields.get(*slot), Some(DecodedField::Missing)));
        let (Some(projector), Some(counters)) = (self.projectors.first_mut(), self.open.views.first_mut()) else {
            return RecordOutcome::Unmatched;
        };

        let ts = dated.map_or(time, |dated| time + dated.delay);
        let input =
            ProjectionInput { source, fields: event.fields, ts, place: RowPlace::of(event.offset), id: Ok(None) };
        self.faults.rounding.begin_event();
        counters.rows += 1;
        let outcome = projector.project_version(&input, change, &mut self.open.rows, &mut self.faults);
        if outcome == ProjectionOutcome::Row {
            return RecordOutcome::Routed(1);
        }
        counters.rejected += 1;
        RecordOutcome::Dead(DeadReason::Rejected)
    }

    pub(in crate::decode) fn dated_rows(&self) -> Option<DatedRows> {
        self.source_plan().table()?.dated
    }

    /// Passes the row of the last record to `take`, and forgets it. For a caller that needs no chunks.
    pub(crate) fn take_version<T>(&mut self, take: impl FnOnce(Row<'_>) -> T) -> Option<T> {
        let taken = self.open.rows.iter().next().map(take);
        self.open.rows.clear();
        taken
    }

    /// The canonical key of the last record of a table. A rejected record may have one too.
    pub(crate) fn last_row_key(&self) -> Option<&[u8]> {
        if self.row_key.is_some() {
            return self.changed_row().map(|row| &row.key[..]);
        }
        self.projectors.first().map(|projector| &projector.key[..]).filter(|key| !key.is_empty())
    }
}

/// The time of an undated row: its log timestamp, or the Unix epoch for a record from a file that has none.
pub(super) fn undated_time(log_timestamp: Timestamp) -> Timestamp {
    if log_timestamp == Timestamp::MAX { Timestamp(0) } else { log_timestamp }
}

/// The checksum that is stored with a row. Loader headers are excluded, so a record has the same checksum in its source
/// and in the table log.
pub(crate) fn checksum(record: &RawRecord<'_>) -> u64 {
    // For short records, a copy costs much less than the state of a streaming hash.
    let mut all = SmallVec::<[u8; 512]>::new();
    let mut add = |bytes: Option<&[u8]>| {
        all.extend_from_slice(&bytes.map_or(u64::MAX, |bytes| bytes.len() as u64).to_le_bytes());
        all.extend_from_slice(bytes.unwrap_or_default());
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
