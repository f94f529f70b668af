//! A shard with the only range, which follows the logs at its own pace.

use std::collections::BTreeMap;
use std::sync::Arc;

use featuregrid_actors::derived::KnownLanes;
use featuregrid_actors::feed::PartitionDecoder;
use featuregrid_actors::shard::{Shard, ViewReading};
use featuregrid_actors::window::AsOf;
use featuregrid_protocol::frame::Frame;
use featuregrid_protocol::ids::{Offset, PartitionId, SourceId};
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::position::{self, OffsetVector, PartitionPosition, PartitionPositions};
use featuregrid_protocol::range::RangeId;

use super::loading::RunningLoader;
use super::world::{DerivedWorld, NODES, partitions, source_id};
use crate::report::CheckResult;

pub(super) struct DerivedNode {
    pub(super) shard: Shard,
    pub(super) range: RangeId,
    pub(super) loaders: BTreeMap<SourceId, RunningLoader>,
    pub(super) lanes: BTreeMap<SourceId, KnownLanes>,
}

impl DerivedNode {
    pub(super) fn new(plan: &Arc<Plan>) -> Self {
        let range = RangeId::split_evenly(1)[0];
        let mut shard = Shard::new(Arc::clone(plan));
        let start = partitions(source_id(plan, "payments")).map(|partition| (partition, PartitionPosition::start(0)));
        shard.add_range(range, start.collect());
        Self { shard, range, loaders: BTreeMap::new(), lanes: BTreeMap::new() }
    }

    pub(super) fn positions(&self) -> &PartitionPositions {
        self.shard.positions(self.range).unwrap_or_else(|| unreachable!("the range is here"))
    }

    pub(super) fn offsets(&self) -> OffsetVector {
        position::offsets(self.positions())
    }

    pub(super) fn apply(&mut self, frame: &Frame) {
        self.shard.apply(frame, &self.shard.ranges().collect());
    }

    pub(super) fn read(&mut self, view: usize, key: &[u8], as_of: AsOf) -> ViewReading {
        self.shard.read(view, key, as_of).unwrap_or_else(|| unreachable!("the range is here"))
    }
}

impl DerivedWorld {
    /// Lets a node read some of each log, or all of it if there are no faults.
    pub(super) fn follow_logs(&mut self, node: usize) {
        let reached = self.nodes[node].offsets();
        for (partition, mut end) in self.ends().0 {
            if !self.logs[&partition].heads.is_empty() {
                if !self.is_slow(700) {
                    self.poll(node, partition);
                }
                let known_end = self.known_head(node, partition).end.max(reached.get(partition));
                if known_end < end {
                    self.mark("unknown_bundles");
                    end = known_end;
                }
            }
            if !self.is_slow(if node == self.owner { 200 } else { 700 }) {
                let left = if self.is_slow(300) { self.random.below(end - reached.get(partition)) } else { 0 };
                self.follow(node, partition, end - left);
            }
        }
    }

    /// The logs must have these offsets.
    pub(super) fn catch_up(&mut self, node: usize, ends: &OffsetVector) {
        ends.0.iter().for_each(|(partition, end)| self.follow(node, *partition, *end));
    }

    fn follow(&mut self, node: usize, partition: PartitionId, end: Offset) {
        let from = self.nodes[node].positions().get(&partition).cloned().unwrap_or(PartitionPosition::start(0));
        if from.next >= end {
            return;
        }
        let mut decoder = PartitionDecoder::new(Arc::clone(&self.control.history), partition, from);
        self.records(partition, decoder.next()..end).for_each(|record| _ = decoder.record(&record));
        decoder.advance_to(end);
        decoder.cut();
        for chunk in decoder.take() {
            self.nodes[node].apply(&chunk.into_local_frame(partition));
        }
    }

    /// The node loses its loaders, and continues from a snapshot of another one, which may be far behind.
    pub(super) fn restart(&mut self, node: usize) -> CheckResult {
        let DerivedNode { shard: other, range, .. } = &mut self.nodes[(node + 1) % NODES];
        let range = *range;
        let snapshot = other.snapshot(range);
        let history = &self.control.history;
        let mut shard = Shard::new(self.plan());
        history.iter().for_each(|activation| shard.register_plan(Arc::clone(&activation.plan)));
        let installed = shard.install(snapshot.as_slice(), |index| history.plan(index).cloned());
        self.nodes[node] = DerivedNode { shard, range, loaders: BTreeMap::new(), lanes: BTreeMap::new() };
        installed.map_err(|error| self.violation("snapshot_restorable", error.to_string()))
    }
}
