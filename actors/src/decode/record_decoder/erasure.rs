//! Recognizes the records of erased keys, and decodes what remains of them (PROTOCOLS X R4 and R5).
//!
//! The *remains* of a record are its place and its event times, which decide the lateness of later records and the
//! clocks of other entities (trace X7). A decoder replaces a record by its remains, and so does the rewriting of a
//! file. So a reader gets the same rows before and after that (trace X4).
//!
//! Two kinds of sources need extra care. With `row_key`, a *linked* change carries the version that it replaces in a
//! header, and either version may be erased. In a derived source, a key may come from looked-up values, which a *fill*
//! may have recomputed since the record was written.

use std::sync::Arc;

use featuregrid_protocol::derived::{LookupValue, RecordLookups};
use featuregrid_protocol::erasure::Erasure;
use featuregrid_protocol::ids::{Offset, PartitionId};
use featuregrid_protocol::key;
use featuregrid_protocol::limits::RECORD_ROWS_MAX;
use featuregrid_protocol::plan::{Plan, RecordKeys};
use featuregrid_protocol::table_log::{TableRecord, TimeRange};
use featuregrid_protocol::time::Timestamp;

use super::table::undated_time;
use super::{ParsedRecord, RawRecord, RecordDecoder, RecordOutcome, source_of};
use crate::decode::field::DecodedField;
use crate::decode::headers::RecordHeaders;
use crate::decode::project::ErasureFilter;

/// The headers that an erased change needs in order to still retract the previous version.
const LINK_HEADERS: [&str; 4] =
    [RecordHeaders::ROW_KEY, RecordHeaders::REPLACES, RecordHeaders::FIRST_TIMESTAMP, RecordHeaders::STAGE];

/// The result of checking all events of one record against the erased keys.
#[derive(Default)]
struct RecordSurvey {
    /// The latest erasure of any key in the record.
    erasure: Option<Arc<Erasure>>,
    /// Whether the record is from before an erasure of one of its keys.
    is_erased: bool,
    times: TimeRange,
    /// Whether the decoder would refuse the record before checking its times.
    is_unusable: bool,
    /// The lookups in the record's header, if a fill has replaced them. The rewrite of the record's file uses these.
    superseded: RecordLookups,
}

impl RecordSurvey {
    fn remains(&self) -> TableRecord {
        let TimeRange { oldest, newest } = self.times;
        let times = (!self.is_unusable && !self.times.is_empty()).then(|| format!("{} {}", oldest.0, newest.0));
        let mut remains = TableRecord::default();
        remains.add_header(RecordHeaders::ERASED, times.unwrap_or_default());
        remains
    }
}

impl RawRecord<'_> {
    /// Whether this is the remains of an erased record. A record from Kafka never is, whatever its headers say.
    #[must_use]
    pub fn is_erased(&self) -> bool {
        self.payload.is_none() && self.leader_epoch.is_none() && self.headers.last(RecordHeaders::ERASED).is_some()
    }

    /// Whether the record has [`RecordHeaders::REWRITTEN`], and so must not feed a replica (trace X10).
    #[must_use]
    #[inline]
    pub fn is_rewritten(&self) -> bool {
        self.leader_epoch.is_none() && self.headers.last(RecordHeaders::REWRITTEN).is_some()
    }

    /// A record with the same offset and timestamp, but with the key, payload and headers of `content`.
    #[must_use]
    pub fn with_content<'c>(&self, content: &'c TableRecord) -> RawRecord<'c> {
        RawRecord { offset: self.offset, log_timestamp: self.log_timestamp, admit: self.admit, ..content.into() }
    }

    /// The event times that are stored in the remains of an erased record.
    #[must_use]
    pub fn erased_times(&self) -> Option<TimeRange> {
        let (oldest, newest) = str::from_utf8(self.headers.last(RecordHeaders::ERASED)?).ok()?.split_once(' ')?;
        Some(TimeRange { oldest: Timestamp(oldest.parse().ok()?), newest: Timestamp(newest.parse().ok()?) })
    }

    fn parsed<'f>(&self, event_time: Option<Timestamp>, fields: &'f [DecodedField<'f>]) -> ParsedRecord<'f> {
        ParsedRecord { offset: self.offset, log_timestamp: self.log_timestamp, admit: self.admit, event_time, fields }
    }

    fn content(&self) -> TableRecord {
        let [key, payload] = [self.key, self.payload].map(|bytes| bytes.map(<[u8]>::to_vec));
        TableRecord { key, payload, headers: self.headers.to_vec() }
    }
}

/// Builds the erasure filter of a partition. The log of a source with `row_key` is judged only by the keys declared at
/// each erasure, because it has deletions only for the rows that the erasure could recognize (trace X8).
pub(super) fn filter_of(plan: &Plan, partition: PartitionId) -> Option<Box<ErasureFilter>> {
    let source = source_of(plan, partition);
    ErasureFilter::new(plan, partition.source(), !source.has_row_key() || source.past.keys.log.is_none())
}

impl RecordDecoder {
    /// Turns off the skipping of erased records, for records that are not in the log yet. [`Self::erasure_of`] still
    /// recognizes their keys.
    #[must_use]
    pub fn without_erasures(self) -> Self {
        Self { erasures: ErasureFilter::new(&self.plan, self.partition.source(), true), skips_erased: false, ..self }
    }

    /// Whether any record of the source can belong to an erased key.
    #[must_use]
    pub fn has_erasures(&self) -> bool {
        self.erasures.is_some()
    }

    /// The remains of the last record, if that was erased or was remains itself.
    #[must_use]
    pub fn erased(&self) -> Option<&TableRecord> {
        self.erased.as_ref()
    }

    /// The event times of the last record, if that was erased and had any.
    #[must_use]
    pub fn erased_times(&self) -> Option<TimeRange> {
        RawRecord::from(self.erased()?).erased_times()
    }

    /// Whether a record that is not erased may turn out to be when it gets other lookups.
    #[must_use]
    pub fn erases_by_lookups(&self) -> bool {
        self.erasures.as_ref().is_some_and(|filter| filter.uses_lookups())
    }

    /// Whether an event that was passed to `inspect` is erased if it has these lookups.
    pub fn is_erased_with(&mut self, event: &ParsedRecord<'_>, lookups: &[LookupValue]) -> bool {
        let source = source_of(&self.plan, self.partition);
        let erasure = self.erasures.as_mut().and_then(|filter| filter.find(&self.plan, source, event, lookups));
        erasure.is_some_and(|erasure| self.precedes(erasure, event))
    }

    /// The latest erasure of any key of the record, even if the erasure precedes the record. The record's schemas must
    /// be loaded.
    pub fn erasure_of(&mut self, record: &RawRecord<'_>) -> Option<Arc<Erasure>> {
        if self.has_erasures() { self.survey(record).erasure } else { None }
    }

    /// The replacement for a stored record, or `None` if the record is unaffected. The record's schemas must be loaded.
    /// The decoder's position does not move.
    pub fn remains(&mut self, record: &RawRecord<'_>) -> Option<TableRecord> {
        if !self.may_be_erased(record.offset, record.log_timestamp) {
            return None;
        }

        let survey = self.survey(record);
        let Some(old) = self.row_key.as_ref().and_then(|_| record.replaced()) else {
            return survey.is_erased.then(|| survey.remains());
        };

        // The two versions in a change may belong to different keys.
        let is_old_erased = self.survey(&record.with_content(&old.record)).is_erased;
        let mut remains = record.content();
        if record.is_erased() {
            remains.headers.retain(|(name, _)| name == RecordHeaders::ERASED);
            return is_old_erased.then_some(remains);
        }

        let is_new_erased = survey.is_erased || (is_old_erased && record.payload.is_none());
        match (is_new_erased, is_old_erased) {
            (false, false) => return None,
            (false, true) => remains.headers.retain(|(name, _)| name != RecordHeaders::REPLACES),
            (true, true) => remains = survey.remains(),
            (true, false) => {
                let headers = std::mem::replace(&mut remains, survey.remains()).headers;
                remains.headers.extend(headers.into_iter().filter(|(name, _)| LINK_HEADERS.contains(&name.as_str())));
            }
        }
        Some(remains)
    }

    /// The remains of a record that another source of its topic has erased.
    pub(crate) fn remains_of_any(&mut self, record: &RawRecord<'_>) -> TableRecord {
        self.survey(record).remains()
    }

    /// Like [`Self::remains`], for a record that was read from columns.
    pub fn remains_of_event(&mut self, event: &ParsedRecord<'_>) -> Option<TableRecord> {
        if !self.may_be_erased(event.offset, event.log_timestamp) {
            return None;
        }
        if let Some(lookups) = &mut self.lookups {
            _ = lookups.begin_record(&RawRecord::default());
        }
        self.remains_of_fields(&ParsedRecord { fields: &self.all_fields(event), ..*event })
    }

    fn remains_of_fields(&mut self, event: &ParsedRecord<'_>) -> Option<TableRecord> {
        let mut survey = RecordSurvey::default();
        self.survey_event(event, 0, &mut survey);
        survey.is_erased.then(|| survey.remains())
    }

    /// Whether `event` is from before `erasure`.
    fn precedes(&self, erasure: &Erasure, event: &ParsedRecord<'_>) -> bool {
        let age = RecordKeys::deciding_time(self.partition, event.log_timestamp, event.event_time);
        self.source_plan().past.keys.precedes(erasure, self.partition, event.offset, age)
    }

    /// A cheap pre-check, which excludes the records after the last erasure.
    fn may_be_erased(&self, offset: Offset, log_timestamp: Timestamp) -> bool {
        self.has_erasures()
            && self.skips_erased
            && self.plan.erasure_rules().may_erase(self.partition, offset, log_timestamp)
    }

    /// Checks a record against the erased keys. Unlike normal decoding, this also reads a record that is too large or
    /// has no event time.
    fn survey(&mut self, record: &RawRecord<'_>) -> RecordSurvey {
        let mut survey = RecordSurvey { is_unusable: self.check_envelope(record).is_err(), ..RecordSurvey::default() };
        if record.is_erased() {
            return survey;
        }

        self.select_format(record.offset);
        if let Some(lookups) = &mut self.lookups {
            _ = lookups.begin_record(record);
            let superseded = lookups.superseded(record).and_then(|bytes| RecordLookups::decode(bytes).ok());
            survey.superseded = superseded.unwrap_or_default();
        }

        let mut fields = Vec::new();
        let rows = self.extractor.explodes().then(|| self.extractor.rows(record).ok()).flatten();
        if let Some(rows) = rows.filter(|rows| rows.len() > 0) {
            survey.is_unusable |= rows.len() > RECORD_ROWS_MAX;
            for row in 0..rows.len() {
                rows.load(row, &mut fields);
                self.extractor.complete(record, &mut fields);
                self.survey_event(&record.parsed(self.event_time(&fields), &fields), row, &mut survey);
            }
            return survey;
        }

        // Even without a readable payload, the record's key or a header may contain an erased key.
        let is_read = record.payload.is_some() && self.extractor.payload(record, &mut fields).is_ok();
        if !is_read {
            fields = vec![DecodedField::Missing; self.extractor.slots];
        }
        survey.is_unusable |= !is_read || self.extractor.explodes();
        self.extractor.complete(record, &mut fields);
        self.survey_event(&record.parsed(self.event_time(&fields), &fields), 0, &mut survey);

        // A deletion in a table log may carry its key only in a header.
        if let Some(key) =
            record.headers.last(RecordHeaders::ROW_KEY).filter(|_| self.is_table && self.row_key.is_none())
        {
            for (named, part) in self.source_plan().past.keys.declared.iter().zip(key::split(key)) {
                self.note(
                    self.plan.erasures.find(&named.join_key, part, &(..)),
                    &record.parsed(None, &[]),
                    &mut survey,
                );
            }
        }
        survey
    }

    fn survey_event(&mut self, event: &ParsedRecord<'_>, row: usize, survey: &mut RecordSurvey) {
        match event.event_time {
            Some(time) => survey.times.extend(TimeRange::at(time)),
            None => survey.is_unusable = true,
        }
        survey.is_erased |= self.lookups.as_ref().is_some_and(|lookups| lookups.is_erased());

        let lookups = self.lookups.as_ref().map_or(&[][..], |lookups| lookups.current.of_row(row));
        let source = source_of(&self.plan, self.partition);
        let Some(filter) = &mut self.erasures else { return };
        let both = [lookups].into_iter().chain(survey.superseded.0.get(row).map(Vec::as_slice));
        let found = both.filter_map(|lookups| filter.find(&self.plan, source, event, lookups));
        let erasure = found.max_by_key(|erasure| erasure.index);
        self.note(erasure, event, survey);
    }

    fn note(&self, erasure: Option<&Arc<Erasure>>, event: &ParsedRecord<'_>, survey: &mut RecordSurvey) {
        let Some(erasure) = erasure else { return };
        survey.is_erased |= self.precedes(erasure, event);
        survey.erasure = survey.erasure.iter().chain([erasure]).max_by_key(|erasure| erasure.index).cloned();
    }

    /// Handles an erased record and returns its outcome, or `None` if the record must be classified as usual. A record
    /// with a single event is left to [`Self::skip_fields`], so that it is not parsed twice.
    pub(super) fn skip_record(
        &mut self,
        record: &RawRecord<'_>,
        inspect: &mut dyn FnMut(&ParsedRecord<'_>),
    ) -> Option<RecordOutcome> {
        let is_single_event = !self.is_table && !self.extractor.explodes() && self.check_envelope(record).is_ok();
        let has_unread_parts = self
            .lookups
            .as_ref()
            .is_some_and(|lookups| lookups.superseded(record).is_some() || record.repeats_rejected());
        let remains = if is_single_event && !has_unread_parts { None } else { self.remains(record) };
        let remains = remains.or_else(|| record.is_erased().then(|| record.content()))?;

        let mut fields = Vec::new();
        let is_unlinked =
            self.row_key.is_some() && !record.is_erased() && record.headers.last(RecordHeaders::ROW_KEY).is_none();
        if is_unlinked && self.extract_row(record, &mut fields).is_err() {
            fields.clear();
        }
        Some(self.classify_remains(&record.parsed(None, &fields), remains, inspect))
    }

    pub(super) fn skip_fields(&mut self, event: &ParsedRecord<'_>) -> Option<RecordOutcome> {
        if !self.may_be_erased(event.offset, event.log_timestamp) {
            return None;
        }
        let remains = self.remains_of_fields(event)?;
        Some(self.classify_remains(event, remains, &mut |_| {}))
    }

    pub(super) fn skip_event(&mut self, event: &ParsedRecord<'_>) -> Option<RecordOutcome> {
        let remains = self.remains_of_event(event)?;
        Some(self.classify_remains(&ParsedRecord { fields: &self.all_fields(event), ..*event }, remains, &mut |_| {}))
    }

    /// Processes `remains` in place of the `original` record. Remains are never late or dead-lettered. The fields of
    /// `original` are needed only for a change that is not linked.
    #[cold]
    fn classify_remains(
        &mut self,
        original: &ParsedRecord<'_>,
        remains: TableRecord,
        inspect: &mut dyn FnMut(&ParsedRecord<'_>),
    ) -> RecordOutcome {
        let ParsedRecord { offset, log_timestamp, admit, .. } = *original;
        let record = RawRecord { offset, log_timestamp, admit, ..(&remains).into() };
        let times = record.erased_times();

        let outcome = if self.row_key.is_some() {
            self.changed_row = None;
            self.advance_clock(&record.parsed(times.map(|times| times.newest), &[]));
            match record.headers.last(RecordHeaders::ROW_KEY) {
                Some(_) => self.classify_change(&record, inspect),
                None if original.fields.is_empty() => RecordOutcome::Unmatched,
                None => self.classify_unlinked(original, true),
            }
        } else if self.is_table {
            for projector in &mut self.projectors {
                projector.key.clear();
            }
            self.position.max = self.position.max.max(undated_time(log_timestamp));
            RecordOutcome::Unmatched
        } else if let Some(times) = times {
            match self.accept_times(self.source(), original, times.oldest, times.newest) {
                Ok(_) => RecordOutcome::Unmatched,
                Err(_) => RecordOutcome::Tombstone,
            }
        } else {
            RecordOutcome::Tombstone
        };

        self.erased = record.is_erased().then_some(remains);
        outcome
    }
}

#[cfg(test)]
mod tests;
