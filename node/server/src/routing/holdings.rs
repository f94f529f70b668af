//! The state of this node's replica of each range.

use std::sync::atomic::{AtomicU8, Ordering};

use featuregrid_protocol::range::{RangeId, RangeSet};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Phase {
    Away,
    /// Being restored and replayed on its own; the node's readers do not feed it yet.
    Coming,
    /// Fed by the node's readers, but possibly behind other replicas.
    Joining,
    /// Up to date and serving reads.
    Here,
    /// Still serving, but no longer advertised.
    Going,
}

#[derive(Debug)]
pub struct Holdings(Vec<(RangeId, AtomicU8)>);

impl Holdings {
    /// A table of `ranges` ranges, with those in `held` in the given state and the rest absent.
    #[must_use]
    pub fn new(ranges: u32, held: &RangeSet, phase: Phase) -> Self {
        let first = |range: &RangeId| if held.contains(*range) { phase } else { Phase::Away };
        let all = RangeId::split_evenly(ranges).into_iter();
        Self(all.map(|range| (range, AtomicU8::new(first(&range) as u8))).collect())
    }

    /// Prefix length of each range, in bits.
    pub(super) fn bits(&self) -> u8 {
        self.0.len().trailing_zeros() as u8
    }

    #[must_use]
    pub fn phase(&self, range: RangeId) -> Phase {
        let phase = self.0.get(range.index()).map_or(0, |(_, phase)| phase.load(Ordering::Acquire));
        [Phase::Away, Phase::Coming, Phase::Joining, Phase::Here, Phase::Going][usize::from(phase) % 5]
    }

    pub fn enter(&self, ranges: &RangeSet, phase: Phase) {
        for range in ranges.iter() {
            if let Some((_, of)) = self.0.get(range.index()) {
                of.store(phase as u8, Ordering::Release);
            }
        }
    }

    /// Whether reads of a range are answered here.
    #[must_use]
    pub fn answers(&self, range: RangeId) -> bool {
        self.phase(range) >= Phase::Here
    }

    /// The ranges whose state matches the predicate.
    #[must_use]
    pub fn at(&self, phases: impl Fn(Phase) -> bool) -> RangeSet {
        self.0.iter().map(|(range, _)| *range).filter(|range| phases(self.phase(*range))).collect()
    }

    /// The ranges that readers feed.
    #[must_use]
    pub fn fed(&self) -> RangeSet {
        self.at(|phase| phase >= Phase::Joining)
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
        let holdings = Holdings::new(8, &some, Phase::Here);
        assert_eq!((holdings.bits(), holdings.fed()), (3, some.clone()));
        holdings.enter(&other, Phase::Coming);
        assert_eq!((holdings.phase(all[7]), holdings.phase(all[0])), (Phase::Coming, Phase::Away));
        assert_eq!(holdings.fed(), some);
        holdings.enter(&other, Phase::Joining);
        holdings.enter(&some, Phase::Away);
        assert_eq!((holdings.fed(), holdings.at(|phase| phase == Phase::Here)), (other.clone(), RangeSet::default()));
        assert!(!holdings.answers(all[7]));
        holdings.enter(&other, Phase::Going);
        assert!(holdings.answers(all[7]) && holdings.at(|phase| phase == Phase::Here).is_empty());
    }
}
