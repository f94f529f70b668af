//! Decodes the records of all partitions with the serving decoder, and puts the rows of queried keys into buckets.

mod batch;
mod changing_rows;

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::io;
use std::sync::Arc;

use featuregrid_protocol::ids::{Offset, PartitionId, SourceId};
use featuregrid_protocol::plan::{Plan, SourcePlan};
use featuregrid_protocol::position::{LogCursor, PartitionCounters, PartitionPosition};
use featuregrid_protocol::row::Row;
use featuregrid_protocol::time::Timestamp;
use serde::{Deserialize, Serialize};
use thiserror::Error;

pub use self::batch::AcceptedDrafts;
use super::clocks::ClockAdvance;
use super::facts::{HistoryFacts, PartitionSpan, ViewEvents};
use super::filter::KeyFilter;
use super::queries::{QueryScope, TrainingMode};
use super::rows::{DuplicateRule, RowBuckets, RowOrigin};
use super::timeline::EventTimeline;
use crate::decode::{DraftTimes, ParsedRecord, RawRecord, RecordDecoder, RecordOutcome, RoundingTally};
use crate::tables::CurrentRows;

/// An error in reading the history or evaluating its queries. A `partition` is a [`Plan::partition_name`].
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
    /// With the message of the spill file.
    #[error("{0}")]
    Spill(String),
}

impl From<io::Error> for TrainingHistoryError {
    fn from(error: io::Error) -> Self {
        Self::Spill(error.to_string())
    }
}

/// What the order of records means.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EventOrder {
    /// They arrived in this order, which determines late records and duplicates.
    Arrival,
    /// Nothing: they count as sorted by event time. None is late, and duplicates are those of a sorted topic.
    Time,
}

impl EventOrder {
    /// Whether a record passes the lateness check, given whether it is marked to do so.
    pub(super) fn admits(self, is_marked: bool) -> bool {
        is_marked || self == Self::Time
    }
}

/// Where a history continues a partition whose earlier records another one has read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionStart {
    pub cursor: LogCursor,
    /// The offset from which those records were read.
    pub first_offset: Option<Offset>,
}

#[derive(Debug)]
struct HistoryPartition {
    decoder: RecordDecoder,
    span: PartitionSpan,
    first_offset: Option<Offset>,
    /// The offset from which a record shows that the first load of a table is complete.
    loaded_from: Offset,
    /// Earlier records were in the topic before the first start, and are known from their own time.
    backlog_end: Offset,
    timeline: EventTimeline,
    /// Since they were last taken.
    advances: Vec<ClockAdvance>,
    /// For each record in the open chunk of the decoder: its offset, when it became visible, and whether it
    /// is a replayed record whose original was read too.
    open: Vec<(Offset, Timestamp, bool)>,
}

impl HistoryPartition {
    #[cold]
    fn name(&self) -> String {
        self.decoder.source_plan().partition_name(self.decoder.partition())
    }

    /// Checks the offset and the visibility time of the next record, and returns that time.
    #[inline]
    fn check(
        &self,
        offset: Offset,
        applied_at: Option<Timestamp>,
        is_needed: bool,
    ) -> Result<Timestamp, TrainingHistoryError> {
        let next = self.decoder.position().next;
        let before = self.span.last_applied_at;
        match applied_at.unwrap_or(Timestamp::MIN) {
            _ if offset < next => Err(TrainingHistoryError::OutOfOrder { partition: self.name(), offset, next }),
            _ if applied_at.is_none() && is_needed => {
                Err(TrainingHistoryError::NoAppliedAt { partition: self.name(), offset })
            }
            applied_at if applied_at < before => {
                Err(TrainingHistoryError::AppliedOutOfOrder { partition: self.name(), offset, applied_at, before })
            }
            applied_at => Ok(applied_at),
        }
    }

    /// Notes the record that the decoder has just processed.
    #[inline]
    fn note(&mut self, offset: Offset, applied_at: Option<Timestamp>, known: TrainingMode) {
        let PartitionPosition { next, max, .. } = *self.decoder.position();
        // The maximum stands for the record's own time, because it never falls.
        let applied_at = if offset < self.backlog_end { applied_at.map(|time| time.min(max)) } else { applied_at };
        let span = &mut self.span;
        span.first_applied_at = span.first_applied_at.or(applied_at);
        let applied_at = applied_at.unwrap_or(Timestamp::MIN);
        span.first.get_or_insert((offset, applied_at));
        span.last_applied_at = applied_at;
        self.first_offset.get_or_insert(offset);
        if offset >= self.loaded_from {
            span.loaded_at.get_or_insert(applied_at);
        }
        if max > span.end.max && known == TrainingMode::AsKnown {
            self.advances.push(ClockAdvance { offset, applied_at, max });
        }
        span.end = LogCursor { next, max };
    }

    /// Notes the event times of an accepted record.
    #[inline]
    fn note_times(&mut self, offset: Offset, times: DraftTimes, order: EventOrder) {
        if order == EventOrder::Time && self.decoder.source_plan().event_id.is_some() {
            self.timeline.add(times.oldest, offset);
            if times.newest > times.oldest {
                self.timeline.add(times.newest, offset);
            }
        }
    }

    /// When a row became visible, if its record was applied at `applied_at`.
    #[inline]
    fn visible_from(&self, row: &Row<'_>, applied_at: Timestamp) -> Timestamp {
        if row.head.place.offset() < self.backlog_end { applied_at.min(row.head.ts) } else { applied_at }
    }
}

/// Decides which decoded rows go into the buckets.
#[derive(Debug)]
struct RowRetention {
    order: EventOrder,
    filter: Option<KeyFilter>,
    views: Vec<ViewEvents>,
    rows: RowBuckets,
}

impl RowRetention {
    /// `is_repeated` marks a replayed record whose original was read too.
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
        if self.filter.as_ref().is_some_and(|filter| !filter.contains(KeyFilter::hash(row.head.view, row.head.hash))) {
            return;
        }
        let is_replaced = source.is_replaced(partition, row.head.place.offset(), row.head.ts);
        let rule = match self.order {
            _ if is_repeated || is_replaced && partition.is_import() => DuplicateRule::Always,
            EventOrder::Arrival if is_replaced => DuplicateRule::AlwaysWithId,
            EventOrder::Arrival => DuplicateRule::FirstToArrive,
            EventOrder::Time if is_replaced => DuplicateRule::Always,
            EventOrder::Time => DuplicateRule::Earliest,
        };
        self.rows.push(RowOrigin { partition, applied_at, rule }, row);
    }
}

/// The first step of a training set, for all records or for a group of files.
#[derive(Debug)]
pub struct TrainingHistory {
    plan: Arc<Plan>,
    known: TrainingMode,
    needs_applied_at: bool,
    /// The offset of the first record of a partition, if its records have none.
    first_offset: Offset,
    partitions: BTreeMap<PartitionId, HistoryPartition>,
    retention: RowRetention,
    /// That of the drafters, which have seen each record one time.
    rounding: BTreeMap<SourceId, RoundingTally>,
    current_rows: BTreeMap<SourceId, CurrentRows>,
    erased: BTreeMap<SourceId, u64>,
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
            first_offset: 0,
            partitions: BTreeMap::new(),
            retention: RowRetention { order: EventOrder::Arrival, filter, views, rows },
            rounding: BTreeMap::new(),
            current_rows: BTreeMap::new(),
            erased: BTreeMap::new(),
        }
    }

    #[must_use]
    pub fn plan(&self) -> &Arc<Plan> {
        &self.plan
    }

    /// Numbers records without an offset from this one on. No record may precede.
    pub fn number_from(&mut self, offset: Offset) {
        self.first_offset = offset;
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
            PartitionStart { cursor: LogCursor::start(self.first_offset), first_offset: None },
        )
    }

    /// Like [`Self::register_partition`], in the middle of a partition. It has no effect on one that is registered.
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
                loaded_at: None,
            },
            first_offset,
            loaded_from: source.past.first_load_end.map_or(Offset::MAX, |end| end.saturating_sub(2)),
            backlog_end: source.past.backlog_ends.get(&id.number()).copied().unwrap_or(0),
            timeline: EventTimeline::default(),
            advances: Vec::new(),
            open: Vec::new(),
        });
        Ok(())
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
        let first = || self.partitions.get(&partition)?.first_offset;
        let is_repeated =
            record.headers.rejected_offset().is_some_and(|original| first().is_some_and(|it| it <= original));
        let record = RawRecord { admit: self.retention.order.admits(record.admit), ..*record };
        self.read(partition, record.offset, applied_at, is_repeated, |decoder, inspect| {
            decoder.record_and_inspect(&record, inspect)
        })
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
        self.read(partition, event.offset, applied_at, false, |decoder, inspect| {
            let outcome = decoder.event(&event)?;
            if outcome.is_accepted() {
                inspect(&event);
            }
            Some(outcome)
        })
    }

    /// The offset after the last record of a partition.
    #[must_use]
    pub fn next(&self, partition: PartitionId) -> Offset {
        self.partitions.get(&partition).map_or(self.first_offset, |partition| partition.decoder.position().next)
    }

    fn read(
        &mut self,
        id: PartitionId,
        offset: Offset,
        applied_at: Option<Timestamp>,
        is_repeated: bool,
        read: impl FnOnce(&mut RecordDecoder, &mut dyn FnMut(&ParsedRecord<'_>)) -> Option<RecordOutcome>,
    ) -> Result<RecordOutcome, TrainingHistoryError> {
        self.register_partition(id)?;
        let Some(partition) = self.partitions.get_mut(&id) else { return Err(TrainingHistoryError::UnknownSource(id)) };
        let next = partition.decoder.position().next;
        let source = partition.decoder.source_plan();
        let counts_as_happened = source.table.is_some() && source.past.first_load_end.is_none();
        let applied_at = if counts_as_happened { Some(Timestamp::MIN) } else { applied_at };
        // The history of a derived source continues that of its parent, which another node may have written later.
        let floor = if source.past.derived.is_recorded { partition.span.last_applied_at } else { Timestamp::MIN };
        let applied_at = applied_at.map(|time| time.max(floor));
        let visible_from = partition.check(offset, applied_at, self.needs_applied_at)?;
        let mut times: Option<DraftTimes> = None;
        let outcome = read(&mut partition.decoder, &mut |event| {
            let Some(time) = event.event_time else { return };
            let known = times.get_or_insert(DraftTimes { oldest: time, newest: time });
            *known = DraftTimes { oldest: known.oldest.min(time), newest: known.newest.max(time) };
        });
        let outcome =
            outcome.ok_or_else(|| TrainingHistoryError::OutOfOrder { partition: partition.name(), offset, next })?;
        partition.note(offset, applied_at, self.known);
        if partition.decoder.erased().is_some() {
            *self.erased.entry(id.source()).or_default() += 1;
            let remaining = partition.decoder.erased_times().filter(|_| outcome.is_accepted());
            times = remaining.map(|it| DraftTimes { oldest: it.oldest, newest: it.newest });
        }
        if let Some(times) = times {
            partition.note_times(offset, times, self.retention.order);
        }
        if partition.decoder.changed_row().is_some() {
            self.retain_change(id, offset, visible_from);
            return self.spill_if_full().map(|()| outcome);
        }
        partition.open.push((offset, visible_from, is_repeated));
        if partition.decoder.is_full() {
            self.flush(id);
            self.spill_if_full()?;
        }
        Ok(outcome)
    }

    /// Retains the rows that were decoded since the last call.
    fn flush(&mut self, id: PartitionId) {
        let Some(partition) = self.partitions.get_mut(&id) else { return };
        let Some(chunk) = partition.decoder.cut() else { return };
        let mut records = partition.open.iter().peekable();
        for row in &chunk.rows {
            while records.next_if(|(offset, ..)| *offset < row.head.place.offset()).is_some() {}
            let Some(&&(_, applied_at, is_repeated)) = records.peek() else { unreachable!("each row has a record") };
            let visible_from = partition.visible_from(&row, applied_at);
            self.retention.add(id, partition.decoder.source_plan(), &row, visible_from, is_repeated);
        }
        partition.open.clear();
    }

    fn flush_all(&mut self) {
        let ids: Vec<PartitionId> = self.partitions.keys().copied().collect();
        ids.into_iter().for_each(|id| self.flush(id));
    }

    /// Moves the rows to the spill file if they exceed their memory.
    ///
    /// # Errors
    /// [`TrainingHistoryError::Spill`].
    pub fn spill_if_full(&mut self) -> Result<(), TrainingHistoryError> {
        Ok(self.retention.rows.rows.spill_if_full()?)
    }

    /// As known, the records since the last call that have advanced the event time of their partition.
    pub fn take_advances(&mut self) -> impl Iterator<Item = (PartitionId, Vec<ClockAdvance>)> {
        let advanced = self.partitions.iter_mut().filter(|(_, partition)| !partition.advances.is_empty());
        advanced.map(|(id, partition)| (*id, std::mem::take(&mut partition.advances)))
    }

    /// Ends the reading of records.
    ///
    /// # Errors
    /// [`TrainingHistoryError::Spill`].
    pub fn finish(mut self) -> Result<(RowBuckets, HistoryFacts), TrainingHistoryError> {
        self.flush_all();
        self.spill_if_full()?;
        let mut facts = HistoryFacts { views: self.retention.views, erased: self.erased, ..HistoryFacts::default() };
        for (id, mut partition) in self.partitions {
            let mut counters = partition.decoder.position().counters.clone();
            if partition.decoder.source_plan().repeats_parent() {
                counters = PartitionCounters { views: counters.views, ..PartitionCounters::default() };
            }
            *facts.counters.entry(id.source()).or_default() += &counters;
            facts.rounding.entry(id.source()).or_default().add(&partition.decoder.take_rounding());
            facts.partitions.insert(id, partition.span);
            if partition.timeline != EventTimeline::default() {
                facts.timelines.insert(id, partition.timeline);
            }
        }
        // These decoders have seen only the records with something to report, unless none could be drafted.
        facts.rounding.extend(self.rounding.into_iter().filter(|(_, drafted)| !drafted.is_empty()));
        Ok((self.retention.rows, facts))
    }
}

#[cfg(test)]
mod tests;
