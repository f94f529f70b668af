//! The times of the events of a partition, whatever their order.
//!
//! An event id expires when a later event of any key arrives. So for rows that count as sorted by time, duplicates
//! depend on the event that would precede each of them.

use std::collections::BTreeMap;

use featuregrid_protocol::ids::Offset;
use featuregrid_protocol::time::Timestamp;
use serde::{Deserialize, Serialize};

/// About 100 KiB, which every task of a distributed training set gets. With more distinct times than this, a pause that
/// lies within one bucket is overlooked.
const BUCKETS_MAX: usize = 4096;

/// It is the same for any order of additions, and for any grouping of them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct EventTimeline {
    /// A bucket has the times that are equal without this many low bits.
    shift: u32,
    buckets: BTreeMap<i64, TimeBucket>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct TimeBucket {
    /// The offset decides among events of the same time.
    first: (Timestamp, Offset),
    last: Timestamp,
}

impl EventTimeline {
    pub(super) fn add(&mut self, time: Timestamp, offset: Offset) {
        self.insert(TimeBucket { first: (time, offset), last: time });
        self.widen(self.shift);
    }

    pub(super) fn merge(&mut self, other: &Self) {
        self.widen(other.shift);
        other.buckets.values().for_each(|bucket| self.insert(*bucket));
        self.widen(self.shift);
    }

    /// The maximum event time before an event, if all are sorted by time and then by offset.
    pub(super) fn max_before(&self, time: Timestamp, offset: Offset) -> Timestamp {
        let mut earlier = self.buckets.range(..=time.0 >> self.shift).rev().map(|(_, bucket)| bucket);
        earlier.find(|bucket| bucket.first < (time, offset)).map_or(Timestamp::MIN, |bucket| bucket.last.min(time))
    }

    fn insert(&mut self, added: TimeBucket) {
        let bucket = self.buckets.entry(added.last.0 >> self.shift).or_insert(added);
        *bucket = TimeBucket { first: bucket.first.min(added.first), last: bucket.last.max(added.last) };
    }

    /// Joins buckets until the shift is at least `shift`, and they are few enough.
    fn widen(&mut self, shift: u32) {
        while self.shift < shift || self.buckets.len() > BUCKETS_MAX {
            self.shift += 1;
            std::mem::take(&mut self.buckets).into_values().for_each(|bucket| self.insert(bucket));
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
}
