//! The activation barrier stops all log readers of a node between two iterations of their loops, and collects their
//! offsets (`docs/internals/protocols.md`, section B, rule R2). A stopped reader does not call its feeds.
//!
//! New definitions take effect at the same offsets on all nodes. The barrier keeps the readers from passing these
//! offsets while the cluster agrees on them.
//!
//! `Mutation` branches are deliberate bugs that only tests enable.

use std::collections::BTreeMap;

use featuregrid_protocol::mutations::{Mutation, enabled};
use featuregrid_protocol::position::ActivationPoint;

/// Identifies a reader at the barrier.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct BarrierSlot(u64);

#[derive(Debug, Default)]
pub struct ActivationBarrier {
    /// `Some` while the barrier is closed. The value, the last reader to join before that, matters only to a mutation.
    closed_after: Option<BarrierSlot>,
    /// The reader that joined last.
    last: BarrierSlot,
    /// Per reader, while it is stopped: the next offsets after everything that it has read or applied.
    readers: BTreeMap<BarrierSlot, Option<ActivationPoint>>,
}

impl ActivationBarrier {
    pub fn join(&mut self) -> BarrierSlot {
        self.last.0 += 1;
        self.readers.insert(self.last, None);
        self.last
    }

    pub fn leave(&mut self, reader: BarrierSlot) {
        self.readers.remove(&reader);
    }

    pub fn close(&mut self) {
        self.closed_after = Some(self.last);
    }

    pub fn open(&mut self) {
        self.closed_after = None;
        for reached in self.readers.values_mut() {
            *reached = None;
        }
    }

    /// Whether the reader must skip this iteration. If so, `reached` is recorded.
    pub fn stops(&mut self, reader: BarrierSlot, reached: impl FnOnce() -> ActivationPoint) -> bool {
        let Some(last_before_closing) = self.closed_after else { return false };
        // The deliberate bug lets a reader pass if it joined after the barrier closed.
        if reader > last_before_closing && enabled(Mutation::B6NewPartition) {
            return false;
        }

        self.readers.entry(reader).or_default().get_or_insert_with(reached);
        true
    }

    /// The highest next offsets of any reader; `None` until the barrier is closed and all readers have stopped.
    #[must_use]
    pub fn reached(&self) -> Option<ActivationPoint> {
        self.closed_after?;

        let mut reached = ActivationPoint::default();
        for reader in self.readers.values() {
            reached.raise(reader.as_ref()?);
        }
        if enabled(Mutation::B2ReportsLargest) {
            for next in reached.offsets.0.values_mut() {
                *next = next.saturating_sub(1);
            }
        }
        Some(reached)
    }
}
