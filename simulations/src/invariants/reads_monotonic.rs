//! A node never answers from older state than before, even after a restart of its process or of a shard. The
//! exception is state beyond the end of a stopped source, which a node can rebuild only after the source is resumed.

use std::collections::BTreeMap;

use featuregrid_protocol::ids::NodeId;
use featuregrid_protocol::position::OffsetVector;
use featuregrid_protocol::range::RangeId;

use super::{ObservedFact, SimInvariant};
use crate::environment::event_queue::SimMicros;

#[derive(Debug, Default)]
pub(super) struct ReadsMonotonic {
    served: BTreeMap<(NodeId, RangeId), OffsetVector>,
    /// Where the source has stopped.
    limits: Option<OffsetVector>,
}

impl SimInvariant for ReadsMonotonic {
    fn name(&self) -> &'static str {
        "reads_monotonic"
    }

    fn observe(&mut self, _: SimMicros, fact: &ObservedFact<'_>) -> Result<(), String> {
        if let ObservedFact::Activated { limits } = fact {
            self.limits = limits.cloned();
        }

        let ObservedFact::Served { node, range, v } = fact else { return Ok(()) };
        let before = self.served.entry((node.node, *range)).or_default();
        if let Some(limits) = &self.limits {
            before.0.iter_mut().for_each(|(partition, next)| *next = limits.get(*partition).min(*next));
        }
        if !v.covers(before) {
            return Err(format!("{node} answered for {range} at {v:?}, and earlier at {before:?}"));
        }
        before.raise(v);
        Ok(())
    }
}
