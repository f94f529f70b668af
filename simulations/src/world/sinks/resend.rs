//! A stored resend: every owner follows it, and every key that the sink has had must arrive again (PROTOCOLS S7).

use std::collections::BTreeSet;

use featuregrid_protocol::ids::NodeId;
use featuregrid_protocol::range::{RangeId, RangeSet};

use crate::world::SimWorld;

const SINK: &str = "cache";

pub(in crate::world) struct SimResend {
    left: RangeSet,
    /// How many records had arrived at the request. It also serves as its number.
    arrived: usize,
}

impl SimWorld<'_, '_> {
    pub(in crate::world) fn request_resend(&mut self) {
        let left = RangeId::split_evenly(self.ranges).into_iter().collect();
        self.resend = Some(SimResend { left, arrived: self.destination.of(SINK).len() });
    }

    pub(in crate::world) fn follow_resend(&mut self, id: NodeId) {
        let sinks = self.machines[id.0 as usize].node.as_mut().and_then(|node| node.sinks.as_mut());
        let (Some(SimResend { left, arrived }), Some(sinks)) = (&mut self.resend, sinks) else { return };
        let done = sinks.engine.follow_resend(SINK, *arrived as u64, left);
        *left = left.difference(&done);
        self.observer.mark_many("ranges_resent", done.len() as u64);
    }

    pub(super) fn missing_from_resend(&self) -> Option<String> {
        let SimResend { left, arrived } = self.resend.as_ref()?;
        let (before, after) = self.destination.of(SINK).split_at(*arrived);
        let resent: BTreeSet<_> = after.iter().map(|record| &record.key).collect();
        let lacking = before.iter().find(|record| !resent.contains(&record.key));
        let lacking = lacking.map(|record| format!("the resend lacks {:?}", record.key));
        lacking.or_else(|| left.iter().next().map(|range| format!("the resend has not ended in {range}")))
    }
}
