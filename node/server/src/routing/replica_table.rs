//! The state of this node's replica of each range.

use std::sync::atomic::{AtomicU8, Ordering};

use featuregrid_protocol::range::{RangeId, RangeSet};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ReplicaState {
    Absent,
    /// Being restored and replayed on its own; the node's readers do not feed it yet.
    Restoring,
    /// Fed by the node's readers, but possibly behind other replicas.
    CatchingUp,
    /// Up to date and serving reads.
    Serving,
    /// Still serving, but no longer advertised.
    Draining,
}

#[derive(Debug)]
pub struct ReplicaTable(Vec<(RangeId, AtomicU8)>);

impl ReplicaTable {
    /// A table of `ranges` ranges, with those in `held` in the given state and the rest absent.
    #[must_use]
    pub fn new(ranges: u32, held: &RangeSet, state: ReplicaState) -> Self {
        let first = |range: &RangeId| if held.contains(*range) { state } else { ReplicaState::Absent };
        let all = RangeId::split_evenly(ranges).into_iter();
        Self(all.map(|range| (range, AtomicU8::new(first(&range) as u8))).collect())
    }

    /// Prefix length of each range, in bits.
    pub(super) fn bits(&self) -> u8 {
        self.0.len().trailing_zeros() as u8
    }

    #[must_use]
    pub fn state(&self, range: RangeId) -> ReplicaState {
        let state = self.0.get(range.index()).map_or(0, |(_, state)| state.load(Ordering::Acquire));
        [
            ReplicaState::Absent,
            ReplicaState::Restoring,
            ReplicaState::CatchingUp,
            ReplicaState::Serving,
            ReplicaState::Draining,
        ][usize::from(state) % 5]
    }

    pub fn set_state(&self, ranges: &RangeSet, state: ReplicaState) {
        for range in ranges.iter() {
            if let Some((_, of)) = self.0.get(range.index()) {
                of.store(state as u8, Ordering::Release);
            }
        }
    }

    /// Whether reads of a range are answered here.
    #[must_use]
    pub fn serves_reads(&self, range: RangeId) -> bool {
        self.state(range) >= ReplicaState::Serving
    }

    /// The ranges whose state matches the predicate.
    #[must_use]
    pub fn ranges_where(&self, predicate: impl Fn(ReplicaState) -> bool) -> RangeSet {
        self.0.iter().map(|(range, _)| *range).filter(|range| predicate(self.state(*range))).collect()
    }

    /// The ranges that readers feed.
    #[must_use]
    pub fn fed(&self) -> RangeSet {
        self.ranges_where(|state| state >= ReplicaState::CatchingUp)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn table_tracks_replica_states() {
        let all = RangeId::split_evenly(8);
        let some: RangeSet = all[2..4].iter().copied().collect();
        let other: RangeSet = [all[7]].into_iter().collect();
        let replica_table = ReplicaTable::new(8, &some, ReplicaState::Serving);
        assert_eq!((replica_table.bits(), replica_table.fed()), (3, some.clone()));
        replica_table.set_state(&other, ReplicaState::Restoring);
        assert_eq!(
            (replica_table.state(all[7]), replica_table.state(all[0])),
            (ReplicaState::Restoring, ReplicaState::Absent)
        );
        assert_eq!(replica_table.fed(), some);
        replica_table.set_state(&other, ReplicaState::CatchingUp);
        replica_table.set_state(&some, ReplicaState::Absent);
        assert_eq!(
            (replica_table.fed(), replica_table.ranges_where(|state| state == ReplicaState::Serving)),
            (other.clone(), RangeSet::default())
        );
        assert!(!replica_table.serves_reads(all[7]));
        replica_table.set_state(&other, ReplicaState::Draining);
        assert!(
            replica_table.serves_reads(all[7])
                && replica_table.ranges_where(|state| state == ReplicaState::Serving).is_empty()
        );
    }
}
