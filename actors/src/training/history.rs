//! The first step of a training set: decodes past records with the decoder that serving uses, and distributes the rows
//! of the queried keys to buckets. The second step, `replay`, computes features from these buckets.
//!
//! ```text
//! record -> check order -> decode -> rows -> key filter -> bucket of the key
//!                            '-> statistics and clock advances, from the records of all keys
//! ```
//!
//! Each row is stored with its *visibility time*, `applied_at`: the time at which the cluster made it visible to reads.
//! For example, take a payment that happened at 10:00 and was applied at 10:05. A query for 10:03 includes it in the
//! mode *as happened*, but not in the mode *as known*, which reproduces what was served.
//!
//! The input supplies a visibility time for each record, which is corrected in four cases:
//!
//! - The rows of a table whose loads are unknown are visible from the start (`effective_applied_at`).
//! - The times of a derived source are raised so that they never decrease (also `effective_applied_at`).
//! - The *backlog*, which the topic already had at the cluster's first start, is visible from its event times.
//!   Otherwise no query before that start would see any event. `visible_from` makes this correction for each row,
//!   and `note` for the summary of the partition.
//! - An imported record with a known arrival is visible from then on (`delay_next`).
//!
//! A *token* is the offsets that a served reply included. An *import* supplies past events from files, through a
//! partition of its own, and replaces the topic's events of the same times.
//!
//! Each row also gets a rule for detecting duplicates, which the replay applies. `batch` adds records that other
//! threads have already decoded, and `changing_rows` handles sources with `row_key`.

mod batch;
mod changing_rows;

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;

use featuregrid_protocol::ids::{Offset, PartitionId, SourceId};
use featuregrid_protocol::plan::{Plan, SourcePlan};
use featuregrid_protocol::position::{LogCursor, PartitionCounters};
use featuregrid_protocol::row::Row;
use featuregrid_protocol::time::Timestamp;
use serde::{Deserialize, Serialize};
use thiserror::Error;

pub use self::batch::AcceptedDrafts;
use super::clocks::ClockAdvance;
use super::counted::CountedMeasure;
use super::event_rows::EventCollector;
use super::facts::{HistoryFacts, PartitionSpan, ViewEvents};
use super::filter::KeyFilter;
use super::queries::{QueryScope, TrainingMode};
use super::rows::{DuplicateRule, RowBuckets, RowOrigin};
use super::timeline::{EventTimeline, LabelTimeline};
use crate::decode::{DraftTimes, FileRowValues, ParsedRecord, RawRecord, RecordDecoder, RecordOutcome, RoundingTally};
use crate::tables::CurrentRows;

/// An error in reading the history or evaluating its queries. A `partition` is a `SourceList::partition_name`.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum TrainingHistoryError {
    /// A partition of a source that the definitions do not have.
    #[error("{0} does not belong to a source of the definitions; leave it out")]
    UnknownSource(PartitionId),
    /// Records of a partition must come in the order of the log.
    #[error("{partition}: offset {offset} follows {next_less_one}; sort the records of each partition by offset, without duplicates, or add `--order time`", next_less_one = next.saturating_sub(1))]
    OutOfOrder {
        partition: String,
        offset: Offset,
        /// The smallest acceptable offset.
        next: Offset,
    },
    /// An as-known query by time needs the record's visibility time, which is missing.
    #[error(
        "{partition}, offset {offset}: `applied_at` is missing, and `--known as-known` needs it; add it to the events or a `token` to every row of the spine, or use `--known as-happened`"
    )]
    NoAppliedAt { partition: String, offset: Offset },
    /// A partition is applied in order of offset, so later records are visible later.
    #[error(
        "{partition}, offset {offset}: `applied_at` is {applied_at}, before that of the previous record ({before}); records of a partition are applied in order of offset"
    )]
    AppliedOutOfOrder {
        partition: String,
        offset: Offset,
        applied_at: Timestamp,
        /// The visibility time of the previous record.
        before: Timestamp,
    },
    /// A token names offsets of a partition without any event.
    #[error("a token contains {partition} up to offset {offset}, but there are no events of that partition; add them")]
    UnknownPartition {
        partition: String,
        /// The largest offset that a token names.
        offset: Offset,
    },
    #[error("`--order time` ignores when events arrived, which `--known as-known` needs; use `--known as-happened`")]
    ArrivalUnknown,
    /// The temporary file for rows failed, with this message.
    #[error("{0}")]
    Spill(String),
}

impl From<io::Error> for TrainingHistoryError {
    fn from(error: io::Error) -> Self {
        Self::Spill(error.to_string())
    }
}

/// How the order of the input records is interpreted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EventOrder {
    /// The records arrived in this order, which determines late records and duplicates.
    Arrival,
    /// The order is ignored, and the records are treated as sorted by event time. None is late, and duplicates are
    /// detected as in a sorted topic.
    Time,
}

impl EventOrder {
    /// Whether a record is exempt from the lateness check. `is_marked` tells whether the record itself requests that.
    pub(super) fn admits(self, is_marked: bool) -> bool {
        is_marked || self == Self::Time
    }
}

/// Where to continue a partition whose earlier records another `TrainingHistory` has read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionStart {
    pub cursor: LogCursor,
    /// The offset of the first of those earlier records.
    pub first_offset: Option<Offset>,
}

/// A decoded record whose rows are still buffered in the decoder.
#[derive(Debug)]
struct UnflushedRecord {
    offset: Offset,
    applied_at: Timestamp,
    /// Whether the record is a replayed dead letter whose original was read too.
    is_repeated: bool,
}

/// The decoding state of one partition.
#[derive(Debug)]
struct HistoryPartition {
    decoder: RecordDecoder,
    /// The offsets and visibility times of the records so far.
    span: PartitionSpan,
    /// The offset of the first record that was read, including by an earlier `TrainingHistory`.
    first_read_offset: Option<Offset>,
    /// For a table, the offset of the last record of its first load. Reaching it shows that the load is complete.
    /// `Offset::MAX` if no first load is known.
    loaded_from: Offset,
    /// The end of the topic at the cluster's first start. Records before it are treated as visible from their event
    /// time.
    backlog_end: Offset,
    /// The event times, which are needed to detect duplicates with `EventOrder::Time`.
    timeline: EventTimeline,
    /// The same for any order, if they are wanted.
    all_times: Option<LabelTimeline>,
    /// The records that have raised the maximum event time since the last call of `take_advances`.
    advances: Vec<ClockAdvance>,
    /// The records in the decoder's open chunk of rows, in order.
    open: Vec<UnflushedRecord>,
    /// The arrival of the next record, if it is imported and has one.
    next_arrival: Option<Timestamp>,
}

impl HistoryPartition {
    #[cold]
    fn name(&self) -> String {
        self.decoder.source_plan().partition_name(self.decoder.partition())
    }

    /// Corrects the visibility time that the input specifies for the next record.
    #[inline]
    fn effective_applied_at(&self, applied_at: Option<Timestamp>) -> Option<Timestamp> {
        let source = self.decoder.source_plan();
        // If the loads of a table are unknown, its rows are visible from the start, and only their own times matter.
        let counts_as_happened = source.has_table_log() && source.past.first_load_end.is_none();
        let applied_at = if counts_as_happened { Some(Timestamp::MIN) } else { applied_at };

        // A derived source adds lookups to the events of a parent source. The derived history starts with the parent's
        // records and continues with its own, which may have earlier visibility times. Raise these times, because they
        // must not decrease.
        let floor = if source.past.derived.is_recorded { self.span.last_applied_at } else { Timestamp::MIN };
        applied_at.map(|time| time.max(floor))
    }

    /// Checks that the next record is in order, by offset and by visibility time. Returns that time, or
    /// `Timestamp::MIN` if it is unknown and not needed.
    #[inline]
    fn check(
        &self,
        offset: Offset,
        applied_at: Option<Timestamp>,
        needs_applied_at: bool,
    ) -> Result<Timestamp, TrainingHistoryError> {
        let next = self.decoder.position().next;
        if offset < next {
            return Err(TrainingHistoryError::OutOfOrder { partition: self.name(), offset, next });
        }
        if applied_at.is_none() && needs_applied_at {
            return Err(TrainingHistoryError::NoAppliedAt { partition: self.name(), offset });
        }

        let applied_at = applied_at.unwrap_or(Timestamp::MIN);
        let before = self.span.last_applied_at;
        if applied_at < before {
            return Err(TrainingHistoryError::AppliedOutOfOrder { partition: self.name(), offset, applied_at, before });
        }
        Ok(applied_at)
    }

    /// Updates `span` and `advances` for the record that the decoder has just processed.
    #[inline]
    fn note(&mut self, offset: Offset, applied_at: Option<Timestamp>, mode: TrainingMode) {
        // The decoder has just stored both fields of its position. Loading them together would stall the CPU until all
        // earlier stores have finished, and those of the previous rows miss the cache.
        let next = offset + 1;
        let max = self.decoder.position().max;
        // A record of the initial backlog is visible from its event time. The partition's maximum is used in place of
        // that time, because visibility times must not decrease.
        let applied_at = if offset < self.backlog_end { applied_at.map(|time| time.min(max)) } else { applied_at };

        let span = &mut self.span;
        // `first_applied_at` is the first visibility time that is known. `first` is the very first record, even if its
        // time is unknown.
        span.first_applied_at = span.first_applied_at.or(applied_at);
        let applied_at_or_min = applied_at.unwrap_or(Timestamp::MIN);
        span.first.get_or_insert((offset, applied_at_or_min));
        span.last_applied_at = applied_at_or_min;
        span.first_event = span.first_event.or((max > span.start.max).then_some(max));
        self.first_read_offset.get_or_insert(offset);
        let is_first_load_complete = offset >= self.loaded_from;
        if is_first_load_complete {
            span.loaded_at.get_or_insert(applied_at_or_min);
        }

        if max > span.end.max && mode == TrainingMode::AsKnown {
            self.advances.push(ClockAdvance { offset, applied_at: applied_at_or_min, max });
        }
        span.end = LogCursor { next, max };
    }

    /// Adds the event times of an accepted record to the timelines that are needed.
    #[inline]
    fn note_times(&mut self, offset: Offset, times: DraftTimes, order: EventOrder) {
        let finds_duplicates = order == EventOrder::Time && self.decoder.source_plan().event_id.is_some();
        let ends = || [times.oldest].into_iter().chain((times.newest > times.oldest).then_some(times.newest));
        if finds_duplicates {
            ends().for_each(|time| self.timeline.add(time, offset));
        }
        if let Some(all_times) = &mut self.all_times {
            ends().for_each(|time| all_times.add(time, offset));
        }
    }

    /// When a row became visible, if its record was applied at `applied_at`.
    #[inline]
    fn visible_from(&self, offset: Offset, event_time: Timestamp, applied_at: Timestamp) -> Timestamp {
        if offset < self.backlog_end { applied_at.min(event_time) } else { applied_at }
    }
}

/// Decides which decoded rows go into the buckets.
#[derive(Debug)]
struct RowRetention {
    order: EventOrder,
    /// A Bloom filter of the queried entities, or `None` to retain all rows.
    filter: Option<KeyFilter>,
    /// A summary of the rows of each view, including those that the filter drops.
    views: Vec<ViewEvents>,
    rows: RowBuckets,
    /// The times of the rows that a label counts, including those that the filter drops.
    label: Option<(CountedMeasure, LabelTimeline)>,
}

impl RowRetention {
    /// Stores a row if its entity may be queried. `is_repeated` marks a replayed dead letter whose original was read
    /// too.
    #[inline]
    fn add(
        &mut self,
        partition: PartitionId,
        source: &SourcePlan,
        row: &Row<'_>,
        applied_at: Timestamp,
        is_repeated: bool,
    ) {
        self.views[usize::from(row.head.view)].add_row(row);
        if let Some((counted, times)) = &mut self.label
            && counted.counts(row)
        {
            times.add(row.head.ts, 0);
        }
        if self.filter.as_ref().is_some_and(|filter| !filter.contains(KeyFilter::hash(row.head.view, row.head.hash))) {
            return;
        }

        let rule = self.duplicate_rule(partition, source, row, is_repeated);
        self.rows.push(RowOrigin { partition, applied_at, rule }, row);
    }

    /// How the replay decides whether `row` is a duplicate. A repeated row, and one that an import has replaced, must
    /// not be aggregated, and so always count as duplicates.
    #[inline]
    fn duplicate_rule(
        &self,
        partition: PartitionId,
        source: &SourcePlan,
        row: &Row<'_>,
        is_repeated: bool,
    ) -> DuplicateRule {
        if is_repeated {
            return DuplicateRule::Always;
        }
        if source.is_replaced(partition, row.head.place.offset(), row.head.ts) {
            // Serving still records the event id of a replaced row of the topic, which the order of arrival must
            // reproduce.
            let records_id = self.order == EventOrder::Arrival && !partition.is_import();
            return if records_id { DuplicateRule::AlwaysWithId } else { DuplicateRule::Always };
        }
        match self.order {
            EventOrder::Arrival => DuplicateRule::FirstToArrive,
            EventOrder::Time => DuplicateRule::Earliest,
        }
    }
}

/// The first step of a training set, for all records or for a group of files.
#[derive(Debug)]
pub struct TrainingHistory {
    plan: Arc<Plan>,
    /// The mode, as known or as happened, from the flag `--known`.
    known: TrainingMode,
    /// Whether a query depends on visibility times, so that every record must have one.
    needs_applied_at: bool,
    /// Records without offsets of their own are numbered from this one, in each partition.
    numbering_start: Offset,
    partitions: BTreeMap<PartitionId, HistoryPartition>,
    retention: RowRetention,
    /// The counts of rounded values from the threads that decode batches, which see each record exactly one time.
    rounding: BTreeMap<SourceId, RoundingTally>,
    /// For sources with `row_key`, the current version of each row, if the input does not tell what a change replaces.
    current_rows: BTreeMap<SourceId, CurrentRows>,
    /// For changes of rows from files, the values that the next change of each row may leave out.
    row_values: BTreeMap<SourceId, FileRowValues>,
    /// The number of erased records of each source.
    erased: BTreeMap<SourceId, u64>,
    /// For a label, the places of the dead letters that the event history has left out, and whose replays were read.
    replayed: BTreeSet<(PartitionId, Offset)>,
    /// Set if the events become the rows of a spine. It only sees the records that are added without a draft.
    pub collector: Option<EventCollector>,
}

impl TrainingHistory {
    /// An empty history. Without a filter, it retains the rows of all keys.
    #[must_use]
    pub fn new(plan: Arc<Plan>, scope: &QueryScope, filter: Option<KeyFilter>, rows: RowBuckets) -> Self {
        let views = vec![ViewEvents::default(); plan.views.len()];
        Self {
            known: scope.known,
            needs_applied_at: scope.needs_applied_at(&plan),
            plan,
            numbering_start: 0,
            partitions: BTreeMap::new(),
            retention: RowRetention { order: EventOrder::Arrival, filter, views, rows, label: None },
            rounding: BTreeMap::new(),
            current_rows: BTreeMap::new(),
            row_values: BTreeMap::new(),
            erased: BTreeMap::new(),
            replayed: BTreeSet::new(),
            collector: None,
        }
    }

    #[must_use]
    pub fn plan(&self) -> &Arc<Plan> {
        &self.plan
    }

    /// Sets the first offset to assign to records that have none. Must be called before any record is added.
    pub fn number_from(&mut self, offset: Offset) {
        self.numbering_start = offset;
    }

    /// Collects [`HistoryFacts::event_times`] and [`HistoryFacts::counted_times`], for a label. Must be called before
    /// any record is added.
    pub fn note_all_times(&mut self, counted: CountedMeasure) {
        self.retention.label = Some((counted, LabelTimeline::default()));
    }

    /// Sets the order of the records that follow. The default is [`EventOrder::Arrival`].
    ///
    /// # Errors
    /// [`TrainingHistoryError::ArrivalUnknown`].
    pub fn set_order(&mut self, order: EventOrder) -> Result<(), TrainingHistoryError> {
        if order == EventOrder::Time && self.known == TrainingMode::AsKnown {
            return Err(TrainingHistoryError::ArrivalUnknown);
        }
        if order != self.retention.order {
            self.flush_all();
            self.retention.order = order;
        }
        Ok(())
    }

    #[must_use]
    pub fn decoder(&self, partition: PartitionId) -> Option<&RecordDecoder> {
        self.partitions.get(&partition).map(|partition| &partition.decoder)
    }

    /// The decoder, for loading the schemas of the next record.
    pub fn decoder_mut(&mut self, partition: PartitionId) -> Option<&mut RecordDecoder> {
        self.partitions.get_mut(&partition).map(|partition| &mut partition.decoder)
    }

    /// Registers a partition, so that tokens may name it even if it has no records.
    ///
    /// # Errors
    /// [`TrainingHistoryError::UnknownSource`].
    pub fn register_partition(&mut self, partition: PartitionId) -> Result<(), TrainingHistoryError> {
        self.start_partition(
            partition,
            PartitionStart { cursor: LogCursor::start(self.numbering_start), first_offset: None },
        )
    }

    /// Like [`Self::register_partition`], but starts in the middle of the partition. Does nothing if the partition is
    /// already registered.
    ///
    /// # Errors
    /// [`TrainingHistoryError::UnknownSource`].
    pub fn start_partition(&mut self, id: PartitionId, start: PartitionStart) -> Result<(), TrainingHistoryError> {
        let Entry::Vacant(entry) = self.partitions.entry(id) else { return Ok(()) };
        let source = self.plan.source(id.source()).ok_or(TrainingHistoryError::UnknownSource(id))?;

        let PartitionStart { cursor, first_offset } = start;
        entry.insert(HistoryPartition {
            decoder: RecordDecoder::new(Arc::clone(&self.plan), id, cursor.into()).without_row_view(),
            span: PartitionSpan {
                start: cursor,
                end: cursor,
                first: None,
                first_applied_at: None,
                last_applied_at: Timestamp::MIN,
                first_event: None,
                loaded_at: None,
            },
            first_read_offset: first_offset,
            // `end` is exclusive, and the last offset of a table load has no record.
            // So the load's last record is at `end - 2`.
            loaded_from: source.past.first_load_end.map_or(Offset::MAX, |end| end.saturating_sub(2)),
            backlog_end: source.past.backlog_ends.get(&id.number()).copied().unwrap_or(0),
            timeline: EventTimeline::default(),
            all_times: self.retention.label.is_some().then(LabelTimeline::default),
            advances: Vec::new(),
            open: Vec::new(),
            next_arrival: None,
        });
        Ok(())
    }

    /// Hides the rows of the next record of a registered import until its `arrival`. An import is sorted by event time,
    /// so its arrivals may fall. They therefore affect neither the order of the partition nor its clock.
    pub fn delay_next(&mut self, partition: PartitionId, arrival: Timestamp) {
        if let Some(partition) = self.partitions.get_mut(&partition) {
            partition.next_arrival = Some(arrival);
        }
    }

    /// Adds the next record of a partition, with its visibility time if known.
    ///
    /// # Errors
    /// Any [`TrainingHistoryError`] except [`TrainingHistoryError::UnknownPartition`]. The history is unusable
    /// afterwards.
    pub fn record(
        &mut self,
        partition: PartitionId,
        record: &RawRecord<'_>,
        applied_at: Option<Timestamp>,
    ) -> Result<RecordOutcome, TrainingHistoryError> {
        // A replayed dead letter names the offset of its original. If that was read too, the copy must not count.
        let is_repeated = record.headers.rejected_offset().is_some_and(|original| {
            let first_read = self.partitions.get(&partition).and_then(|state| state.first_read_offset);
            first_read.is_some_and(|first| first <= original)
        });

        self.note_replay(partition, record);
        let record = RawRecord { admit: self.retention.order.admits(record.admit), ..*record };
        self.add_implied_delete(partition, &record, applied_at)?;
        self.add_record(partition, record.offset, applied_at, is_repeated, |rows, decoder, inspect| {
            rows.record(decoder, &record, inspect)
        })
    }

    /// If `record` is an update in a file that changes its row's key, deletes the old row at the same offset.
    fn add_implied_delete(
        &mut self,
        partition: PartitionId,
        record: &RawRecord<'_>,
        applied_at: Option<Timestamp>,
    ) -> Result<(), TrainingHistoryError> {
        if !self.plan.source(partition.source()).is_some_and(FileRowValues::applies_to) {
            return Ok(());
        }
        self.register_partition(partition)?;
        let delete = self.decoder_mut(partition).and_then(|decoder| FileRowValues::implied_delete(decoder, record));
        let Some(delete) = delete else { return Ok(()) };

        let is_repeated = false;
        self.add_record(partition, record.offset, applied_at, is_repeated, |rows, decoder, inspect| {
            rows.record(decoder, &record.with_content(&delete), inspect)
        })?;
        self.flush(partition);
        if let Some(decoder) = self.decoder_mut(partition) {
            decoder.repeat_offset(record.offset);
        }
        Ok(())
    }

    /// Like [`TrainingHistory::record`], for an already parsed record.
    ///
    /// # Errors
    /// As [`TrainingHistory::record`].
    pub fn event(
        &mut self,
        partition: PartitionId,
        event: &ParsedRecord<'_>,
        applied_at: Option<Timestamp>,
    ) -> Result<RecordOutcome, TrainingHistoryError> {
        let event = ParsedRecord { admit: self.retention.order.admits(event.admit), ..*event };
        let is_repeated = false;
        self.add_record(partition, event.offset, applied_at, is_repeated, |rows, decoder, inspect| {
            rows.event(decoder, &event, inspect)
        })
    }

    /// The offset after the last record of a partition.
    #[must_use]
    pub fn next(&self, partition: PartitionId) -> Offset {
        self.partitions.get(&partition).map_or(self.numbering_start, |partition| partition.decoder.position().next)
    }

    /// Checks, decodes and accounts for one record, whether raw or already parsed.
    ///
    /// `decode` must pass the record to the decoder, and call its last argument with each accepted event. `decode`
    /// returns `None` if the offset is out of order.
    fn add_record(
        &mut self,
        id: PartitionId,
        offset: Offset,
        applied_at: Option<Timestamp>,
        is_repeated: bool,
        decode: impl FnOnce(
            &mut FileRowValues,
            &mut RecordDecoder,
            &mut dyn FnMut(&ParsedRecord<'_>),
        ) -> Option<RecordOutcome>,
    ) -> Result<RecordOutcome, TrainingHistoryError> {
        self.register_partition(id)?;
        let Some(partition) = self.partitions.get_mut(&id) else { return Err(TrainingHistoryError::UnknownSource(id)) };
        let next = partition.decoder.position().next;
        let applied_at = partition.effective_applied_at(applied_at);
        let applied_at_or_min = partition.check(offset, applied_at, self.needs_applied_at)?;

        // A record may contain several events, so track the oldest and the newest event time.
        let mut times: Option<DraftTimes> = None;
        let outcome = decode(self.row_values.entry(id.source()).or_default(), &mut partition.decoder, &mut |event| {
            if let Some(collector) = &mut self.collector {
                collector.inspect(id.source(), event);
            }
            let Some(time) = event.event_time else { return };
            let seen = times.get_or_insert(DraftTimes { oldest: time, newest: time });
            *seen = DraftTimes { oldest: seen.oldest.min(time), newest: seen.newest.max(time) };
        });
        let outcome =
            outcome.ok_or_else(|| TrainingHistoryError::OutOfOrder { partition: partition.name(), offset, next })?;

        partition.note(offset, applied_at, self.known);
        if partition.decoder.erased().is_some() {
            *self.erased.entry(id.source()).or_default() += 1;
            // An erased record has no rows, but its event times are preserved.
            let remaining = partition.decoder.erased_times().filter(|_| outcome.is_accepted());
            times = remaining.map(|erased| DraftTimes { oldest: erased.oldest, newest: erased.newest });
        }
        if let Some(times) = times {
            partition.note_times(offset, times, self.retention.order);
        }

        // The change of a source with `row_key` is stored immediately. Other rows collect in the decoder.
        if partition.decoder.changed_row().is_some() {
            self.retain_change(id, offset, applied_at_or_min);
            self.spill_if_full()?;
            return Ok(outcome);
        }
        let applied_at = partition.next_arrival.take().unwrap_or(Timestamp::MIN).max(applied_at_or_min);
        if let Some(collector) = &mut self.collector {
            let arrival = times.map_or(applied_at, |times| partition.visible_from(offset, times.oldest, applied_at));
            let counts = outcome.is_accepted() && !is_repeated && partition.decoder.erased().is_none();
            collector.end_record(id, offset, arrival, self.retention.order, counts);
        }
        partition.open.push(UnflushedRecord { offset, applied_at, is_repeated });
        if partition.decoder.is_full() {
            self.flush(id);
            self.spill_if_full()?;
        }
        Ok(outcome)
    }

    /// Moves the rows that are buffered in a partition's decoder into the buckets.
    fn flush(&mut self, id: PartitionId) {
        let Some(partition) = self.partitions.get_mut(&id) else { return };
        let Some(chunk) = partition.decoder.cut() else { return };

        // Rows and records are both in order of offset, so one pass finds the record of each row.
        let mut records = partition.open.iter().peekable();
        for row in &chunk.rows {
            while records.peek().is_some_and(|record| record.offset < row.head.place.offset()) {
                records.next();
            }
            let Some(record) = records.peek() else { unreachable!("each row has a record") };
            let visible_from = partition.visible_from(record.offset, row.head.ts, record.applied_at);
            self.retention.add(id, partition.decoder.source_plan(), &row, visible_from, record.is_repeated);
        }
        partition.open.clear();
    }

    fn flush_all(&mut self) {
        let ids: Vec<PartitionId> = self.partitions.keys().copied().collect();
        for id in ids {
            self.flush(id);
        }
    }

    /// Moves the rows to the spill file if they exceed their memory.
    ///
    /// # Errors
    /// [`TrainingHistoryError::Spill`].
    pub fn spill_if_full(&mut self) -> Result<(), TrainingHistoryError> {
        Ok(self.retention.rows.rows.spill_if_full()?)
    }

    /// Takes the records that have raised the maximum event time of their partition since the last call. Only the mode
    /// as known collects them.
    pub fn take_advances(&mut self) -> impl Iterator<Item = (PartitionId, Vec<ClockAdvance>)> {
        let advanced = self.partitions.iter_mut().filter(|(_, partition)| !partition.advances.is_empty());
        advanced.map(|(id, partition)| (*id, std::mem::take(&mut partition.advances)))
    }

    /// Notes the original of a replay, unless the views had rejected it: the event history has such a record anyway.
    fn note_replay(&mut self, partition: PartitionId, record: &RawRecord<'_>) {
        if self.retention.label.is_some()
            && record.admit
            && record.headers.rejected_offset().is_none()
            // The header has the cluster's partition id, which depends on the order in which its sources were added.
            && let Some((_, original)) = record.headers.replay_of()
        {
            self.replayed.insert((partition, original));
        }
    }

    /// The places of the late records and dead letters whose replays were read. Only collected for a label.
    #[must_use]
    pub fn replayed(&self) -> &BTreeSet<(PartitionId, Offset)> {
        &self.replayed
    }

    /// Ends the reading of records.
    ///
    /// # Errors
    /// [`TrainingHistoryError::Spill`].
    pub fn finish(mut self) -> Result<(RowBuckets, HistoryFacts), TrainingHistoryError> {
        self.flush_all();
        self.spill_if_full()?;

        let mut facts = HistoryFacts { views: self.retention.views, erased: self.erased, ..HistoryFacts::default() };
        facts.counted_times = self.retention.label.map(|(_, times)| times).unwrap_or_default();
        for (id, mut partition) in self.partitions {
            let mut counters = partition.decoder.position().counters.clone();
            if partition.decoder.source_plan().repeats_parent() {
                // This derived source was fed with its parent's records, which are counted only for the parent.
                counters = PartitionCounters { views: counters.views, ..PartitionCounters::default() };
            }
            *facts.counters.entry(id.source()).or_default() += &counters;
            facts.rounding.entry(id.source()).or_default().add(&partition.decoder.take_rounding());
            facts.partitions.insert(id, partition.span);
            facts.event_times.extend(partition.all_times.map(|times| (id, times)));
            if partition.timeline != EventTimeline::default() {
                facts.timelines.insert(id, partition.timeline);
            }
        }

        // If other threads decoded a source in batches, their rounding counts cover all its records. The counts above
        // then only repeat some of these records, and are replaced.
        facts.rounding.extend(self.rounding.into_iter().filter(|(_, drafted)| !drafted.is_empty()));
        Ok((self.retention.rows, facts))
    }
}

#[cfg(test)]
mod tests;
