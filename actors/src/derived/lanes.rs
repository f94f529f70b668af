//! What a node knows about the lanes of one derived source, and which bundle it may append
//! (`docs/internals/protocols.md`, section L, rule R17).
//!
//! Invariant: a partition's next segment is appended only to the lane that its last segment names. A bundle is created
//! if absent, by a writer that has read the index of the one before. So a writer whose knowledge is outdated either
//! loses that write, or has learned of the partition's progress from the index.

use std::collections::BTreeMap;

use featuregrid_protocol::bundle::{BundleId, BundleIndex, LaneId, PartitionTail};
use featuregrid_protocol::ids::Offset;
use featuregrid_protocol::table_log::SegmentHead;

#[derive(Clone, Debug, Default)]
pub struct KnownLanes {
    /// The number and the index of the last known bundle of each lane.
    last_bundles: BTreeMap<LaneId, (u64, BundleIndex)>,
    /// The last known segment of each partition, in any lane.
    tails: BTreeMap<u32, PartitionTail>,
}

impl KnownLanes {
    /// Notes a stored bundle. Bundles may be added in any order, and repeatedly.
    pub fn add(&mut self, id: BundleId, index: BundleIndex) {
        if id.number < self.next_bundle(id.lane).number {
            return;
        }
        for (partition, tail) in &index.tails {
            if self.head(*partition).is_none_or(|known| known.end < tail.head.end) {
                self.tails.insert(*partition, tail.clone());
            }
        }
        self.last_bundles.insert(id.lane, (id.number, index));
    }

    /// `None` if the partition is in no known bundle.
    #[must_use]
    pub fn head(&self, partition: u32) -> Option<&SegmentHead> {
        self.tails.get(&partition).map(|tail| &tail.head)
    }

    /// The lane in which a partition continues.
    #[must_use]
    pub fn lane_of(&self, partition: u32) -> LaneId {
        self.tails.get(&partition).map_or(LaneId::ENTRY, |tail| tail.next_lane)
    }

    #[must_use]
    pub fn next_bundle(&self, lane: LaneId) -> BundleId {
        BundleId { lane, number: self.last_bundles.get(&lane).map_or(0, |(number, _)| number + 1) }
    }

    pub fn lanes(&self) -> impl Iterator<Item = LaneId> {
        self.last_bundles.keys().copied()
    }

    /// The lanes in which a partition has a segment that ends after `offset`.
    pub fn lanes_beyond(&self, partition: u32, offset: Offset) -> impl Iterator<Item = LaneId> {
        self.last_bundles.iter().filter(move |(_, (_, index))| index.end(partition) > offset).map(|(lane, _)| *lane)
    }

    /// The next bundle of `lane`, with those of the new segments that continue their partitions there. Afterwards, these
    /// partitions continue in the writer's `own` lane. Returns `None` if there are no such segments.
    ///
    /// The first segment of a partition is not checked. It must continue the partition's segments from before bundles.
    #[must_use]
    pub fn next_index<'h>(
        &self,
        lane: LaneId,
        own: LaneId,
        segments: impl Iterator<Item = (u32, &'h SegmentHead)>,
    ) -> Option<(BundleId, BundleIndex)> {
        let tails = self.last_bundles.get(&lane).map(|(_, index)| index.tails.clone()).unwrap_or_default();
        let mut index = BundleIndex { tails, sizes: BTreeMap::new() };
        for (partition, head) in segments {
            let continues = self.head(partition).is_none_or(|last| last.end == head.first);
            if continues && self.lane_of(partition) == lane {
                let tail = PartitionTail { head: head.clone(), next_lane: own, earlier_end: index.end(partition) };
                index.tails.insert(partition, tail);
                index.sizes.insert(partition, 0);
            }
        }
        (!index.sizes.is_empty()).then(|| (self.next_bundle(lane), index))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const PARTITIONS: u32 = 3;

    #[derive(Clone, Debug)]
    enum Step {
        /// The node begins to append segments of this length to the partitions with a bit in the mask. During a
        /// takeover, its `own` lane may also be that of another node.
        Prepare { node: usize, own: u32, mask: u32, length: u64 },
        /// One of the begun writes reaches the store.
        Land(usize),
        /// The node reads any stored bundle.
        Learn { node: usize, bundle: usize },
    }

    fn steps() -> impl Strategy<Value = Vec<Step>> {
        let step = prop_oneof![
            (0..3_usize, 1..=3_u32, 1..8_u32, 1..4_u64).prop_map(|(node, own, mask, length)| Step::Prepare {
                node,
                own,
                mask,
                length
            }),
            any::<usize>().prop_map(Step::Land),
            (0..3_usize, any::<usize>()).prop_map(|(node, bundle)| Step::Learn { node, bundle }),
        ];
        prop::collection::vec(step, 0..300)
    }

    fn prepare(known: &KnownLanes, own: LaneId, mask: u32, length: u64) -> Vec<(BundleId, BundleIndex)> {
        let next_head = |partition| {
            let first = known.head(partition).map_or(0, |head| head.end);
            (partition, SegmentHead { first, end: first + length, ..SegmentHead::default() })
        };
        let heads = Vec::from_iter((0..PARTITIONS).filter(|partition| mask >> partition & 1 == 1).map(next_head));
        let segments = || heads.iter().map(|(partition, head)| (*partition, head));
        (0..=3).filter_map(|lane| known.next_index(LaneId(lane), own, segments())).collect()
    }

    proptest! {
        #[test]
        fn outdated_writers_and_delayed_writes_leave_one_chain_for_each_partition(steps in steps()) {
            let mut nodes = vec![KnownLanes::default(); 3];
            let mut begun = Vec::new();
            let mut stored: BTreeMap<BundleId, BundleIndex> = BTreeMap::new();
            let mut ends = [0; PARTITIONS as usize];
            for step in steps {
                match step {
                    Step::Prepare { node, own, mask, length } => {
                        begun.extend(prepare(&nodes[node], LaneId(own), mask, length));
                    }
                    Step::Land(at) if !begun.is_empty() => {
                        let (id, index) = begun.remove(at % begun.len());
                        if stored.contains_key(&id) {
                            continue;
                        }
                        for partition in index.sizes.keys() {
                            let head = &index.tails[partition].head;
                            prop_assert_eq!(head.first, ends[*partition as usize]);
                            ends[*partition as usize] = head.end;
                        }
                        stored.insert(id, index);
                    }
                    Step::Learn { node, bundle } if !stored.is_empty() => {
                        let (id, index) = stored.iter().nth(bundle % stored.len()).unwrap();
                        nodes[node].add(*id, index.clone());
                    }
                    Step::Land(_) | Step::Learn { .. } => {}
                }
            }

            // A new node needs only the last bundle of each lane.
            let mut new = KnownLanes::default();
            for (id, index) in &stored {
                if !stored.contains_key(&BundleId { number: id.number + 1, ..*id }) {
                    new.add(*id, index.clone());
                }
            }
            let known_ends = (0..PARTITIONS).map(|partition| new.head(partition).map_or(0, |head| head.end));
            prop_assert!(known_ends.eq(ends));
        }
    }
}
