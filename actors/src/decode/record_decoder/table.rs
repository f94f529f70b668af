//! Classifies the records of a table log. Each is a version of one row, and none is late (PROTOCOLS T R6).

use featuregrid_protocol::limits::RECORD_BYTES_MAX;
use featuregrid_protocol::plan::{DatedRows, TimeUnit};
use featuregrid_protocol::row::RowPlace;
use featuregrid_protocol::time::Timestamp;
use xxhash_rust::xxh3::Xxh3Default;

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
        self.projectors.iter_mut().for_each(|projector| projector.key.clear());
        let time_slot = self.source().fields;
        let mut fields = vec![DecodedField::Missing; time_slot + 1];
        let change = match record.payload {
            None => RowChange::Delete(record.headers.last(RecordHeaders::ROW_KEY)),
            Some(payload) if payload.len() > RECORD_BYTES_MAX => return RecordOutcome::Dead(DeadReason::TooLarge),
            Some(_) => match self.extractor.payload(record, &mut fields) {
                Ok(()) => RowChange::Put(checksum(record)),
                Err(reason) => return RecordOutcome::Dead(reason),
            },
        };
        self.extractor.complete(record, &mut fields);
        let event_time = if self.dated_rows().is_some() {
            self.event_time(&fields)
        } else {
            let time = earlier_time(record).unwrap_or_else(|| undated_time(record.log_timestamp));
            fields[time_slot] = DecodedField::Time { count: time.0, unit: TimeUnit::Micros };
            Some(time)
        };
        let RawRecord { offset, log_timestamp, admit, .. } = *record;
        let event = ParsedRecord { offset, log_timestamp, admit, event_time, fields: &fields };
        let outcome = self.project_version(&event, change);
        if outcome.is_accepted() {
            inspect(&event);
        }
        outcome
    }

    pub(super) fn project_version(&mut self, event: &ParsedRecord<'_>, change: RowChange<'_>) -> RecordOutcome {
        let dated = self.dated_rows();
        let Some(time) = event.event_time.or_else(|| dated.is_none().then(|| undated_time(event.log_timestamp))) else {
            return self.without_time(event.fields);
        };
        self.last_event_time = time;
        let source = source_of(&self.plan, self.partition);
        if time - event.log_timestamp > source.max_skew {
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
        if projector.project_version(&input, change, &mut self.open.rows, &mut self.faults) == ProjectionOutcome::Row {
            return RecordOutcome::Routed(1);
        }
        counters.rejected += 1;
        RecordOutcome::Dead(DeadReason::Rejected)
    }

    pub(in crate::decode) fn dated_rows(&self) -> Option<DatedRows> {
        self.source_plan().table.as_ref()?.dated
    }

    /// The canonical key of the last record of a table. A rejected record may have one too.
    pub(crate) fn last_row_key(&self) -> Option<&[u8]> {
        self.projectors.first().map(|projector| &projector.key[..]).filter(|key| !key.is_empty())
    }
}

/// A record of a file may have no timestamp.
fn undated_time(log_timestamp: Timestamp) -> Timestamp {
    if log_timestamp == Timestamp::MAX { Timestamp(0) } else { log_timestamp }
}

fn earlier_time(record: &RawRecord<'_>) -> Option<Timestamp> {
    Timestamp::parse(str::from_utf8(record.headers.last(RecordHeaders::FIRST_TIMESTAMP)?).ok()?).ok()
}

/// Stored in pages. A record has the same checksum in its source and in the table log.
fn checksum(record: &RawRecord<'_>) -> u64 {
    let mut hasher = Xxh3Default::new();
    let mut add = |bytes: Option<&[u8]>| {
        hasher.update(&bytes.map_or(u64::MAX, |bytes| bytes.len() as u64).to_le_bytes());
        hasher.update(bytes.unwrap_or_default());
    };
    add(record.key);
    add(record.payload);
    record.headers.for_each(|name, value| {
        if !RecordHeaders::is_of_loader(name) {
            add(Some(name));
            add(value);
        }
    });
    hasher.digest()
}
