//! Records a partition's position at each queried offset and visibility time while its records are read, so that they
//! need not be retained.

use std::sync::Arc;

use featuregrid_protocol::ids::Offset;
use featuregrid_protocol::mutations;
use featuregrid_protocol::mutations::Mutation;
use featuregrid_protocol::time::{Span, Timestamp};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct VisiblePosition {
    /// The first offset that was not visible.
    pub(super) next: Offset,
    /// The partition's maximum event time before `next`.
    pub(super) max: Timestamp,
}

/// The queried offsets and visibility times of one partition, with its position at each.
#[derive(Debug)]
pub(super) struct VisibilityCheckpoints {
    /// Ascending.
    offsets: Vec<Offset>,
    /// Ascending; the same for all partitions.
    times: Arc<[Timestamp]>,
    /// The maximum event time at each offset reached so far.
    max_at: Vec<Timestamp>,
    /// The position at each time reached so far.
    position_at: Vec<VisiblePosition>,
    /// When the last record became visible.
    applied_at: Timestamp,
}

/// A record became visible before its predecessor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct VisibilityOrderError {
    pub(super) before: Timestamp,
}

impl VisibilityCheckpoints {
    pub(super) fn new(offsets: Vec<Offset>, times: Arc<[Timestamp]>) -> Self {
        Self { offsets, times, max_at: Vec::new(), position_at: Vec::new(), applied_at: Timestamp::MIN }
    }

    /// The final memory use, excluding the shared times.
    pub(super) fn bytes(&self) -> usize {
        self.offsets.len() * size_of::<(Offset, Timestamp)>() + self.times.len() * size_of::<VisiblePosition>()
    }

    /// Whether it matters when records became visible.
    pub(super) fn needs_applied_at(&self) -> bool {
        !self.times.is_empty()
    }

    /// Observes the record at `offset`, visible from `applied_at`. `position` is the position before it.
    pub(super) fn observe(
        &mut self,
        position: VisiblePosition,
        offset: Offset,
        applied_at: Timestamp,
    ) -> Result<(), VisibilityOrderError> {
        while self.offsets.get(self.max_at.len()).is_some_and(|mark| *mark <= offset) {
            self.max_at.push(position.max);
        }
        if applied_at < self.applied_at {
            return Err(VisibilityOrderError { before: self.applied_at });
        }
        self.applied_at = applied_at;
        let last_without =
            if mutations::enabled(Mutation::TrainingSeesLater) { applied_at - Span::TICK } else { applied_at };
        while self.times.get(self.position_at.len()).is_some_and(|mark| *mark < last_without) {
            self.position_at.push(position);
        }
        Ok(())
    }

    /// Assigns the final position to all remaining checkpoints.
    pub(super) fn finish(&mut self, position: VisiblePosition) {
        self.max_at.resize(self.offsets.len(), position.max);
        self.position_at.resize(self.times.len(), position);
    }

    /// The position at `next`, which must be a queried offset.
    pub(super) fn at_offset(&self, next: Offset) -> VisiblePosition {
        let mark = self.offsets.binary_search(&next).ok();
        let max = mark.and_then(|mark| self.max_at.get(mark)).copied().unwrap_or(Timestamp::MIN);
        VisiblePosition { next, max }
    }

    /// The position at the visibility time with this index.
    pub(super) fn at_time(&self, time_index: usize) -> VisiblePosition {
        self.position_at.get(time_index).copied().unwrap_or(VisiblePosition { next: 0, max: Timestamp::MIN })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn checkpoints_record_the_visible_position() {
        let times: Arc<[Timestamp]> = [5, 10, 15, 99].map(Timestamp).into();
        let mut checkpoints = VisibilityCheckpoints::new(vec![0, 3, 4, 9], times);
        let position = |next, max| VisiblePosition { next, max: Timestamp(max) };
        assert_eq!(checkpoints.observe(position(0, i64::MIN), 0, Timestamp(10)), Ok(()));
        assert_eq!(checkpoints.observe(position(1, 100), 3, Timestamp(10)), Ok(()));
        assert_eq!(checkpoints.observe(position(4, 200), 4, Timestamp(15)), Ok(()));
        let early = checkpoints.observe(position(5, 200), 5, Timestamp(14));
        assert_eq!(early, Err(VisibilityOrderError { before: Timestamp(15) }));
        checkpoints.finish(position(5, 300));
        let offsets = [0, 3, 4, 9].map(|offset| checkpoints.at_offset(offset));
        assert_eq!(offsets, [position(0, i64::MIN), position(3, 100), position(4, 200), position(9, 300)]);
        let times = [0, 1, 2, 3].map(|time_index| checkpoints.at_time(time_index));
        assert_eq!(times, [position(0, i64::MIN), position(4, 200), position(5, 300), position(5, 300)]);
    }
}
