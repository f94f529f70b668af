//! The sources that cannot be read now, and the offsets that reads of their views must still reach.
//!
//! A replica normally serves only after it has reached all offsets that its node may have served (rule R2 of section F
//! in `docs/internals/protocols.md`). It does not wait for a source with a fault, because that would hold up the views
//! of all other sources. The offsets that it has skipped become a *floor*, which is checked for each answer instead.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};

use featuregrid_base::log::SourceFault;
use featuregrid_protocol::ids::{PartitionId, SourceId};
use featuregrid_protocol::position::OffsetVector;
use parking_lot::RwLock;

#[derive(Debug, Default)]
pub struct SourceFaults {
    /// Lets reads skip the lock in a process that has never seen a fault.
    has_seen_any: AtomicBool,
    state: RwLock<FaultState>,
}

#[derive(Debug, Default)]
struct FaultState {
    current: BTreeMap<SourceId, SourceFault>,
    floor: OffsetVector,
    /// The sources whose ends have been unknown since the start, so that any offset may have been served.
    without_ends: BTreeSet<SourceId>,
}

impl SourceFaults {
    #[inline]
    #[must_use]
    pub fn has_seen_any(&self) -> bool {
        self.has_seen_any.load(Ordering::Acquire)
    }

    #[must_use]
    pub fn of(&self, source: SourceId) -> Option<SourceFault> {
        self.state.read().current.get(&source).cloned()
    }

    #[must_use]
    pub fn sources(&self) -> BTreeSet<SourceId> {
        self.state.read().current.keys().copied().collect()
    }

    #[must_use]
    pub fn contains(&self, source: SourceId) -> bool {
        self.has_seen_any() && self.state.read().current.contains_key(&source)
    }

    /// Returns whether a fault has begun or ended.
    pub(super) fn set(&self, source: SourceId, fault: Option<SourceFault>) -> bool {
        let Some(fault) = fault else {
            return self.has_seen_any() && self.state.write().current.remove(&source).is_some();
        };
        self.has_seen_any.store(true, Ordering::Release);
        self.state.write().current.insert(source, fault).is_none()
    }

    /// Forgets all about a source that has ended or been resumed.
    pub(super) fn forget(&self, source: SourceId) {
        let FaultState { current, floor, without_ends } = &mut *self.state.write();
        current.remove(&source);
        without_ends.remove(&source);
        floor.0.retain(|partition, _| partition.source() != source);
    }

    /// Records that the node has started without the end offsets of a source.
    pub fn start_without_ends(&self, source: SourceId) {
        self.state.write().without_ends.insert(source);
    }

    /// Takes the first end offsets of the sources that the node has started without.
    pub fn learn_ends(&self, ends: &OffsetVector) {
        if !self.has_seen_any() {
            return;
        }
        let FaultState { floor, without_ends, .. } = &mut *self.state.write();
        floor.0.extend(ends.0.iter().filter(|(partition, _)| without_ends.contains(&partition.source())));
        for partition in ends.0.keys() {
            without_ends.remove(&partition.source());
        }
    }

    /// Records offsets that a replica has not waited for.
    pub fn raise_floor(&self, skipped: &OffsetVector) {
        self.state.write().floor.raise(skipped);
    }

    /// Whether a state at `reached` has all records of `source` that this node may have served. `start_of` returns the
    /// first offset of a partition, or `None` if it has halted and is therefore exempt.
    pub(super) fn is_above_floor(
        &self,
        source: SourceId,
        partitions: &[PartitionId],
        reached: &OffsetVector,
        start_of: impl Fn(PartitionId) -> Option<u64>,
    ) -> bool {
        let state = self.state.read();
        partitions.iter().all(|partition| {
            let Some(start) = start_of(*partition) else { return true };
            !state.without_ends.contains(&source) && reached.get(*partition).max(start) >= state.floor.get(*partition)
        })
    }
}

#[cfg(test)]
mod tests {
    use featuregrid_base::log::SourceFaultKind;

    use super::*;
    use crate::state::progress::IngestProgress;

    const PAYMENTS: PartitionId = PartitionId(0);
    const CLICKS: PartitionId = PartitionId(0).in_source(SourceId(1));

    fn without_clicks() -> IngestProgress {
        let progress = IngestProgress::new([(PAYMENTS, 0), (CLICKS, 0)]);
        let fault = SourceFault { kind: SourceFaultKind::MissingTopic, why: "it does not exist".to_owned() };
        assert!(progress.set_fault(CLICKS.source(), Some(fault)));
        progress
    }

    fn at(next: u64) -> OffsetVector {
        OffsetVector([(PAYMENTS, next), (CLICKS, next)].into())
    }

    #[test]
    fn nothing_waits_for_a_source_with_a_fault() {
        let progress = without_clicks();
        assert_eq!(progress.readable_partitions(), [PAYMENTS]);
        assert_eq!(progress.reachable(at(5)), OffsetVector([(PAYMENTS, 5)].into()));
        assert!(progress.set_fault(CLICKS.source(), None));
        assert_eq!(progress.reachable(at(5)), at(5));
    }

    #[test]
    fn source_without_ends_is_served_only_from_its_first_known_end() {
        let progress = without_clicks();
        progress.faults.start_without_ends(CLICKS.source());
        assert!(progress.may_serve(PAYMENTS.source(), &at(0)));
        assert!(!progress.may_serve(CLICKS.source(), &at(100)));

        progress.set_fault(CLICKS.source(), None);
        progress.faults.learn_ends(&at(7));
        progress.faults.learn_ends(&at(9));
        assert_eq!([6, 7].map(|next| progress.may_serve(CLICKS.source(), &at(next))), [false, true]);
        assert!(progress.may_serve(PAYMENTS.source(), &at(0)));
    }

    #[test]
    fn halted_partition_has_no_floor() {
        let progress = without_clicks();
        progress.faults.start_without_ends(CLICKS.source());
        progress.halt(CLICKS, "the topic was created again");
        assert!(progress.may_serve(CLICKS.source(), &at(0)));
    }
}
