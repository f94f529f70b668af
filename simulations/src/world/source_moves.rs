//! An operator who stops the source and resumes it on another topic (`docs/internals/protocols.md`, section M).
//!
//! The simulated log has the offsets of the cluster, because only the Kafka client applies a binding. A mirror is thus
//! the same log, and only the search sees its other offsets.

use std::collections::BTreeMap;

use featuregrid_actors::resumption::{FoundPartition, ReadPartition, ResumeBasis, ResumeChoice, decide_source};
use featuregrid_protocol::ids::{Incarnation, NodeId, Offset, PartitionId, SourceId};
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::position::{OffsetVector, PartitionPosition};
use featuregrid_protocol::range::RangeId;
use featuregrid_protocol::source_change::{Resumption, SourceChange};
use featuregrid_protocol::time::Span;

use super::{EPOCH, SimWorld};
use crate::environment::event_queue::SimMicros;
use crate::invariants::ObservedFact;

const SOURCE: SourceId = SourceId(0);
/// By how much the offsets of a mirror exceed those of the cluster.
const MIRROR_AHEAD: Offset = 7_000;

/// A move that has begun, and ends when the source is resumed.
#[derive(Clone, Copy, Debug)]
pub(super) struct SourceMove {
    /// The node at which the operator repeats the commands.
    node: NodeId,
    /// Until then, the operator waits for snapshots that are behind. Set by the stop.
    patience: Option<SimMicros>,
}

impl SimWorld<'_, '_> {
    /// A mirror is recognized by its records, so it needs some in every snapshot.
    pub(super) fn move_to_mirror(&mut self, node: NodeId) {
        if self.source_move.is_none() && self.least_durable().0.values().all(|next| *next > 0) {
            self.source_move = Some(SourceMove { node, patience: None });
        }
    }

    pub(super) fn lose_topic(&mut self, node: NodeId) {
        if self.source_move.is_none() && self.reference.latest().is_some() {
            self.log.lose();
            self.source_move = Some(SourceMove { node, patience: None });
        }
    }

    /// What the operator asks of this node next.
    pub(super) fn next_source_change(&mut self, id: NodeId, served: &Plan) -> Option<SourceChange> {
        let is_current = self.reference.latest()?.index == served.index;
        let SourceMove { patience, .. } = self.source_move.filter(|it| it.node == id && is_current)?;
        let read = BTreeMap::from_iter(self.log.partitions().keys().map(|it| (*it, self.read_partition(*it, served))));

        let (Some(limits), Some(patience)) = (served.sources[SOURCE].stop_offsets(), patience) else {
            let until = OffsetVector(read.iter().map(|(partition, read)| (*partition, read.furthest().next)).collect());
            return Some(SourceChange::Stop { sources: [SOURCE].into(), until, unreachable: [].into() });
        };
        if self.heap.now() < patience && !self.least_durable().covers(limits) {
            return None;
        }

        match self.resumption(read, served) {
            Ok(resumption) => Some(SourceChange::Resume([(SOURCE, resumption)].into())),
            Err(reason) => {
                self.report_wrong_move(&reason);
                None
            }
        }
    }

    fn read_partition(&self, partition: PartitionId, served: &Plan) -> ReadPartition {
        let position = |range: RangeId| {
            let mut positions = self.durable.effective_manifest(range).map(|it| it.positions).unwrap_or_default();
            served.skip_lost_records(&mut positions);
            positions.remove(&partition).unwrap_or_else(|| PartitionPosition::start(0))
        };
        ReadPartition {
            snapshots: RangeId::split_evenly(self.ranges).into_iter().map(|range| (range, position(range))).collect(),
            history: None,
            derived: Vec::new(),
            limit: served.sources[SOURCE].stop_offsets().map_or(0, |limits| limits.get(partition)),
            binding: Default::default(),
        }
    }

    fn resumption(&self, read: BTreeMap<PartitionId, ReadPartition>, served: &Plan) -> Result<Resumption, String> {
        let searched = read.into_iter().map(|(partition, read)| {
            let found =
                if self.log.is_lost() { FoundPartition::default() } else { self.search_mirror(partition, &read) };
            (partition.number(), (read, found, ResumeChoice::default()))
        });
        let decisions = decide_source(&searched.collect()).map_err(|(_, refusal)| refusal.to_string())?;

        for decision in decisions.values().filter(|_| !self.log.is_lost()) {
            if decision.basis != ResumeBasis::Mirror || decision.resumption.binding.shift != -(MIRROR_AHEAD as i64) {
                return Err(format!("a faithful mirror is taken for {decision:?}"));
            }
        }
        let source = &served.sources[SOURCE];
        Ok(Resumption {
            topic: source.topic.clone(),
            id: None,
            partitions: decisions.into_iter().map(|(number, decision)| (number, decision.resumption)).collect(),
            newest_lost: self.log.is_lost().then(|| EPOCH + Span(self.heap.now()) + source.max_skew),
        })
    }

    fn search_mirror(&self, partition: PartitionId, read: &ReadPartition) -> FoundPartition {
        FoundPartition {
            earliest: MIRROR_AHEAD,
            end: MIRROR_AHEAD + self.log.partitions()[&partition].end(),
            copies: read.last_records().into_keys().map(|offset| (offset, vec![MIRROR_AHEAD + offset])).collect(),
            ..FoundPartition::default()
        }
    }

    /// Follows an entry that has come into force.
    pub(super) fn on_source_change(&mut self, change: &SourceChange) {
        let is_ahead = |range: &RangeId| {
            self.durable.manifest(*range).is_some_and(|manifest| change.is_overtaken_by(*range, &manifest.positions))
        };
        if let Some(range) = RangeId::split_evenly(self.ranges).into_iter().find(is_ahead) {
            self.report_wrong_move(&format!("a restore of {range} would skip other records than its replicas"));
        }

        match change {
            SourceChange::Stop { .. } => {
                self.observer.mark("stops");
                let patience = Some(self.heap.now() + self.random.between(0, 3_000_000));
                self.source_move = self.source_move.map(|it| SourceMove { patience, ..it });
            }
            SourceChange::Resume(sources) if self.log.is_lost() => {
                self.observer.mark("gaps");
                self.source_move = None;
                let partitions = sources[&SOURCE].partitions.iter();
                let firsts = partitions.map(|(number, resumed)| (PartitionId(*number), resumed.binding.first));
                self.replace_topic(OffsetVector(firsts.collect()));
            }
            SourceChange::Resume(_) => {
                self.observer.mark("mirrors");
                self.source_move = None;
            }
            SourceChange::Purge(_) => {}
        }
    }

    fn replace_topic(&mut self, firsts: OffsetVector) {
        let reused = self.log.partitions().iter().find(|(partition, log)| firsts.get(**partition) < log.end());
        match reused.map(|(partition, _)| *partition) {
            Some(partition) => self.report_wrong_move(&format!("offsets of {partition} name two records")),
            None => self.log.replace(firsts),
        }
    }

    fn report_wrong_move(&mut self, reason: &str) {
        self.observer.observe(self.heap.now(), &ObservedFact::Halted { node: Incarnation::default(), reason });
    }
}

/// Whether the source has lost records, which the reference implementation has counted.
pub(super) fn has_gap(plan: &Plan) -> bool {
    !plan.sources[SOURCE].stream().gaps.is_empty()
}

/// The offset from which a node with this plan reads no record.
pub(super) fn limit(plan: &Plan, partition: PartitionId) -> Offset {
    plan.sources[SOURCE].stop_offsets().map_or(Offset::MAX, |limits| limits.get(partition))
}
