//! A node never answers from older state than before, even after a restart of its process or of a shard.

use std::collections::BTreeMap;

use featuregrid_protocol::ids::NodeId;
use featuregrid_protocol::position::OffsetVector;
use featuregrid_protocol::range::RangeId;

use super::{ObservedFact, SimInvariant};
use crate::environment::event_queue::SimMicros;

#[derive(Debug, Default)]
pub(super) struct ReadsMonotonic(BTreeMap<(NodeId, RangeId), OffsetVector>);

impl SimInvariant for ReadsMonotonic {
    fn name(&self) -> &'static str {
        "reads_monotonic"
    }

    fn observe(&mut self, _: SimMicros, fact: &ObservedFact<'_>) -> Result<(), String> {
        let ObservedFact::Served { node, range, v } = fact else { return Ok(()) };
        let before = self.0.entry((node.node, *range)).or_default();
        if !v.covers(before) {
            return Err(format!("{node} answered for {range} at {v:?}, and earlier at {before:?}"));
        }
        before.raise(v);
        Ok(())
    }
}
