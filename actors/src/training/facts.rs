//! Statistics that a training set collects while it decodes records: counters, offsets and time ranges. The statistics
//! of consecutive groups of files can be merged.
//!
//! A record's `applied_at` is its *visibility time*, at which the cluster made it visible to reads. An *import*
//! supplies past events from files, through a partition of its own.

use std::collections::BTreeMap;

use featuregrid_protocol::ids::{Offset, PartitionId, SourceId};
use featuregrid_protocol::plan::{DerivedPast, Plan};
use featuregrid_protocol::position::{LogCursor, PartitionCounters};
use featuregrid_protocol::row::Row;
use featuregrid_protocol::time::Timestamp;
use serde::{Deserialize, Serialize};

use super::timeline::{EventTimeline, LabelTimeline};
use crate::decode::{InputReport, RoundingTally};

/// A summary of a view's rows, which helps to explain why queried entities were not found.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct ViewEvents {
    /// The key of the first row.
    pub sample_key: Option<Vec<u8>>,
    /// The oldest and the newest event time.
    pub times: Option<(Timestamp, Timestamp)>,
}

impl ViewEvents {
    #[inline]
    pub(super) fn add_row(&mut self, row: &Row<'_>) {
        self.sample_key.get_or_insert_with(|| row.key.to_vec());
        self.add_time(row.head.ts);
    }

    #[inline]
    fn add_time(&mut self, time: Timestamp) {
        let (oldest, newest) = self.times.get_or_insert((time, time));
        *oldest = time.min(*oldest);
        *newest = time.max(*newest);
    }
}

/// Consecutive records of one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionSpan {
    pub start: LogCursor,
    pub end: LogCursor,
    /// The offset of the first record, and when it became visible; `None` without records.
    pub first: Option<(Offset, Timestamp)>,
    /// The visibility time of the first record that specifies one.
    pub first_applied_at: Option<Timestamp>,
    pub last_applied_at: Timestamp,
    /// The event time of the first record that was accepted.
    pub first_event: Option<Timestamp>,
    /// For a table, when its first load became visible.
    pub loaded_at: Option<Timestamp>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct HistoryFacts {
    pub(super) counters: BTreeMap<SourceId, PartitionCounters>,
    pub partitions: BTreeMap<PartitionId, PartitionSpan>,
    /// A summary for each view, by its index in the plan.
    pub views: Vec<ViewEvents>,
    /// The records that were skipped for an erasure.
    pub erased: BTreeMap<SourceId, u64>,
    pub(super) rounding: BTreeMap<SourceId, RoundingTally>,
    /// The newest event of each source that the input is known to lack, its import included.
    pub(super) newest_missing: BTreeMap<SourceId, Timestamp>,
    /// The event times of the partitions that have event ids and are treated as sorted by time.
    pub(super) timelines: BTreeMap<PartitionId, EventTimeline>,
    /// The times of all events of each partition, if [`super::TrainingHistory::note_all_times`] was called.
    pub event_times: BTreeMap<PartitionId, LabelTimeline>,
    /// Likewise, the times of the rows that the label counts.
    pub counted_times: LabelTimeline,
}

impl HistoryFacts {
    /// Adds the facts of the records that follow.
    pub fn append(&mut self, later: Self) {
        for (source, counters) in &later.counters {
            *self.counters.entry(*source).or_default() += counters;
        }

        for (partition, later_span) in later.partitions {
            let span = self.partitions.entry(partition).or_insert(later_span);
            let has_records = later_span.first.is_some();
            if has_records {
                span.first = span.first.or(later_span.first);
                span.first_applied_at = span.first_applied_at.or(later_span.first_applied_at);
                span.first_event = span.first_event.or(later_span.first_event);
                span.loaded_at = span.loaded_at.or(later_span.loaded_at);
                span.end = later_span.end;
                span.last_applied_at = later_span.last_applied_at;
            }
        }

        self.views.resize_with(later.views.len(), ViewEvents::default);
        for (view, ViewEvents { sample_key, times }) in self.views.iter_mut().zip(later.views) {
            view.sample_key = view.sample_key.take().or(sample_key);
            if let Some((oldest, newest)) = times {
                view.add_time(oldest);
                view.add_time(newest);
            }
        }

        for (source, records) in &later.erased {
            *self.erased.entry(*source).or_default() += records;
        }
        for (source, tally) in &later.rounding {
            self.rounding.entry(*source).or_default().add(tally);
        }
        for (source, time) in later.newest_missing {
            self.add_missing(source, time);
        }
        for (partition, times) in &later.timelines {
            self.timelines.entry(*partition).or_default().merge(times);
        }
        // Only whole passes collect these. They all read to the end, so the one with the most events includes the others.
        for (partition, times) in later.event_times {
            let longest = self.event_times.entry(partition).or_default();
            if times.events() > longest.events() {
                *longest = times;
            }
        }
        if later.counted_times.events() > self.counted_times.events() {
            self.counted_times = later.counted_times;
        }
    }

    /// Notes that the input lacks events of a source, of which none is newer than `time`.
    pub fn add_missing(&mut self, source: SourceId, time: Timestamp) {
        let newest = self.newest_missing.entry(source).or_insert(time);
        *newest = time.max(*newest);
    }

    /// Whether an event had an approximate lookup that awaits recomputation. Such events are counted under a reserved
    /// view id.
    #[must_use]
    pub fn has_marked_events(&self) -> bool {
        self.counters.values().any(|counters| counters.views.contains_key(&DerivedPast::MARKED_EVENTS))
    }

    /// Adds the missing events that another pass over the input has found.
    pub fn add_missing_of(&mut self, other: &Self) {
        for (source, time) in &other.newest_missing {
            self.add_missing(*source, *time);
        }
    }

    /// The outcomes of all records.
    #[must_use]
    pub fn counters(&self) -> PartitionCounters {
        let mut all = PartitionCounters::default();
        for counters in self.counters.values() {
            all += counters;
        }
        all
    }

    /// Removes the counts of the sources that `other` has also read, from `self` and from `report`, to avoid counting
    /// them twice.
    pub fn uncount(&mut self, report: &mut InputReport, other: &Self) {
        self.erased.retain(|source, _| !other.erased.contains_key(source));
        for (source, _) in other.counters.iter().filter(|(_, counters)| counters.records > 0) {
            self.rounding.remove(source);
            report.uncount(*source, &self.counters.remove(source).unwrap_or_default());
        }
    }

    /// When the first record of a source became visible, if its records tell.
    #[must_use]
    pub fn first_applied_at(&self, source: SourceId) -> Option<Timestamp> {
        self.partitions
            .iter()
            .filter(|(id, _)| id.source() == source)
            .filter_map(|(_, span)| span.first_applied_at)
            .min()
    }

    /// Like [`Self::first_applied_at`], without the import.
    #[must_use]
    pub fn first_applied_from_log(&self, source: SourceId) -> Option<Timestamp> {
        let log_spans = self.partitions.iter().filter(|(id, _)| id.source() == source && !id.is_import());
        log_spans.filter_map(|(_, span)| span.first_applied_at).min()
    }

    /// One line for each field whose values were rounded.
    #[must_use]
    pub fn rounding_lines(&self, plan: &Plan) -> Vec<String> {
        self.rounding.iter().flat_map(|(id, tally)| tally.lines(&plan.sources[*id])).collect()
    }
}
