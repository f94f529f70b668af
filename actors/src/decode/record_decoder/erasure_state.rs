//! Checks parsed events against the erased keys of a source, and builds the remains of an erased record.
//!
//! An *erasure* removes the earlier records of some keys. The *remains* of such a record have no content, only a header
//! with its event times. A key can come from *lookups*: values that were read from other tables or views, and that a
//! backfill (a *fill*) may have recomputed.

use std::sync::Arc;

use featuregrid_protocol::derived::RecordLookups;
use featuregrid_protocol::erasure::Erasure;
use featuregrid_protocol::ids::{Offset, PartitionId};
use featuregrid_protocol::plan::{Plan, RecordKeys};
use featuregrid_protocol::table_log::{TableRecord, TimeRange};
use featuregrid_protocol::time::Timestamp;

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
}

impl DecoderErasures {
    pub(super) fn new(plan: &Plan, partition: PartitionId) -> Self {
        Self { filter: filter_of(plan, partition), skips_erased: true, last_remains: None }
    }

    pub(super) fn switch(&mut self, plan: &Plan, partition: PartitionId) {
        self.filter = filter_of(plan, partition);
    }

    /// A cheap pre-check, which excludes the records after the last erasure.
    #[inline]
    pub(super) fn may_be_erased(&self, reader: &RecordReader, offset: Offset, log_timestamp: Timestamp) -> bool {
        self.filter.is_some()
            && self.skips_erased
            && reader.plan.erasure_rules().may_erase(reader.partition, offset, log_timestamp)
    }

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
        survey.is_erased |= lookups.is_some_and(|lookups| lookups.is_erased());

        let lookups = lookups.map_or(&[][..], |lookups| lookups.current.of_row(row));
        let source = reader.source_plan();
        let Some(filter) = &mut self.filter else { return };
        // Either the current lookups or the replaced ones may yield an erased key.
        let both = [lookups].into_iter().chain(survey.superseded.0.get(row).map(Vec::as_slice));
        let found = both.filter_map(|lookups| filter.find(&reader.plan, source, event, lookups));
        let erasure = found.max_by_key(|erasure| erasure.index);
        survey.note(reader, erasure, event);
    }
}

/// The result of checking all events of one record against the erased keys.
#[derive(Default)]
pub(super) struct RecordSurvey {
    /// The latest erasure of any key in the record.
    pub(super) erasure: Option<Arc<Erasure>>,
    /// Whether the record is from before an erasure of one of its keys.
    pub(super) is_erased: bool,
    pub(super) times: TimeRange,
    /// Whether the decoder would refuse the record before checking its times.
    pub(super) is_unusable: bool,
    /// The lookups in the record's header, if a fill has replaced them. The rewrite of the record's file uses these.
    pub(super) superseded: RecordLookups,
}

impl RecordSurvey {
    pub(super) fn note(&mut self, reader: &RecordReader, erasure: Option<&Arc<Erasure>>, event: &ParsedRecord<'_>) {
        let Some(erasure) = erasure else { return };
        self.is_erased |= precedes(reader, erasure, event);
        self.erasure = self.erasure.iter().chain([erasure]).max_by_key(|erasure| erasure.index).cloned();
    }

    pub(super) fn remains(&self) -> TableRecord {
        let TimeRange { oldest, newest } = self.times;
        // An unusable record never advanced the event time, so its header stays empty.
        let times = (!self.is_unusable && !self.times.is_empty()).then(|| format!("{} {}", oldest.0, newest.0));
        let mut remains = TableRecord::default();
        remains.add_header(RecordHeaders::ERASED, times.unwrap_or_default());
        remains
    }
}

/// Whether `event` is from before `erasure`.
pub(super) fn precedes(reader: &RecordReader, erasure: &Erasure, event: &ParsedRecord<'_>) -> bool {
    let age = RecordKeys::deciding_time(reader.partition, event.log_timestamp, event.event_time);
    reader.source_plan().past.keys.precedes(erasure, reader.partition, event.offset, age)
}

/// Builds the erasure filter of a partition. The filter checks the keys as they were declared at each erasure, and
/// usually also as they are declared now. The log of a source with `row_key` is the exception, because it has deletions
/// only for the rows that the erasure could recognize (trace X8).
fn filter_of(plan: &Plan, partition: PartitionId) -> Option<Box<ErasureFilter>> {
    let source = source_of(plan, partition);
    let is_from_files = source.past.keys.log.is_none();
    let uses_declared = !source.has_row_key() || is_from_files;
    ErasureFilter::new(plan, partition.source(), uses_declared)
}
