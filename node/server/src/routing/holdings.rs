//! Which ranges a node has copies of, and how far each is on its way in. Moves none: whoever does says so here.

use std::sync::atomic::{AtomicU8, Ordering};

use featuregrid_protocol::range::{RangeId, RangeSet};

/// How much of a copy is here.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Phase {
    /// Nothing.
    Away,
    /// It is being restored and catches up by itself: no reader feeds it yet.
    Coming,
    /// Readers feed it, and others may know more.
    Joining,
    /// All of it: it answers.
    Here,
    /// The same, but others are told no more that it is here.
    Going,
}

/// See the module.
#[derive(Debug)]
pub struct Holdings(Vec<(RangeId, AtomicU8)>);

impl Holdings {
    /// Of a node of a grid with so many ranges, which begins with these at this phase.
    #[must_use]
    pub fn new(ranges: u32, held: &RangeSet, phase: Phase) -> Self {
        let first = |range: &RangeId| if held.contains(*range) { phase } else { Phase::Away };
        let all = RangeId::split_evenly(ranges).into_iter();
        Self(all.map(|range| (range, AtomicU8::new(first(&range) as u8))).collect())
    }

    /// How many bits each range has.
    pub(super) fn bits(&self) -> u8 {
        self.0.len().trailing_zeros() as u8
    }

    /// How far a range is.
    #[must_use]
    pub fn phase(&self, range: RangeId) -> Phase {
        let phase = self.0.get(range.index()).map_or(0, |(_, phase)| phase.load(Ordering::Acquire));
        [Phase::Away, Phase::Coming, Phase::Joining, Phase::Here, Phase::Going][usize::from(phase) % 5]
    }

    /// Some ranges are so far now.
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

    /// Every range at these phases.
    #[must_use]
    pub fn at(&self, phases: impl Fn(Phase) -> bool) -> RangeSet {
        self.0.iter().map(|(range, _)| *range).filter(|range| phases(self.phase(*range))).collect()
    }

    /// Those that readers feed.
    #[must_use]
    pub fn fed(&self) -> RangeSet {
        self.at(|phase| phase >= Phase::Joining)
    }
}

#[cfg(test)]
mod tests {
    //! A range is where it was last said to be.
    use super::*;

    #[test]
    fn ranges_come_and_go() {
        let all = RangeId::split_evenly(8);
        let (some, other): (RangeSet, RangeSet) = (all[2..4].iter().copied().collect(), [all[7]].into_iter().collect());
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
