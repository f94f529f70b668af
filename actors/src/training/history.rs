//! Decodes the records of all partitions with the serving decoder and retains the rows of the requested entities.

use std::collections::BTreeMap;
use std::sync::Arc;

use featuregrid_protocol::ids::{Offset, PartitionId};
use featuregrid_protocol::plan::SourcePlan;
use featuregrid_protocol::position::{PartitionCounters, PartitionPosition};
use featuregrid_protocol::row::RowHead;
use featuregrid_protocol::time::{Span, Timestamp};
use thiserror::Error;

use super::questions::{Known, Questions};
use super::rows::{Held, Rows};
use super::visibility::{Marks, Stand};
use crate::decode::{ParsedRecord, RawRecord, RecordDecoder, RecordOutcome};
use crate::dedup::{DedupHorizon, KnownIds};

/// An error in reading the history or evaluating its queries.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum HistoryError {
    /// A partition of a source that the definitions do not have.
    #[error("{0} does not belong to a source of the definitions; leave it out")]
    UnknownSource(PartitionId),
    /// Records of a partition must come in the order of the log.
    #[error("{partition}: offset {offset} follows {next_less_one}; sort the records of each partition by offset, without duplicates", next_less_one = next.saturating_sub(1))]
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
    /// The memory budget is exceeded.
    #[error("the events of the requested keys need more than {budget} bytes; request fewer keys at a time")]
    TooLarge {
        /// In bytes.
        budget: usize,
    },
}

#[derive(Debug)]
struct Partition {
    interpreter: RecordDecoder,
    marks: Marks,
    known_for: Span,
}

/// The queries of a training set and the rows needed to evaluate them.
#[derive(Debug)]
pub struct History {
    pub(super) questions: Questions,
    pub(super) instants: Arc<[Timestamp]>,
    partitions: BTreeMap<PartitionId, Partition>,
    known: KnownIds,
    rows: Rows,
    /// Reused buffer: the entity of each row of the current chunk.
    found: Vec<Option<u32>>,
    duplicates: u64,
    budget: usize,
}

impl History {
    /// An empty history that retains only the queried entities. Queries and rows may use about `budget` bytes.
    #[must_use]
    pub fn new(questions: Questions, budget: usize) -> Self {
        Self {
            instants: questions.instants().into(),
            rows: Rows::new(questions.entities.len()),
            found: Vec::new(),
            questions,
            partitions: BTreeMap::new(),
            known: KnownIds::default(),
            duplicates: 0,
            budget,
        }
    }

    #[must_use]
    pub fn questions(&self) -> &Questions {
        &self.questions
    }

    /// Registers a partition, so that tokens may name it even if it has no records.
    ///
    /// # Errors
    /// [`HistoryError::UnknownSource`] and [`HistoryError::TooLarge`].
    pub fn knows(&mut self, partition: PartitionId) -> Result<(), HistoryError> {
        if self.partitions.contains_key(&partition) { Ok(()) } else { self.open(partition) }
    }

    /// Adds the next record of a partition, with its visibility time if known.
    ///
    /// # Errors
    /// Any [`HistoryError`] except [`HistoryError::UnknownPartition`]. The history is unusable afterwards.
    pub fn record(
        &mut self,
        partition: PartitionId,
        record: &RawRecord<'_>,
        applied_at: Option<Timestamp>,
    ) -> Result<RecordOutcome, HistoryError> {
        self.read(partition, record.offset, applied_at, |interpreter| interpreter.record(record))
    }

    /// Like [`History::record`], for an already parsed record.
    ///
    /// # Errors
    /// As [`History::record`].
    pub fn event(
        &mut self,
        partition: PartitionId,
        event: &ParsedRecord<'_>,
        applied_at: Option<Timestamp>,
    ) -> Result<RecordOutcome, HistoryError> {
        self.read(partition, event.offset, applied_at, |interpreter| interpreter.event(event))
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
    ) -> Result<RecordOutcome, HistoryError> {
        self.knows(id)?;
        let Some(partition) = self.partitions.get_mut(&id) else { return Err(HistoryError::UnknownSource(id)) };
        let position = partition.interpreter.position();
        let stand = Stand { next: position.next, max: position.max };
        if offset < stand.next {
            return Err(HistoryError::OutOfOrder { partition: id, offset, next: stand.next });
        }
        if applied_at.is_none() && partition.marks.need_instants() {
            return Err(HistoryError::NoAppliedAt { partition: id, offset });
        }
        let visible_at = applied_at.unwrap_or(Timestamp::MIN);
        partition.marks.pass(stand, offset, visible_at).map_err(|unordered| HistoryError::AppliedOutOfOrder {
            partition: id,
            offset,
            applied_at: visible_at,
            before: unordered.before,
        })?;
        let outcome = read(&mut partition.interpreter);
        if partition.interpreter.is_full() {
            self.keep(id)?;
        }
        outcome.ok_or(HistoryError::OutOfOrder { partition: id, offset, next: stand.next })
    }

    fn open(&mut self, id: PartitionId) -> Result<(), HistoryError> {
        let plan = &self.questions.plan;
        let source = plan.source(id.source()).ok_or(HistoryError::UnknownSource(id))?;
        let partition = Partition {
            known_for: SourcePlan::id_retention(source),
            interpreter: RecordDecoder::new(Arc::clone(plan), id, PartitionPosition::start(0)),
            marks: Marks::new(self.questions.offsets(id), Arc::clone(&self.instants)),
        };
        self.partitions.insert(id, partition);
        self.check()
    }

    /// Deduplicates and stores the requested rows decoded since the last call.
    fn keep(&mut self, id: PartitionId) -> Result<(), HistoryError> {
        let Some(partition) = self.partitions.get_mut(&id) else { return Ok(()) };
        let Some(chunk) = partition.interpreter.cut() else { return Ok(()) };
        self.questions.find_all(&chunk.rows, &mut self.found);
        for (row, found) in chunk.rows.iter().zip(&self.found) {
            let Some(entity) = *found else { continue };
            let view = self.questions.plan.views[usize::from(row.head.view)].id;
            if !self.known.admit(id, view, &row, partition.known_for) {
                self.duplicates += 1;
                continue;
            }
            let RowHead { ts, offset, present, bad, .. } = *row.head;
            self.rows.push(Held::new(id, entity, ts, offset, (present, bad)), row.numbers, row.texts);
        }
        self.known.expire(id, DedupHorizon::of(chunk.max_after, chunk.to, partition.known_for));
        self.check()
    }

    fn check(&self) -> Result<(), HistoryError> {
        let marks: usize = self.partitions.values().map(|partition| partition.marks.bytes()).sum();
        let bytes = self.questions.bytes() + marks + self.rows.bytes() + self.known.bytes();
        if bytes > self.budget { Err(HistoryError::TooLarge { budget: self.budget }) } else { Ok(()) }
    }

    /// Flushes all partitions and resolves the remaining checkpoints. No record may follow.
    pub(super) fn finish(&mut self) -> Result<(), HistoryError> {
        let ids: Vec<PartitionId> = self.partitions.keys().copied().collect();
        for id in ids {
            self.keep(id)?;
        }
        for partition in self.partitions.values_mut() {
            let position = partition.interpreter.position();
            partition.marks.finish(Stand { next: position.next, max: position.max });
        }
        let known = self.questions.partitions();
        let missing = known.iter().find(|(partition, _)| !self.partitions.contains_key(partition));
        match (self.questions.known, missing) {
            (Known::AsKnown, Some((partition, offset))) => {
                Err(HistoryError::UnknownPartition { partition: *partition, offset: *offset })
            }
            _ => Ok(()),
        }
    }

    /// Every row, in order of offset for each partition.
    pub(super) fn held(&self) -> &Rows {
        &self.rows
    }

    pub(super) fn marks(&self) -> impl Iterator<Item = (PartitionId, &Marks)> {
        self.partitions.iter().map(|(id, partition)| (*id, &partition.marks))
    }

    /// The number of retained rows. Final after the queries were evaluated.
    #[must_use]
    pub fn rows(&self) -> usize {
        self.rows.len()
    }

    /// The number of duplicate rows of the requested entities.
    #[must_use]
    pub fn duplicates(&self) -> u64 {
        self.duplicates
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
