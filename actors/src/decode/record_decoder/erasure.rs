//! Recognizes the records of erased keys, and decodes what remains of them (`docs/internals/protocols.md`, section X,
//! rules R4 and R5).
//!
//! The *remains* of a record are its offset and its event times, which still decide the lateness of later records
//! (trace X7). Stored files are eventually rewritten to hold only the remains. Until then, a decoder makes the same
//! replacement on the fly, so a reader gets the same rows before and after the rewrite (trace X4).
//!
//! An erasure affects only the records that precede it. A *survey* parses a record, finds whether the record precedes
//! an erasure of one of its keys, and collects the event times for the remains. A record is *unusable* if the decoder
//! would refuse it before checking these times.
//!
//! `RecordSurvey::is_erased` means that a record must be replaced. `RawRecord::is_erased` means that it already was.
//!
//! Two kinds of sources need extra care:
//!
//! - With `row_key`, each record is a *change* of a row. A *linked* change also has the row's old version in a header,
//!   so that views can subtract it. If an order moves from `u1` to `u2`, erasing `u1` removes only the old version.
//! - In a derived source, a key may come from looked-up values in the record's header. A *fill* may have recomputed
//!   these values since, and the ones in the header are then *superseded*.

mod before;

use std::sync::Arc;

use featuregrid_protocol::derived::{LookupValue, RecordLookups};
use featuregrid_protocol::erasure::Erasure;
use featuregrid_protocol::key;
use featuregrid_protocol::limits::RECORD_ROWS_MAX;
use featuregrid_protocol::table_log::TableRecord;
use featuregrid_protocol::time::{TimeRange, Timestamp};

use super::RecordDecoder;
use super::erasure_state::{DecoderErasures, RecordSurvey, precedes};
use super::events::EventClassifier;
use super::kind_state::KindState;
use super::lookups::fields_with_lookups;
use super::row_key::{ChangeClassifier, extract_row};
use super::table::TableClassifier;
use crate::decode::field::DecodedField;
use crate::decode::headers::RecordHeaders;
use crate::decode::project::ErasureFilter;
use crate::decode::record::{ParsedRecord, RawRecord, RecordOutcome};
use crate::decode::record_reader::RecordReader;

/// The headers that an erased change needs in order to still retract the previous version.
const LINK_HEADERS: [&str; 4] =
    [RecordHeaders::ROW_KEY, RecordHeaders::REPLACES, RecordHeaders::FIRST_TIMESTAMP, RecordHeaders::STAGE];

/// Matches records against the erased keys, without moving the decoder's position.
#[derive(Debug)]
pub struct ErasureMatcher<'d> {
    reader: &'d mut RecordReader,
    kind: &'d mut KindState,
    state: &'d mut DecoderErasures,
}

impl ErasureMatcher<'_> {
    /// Whether a key depends on looked-up values, so that a fill can change whether a record is erased.
    #[must_use]
    pub fn erases_by_lookups(&self) -> bool {
        self.state.filter.as_ref().is_some_and(|filter| filter.uses_lookups())
    }

    /// Whether a parsed event would be erased if it had these lookups.
    pub fn is_erased_with(&mut self, event: &ParsedRecord<'_>, lookups: &[LookupValue]) -> bool {
        let source = self.reader.source_plan();
        let erasure =
            self.state.filter.as_mut().and_then(|filter| filter.find(&self.reader.plan, source, event, lookups));
        erasure.is_some_and(|erasure| precedes(self.reader, erasure, event))
    }

    /// The latest erasure of any key of the record, even if the erasure precedes the record. The record's schemas must
    /// be loaded.
    pub fn erasure_of(&mut self, record: &RawRecord<'_>) -> Option<Arc<Erasure>> {
        if self.state.filter.is_some() { self.survey(record).erasure } else { None }
    }

    /// What remains of a record of an erased key, or `None` for any other record. The record's schemas must be loaded.
    pub fn remains(&mut self, record: &RawRecord<'_>) -> Option<TableRecord> {
        if !self.state.may_be_erased(self.reader, record.offset, record.log_timestamp) {
            return None;
        }

        let new_version = self.survey(record);
        let replaced = if self.kind.row_key().is_some() { record.replaced() } else { None };
        let Some(old) = replaced else {
            return new_version.is_erased.then(|| new_version.remains());
        };

        // The two versions in a change may belong to different keys.
        let is_old_erased = self.survey(&record.with_content(&old.record)).is_erased;
        new_version.remains_of_change(record, is_old_erased)
    }

    /// The remains of a record that another source of its topic has erased.
    pub(crate) fn remains_of_any(&mut self, record: &RawRecord<'_>) -> TableRecord {
        self.survey(record).remains()
    }

    /// Like [`Self::remains`], for a record that was read from columns.
    pub fn remains_of_event(&mut self, event: &ParsedRecord<'_>) -> Option<TableRecord> {
        if !self.state.may_be_erased(self.reader, event.offset, event.log_timestamp) {
            return None;
        }
        if let Some(lookups) = self.kind.lookups_mut() {
            // Columns have no headers, so an empty record loads only the lookups of a fill.
            _ = lookups.begin_record(&RawRecord::default());
        }

        let fields = fields_with_lookups(self.reader, self.kind.lookups(), event);
        self.state.remains_of_fields(self.reader, self.kind.lookups(), &ParsedRecord { fields: &fields, ..*event })
    }

    /// Checks a record against the erased keys. Unlike normal decoding, this also reads a record that is too large or
    /// has no event time.
    fn survey(&mut self, record: &RawRecord<'_>) -> RecordSurvey {
        let mut survey =
            RecordSurvey { is_unusable: self.reader.check_envelope(record).is_err(), ..RecordSurvey::default() };
        if record.is_erased() {
            return survey;
        }

        self.reader.select_format(record.offset);
        if let Some(lookups) = self.kind.lookups_mut() {
            // A key may be in the current lookups or in the superseded ones, so load both.
            _ = lookups.begin_record(record);
            let superseded = lookups.superseded(record).and_then(|bytes| RecordLookups::decode(bytes).ok());
            survey.superseded = superseded.unwrap_or_default();
        }

        // With `explode`, a record has one event for each row, and any of them may have an erased key.
        if self.reader.extractor.explodes()
            && let Ok(rows) = self.reader.extractor.rows(record)
            && rows.len() > 0
        {
            survey.is_unusable |= rows.len() > RECORD_ROWS_MAX;
            let mut fields = Vec::new();
            for row in 0..rows.len() {
                rows.load(row, &mut fields);
                self.reader.extractor.complete(record, &mut fields);
                let event = record.parsed(self.reader.event_time(&fields), &fields);
                self.state.survey_event(self.reader, self.kind.lookups(), &event, row, &mut survey);
            }
            return survey;
        }

        self.survey_single_event(record, &mut survey);
        self.survey_key_header(record, &mut survey);
        survey
    }

    /// Surveys a record that is not split into rows.
    fn survey_single_event(&mut self, record: &RawRecord<'_>, survey: &mut RecordSurvey) {
        let mut fields = Vec::new();
        // Even without a readable payload, the record's key or a header may contain an erased key.
        let is_read = record.payload.is_some() && self.reader.extractor.payload(record, &mut fields).is_ok();
        if !is_read {
            fields = vec![DecodedField::Missing; self.reader.extractor.slots];
        }
        // A source with `explode` gets here only if the record has no rows.
        survey.is_unusable |= !is_read || self.reader.extractor.explodes();

        self.reader.extractor.complete(record, &mut fields);
        let event = record.parsed(self.reader.event_time(&fields), &fields);
        self.state.survey_event(self.reader, self.kind.lookups(), &event, 0, survey);
    }

    /// Checks the key in the header of a table's record, because a deletion may carry its key only there.
    fn survey_key_header(&self, record: &RawRecord<'_>, survey: &mut RecordSurvey) {
        if self.reader.source_plan().is_table()
            && let Some(key) = record.headers.last(RecordHeaders::ROW_KEY)
        {
            for (named, part) in self.reader.source_plan().past.keys.declared.iter().zip(key::split(key)) {
                // The unbounded range searches all erasures.
                let erasure = self.reader.plan.erasures.find(&named.join_key, part, &(..));
                survey.note(self.reader, erasure, &record.parsed(None, &[]));
            }
        }
    }
}

impl RecordSurvey {
    /// The replacement for a linked change, or `None` if it is unaffected. `self` is the survey of the new version.
    fn remains_of_change(&self, record: &RawRecord<'_>, is_old_erased: bool) -> Option<TableRecord> {
        let mut content = record.content();
        if record.is_erased() {
            // The new version is already gone. If the old one is erased too, drop the link to it.
            content.headers.retain(|(name, _)| name == RecordHeaders::ERASED);
            return is_old_erased.then_some(content);
        }

        // A deletion has no content of its own, so it is erased with the version that it deletes.
        let is_new_erased = self.is_erased || (is_old_erased && record.payload.is_none());
        match (is_new_erased, is_old_erased) {
            (false, false) => None,
            (true, true) => Some(self.remains()),
            (false, true) => {
                content.headers.retain(|(name, _)| name != RecordHeaders::REPLACES);
                Some(content)
            }
            (true, false) => {
                // Drop the content, but keep the link, so that the old version is still retracted.
                let link = content.headers.into_iter().filter(|(name, _)| LINK_HEADERS.contains(&name.as_str()));
                let mut remains = self.remains();
                remains.headers.extend(link);
                Some(remains)
            }
        }
    }
}

impl RecordDecoder {
    #[must_use]
    pub fn erasure_matcher(&mut self) -> ErasureMatcher<'_> {
        ErasureMatcher { reader: &mut self.reader, kind: &mut self.kind, state: &mut self.erasures }
    }

    /// Turns off the skipping of erased records, for records that are not in the log yet.
    /// [`ErasureMatcher::erasure_of`] still recognizes their keys.
    #[must_use]
    pub fn without_erasures(mut self) -> Self {
        let checks_current_keys = true;
        self.erasures.filter =
            ErasureFilter::new(&self.reader.plan, self.reader.partition.source(), checks_current_keys);
        self.erasures.skips_erased = false;
        self
    }

    /// Whether any record of the source can belong to an erased key.
    #[must_use]
    pub fn has_erasures(&self) -> bool {
        self.erasures.filter.is_some()
    }

    /// The remains of the last record, if that was erased or was remains itself.
    #[must_use]
    pub fn erased(&self) -> Option<&TableRecord> {
        self.erasures.last_remains.as_ref()
    }

    /// The event times of the last record, if that was erased and had any.
    #[must_use]
    pub fn erased_times(&self) -> Option<TimeRange> {
        RawRecord::from(self.erased()?).erased_times()
    }

    /// Whether [`EventClassifier::classify`] sees all keys of the record, and so can check it for erasures without a
    /// second parse.
    fn is_checked_by_classifier(&self, record: &RawRecord<'_>) -> bool {
        let is_single_event = !self.kind.has_table_log()
            && !self.reader.extractor.explodes()
            && self.reader.check_envelope(record).is_ok();
        // The classifier reads neither superseded lookups nor the replay of a rejected record.
        let has_unread_parts = self
            .kind
            .lookups()
            .is_some_and(|lookups| lookups.superseded(record).is_some() || record.repeats_rejected());
        is_single_event && !has_unread_parts
    }

    /// Handles an erased record and returns its outcome, or `None` if the record must be classified as usual.
    pub(super) fn skip_record(
        &mut self,
        record: &RawRecord<'_>,
        inspect: &mut dyn FnMut(&ParsedRecord<'_>),
    ) -> Option<RecordOutcome> {
        let is_left_to_classifier = self.is_checked_by_classifier(record);
        let remains = if !is_left_to_classifier && let Some(remains) = self.erasure_matcher().remains(record) {
            // The record still has erased content, so it is replaced on the fly.
            remains
        } else if record.is_erased() {
            // The stored record has already been replaced by its remains.
            record.content()
        } else {
            return None;
        };

        let mut fields = Vec::new();
        // An unlinked change has no key header, so its fields are needed to find the row to delete.
        let is_unlinked = self.kind.row_key().is_some()
            && !record.is_erased()
            && record.headers.last(RecordHeaders::ROW_KEY).is_none();
        if is_unlinked && extract_row(&self.reader.extractor, record, &mut fields).is_err() {
            fields.clear();
        }
        Some(self.classify_remains(&record.parsed(None, &fields), remains, inspect))
    }

    /// Processes `remains` in place of the `original` record. Remains are never late or dead-lettered. The fields of
    /// `original` are needed only for a change that is not linked.
    #[cold]
    pub(super) fn classify_remains(
        &mut self,
        original: &ParsedRecord<'_>,
        remains: TableRecord,
        inspect: &mut dyn FnMut(&ParsedRecord<'_>),
    ) -> RecordOutcome {
        let ParsedRecord { offset, log_timestamp, admit, .. } = *original;
        let record = RawRecord { offset, log_timestamp, admit, ..(&remains).into() };

        let Self { reader, kind, chunk, erasures, .. } = self;
        let outcome = match kind {
            KindState::Events | KindState::Derived(_) => {
                let lookups = kind.lookups_mut();
                EventClassifier { reader, chunk, erasures, lookups }.classify_remains(original, record.erased_times())
            }
            KindState::Table => TableClassifier { reader, chunk }.classify_remains(log_timestamp),
            KindState::ChangingRows(row_key) => {
                ChangeClassifier { reader, chunk, row_key }.classify_remains(original, &record, inspect)
            }
        };

        // If only the old version of a change was erased, the replacement still has its content, and so does not count
        // as erased.
        self.erasures.last_remains = record.is_erased().then_some(remains);
        outcome
    }
}

impl RawRecord<'_> {
    /// Whether this is the remains of an erased record. A record from Kafka, which has a leader epoch, never is,
    /// whatever its headers say.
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

    pub(crate) fn content(&self) -> TableRecord {
        let [key, payload] = [self.key, self.payload].map(|bytes| bytes.map(<[u8]>::to_vec));
        TableRecord { key, payload, headers: self.headers.to_vec() }
    }
}

#[cfg(test)]
mod tests;
