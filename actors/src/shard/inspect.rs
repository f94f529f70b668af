//! Diagnostic information about the state of one entity in one view.
//!
//! A *page* is the state of one entity in one *ladder*, a series of tiles that each aggregate a slice of time.

use featuregrid_protocol::ids::ControlIndex;
use featuregrid_protocol::key::KeyHash;
use featuregrid_protocol::position::{OffsetVector, offsets};
use featuregrid_protocol::range::RangeId;
use serde::{Deserialize, Serialize};

use super::ShardReader;
use crate::entity::{EntityPage, PageFacts};

/// One view of one entity.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ActorFacts {
    pub range: RangeId,
    /// The control log entry whose definitions the range uses.
    pub index: ControlIndex,
    /// The range's offsets.
    pub v: OffsetVector,
    /// Whether the entity was on disk before this inspection. `ShardReader::inspect` sees only memory and returns
    /// false; the caller that has loaded the entity sets this field.
    pub is_evicted: bool,
    /// One page per ladder of the view; `None` if it is empty.
    pub ladders: Vec<Option<PageFacts>>,
}

impl ShardReader<'_> {
    /// Describes the entity with canonical key `key` in `view`, an index into its range's plan. `None` if the range or
    /// view is absent.
    pub fn inspect(&mut self, view: usize, key: &[u8]) -> Option<ActorFacts> {
        let hash = KeyHash::of(key);
        let at = self.ranges.find(hash)?;
        let layout = std::sync::Arc::clone(&self.ranges[at].layout);
        let view_layout = layout.views.get(view)?;

        // A range's frontier has its position in the log, and `t_max`, the maximum event time up to that position.
        let t_max = view_layout.t_max(self.frontiers.clocks(self.ranges[at].frontier));
        // Bring the pages up to `t_max`. Each ladder has a hash table of pages, and the call leaves the entity's bucket
        // in each table in `scratch.buckets`.
        self.fold_entity(at, &layout, view_layout, t_max, hash, key);

        let mut ladders = Vec::with_capacity(view_layout.ladders.len());
        for (ladder, bucket) in view_layout.ladders.clone().zip(&self.scratch.buckets) {
            let shape = &layout.shapes[ladder];
            let entry = bucket.and_then(|bucket| self.ranges[at].tables[ladder].get_bucket_mut(bucket));
            ladders.push(entry.and_then(|entry| {
                // The entry only locates the page, whose memory is borrowed from the slab allocator.
                let mut memory = self.slab.lend(&mut entry.slot);
                let page = EntityPage::open(shape, &mut memory);
                // Report an empty page as absent: the time of its removal must not be observable.
                (!page.is_empty()).then(|| page.inspect())
            }));
        }

        let range = self.ranges[at].range;
        let v = offsets(self.frontiers.positions(self.ranges[at].frontier));
        Some(ActorFacts { range, index: layout.plan.index, v, is_evicted: false, ladders })
    }
}
