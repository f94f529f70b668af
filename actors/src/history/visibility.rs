//! Tracks when the offsets of a partition became visible to reads, from periodic samples.

use std::collections::VecDeque;

use featuregrid_protocol::ids::Offset;
use featuregrid_protocol::limits::VISIBILITY_SAMPLES_MAX;
use featuregrid_protocol::time::Timestamp;

/// Samples of (first offset not yet visible, time).
#[derive(Clone, Debug, Default)]
pub struct VisibilityTracker(VecDeque<(Offset, Timestamp)>);

impl VisibilityTracker {
    /// Records that all offsets before `next` are visible at `now`.
    pub fn record(&mut self, next: Offset, now: Timestamp) {
        if next <= self.next() {
            return;
        }

        if self.0.len() >= VISIBILITY_SAMPLES_MAX {
            // Drop every second sample. Its offsets get the next sample's time, which is never too early.
            let mut is_dropped = false;
            self.0.retain(|_| {
                is_dropped = !is_dropped;
                !is_dropped
            });
        }
        self.0.push_back((next, now));
    }

    /// The first offset that is not visible.
    #[must_use]
    pub fn next(&self) -> Offset {
        self.0.back().map_or(0, |(next, _)| *next)
    }

    /// When the record at `offset` was first seen to be visible; `None` while it is not.
    #[must_use]
    pub fn applied_at(&self, offset: Offset) -> Option<Timestamp> {
        let sample = self.0.partition_point(|(next, _)| *next <= offset);
        self.0.get(sample).map(|(_, now)| *now)
    }

    /// Discards the samples for offsets before `next`.
    pub fn discard_before(&mut self, next: Offset) {
        // Keep the last sample: it holds the visible offset.
        while self.0.len() > 1 && self.0.front().is_some_and(|(seen, _)| *seen <= next) {
            self.0.pop_front();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn first_sample_covering_an_offset_gives_its_time() {
        let mut seen = VisibilityTracker::default();
        assert_eq!((seen.next(), seen.applied_at(0)), (0, None));
        for (next, now) in [(3, 100), (3, 200), (7, 300)] {
            seen.record(next, Timestamp(now));
        }
        let at = |seen: &VisibilityTracker, offset| seen.applied_at(offset).map(|at| at.0);
        assert_eq!([0, 2, 3, 6, 7].map(|offset| at(&seen, offset)), [Some(100), Some(100), Some(300), Some(300), None]);
        seen.discard_before(7);
        assert_eq!((seen.next(), at(&seen, 5)), (7, Some(300)));
    }

    #[test]
    fn samples_are_bounded_and_never_too_early() {
        let mut seen = VisibilityTracker::default();
        let samples = 3 * VISIBILITY_SAMPLES_MAX as u64;
        for sample in 1..=samples {
            seen.record(sample, Timestamp(sample as i64));
            assert!(seen.0.len() <= VISIBILITY_SAMPLES_MAX);
        }
        assert_eq!(seen.next(), samples);
        assert!((0..samples).all(|offset| seen.applied_at(offset).unwrap() > Timestamp(offset as i64)));
    }
}
