//! A summary of the event times of a partition, independent of the order of its events.
//!
//! Duplicate detection forgets an event id when the partition's maximum event time has advanced far enough, through
//! events of any key. For each event, the timeline tells what that maximum would have been if the partition's events
//! had arrived sorted by time. For labels, a timeline shows the holes among the events of a source.

use std::collections::BTreeMap;
use std::ops::Range;

use featuregrid_protocol::ids::Offset;
use featuregrid_protocol::time::holes::{FoundHoles, HOLE_MIN, HoleFinder};
use featuregrid_protocol::time::{TimeRange, Timestamp};
use serde::{Deserialize, Serialize};

/// A timeline with more buckets than this doubles their width, if it may. That limits it to about 130 KiB.
const BUCKETS_MAX: usize = 4096;

/// A timeline of bounded size, because every task of a distributed training set receives it. A gap between events that
/// lies within one bucket is overlooked.
pub(super) type EventTimeline = BucketedTimes<63>;

/// A timeline that shows every gap of an hour, because its buckets are at most 36 minutes wide. It takes about 1 MiB for
/// each year of a busy partition.
pub type LabelTimeline = BucketedTimes<31>;

/// Event times in buckets of equal width, which is at most `2^SHIFT_MAX` microseconds. The result does not depend on the
/// order or the grouping of additions.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BucketedTimes<const SHIFT_MAX: u32> {
    /// The key of a bucket is the time shifted right by this many bits.
    shift: u32,
    buckets: BTreeMap<i64, TimeBucket>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct TimeBucket {
    /// The earliest event in the bucket. The offset breaks ties between equal times.
    first: (Timestamp, Offset),
    /// The time of the latest event in the bucket.
    last: Timestamp,
    events: u64,
}

impl TimeBucket {
    /// How many of the events lie in `period`, if they are evenly spaced.
    fn share_of(&self, period: &Range<Timestamp>) -> f64 {
        let first = self.first.0;
        let last = self.last;
        if period.contains(&first) && period.contains(&last) {
            return self.events as f64;
        }
        let start = first.max(period.start);
        let end = last.min(period.end);
        if start >= end {
            return 0.0;
        }
        let gaps = self.events - 1;
        gaps as f64 * (end - start).0 as f64 / (last - first).0 as f64
    }
}

impl<const SHIFT_MAX: u32> BucketedTimes<SHIFT_MAX> {
    pub fn add(&mut self, time: Timestamp, offset: Offset) {
        self.insert(TimeBucket { first: (time, offset), last: time, events: 1 });
        self.enforce_bucket_limit();
    }

    pub fn merge(&mut self, other: &Self) {
        // Each bucket of `other` must fit into one bucket of `self`.
        while self.shift < other.shift {
            self.double_width();
        }
        for bucket in other.buckets.values() {
            self.insert(*bucket);
        }
        self.enforce_bucket_limit();
    }

    /// The maximum event time before an event, if all are sorted by time and then by offset. `Timestamp::MIN` for the
    /// first event. Inside a bucket, the event's own time serves as an upper bound.
    ///
    /// For example, with the buckets {1, 3} and {8, 10, 11}, the result is 3 for the event at 8. For the event at 10 it
    /// is 10 instead of 8, because a bucket stores only its first and last time.
    pub(super) fn max_before(&self, time: Timestamp, offset: Offset) -> Timestamp {
        let mut newest_first = self.buckets.range(..=time.0 >> self.shift).rev().map(|(_, bucket)| bucket);
        match newest_first.find(|bucket| bucket.first < (time, offset)) {
            Some(bucket) => bucket.last.min(time),
            None => Timestamp::MIN,
        }
    }

    #[must_use]
    pub fn events(&self) -> u64 {
        self.buckets.values().map(|bucket| bucket.events).sum()
    }

    /// The times and the number of the events in each bucket, in ascending order.
    pub fn runs(&self) -> impl Iterator<Item = (TimeRange, u64)> + Clone {
        self.buckets.values().map(|bucket| (TimeRange { oldest: bucket.first.0, newest: bucket.last }, bucket.events))
    }

    /// The times of the first and the last event.
    #[must_use]
    pub fn times(&self) -> TimeRange {
        let ends = self.buckets.first_key_value().zip(self.buckets.last_key_value());
        ends.map_or_default(|((_, first), (_, last))| TimeRange { oldest: first.first.0, newest: last.last })
    }

    /// The number of events in the buckets that reach into `period`, including both of its ends.
    #[must_use]
    pub fn events_during(&self, period: &Range<Timestamp>) -> u64 {
        let buckets = self.buckets_near(period).filter(|it| period.start <= it.last && it.first.0 <= period.end);
        buckets.map(|bucket| bucket.events).sum()
    }

    /// The number of events within `period`. It is an estimate for the buckets at either end.
    #[must_use]
    pub fn events_within(&self, period: &Range<Timestamp>) -> u64 {
        self.buckets_near(period).map(|bucket| bucket.share_of(period)).sum::<f64>() as u64
    }

    /// The buckets that reach into `times`.
    #[must_use]
    pub fn during(&self, times: TimeRange) -> Self {
        let period = times.oldest..times.newest;
        let buckets = self.buckets_near(&period).filter(|it| times.oldest <= it.last && it.first.0 <= times.newest);
        Self { shift: self.shift, buckets: buckets.map(|bucket| (bucket.last.0 >> self.shift, *bucket)).collect() }
    }

    fn buckets_near(&self, period: &Range<Timestamp>) -> impl Iterator<Item = &TimeBucket> {
        let last_key = period.end.0 >> self.shift;
        let from_start = self.buckets.range(period.start.0 >> self.shift..);
        from_start.take_while(move |(key, _)| **key <= last_key).map(|(_, bucket)| bucket)
    }

    #[must_use]
    pub fn holes(&self) -> FoundHoles {
        let mut finder = HoleFinder::new(HOLE_MIN);
        for (times, events) in self.runs() {
            finder.add_run(times, events);
        }
        finder.finish()
    }

    fn insert(&mut self, added: TimeBucket) {
        let bucket = self.buckets.entry(added.last.0 >> self.shift).or_insert(TimeBucket { events: 0, ..added });
        bucket.first = bucket.first.min(added.first);
        bucket.last = bucket.last.max(added.last);
        bucket.events += added.events;
    }

    fn enforce_bucket_limit(&mut self) {
        while self.buckets.len() > BUCKETS_MAX && self.shift < SHIFT_MAX {
            self.double_width();
        }
    }

    fn double_width(&mut self) {
        self.shift += 1;
        for bucket in std::mem::take(&mut self.buckets).into_values() {
            self.insert(bucket);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn timeline(events: impl Iterator<Item = (i64, Offset)>) -> EventTimeline {
        let mut timeline = EventTimeline::default();
        events.for_each(|(time, offset)| timeline.add(Timestamp(time), offset));
        timeline
    }

    #[test]
    fn few_events_have_their_exact_predecessors() {
        let events = [(30, 0), (-10, 1), (30, 2), (20, 3)];
        let timeline = timeline(events.into_iter());
        let before = events.map(|(time, offset)| timeline.max_before(Timestamp(time), offset).0);
        assert_eq!(before, [20, Timestamp::MIN.0, 30, -10]);
    }

    #[test]
    fn many_events_keep_long_pauses_in_any_grouping() {
        let events = || (0..20_000).chain(50_000..50_010).map(|time| (time, time as Offset));
        let whole = timeline(events());
        let mut merged = timeline(events().rev().take(100));
        merged.merge(&timeline(events().rev().skip(100)));
        assert_eq!(merged, whole);
        assert!(whole.buckets.len() <= BUCKETS_MAX);
        assert_eq!(whole.max_before(Timestamp(50_000), 50_000), Timestamp(19_999));
    }

    #[test]
    fn years_of_a_label_show_a_gap_of_an_hour_and_the_events_of_any_hour() {
        let minute = |number: i64| Timestamp(number * 60_000_000);
        let mut times = LabelTimeline::default();
        (0..600_000).filter(|number| !(300_000..300_060).contains(number)).for_each(|it| times.add(minute(it), 0));

        let runs = Vec::from_iter(times.runs().map(|(run, _)| run));
        assert!(runs.array_windows().any(|[a, b]| a.newest == minute(299_999) && b.oldest == minute(300_060)));
        for start in 1000..1100 {
            assert!((58..=60).contains(&times.events_within(&(minute(start)..minute(start + 60)))), "{start}");
        }
    }
}
