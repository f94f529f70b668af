//! The loader of a derived source on one node, under one version of the definitions.
//!
//! Its caller passes it the records of the parent, answers [`DerivedLoader::due_reads`] until there are
//! none, and writes the segments. Nothing counts before its segment exists, so the work can be dropped at any time.

use std::collections::BTreeMap;
use std::sync::Arc;

use featuregrid_protocol::ids::{Offset, PartitionId, SourceId};
use featuregrid_protocol::limits::READ_ENTITIES_MAX;
use featuregrid_protocol::mutations::{Mutation, enabled};
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::position::{LogCursor, OffsetVector};
use featuregrid_protocol::schema::ParsedSchema;
use featuregrid_protocol::table_log::{SegmentHead, TableSegment};
use featuregrid_protocol::time::Timestamp;

use super::partition::PartitionLoader;
use super::{LookupEvaluator, LookupRead};
use crate::decode::RawRecord;
use crate::ownership::control::ActivationHistory;
use crate::ports::MonotonicTime;
use crate::schemas::NeededSchema;
use crate::shard::{ResultSelection, ViewReading};

pub struct DerivedLoader {
    history: Arc<ActivationHistory>,
    /// For the definitions in force, and for those of a running backfill if they have other lookups.
    evaluators: Vec<LookupEvaluator>,
    /// By the partition of the derived source, as in all methods.
    partitions: BTreeMap<PartitionId, PartitionLoader>,
}

/// Reads of one view. They hold until the next segment is taken.
#[derive(Clone, Debug)]
pub struct LookupBatch {
    pub selection: ResultSelection,
    pub reads: Vec<LookupRead>,
    evaluator: usize,
    lookup: usize,
    events: Vec<PendingEvent>,
}

#[derive(Clone, Copy, Debug)]
struct PendingEvent {
    partition: PartitionId,
    record: usize,
    row: usize,
}

impl LookupBatch {
    /// The offsets that the reads need (PROTOCOLS L R6). `ends` are those of all logs, from after the time that was
    /// passed to [`DerivedLoader::due_reads`].
    #[must_use]
    pub fn at_least(&self, plan: &Plan, ends: &OffsetVector) -> OffsetVector {
        let mut own = ends.clone();
        own.0.retain(|it, _| it.source() == plan.views[self.selection.view].source && !enabled(Mutation::L8AnyState));
        own
    }
}

impl DerivedLoader {
    /// It has no partition yet.
    #[must_use]
    pub fn new(history: Arc<ActivationHistory>, source: SourceId) -> Self {
        let served = &history.latest().plan;
        let mut definitions: Vec<&Plan> = served.declaring(source).collect();
        definitions.dedup_by_key(|plan| {
            Vec::from_iter(plan.derived(source).into_iter().flat_map(|it| &it.inputs).map(|it| it.id))
        });
        let evaluator = |plan: &Plan| LookupEvaluator::live(Arc::new(plan.clone()), source, Arc::clone(served));
        Self {
            evaluators: definitions.into_iter().filter_map(evaluator).collect(),
            partitions: BTreeMap::new(),
            history,
        }
    }

    /// The definitions in force, whose views it reads.
    #[must_use]
    pub fn plan(&self) -> &Arc<Plan> {
        &self.history.latest().plan
    }

    /// Continues a partition after its last segment, or after the default head if it has none. `begin` is the first
    /// offset of the parent that belongs to the cluster.
    pub fn start(&mut self, partition: PartitionId, head: &SegmentHead, begin: Offset) {
        self.partitions.insert(partition, PartitionLoader::new(&self.history, partition, head, begin));
    }

    /// Drops the work on a partition. That must follow a segment which is not known to be written (trace L1).
    pub fn stop(&mut self, partition: PartitionId) {
        if !enabled(Mutation::L1ContinuesAfterSuccessor) {
            self.partitions.remove(&partition);
        }
    }

    /// The offset of the parent that a partition needs next; `None` unless it is started.
    #[must_use]
    pub fn next_offset(&self, partition: PartitionId) -> Option<Offset> {
        self.partitions.get(&partition).map(|it| it.parent.position().next)
    }

    /// The memory of the records that are in no segment yet.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.partitions.values().map(|partition| partition.bytes).sum()
    }

    /// Takes the next record of the parent, which was in its log by `arrived`.
    ///
    /// # Errors
    /// That of `schemas`. The record must then be passed again.
    pub fn record<E>(
        &mut self,
        partition: PartitionId,
        record: &RawRecord<'_>,
        arrived: MonotonicTime,
        schemas: impl FnMut(&NeededSchema) -> Result<Arc<ParsedSchema>, E>,
    ) -> Result<(), E> {
        if let Some(own) = self.partitions.get_mut(&partition).filter(|it| it.parent.position().next <= record.offset) {
            own.prepare(&self.history, &self.evaluators, record, schemas)?;
            own.record(&self.evaluators, record, arrived);
        }
        Ok(())
    }

    /// Passes offsets of the parent that have no event.
    pub fn skip_to(&mut self, partition: PartitionId, cursor: LogCursor) {
        if let Some(own) = self.partitions.get_mut(&partition) {
            own.parent.skip_to(cursor);
        }
    }

    /// The reads that are possible at `now`. Their answers may make further ones possible.
    pub fn due_reads(&mut self, now: MonotonicTime) -> Vec<LookupBatch> {
        let mut batches: Vec<LookupBatch> = Vec::new();
        for (at, evaluator) in self.evaluators.iter().enumerate() {
            for lookup in evaluator.lookups() {
                let mut due = Vec::new();
                for (&partition, own) in &mut self.partitions {
                    for (record, pending) in own.pending.iter_mut().enumerate() {
                        let age = now - pending.arrived;
                        due.extend(pending.events[at].iter_mut().enumerate().filter_map(|(row, event)| {
                            Some((evaluator.next_read(event, lookup, age)?, PendingEvent { partition, record, row }))
                        }));
                    }
                }
                let mut due = due.into_iter();
                while let Some(selection) = evaluator.selection(lookup).filter(|_| due.len() > 0).cloned() {
                    let (reads, events) = due.by_ref().take(READ_ENTITIES_MAX).unzip();
                    batches.push(LookupBatch { selection, reads, evaluator: at, lookup, events });
                }
            }
        }
        batches
    }

    /// Takes an answer for each read of a batch.
    pub fn accept(&mut self, batch: &LookupBatch, answers: impl IntoIterator<Item = ViewReading>) {
        for (&PendingEvent { partition, record, row }, answer) in batch.events.iter().zip(answers) {
            if let Some(own) = self.partitions.get_mut(&partition) {
                let event = &mut own.pending[record].events[batch.evaluator][row];
                self.evaluators[batch.evaluator].accept(event, batch.lookup, answer.edge, answer.readings);
            }
        }
    }

    /// The next segment of a partition, to be created if absent; `None` if it would cover no offset.
    ///
    /// It ends at or before `visible`, the offset up to which the node has applied the parent. No activation lies
    /// before that, so its records were judged by the right plan.
    pub fn take_segment(&mut self, partition: PartitionId, visible: Offset, now: Timestamp) -> Option<TableSegment> {
        self.partitions.get_mut(&partition)?.take_segment(&self.evaluators, visible, now)
    }
}
