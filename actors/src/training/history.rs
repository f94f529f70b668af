//! Decodes the records of all partitions with the serving decoder and retains the rows of the requested entities.

mod batch;

use std::collections::BTreeMap;
use std::sync::Arc;

use featuregrid_protocol::ids::SourceId;
use featuregrid_protocol::ids::{Offset, PartitionId};

use featuregrid_protocol::position::{PartitionCounters, PartitionPosition};
use featuregrid_protocol::time::Timestamp;
use thiserror::Error;

pub use self::batch::AcceptedDrafts;
use super::queries::{QueryMatch, TrainingMode, TrainingQueries, VisibilityTimes};
use super::retention::RowRetention;
use super::retention::ViewEvents;
use super::rows::RetainedRows;
use super::visibility::{VisibilityCheckpoints, VisiblePosition};
use crate::decode::RoundingTally;
use crate::decode::{ParsedRecord, RawRecord, RecordDecoder, RecordOutcome};
use crate::dedup::DedupHorizon;

/// An error in reading the history or evaluating its queries.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum TrainingHistoryError {
    /// A partition of a source that the definitions do not have.
    #[error("{0} does not belong to a source of the definitions; leave it out")]
    UnknownSource(PartitionId),
    /// Records of a partition must come in the order of the log.
    #[error("{partition}: offset {offset} follows {next_less_one}; sort the records of each partition by offset, without duplicates, or add `--order time`", next_less_one = next.saturating_sub(1))]
    OutOfOrder {
        partition: PartitionId,
        offset: Offset,
        /// The smallest acceptable offset.
        next: Offset,
    },
    /// An as-known query by time needs the record's visibility time, which is missing.
    #[error(
        "{partition} offset {offset}: `applied_at` is missing, and `--known as-known` needs it; add it to the events or a `token` to every row of the spine, or use `--known as-happened`"
    )]
    NoAppliedAt { partition: PartitionId, offset: Offset },
    /// A partition is applied in order of offset, so later records are visible later.
    #[error(
        "{partition} offset {offset}: `applied_at` is {applied_at}, before that of the previous record ({before}); records of a partition are applied in order of offset"
    )]
    AppliedOutOfOrder {
        partition: PartitionId,
        offset: Offset,
        applied_at: Timestamp,
        /// The visibility time of the previous record.
        before: Timestamp,
    },
    /// A token names offsets of a partition without any event.
    #[error("a token contains {partition} up to offset {offset}, but there are no events of that partition; add them")]
    UnknownPartition {
        partition: PartitionId,
        /// The largest offset that a token names.
        offset: Offset,
    },
    #[error("`--order time` ignores when events arrived, which `--known as-known` needs; use `--known as-happened`")]
    ArrivalUnknown,
    /// The memory budget is exceeded.
    #[error("the events of the requested keys need more than {budget} bytes; request fewer keys at a time")]
    TooLarge {
        /// In bytes.
        budget: usize,
    },
}

/// What the order of records means.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EventOrder {
    /// They arrived in this order, which determines late records and duplicates.
    Arrival,
    /// Nothing: they count as sorted by event time. None is late, and of those with one id, the earliest counts.
    Time,
}

impl EventOrder {
    /// Whether a record passes the lateness check, given whether it is marked to do so.
    pub(super) fn admits(self, is_marked: bool) -> bool {
        is_marked || self == Self::Time
    }
}

#[derive(Debug)]
struct HistoryPartition {
    interpreter: RecordDecoder,
    checkpoints: VisibilityCheckpoints,

    first_offset: Option<Offset>,
    first_applied_at: Option<Timestamp>,
    /// The offsets in the current chunk, ascending, of replayed records whose original was read too.
    repeated: Vec<Offset>,
}

impl HistoryPartition {
    /// Checks the offset and the visibility time of the next record, and notes the position before it. Idempotent.
    #[inline]
    fn observe(&mut self, offset: Offset, applied_at: Option<Timestamp>) -> Result<(), TrainingHistoryError> {
        let partition = self.interpreter.partition();
        let PartitionPosition { next, max, .. } = *self.interpreter.position();
        if offset < next {
            return Err(TrainingHistoryError::OutOfOrder { partition, offset, next });
        }
        if applied_at.is_none() && self.checkpoints.needs_applied_at() {
            return Err(TrainingHistoryError::NoAppliedAt { partition, offset });
        }
        self.first_applied_at = self.first_applied_at.or(applied_at);
        let applied_at = applied_at.unwrap_or(Timestamp::MIN);
        self.checkpoints.observe(VisiblePosition { next, max }, offset, applied_at).map_err(|unordered| {
            TrainingHistoryError::AppliedOutOfOrder { partition, offset, applied_at, before: unordered.before }
        })?;
        self.first_offset.get_or_insert(offset);
        Ok(())
    }
}

/// The queries of a training set and the rows needed to evaluate them.
#[derive(Debug)]
pub struct TrainingHistory {
    pub(super) queries: Arc<TrainingQueries>,
    pub(super) visibility_times: VisibilityTimes,
    partitions: BTreeMap<PartitionId, HistoryPartition>,
    retention: RowRetention,
    /// Reused buffer: the entity of each row of the current chunk.
    found: Vec<Option<QueryMatch>>,
    budget: usize,
    /// That of the drafters, which have seen each record one time.
    rounding: BTreeMap<SourceId, RoundingTally>,
}

impl TrainingHistory {
    /// An empty history that retains only what the queries need. Queries and rows may use about `budget` bytes.
    #[must_use]
    pub fn new(queries: TrainingQueries, budget: usize) -> Self {
        Self {
            visibility_times: queries.visibility_times(),
            retention: RowRetention::new(&queries),
            found: Vec::new(),
            queries: Arc::new(queries),
            partitions: BTreeMap::new(),
            budget,
            rounding: BTreeMap::new(),
        }
    }

    #[must_use]
    pub fn queries(&self) -> &Arc<TrainingQueries> {
        &self.queries
    }

    /// Also counts the duplicates of keys that are not queried, if their hash modulo `parts` is `part`.
    pub fn count_all_duplicates(&mut self, part: u64, parts: u64) {
        self.retention.counted_keys = Some((part, parts));
    }

    /// Sets the order of the records that follow. The default is [`EventOrder::Arrival`].
    ///
    /// # Errors
    /// [`TrainingHistoryError::ArrivalUnknown`] and [`TrainingHistoryError::TooLarge`].
    pub fn set_order(&mut self, order: EventOrder) -> Result<(), TrainingHistoryError> {
        if order == EventOrder::Time && self.queries.known == TrainingMode::AsKnown {
            return Err(TrainingHistoryError::ArrivalUnknown);
        }
        if order != self.retention.order {
            self.flush_all()?;
            self.retention.order = order;
        }
        Ok(())
    }

    #[must_use]
    pub fn decoder(&self, partition: PartitionId) -> Option<&RecordDecoder> {
        self.partitions.get(&partition).map(|partition| &partition.interpreter)
    }

    /// The decoder, for loading the schemas of the next record.
    pub fn decoder_mut(&mut self, partition: PartitionId) -> Option<&mut RecordDecoder> {
        self.partitions.get_mut(&partition).map(|partition| &mut partition.interpreter)
    }

    /// Registers a partition, so that tokens may name it even if it has no records.
    ///
    /// # Errors
    /// [`TrainingHistoryError::UnknownSource`] and [`TrainingHistoryError::TooLarge`].
    pub fn register_partition(&mut self, partition: PartitionId) -> Result<(), TrainingHistoryError> {
        if self.partitions.contains_key(&partition) { Ok(()) } else { self.open(partition) }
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
        if let Some(original) = record.headers.rejected_offset()
            && let Some(state) = self.partitions.get_mut(&partition)
            && state.first_offset.is_some_and(|first| first <= original)
        {
            state.repeated.push(record.offset);
        }
        let record = RawRecord { admit: self.retention.order.admits(record.admit), ..*record };
        self.read(partition, record.offset, applied_at, |interpreter| interpreter.record(&record))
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
        self.read(partition, event.offset, applied_at, |interpreter| interpreter.event(&event))
    }

    /// The offset after the last record of a partition.
    #[must_use]
    pub fn next(&self, partition: PartitionId) -> Offset {
        self.partitions.get(&partition).map_or(0, |partition| partition.interpreter.position().next)
    }

    fn read(
        &mut self,
        id: PartitionId,
        offset: Offset,
        applied_at: Option<Timestamp>,
        read: impl FnOnce(&mut RecordDecoder) -> Option<RecordOutcome>,
    ) -> Result<RecordOutcome, TrainingHistoryError> {
        self.register_partition(id)?;
        let Some(partition) = self.partitions.get_mut(&id) else { return Err(TrainingHistoryError::UnknownSource(id)) };
        let next = partition.interpreter.position().next;
        let source = partition.interpreter.source_plan();
        let counts_as_happened = source.table.is_some() && source.past.first_load_end.is_none();
        let applied_at = if counts_as_happened { Some(Timestamp::MIN) } else { applied_at };
        partition.observe(offset, applied_at)?;
        let outcome = read(&mut partition.interpreter);
        if partition.interpreter.is_full() {
            self.flush(id);
            self.check_budget()?;
        }
        outcome.ok_or(TrainingHistoryError::OutOfOrder { partition: id, offset, next })
    }

    fn open(&mut self, id: PartitionId) -> Result<(), TrainingHistoryError> {
        let plan = &self.queries.plan;
        plan.source(id.source()).ok_or(TrainingHistoryError::UnknownSource(id))?;
        let partition = HistoryPartition {
            first_offset: None,
            first_applied_at: None,
            repeated: Vec::new(),
            interpreter: RecordDecoder::new(Arc::clone(plan), id, PartitionPosition::start(0)),
            checkpoints: VisibilityCheckpoints::new(
                self.queries.offsets(id),
                Arc::clone(&self.visibility_times.distinct),
            ),
        };
        self.partitions.insert(id, partition);
        self.check_budget()
    }

    /// Deduplicates and stores the requested rows decoded since the last call.
    fn flush(&mut self, id: PartitionId) {
        let Some(partition) = self.partitions.get_mut(&id) else { return };
        let Some(chunk) = partition.interpreter.cut() else { return };
        let repeated = std::mem::take(&mut partition.repeated);
        let source = partition.interpreter.source_plan();
        self.queries.find_all(&chunk.rows, &mut self.found);
        for (row, found) in chunk.rows.iter().zip(&self.found) {
            let is_repeated = repeated.binary_search(&row.head.place.offset()).is_ok();
            self.retention.add((id, source), &row, *found, is_repeated);
        }
        self.retention.known.expire(id, |_| DedupHorizon::of(chunk.max_after, chunk.to, source.id_rules(id)));
    }

    fn flush_all(&mut self) -> Result<(), TrainingHistoryError> {
        let ids: Vec<PartitionId> = self.partitions.keys().copied().collect();
        ids.into_iter().for_each(|id| self.flush(id));
        self.check_budget()
    }

    /// # Errors
    /// [`TrainingHistoryError::TooLarge`] if queries and rows need more memory than the budget.
    pub fn check_budget(&self) -> Result<(), TrainingHistoryError> {
        let checkpoints: usize = self.partitions.values().map(|partition| partition.checkpoints.bytes()).sum();
        let bytes = self.queries.bytes() + checkpoints + self.retention.bytes();
        if bytes > self.budget { Err(TrainingHistoryError::TooLarge { budget: self.budget }) } else { Ok(()) }
    }

    /// Flushes all partitions and resolves the remaining checkpoints. No record may follow.
    pub(super) fn finish(&mut self) -> Result<(), TrainingHistoryError> {
        self.flush_all()?;
        for partition in self.partitions.values_mut() {
            let position = partition.interpreter.position();
            partition.checkpoints.finish(VisiblePosition { next: position.next, max: position.max });
        }
        let known = self.queries.partitions();
        let missing = known.iter().find(|(partition, _)| !self.partitions.contains_key(partition));
        match (self.queries.known, missing) {
            (TrainingMode::AsKnown, Some((partition, offset))) => {
                Err(TrainingHistoryError::UnknownPartition { partition: *partition, offset: *offset })
            }
            _ => Ok(()),
        }
    }

    /// Every row, in order of offset for each partition.
    pub(super) fn retained_rows(&self) -> &RetainedRows {
        &self.retention.rows
    }

    pub(super) fn checkpoints(&self) -> impl Iterator<Item = (PartitionId, &VisibilityCheckpoints)> {
        self.partitions.iter().map(|(id, partition)| (*id, &partition.checkpoints))
    }

    /// The number of rows of queried entities, without duplicates. Final after the queries were evaluated.
    #[must_use]
    pub fn rows(&self) -> usize {
        self.retention.matched
    }

    /// Final after the queries were evaluated.
    #[must_use]
    pub fn events_of(&self, view: usize) -> &ViewEvents {
        &self.retention.views[view].events
    }

    /// When the first record of a source became visible, if its records tell.
    #[must_use]
    pub fn first_applied_at(&self, source: SourceId) -> Option<Timestamp> {
        self.partitions.iter().filter(|(id, _)| id.source() == source).filter_map(|(_, it)| it.first_applied_at).min()
    }

    /// One line for each field whose values were rounded.
    pub fn take_rounding(&mut self) -> Vec<String> {
        let mut tallies: BTreeMap<SourceId, RoundingTally> = BTreeMap::new();
        for (id, partition) in &mut self.partitions {
            tallies.entry(id.source()).or_default().add(&partition.interpreter.take_rounding());
        }
        // These decoders have seen only the records with something to report, unless none could be drafted.
        tallies.extend(std::mem::take(&mut self.rounding).into_iter().filter(|(_, drafted)| !drafted.is_empty()));
        tallies.iter().flat_map(|(id, tally)| tally.lines(&self.queries.plan.sources[usize::from(id.0)])).collect()
    }

    /// The number of duplicate rows of the requested entities.
    #[must_use]
    pub fn duplicates(&self) -> u64 {
        self.retention.duplicates
    }

    /// The record counters, summed over all partitions.
    #[must_use]
    pub fn counters(&self) -> PartitionCounters {
        let mut counters = PartitionCounters::default();
        for partition in self.partitions.values() {
            counters += &partition.interpreter.position().counters;
        }
        counters
    }
}

#[cfg(test)]
mod tests;
