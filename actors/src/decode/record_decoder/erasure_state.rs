//! Checks parsed events against the erased keys of a source, and builds the remains of an erased record.
//!
//! An *erasure* removes the earlier records of some keys. The *remains* of such a record have no content, only a header
//! with its event times. A key can come from *lookups*: values that were read from other tables or views, and that a
//! backfill (a *fill*) may have recomputed.
//!
//! A record may contain several events. A *survey* visits each of them, and the whole record is erased if any event has
//! an erased key and precedes that key's erasure. A later record is affected only if it may be a copy.
//!
//! For example, a payment has only a card number, and a lookup supplies the user. The record's header says `u1`, and a
//! fill has since corrected that to `u2`. Then `u2` is the *current* value, `u1` is *superseded*, and an erasure of
//! either user erases the record.

use std::sync::Arc;

use featuregrid_protocol::derived::{LookupValue, RecordLookups};
use featuregrid_protocol::erasure::Erasure;
use featuregrid_protocol::ids::{Offset, PartitionId};
use featuregrid_protocol::plan::{Plan, RecordKeys, SourcePlan};
use featuregrid_protocol::table_log::TableRecord;
use featuregrid_protocol::time::{TimeRange, Timestamp};

use super::lookups::LookupSlots;
use crate::decode::headers::RecordHeaders;
use crate::decode::project::ErasureFilter;
use crate::decode::record::ParsedRecord;
use crate::decode::record_reader::{RecordReader, source_of};

#[derive(Debug)]
pub(super) struct DecoderErasures {
    /// The compiled keys, or `None` if no record of the source can belong to an erased key.
    pub(super) filter: Option<Box<ErasureFilter>>,
    /// Whether erased records are replaced by their remains. Off for records that are not in the log yet.
    pub(super) skips_erased: bool,
    /// What remains of the last record, if it belonged to an erased key.
    pub(super) last_remains: Option<TableRecord>,
    /// The newest event time that the copy of an erased event can have.
    copies_until: Option<Timestamp>,
    /// Whether rows depend on the before image of their record, through a field or the checksum of a table's row.
    pub(super) rows_use_before: bool,
}

impl DecoderErasures {
    pub(super) fn new(plan: &Plan, partition: PartitionId) -> Self {
        let source = source_of(plan, partition);
        let mut newest_first = plan.erasures.all().iter().rev();
        Self {
            filter: filter_of(plan, partition),
            skips_erased: true,
            last_remains: None,
            copies_until: newest_first.find_map(|erasure| copies_until(source, partition, erasure)),
            rows_use_before: source.has_table_log() || source.before_readers().next().is_some(),
        }
    }

    pub(super) fn switch(&mut self, plan: &Plan, partition: PartitionId) {
        *self = Self {
            skips_erased: self.skips_erased,
            last_remains: self.last_remains.take(),
            ..Self::new(plan, partition)
        };
    }

    /// A cheap pre-check for [`Self::is_copy`].
    #[inline]
    pub(super) fn may_be_copy(&self, newest: Timestamp) -> bool {
        self.copies_until.is_some_and(|until| newest <= until) && self.skips_erased
    }

    /// Whether an event must be treated as the copy of an erased one. Remains have no event id, so the key and the
    /// record's `newest` event time decide (rule R9 of section X in `docs/internals/protocols.md`).
    #[cold]
    pub(super) fn is_copy(
        &mut self,
        reader: &RecordReader,
        lookups: &[LookupValue],
        event: &ParsedRecord<'_>,
        newest: Timestamp,
    ) -> bool {
        let source = reader.source_plan();
        let erasure = self.filter.as_mut().and_then(|filter| filter.find_own(&reader.plan, source, event, lookups));
        erasure.and_then(|erasure| copies_until(source, reader.partition, erasure)).is_some_and(|until| newest <= until)
    }

    /// A cheap pre-check, which excludes the records after the last erasure.
    #[inline]
    pub(super) fn may_be_erased(&self, reader: &RecordReader, offset: Offset, log_timestamp: Timestamp) -> bool {
        self.filter.is_some()
            && self.skips_erased
            && reader.plan.erasure_rules().may_erase(reader.partition, offset, log_timestamp)
    }

    /// Checks a record with a single event, and returns its remains if it is erased.
    pub(super) fn remains_of_fields(
        &mut self,
        reader: &RecordReader,
        lookups: Option<&LookupSlots>,
        event: &ParsedRecord<'_>,
    ) -> Option<TableRecord> {
        let mut survey = RecordSurvey::default();
        self.survey_event(reader, lookups, event, 0, &mut survey);
        survey.is_erased.then(|| survey.remains())
    }

    /// Adds the event to `survey`. `row` is the number of the event within its record.
    pub(super) fn survey_event(
        &mut self,
        reader: &RecordReader,
        lookups: Option<&LookupSlots>,
        event: &ParsedRecord<'_>,
        row: usize,
        survey: &mut RecordSurvey,
    ) {
        match event.event_time {
            Some(time) => survey.times.extend(TimeRange::at(time)),
            None => survey.is_unusable = true,
        }

        let mut current_values: &[LookupValue] = &[];
        if let Some(lookups) = lookups {
            // An erasure also removes the fill's values that identify an erased key. If this record's values are gone,
            // the key can no longer be checked, but their removal proves that the record belonged to one.
            survey.is_erased |= lookups.is_erased();
            current_values = lookups.current.of_row(row);
        }

        // Either the current looked-up values or the ones that a fill has replaced may yield an erased key.
        let Some(filter) = &mut self.filter else { return };
        let source = reader.source_plan();
        let by_current = filter.find(&reader.plan, source, event, current_values);
        let by_superseded = match survey.superseded.0.get(row) {
            Some(superseded_values) => filter.find(&reader.plan, source, event, superseded_values),
            None => None,
        };
        let latest = [by_current, by_superseded].into_iter().flatten().max_by_key(|erasure| erasure.index);
        survey.note(reader, latest, event);
    }
}

/// The result of checking all events of one record against the erased keys.
#[derive(Default)]
pub(super) struct RecordSurvey {
    /// The latest erasure of any key in the record.
    pub(super) erasure: Option<Arc<Erasure>>,
    /// Whether the record is from before an erasure of one of its keys.
    pub(super) is_erased: bool,
    /// The oldest and newest event time in the record.
    pub(super) times: TimeRange,
    /// Whether the decoder would refuse the record before checking its times.
    pub(super) is_unusable: bool,
    /// The lookups in the record's header, if a fill has replaced them. Unlike the other fields, this is an input,
    /// which the caller sets before the survey.
    pub(super) superseded: RecordLookups,
}

impl RecordSurvey {
    /// Records an erasure of one of the event's keys. A higher `index` means a later erasure.
    pub(super) fn note(&mut self, reader: &RecordReader, erasure: Option<&Arc<Erasure>>, event: &ParsedRecord<'_>) {
        let Some(erasure) = erasure else { return };
        self.is_erased |= precedes(reader, erasure, event);
        if self.erasure.as_ref().is_none_or(|known| known.index <= erasure.index) {
            self.erasure = Some(Arc::clone(erasure));
        }
    }

    pub(super) fn remains(&self) -> TableRecord {
        let TimeRange { oldest, newest } = self.times;
        // An unusable record never advanced the event time, so its header stays empty.
        let times = if self.is_unusable || self.times.is_empty() {
            String::new()
        } else {
            format!("{} {}", oldest.0, newest.0)
        };
        let mut remains = TableRecord::default();
        remains.add_header(RecordHeaders::ERASED, times);
        remains
    }
}

/// Whether `event` is from before `erasure`: by offset if the erasure has one for this log, and otherwise by time.
pub(super) fn precedes(reader: &RecordReader, erasure: &Erasure, event: &ParsedRecord<'_>) -> bool {
    let time = RecordKeys::deciding_time(reader.partition, event.log_timestamp, event.event_time);
    reader.source_plan().past.keys.precedes(erasure, reader.partition, event.offset, time)
}

fn copies_until(source: &SourcePlan, partition: PartitionId, erasure: &Erasure) -> Option<Timestamp> {
    // The erasure may be from the time of an earlier source of the topic.
    let keys = &source.past.keys;
    let earlier = keys.lineage.predecessors.iter().map(|(earlier, _)| *earlier);
    [keys.log?].into_iter().chain(earlier).find_map(|log| erasure.reach.copies_until(partition.in_source(log)))
}

/// Builds the erasure filter of a partition. The filter checks the keys as they were declared at each erasure, and
/// usually also as they are declared now.
///
/// The log of a source with `row_key` (change data capture) is not checked by the current keys. An erasure deletes only
/// the rows that it recognized at the time. If the filter skipped any other row, a later change would subtract a row
/// that was never added (trace X8 in `docs/internals/protocols.md`).
fn filter_of(plan: &Plan, partition: PartitionId) -> Option<Box<ErasureFilter>> {
    let source = source_of(plan, partition);
    // `keys.log` names the cluster's log that the records come from, and is absent if they are read from files.
    let is_from_files = source.past.keys.log.is_none();
    let checks_current_keys = !source.has_row_key() || is_from_files;
    ErasureFilter::new(plan, partition.source(), checks_current_keys)
}
