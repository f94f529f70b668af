//! Samples of the log's end offsets over time, which bound the staleness of a state.
//!
//! A state *covers* a sample if it has reached all of the sample's offsets, and so contains every record appended
//! before the sample began. The state's staleness is at most the age of the newest sample that it covers. Dropped or
//! missing samples can only overestimate staleness.

use featuregrid_protocol::ids::{Offset, PartitionId};
use featuregrid_protocol::limits::LOG_END_SAMPLES_MAX;
use featuregrid_protocol::position::OffsetVector;
use featuregrid_protocol::time::Span;

use crate::ports::MonotonicTime;

/// One sample of the end offsets of all partitions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogEndSample {
    /// When the query began.
    pub at: MonotonicTime,
    /// The end offsets at or shortly after that time. A missing partition did not exist.
    pub ends: OffsetVector,
}

impl LogEndSample {
    /// `None` if the partition could not be read, which a sample records as `Offset::MAX`.
    #[must_use]
    pub fn known_end(&self, partition: PartitionId) -> Option<Offset> {
        Some(self.ends.get(partition)).filter(|end| *end < Offset::MAX)
    }

    /// The ends of the partitions that could be read.
    #[must_use]
    pub fn known_ends(&self) -> OffsetVector {
        let mut known = self.ends.clone();
        known.0.retain(|_, end| *end < Offset::MAX);
        known
    }
}

#[derive(Clone, Debug, Default)]
pub struct LogEndHistory {
    /// Oldest first.
    samples: Vec<LogEndSample>,
    /// The furthest end of each partition.
    furthest: OffsetVector,
}

impl LogEndHistory {
    /// Adds a sample, which must be newer than all previous ones.
    pub fn push(&mut self, mut sample: LogEndSample) {
        for (partition, end) in &mut sample.ends.0 {
            // An end that moves backwards means that the log was truncated or re-created. `Offset::MAX` ensures that no
            // state covers such a sample.
            if *end < self.furthest.get(*partition) {
                *end = Offset::MAX;
            }
        }
        self.furthest.raise(&sample.known_ends());

        match self.samples.last_mut() {
            Some(last) if last.ends == sample.ends => last.at = sample.at,
            _ => self.samples.push(sample),
        }
        if self.samples.len() > LOG_END_SAMPLES_MAX {
            self.drop_least_useful();
        }
    }

    /// Drops the sample whose neighbours are closest, relative to their age. The ages of the others then form roughly a
    /// geometric series, so staleness is overestimated by a bounded factor, however large it is.
    fn drop_least_useful(&mut self) {
        let Some(newest) = self.samples.last().map(|sample| sample.at) else { return };
        let age = |index: usize| i128::from((newest - self.samples[index].at).0.max(1));
        // Minimize the ratio of the neighbours' ages, computed with 32 fractional bits.
        let least_useful = (1..self.samples.len() - 1).min_by_key(|index| (age(index - 1) << 32) / age(index + 1));
        if let Some(index) = least_useful {
            self.samples.remove(index);
        }
    }

    /// An upper bound on the staleness of a state that has reached `offsets` in these partitions, or `None` if the
    /// state covers no sample.
    pub fn staleness(
        &self,
        now: MonotonicTime,
        partitions: impl Iterator<Item = PartitionId> + Clone,
        offsets: &OffsetVector,
    ) -> Option<Span> {
        let is_covered = |sample: &&LogEndSample| {
            partitions.clone().all(|partition| offsets.get(partition) >= sample.ends.get(partition))
        };
        self.samples.iter().rev().find(is_covered).map(|sample| now - sample.at)
    }

    /// The time of the first sample that proves that the log had this offset.
    #[must_use]
    pub fn arrival(&self, partition: PartitionId, offset: Offset) -> Option<MonotonicTime> {
        // Records are usually recent, so the search begins with the newest sample.
        let known = self.samples.iter().rev().filter_map(|sample| Some((sample.at, sample.known_end(partition)?)));
        known.take_while(|(_, end)| *end > offset).last().map(|(at, _)| at)
    }

    /// The retained samples, oldest first.
    #[must_use]
    pub fn samples(&self) -> &[LogEndSample] {
        &self.samples
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const PARTITIONS: [PartitionId; 2] = [PartitionId(0), PartitionId(1)];

    fn at(ends: [Offset; 2]) -> OffsetVector {
        OffsetVector(PARTITIONS.into_iter().zip(ends).collect())
    }

    /// An append to a partition, or a sample with the given duration.
    #[derive(Clone, Debug)]
    enum Step {
        Append(usize),
        Look(i64),
    }

    fn steps() -> impl Strategy<Value = Vec<(i64, Step)>> {
        let step = prop_oneof![
            2 => (0..2usize).prop_map(Step::Append),
            3 => (0..5i64).prop_map(Step::Look),
        ];
        proptest::collection::vec((0..50i64, step), 1..400)
    }

    proptest! {
        #[test]
        fn staleness_is_never_underestimated(steps in steps(), lacks in [0..200usize, 0..200usize]) {
            let mut now = 0;
            let mut ends = LogEndHistory::default();
            // The append time of each record, and the start of the last sample.
            let (mut log, mut looked): ([Vec<i64>; 2], _) = Default::default();
            for (pause, step) in steps {
                now += pause;
                match step {
                    Step::Append(partition) => log[partition].push(now),
                    Step::Look(lasts) => {
                        let began = MonotonicTime(now);
                        now += lasts;
                        looked = Some((began, log.clone()));
                        ends.push(LogEndSample { at: began, ends: at([0, 1].map(|of| log[of].len() as u64)) });
                    }
                }
                prop_assert!(ends.samples().len() <= LOG_END_SAMPLES_MAX);
            }
            let v = [0, 1].map(|of| log[of].len().saturating_sub(lacks[of]));
            let oldest = [0, 1].into_iter().filter_map(|of| log[of].get(v[of])).min();
            let truly = oldest.map_or(0, |appended| now - appended);
            let reported = ends.staleness(MonotonicTime(now), PARTITIONS.into_iter(), &at(v.map(|next| next as u64)));
            prop_assert!(reported.is_none_or(|reported| reported.0 >= truly), "{reported:?} and truly {truly}");
            if let Some((began, held)) = looked
                && [0, 1].iter().all(|of| v[*of] >= held[*of].len())
            {
                prop_assert_eq!(reported, Some(MonotonicTime(now) - began));
            }
        }
    }

    #[test]
    fn staleness_of_any_size_is_at_most_doubled() {
        const INTERVAL: i64 = 50_000;
        const SAMPLES: i64 = 72_000;
        let mut ends = LogEndHistory::default();
        for count in 0..=SAMPLES {
            ends.push(LogEndSample { at: MonotonicTime(count * INTERVAL), ends: at([count as u64; 2]) });
        }
        for lacks in 0..SAMPLES {
            let v = at([(SAMPLES - lacks) as u64; 2]);
            let reported = ends.staleness(MonotonicTime(SAMPLES * INTERVAL), PARTITIONS.into_iter(), &v).unwrap();
            assert!((lacks * INTERVAL..=lacks * INTERVAL * 2).contains(&reported.0), "{lacks}: {reported:?}");
        }
    }

    #[test]
    fn truncation_increases_staleness_of_that_partition_only() {
        let mut ends = LogEndHistory::default();
        ends.push(LogEndSample { at: MonotonicTime(10), ends: at([7, 7]) });
        for now in [20, 30] {
            ends.push(LogEndSample { at: MonotonicTime(now), ends: at([3, 7]) });
        }
        let staleness = |of: PartitionId| ends.staleness(MonotonicTime(31), [of].into_iter(), &at([7, 7]));
        assert_eq!(PARTITIONS.map(staleness), [Some(Span(21)), Some(Span(1))]);
    }

    #[test]
    fn unreadable_partition_proves_no_arrival() {
        let mut ends = LogEndHistory::default();
        for (now, end) in [(10, 1), (20, Offset::MAX), (30, 3), (40, Offset::MAX)] {
            ends.push(LogEndSample { at: MonotonicTime(now), ends: at([end, 0]) });
        }
        let arrivals = [0, 2, 3].map(|offset| ends.arrival(PARTITIONS[0], offset).map(|at| at.0));
        assert_eq!(arrivals, [Some(10), Some(30), None]);
    }

    #[test]
    fn staleness_is_unknown_until_a_sample_is_covered() {
        let mut ends = LogEndHistory::default();
        assert_eq!(ends.staleness(MonotonicTime(5), PARTITIONS.into_iter(), &at([0, 0])), None);
        ends.push(LogEndSample { at: MonotonicTime(5), ends: at([1, 0]) });
        assert_eq!(ends.staleness(MonotonicTime(9), PARTITIONS.into_iter(), &at([0, 0])), None);
        assert_eq!(ends.staleness(MonotonicTime(9), PARTITIONS.into_iter(), &at([1, 0])), Some(Span(4)));
    }
}
