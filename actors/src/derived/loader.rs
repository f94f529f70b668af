//! The loader of a derived source on one node, under one version of the definitions.
//!
//! The loader copies the records of the parent source to the derived log, and adds their looked-up values. The caller
//! passes in the parent's records, answers [`DerivedLoader::due_reads`] until none are left, and writes the resulting
//! segments. Nothing takes effect before its segment is stored, so the work can be dropped at any time.
//!
//! A *derived source* enriches each event of its *parent* with values from tables or views. The *derived log* holds the
//! results in the object store, as a series of files called *segments*. A segment's *head* has the state that is needed
//! to continue after it. `Mutation` branches are deliberate bugs that only tests enable.

use std::collections::BTreeMap;
use std::sync::Arc;

use featuregrid_protocol::ids::{Offset, PartitionId, SourceId};
use featuregrid_protocol::limits::READ_ENTITIES_MAX;
use featuregrid_protocol::mutations::{Mutation, enabled};
use featuregrid_protocol::plan::{KnownVersions, Plan};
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
    /// The versions of the definitions, and the offsets from which each is in force.
    history: Arc<ActivationHistory>,
    /// An evaluator for the definitions in force, and another for a running backfill if its lookups differ.
    evaluators: Vec<LookupEvaluator>,
    /// The started partitions. All partition ids in this type refer to the derived source, not to its parent.
    partitions: BTreeMap<PartitionId, PartitionLoader>,
}

/// A batch of reads of one view. The batch is valid only until the next segment is taken.
#[derive(Clone, Debug)]
pub struct LookupBatch {
    pub selection: ResultSelection,
    pub reads: Vec<LookupRead>,
    /// The index of the evaluator, and of the lookup within it.
    evaluator: usize,
    lookup: usize,
    /// The event that each of `reads` belongs to.
    events: Vec<PendingEvent>,
}

#[derive(Clone, Copy, Debug)]
struct PendingEvent {
    partition: PartitionId,
    /// The index in the partition's queue of pending records.
    record: usize,
    /// The number of the event within its record.
    row: usize,
}

impl LookupBatch {
    /// The offsets that the looked-up view must have reached (`docs/internals/protocols.md`, section L, rule R6).
    /// `ends` holds the end offsets of all logs, sampled after the time that was passed to
    /// [`DerivedLoader::due_reads`].
    #[must_use]
    pub fn at_least(&self, plan: &Plan, ends: &OffsetVector) -> OffsetVector {
        let mut required = ends.clone();
        required.0.retain(|partition, _| {
            partition.source() == plan.views[self.selection.view].source && !enabled(Mutation::L8AnyState)
        });
        required
    }
}

impl DerivedLoader {
    /// Creates a loader without any started partition.
    #[must_use]
    pub fn new(history: Arc<ActivationHistory>, source: SourceId) -> Self {
        let served = &history.latest().plan;
        // The served plan and the target of a running backfill. One evaluator suffices if both look up the same values.
        let mut definitions: Vec<&Plan> = served.derivations().declaring(source).collect();
        definitions.dedup_by_key(|plan| {
            Vec::from_iter(
                plan.sources.derived(source).into_iter().flat_map(|derived| &derived.inputs).map(|input| input.id),
            )
        });

        let evaluator = |plan: &Plan| LookupEvaluator::live(Arc::new(plan.clone()), source, Arc::clone(served));
        Self {
            evaluators: definitions.into_iter().filter_map(evaluator).collect(),
            partitions: BTreeMap::new(),
            history,
        }
    }

    /// The definitions in force, whose views the loader reads.
    #[must_use]
    pub fn plan(&self) -> &Arc<Plan> {
        &self.history.latest().plan
    }

    /// Continues a partition after its last segment, or after the default head if it has none. `begin` is the first
    /// offset of the parent that belongs to the cluster.
    pub fn start(&mut self, partition: PartitionId, head: &SegmentHead, begin: Offset) {
        self.partitions.insert(partition, PartitionLoader::new(&self.history, partition, head, begin));
    }

    /// Drops the work on a partition. Call this whenever a segment is not known to have been written (trace L1).
    pub fn stop(&mut self, partition: PartitionId) {
        if !enabled(Mutation::L1ContinuesAfterSuccessor) {
            self.partitions.remove(&partition);
        }
    }

    /// The offset of the parent that a partition needs next; `None` unless it is started.
    #[must_use]
    pub fn next_offset(&self, partition: PartitionId) -> Option<Offset> {
        self.partitions.get(&partition).map(|loader| loader.parent.position().next)
    }

    /// The memory of the records that are in no segment yet.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.partitions.values().map(|partition| partition.bytes).sum()
    }

    /// Takes the next record of the parent, which was in its log by `arrived`.
    ///
    /// # Errors
    /// Returns the error of `schemas`. The record must then be passed again.
    pub fn record<E>(
        &mut self,
        partition: PartitionId,
        record: &RawRecord<'_>,
        arrived: MonotonicTime,
        schemas: impl FnMut(&NeededSchema) -> Result<Arc<ParsedSchema>, E>,
    ) -> Result<(), E> {
        if let Some(loader) = self.partitions.get_mut(&partition)
            && loader.parent.position().next <= record.offset
        {
            loader.prepare(&self.history, &self.evaluators, record, schemas)?;
            loader.record(&self.evaluators, record, arrived);
        }
        Ok(())
    }

    /// Passes offsets of the parent that have no event.
    pub fn skip_to(&mut self, partition: PartitionId, cursor: LogCursor) {
        if let Some(loader) = self.partitions.get_mut(&partition) {
            loader.parent.skip_to(cursor);
        }
    }

    /// The reads that are possible at `now`, when the wall clock shows `clock`. Their answers may make further ones
    /// possible.
    pub fn due_reads(&mut self, now: MonotonicTime, clock: Timestamp) -> Vec<LookupBatch> {
        let mut batches: Vec<LookupBatch> = Vec::new();
        for (evaluator_index, evaluator) in self.evaluators.iter().enumerate() {
            for lookup in evaluator.lookups() {
                let due = due_reads_of_lookup(&mut self.partitions, evaluator, evaluator_index, lookup, now, clock);

                // Split the reads into batches of limited size.
                let Some(selection) = evaluator.selection(lookup) else { continue };
                let mut unbatched = due.into_iter();
                while unbatched.len() > 0 {
                    let selection = selection.clone();
                    let (reads, events) = unbatched.by_ref().take(READ_ENTITIES_MAX).unzip();
                    batches.push(LookupBatch { selection, reads, evaluator: evaluator_index, lookup, events });
                }
            }
        }
        batches
    }

    /// Notes which versions the table of a batch has. Call this before [`Self::accept`].
    pub fn set_known_versions(&mut self, batch: &LookupBatch, versions: Option<KnownVersions>) {
        self.evaluators[batch.evaluator].set_known_versions(batch.lookup, versions);
    }

    /// Takes an answer for each read of a batch.
    pub fn accept(&mut self, batch: &LookupBatch, answers: impl IntoIterator<Item = ViewReading>) {
        for (&PendingEvent { partition, record, row }, answer) in batch.events.iter().zip(answers) {
            if let Some(loader) = self.partitions.get_mut(&partition) {
                let event = &mut loader.pending[record].events[batch.evaluator][row];
                self.evaluators[batch.evaluator].accept(event, batch.lookup, answer.edge, answer.readings);
            }
        }
    }

    /// The next segment of a partition, or `None` if it would cover no offset. The caller must store the segment with a
    /// create-if-absent write.
    ///
    /// The segment ends at or before `visible`, the offset up to which the node has applied the parent. No new
    /// definitions can take effect before that offset, so the segment's records were decoded under the right plan.
    pub fn take_segment(&mut self, partition: PartitionId, visible: Offset, now: Timestamp) -> Option<TableSegment> {
        self.partitions.get_mut(&partition)?.take_segment(&self.evaluators, visible, now)
    }
}

/// Collects the reads that are due for one lookup, over all pending events of all partitions.
fn due_reads_of_lookup(
    partitions: &mut BTreeMap<PartitionId, PartitionLoader>,
    evaluator: &LookupEvaluator,
    evaluator_index: usize,
    lookup: usize,
    now: MonotonicTime,
    clock: Timestamp,
) -> Vec<(LookupRead, PendingEvent)> {
    let mut due = Vec::new();
    for (&partition, loader) in partitions {
        for (record, pending) in loader.pending.iter_mut().enumerate() {
            let age = now - pending.arrived;
            // A record has a separate list of its events for each evaluator.
            for (row, event) in pending.events[evaluator_index].iter_mut().enumerate() {
                event.received.get_or_insert(clock - age);
                if let Some(read) = evaluator.next_read(event, lookup, age) {
                    due.push((read, PendingEvent { partition, record, row }));
                }
            }
        }
    }
    due
}
