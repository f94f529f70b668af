//! Records a partition's position at each queried offset and visibility time while its records are read, so that they
//! need not be retained.

use std::sync::Arc;

use featuregrid_protocol::ids::Offset;
use featuregrid_protocol::mutations;
use featuregrid_protocol::mutations::Plant;
use featuregrid_protocol::time::{Span, Timestamp};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Stand {
    /// The first offset that was not visible.
    pub(super) next: Offset,
    /// The partition's maximum event time before `next`.
    pub(super) max: Timestamp,
}

/// The queried offsets and visibility times of one partition, with its position at each.
#[derive(Debug)]
pub(super) struct Marks {
    /// Ascending.
    offsets: Vec<Offset>,
    /// Ascending; the same for all partitions.
    instants: Arc<[Timestamp]>,
    /// The maximum event time at each offset reached so far.
    max_at: Vec<Timestamp>,
    /// The position at each time reached so far.
    stood_at: Vec<Stand>,
    /// When the last record became visible.
    applied_at: Timestamp,
}

/// A record became visible before its predecessor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Unordered {
    pub(super) before: Timestamp,
}

impl Marks {
    pub(super) fn new(offsets: Vec<Offset>, instants: Arc<[Timestamp]>) -> Self {
        Self { offsets, instants, max_at: Vec::new(), stood_at: Vec::new(), applied_at: Timestamp::MIN }
    }

    /// The final memory use, excluding the shared times.
    pub(super) fn bytes(&self) -> usize {
        self.offsets.len() * size_of::<(Offset, Timestamp)>() + self.instants.len() * size_of::<Stand>()
    }

    /// Whether it matters when records became visible.
    pub(super) fn need_instants(&self) -> bool {
        !self.instants.is_empty()
    }

    /// Observes the record at `offset`, visible from `applied_at`. `stand` is the position before it.
    pub(super) fn pass(&mut self, stand: Stand, offset: Offset, applied_at: Timestamp) -> Result<(), Unordered> {
        while self.offsets.get(self.max_at.len()).is_some_and(|mark| *mark <= offset) {
            self.max_at.push(stand.max);
        }
        if applied_at < self.applied_at {
            return Err(Unordered { before: self.applied_at });
        }
        self.applied_at = applied_at;
        let last_without =
            if mutations::enabled(Plant::TrainingSeesLater) { applied_at - Span::TICK } else { applied_at };
        while self.instants.get(self.stood_at.len()).is_some_and(|mark| *mark < last_without) {
            self.stood_at.push(stand);
        }
        Ok(())
    }

    /// Assigns the final position to all remaining checkpoints.
    pub(super) fn finish(&mut self, stand: Stand) {
        self.max_at.resize(self.offsets.len(), stand.max);
        self.stood_at.resize(self.instants.len(), stand);
    }

    /// The position at `next`, which must be a queried offset.
    pub(super) fn at_offset(&self, next: Offset) -> Stand {
        let mark = self.offsets.binary_search(&next).ok();
        let max = mark.and_then(|mark| self.max_at.get(mark)).copied().unwrap_or(Timestamp::MIN);
        Stand { next, max }
    }

    /// The position at the visibility time with this index.
    pub(super) fn at_instant(&self, instant: usize) -> Stand {
        self.stood_at.get(instant).copied().unwrap_or(Stand { next: 0, max: Timestamp::MIN })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn checkpoints_record_the_visible_position() {
        let instants: Arc<[Timestamp]> = [5, 10, 15, 99].map(Timestamp).into();
        let mut marks = Marks::new(vec![0, 3, 4, 9], instants);
        let stand = |next, max| Stand { next, max: Timestamp(max) };
        assert_eq!(marks.pass(stand(0, i64::MIN), 0, Timestamp(10)), Ok(()));
        assert_eq!(marks.pass(stand(1, 100), 3, Timestamp(10)), Ok(()));
        assert_eq!(marks.pass(stand(4, 200), 4, Timestamp(15)), Ok(()));
        let early = marks.pass(stand(5, 200), 5, Timestamp(14));
        assert_eq!(early, Err(Unordered { before: Timestamp(15) }));
        marks.finish(stand(5, 300));
        let offsets = [0, 3, 4, 9].map(|offset| marks.at_offset(offset));
        assert_eq!(offsets, [stand(0, i64::MIN), stand(3, 100), stand(4, 200), stand(9, 300)]);
        let instants = [0, 1, 2, 3].map(|instant| marks.at_instant(instant));
        assert_eq!(instants, [stand(0, i64::MIN), stand(4, 200), stand(5, 300), stand(5, 300)]);
    }
}
