//! The bundles of the derived logs in a store that loses and delays writes, and how the nodes learn of them.

use std::collections::BTreeSet;

use featuregrid_actors::derived::KnownLanes;
use featuregrid_protocol::bundle::{BundleId, BundleIndex, LaneId};
use featuregrid_protocol::ids::{PartitionId, SourceId};
use featuregrid_protocol::table_log::SegmentHead;

use super::loading::SegmentWrite;
use super::world::{DerivedWorld, NODES};
use crate::report::InvariantViolation;

pub(super) struct BundleWrite {
    source: SourceId,
    id: BundleId,
    index: BundleIndex,
    segments: Vec<SegmentWrite>,
}

impl DerivedWorld {
    fn lanes(&mut self, node: usize, source: SourceId) -> &mut KnownLanes {
        self.nodes[node].lanes.entry(source).or_default()
    }

    /// The last segment of a partition that a node knows.
    pub(super) fn known_head(&mut self, node: usize, partition: PartitionId) -> SegmentHead {
        self.lanes(node, partition.source()).head(partition.number()).cloned().unwrap_or_default()
    }

    /// Reads the new bundles of the partition's lane, and of the lanes to which the partition has moved.
    pub(super) fn poll(&mut self, node: usize, partition: PartitionId) {
        loop {
            let lane = self.lanes(node, partition.source()).lane_of(partition.number());
            if !self.read_lane(node, partition.source(), lane) {
                return;
            }
        }
    }

    /// Returns whether the lane had new bundles.
    fn read_lane(&mut self, node: usize, source: SourceId, lane: LaneId) -> bool {
        let mut has_grown = false;
        loop {
            let id = self.lanes(node, source).next_bundle(lane);
            let Some(index) = self.bundles.get(&(source, id)).cloned() else { return has_grown };
            self.lanes(node, source).add(id, index);
            has_grown = true;
        }
    }

    /// Returns the partitions whose segments are known to be written.
    pub(super) fn append_segments(
        &mut self,
        node: usize,
        source: SourceId,
        mut segments: Vec<SegmentWrite>,
    ) -> Result<BTreeSet<PartitionId>, InvariantViolation> {
        let own = LaneId(node as u32 + 1);
        let known = self.lanes(node, source);
        let lanes = BTreeSet::from_iter(segments.iter().map(|write| known.lane_of(write.partition.number())));

        let mut written = BTreeSet::new();
        for lane in lanes {
            // The server reads the bundles that it has missed when its write finds the number taken.
            self.read_lane(node, source, lane);
            let heads = segments.iter().map(|write| (write.partition.number(), &write.segment.head));
            let Some((id, index)) = self.lanes(node, source).next_index(lane, own, heads) else { continue };
            let bundled =
                Vec::from_iter(segments.extract_if(.., |it| index.sizes.contains_key(&it.partition.number())));
            let partitions = Vec::from_iter(bundled.iter().map(|write| write.partition));

            let write = BundleWrite { source, id, index, segments: bundled };
            if self.has_fault("delayed_append", 40) {
                self.delayed_writes.push(write);
            } else if !self.has_fault("lost_append", 20) && self.create(write)? && !self.has_fault("lost_reply", 30) {
                written.extend(partitions);
                self.announce(node, source, lane);
            }
        }
        Ok(written)
    }

    fn announce(&mut self, writer: usize, source: SourceId, lane: LaneId) {
        for node in 0..NODES {
            if node != writer && (self.loses_all_notices || self.is_slow(100)) {
                self.mark("lost_notices");
            } else {
                self.read_lane(node, source, lane);
            }
        }
    }

    /// Returns false if the number of the bundle is taken.
    pub(super) fn create(&mut self, write: BundleWrite) -> Result<bool, InvariantViolation> {
        let BundleWrite { source, id, index, segments } = write;
        if self.bundles.contains_key(&(source, id)) {
            self.mark("zombie_appends");
            return Ok(false);
        }
        self.bundles.insert((source, id), index);
        segments.into_iter().try_for_each(|segment| self.store_segment(segment))?;
        Ok(true)
    }
}
