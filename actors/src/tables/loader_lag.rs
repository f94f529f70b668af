//! Measures how far a table is behind its topic, on any node (`docs/internals/protocols.md`, section T, rule R14).
//!
//! The node samples the end offsets of the topic, and each segment of the table log stores how far the loader had read.
//! The lag is the age of the newest sample that an applied segment has reached. It needs no answer from the loader or
//! the object store, so it grows while either is down.

use featuregrid_protocol::ids::{Offset, PartitionId, TopicId};
use featuregrid_protocol::position::OffsetVector;
use featuregrid_protocol::table_log::{SegmentHead, SourcePosition};
use featuregrid_protocol::time::{Span, Timestamp};

use super::ports::TopicOffsets;
use crate::decode::{LogEndHistory, LogEndSample};
use crate::ports::MonotonicTime;

/// A table log has one partition. Its id does not matter here.
const TABLE_LOG: PartitionId = PartitionId(0);

#[derive(Debug, Default)]
pub struct LoaderLag {
    topic: TopicId,
    topic_ends: LogEndHistory,
    /// The last served segment that has a position in a topic.
    loaded: Option<LoadedPosition>,
    /// For past times, the offset at which the table log has all that the topic had then.
    log_ends: LogEndHistory,
}

#[derive(Debug)]
struct LoadedPosition {
    topic: TopicId,
    next: OffsetVector,
    log_end: Offset,
    /// When the loader was at the end of the topic, by the loader's clock.
    at_end: Timestamp,
}

fn vector(offsets: &TopicOffsets) -> OffsetVector {
    OffsetVector(offsets.iter().map(|(number, offset)| (PartitionId(*number), *offset)).collect())
}

fn in_table_log(offset: Offset) -> OffsetVector {
    OffsetVector([(TABLE_LOG, offset)].into())
}

impl LoaderLag {
    /// A healthy loader is a second or two behind, so the staleness of a reply includes only a greater lag.
    pub const USUAL: Span = Span::seconds(3);

    /// `at` is when the request for `ends` began.
    pub fn note_sample(&mut self, at: MonotonicTime, topic: TopicId, ends: &TopicOffsets) {
        let ends = vector(ends);
        let was_truncated = self.topic_ends.samples().last().is_some_and(|last| !ends.covers(&last.ends));
        if topic != self.topic || was_truncated {
            self.topic = topic;
            self.topic_ends = LogEndHistory::default();
        }
        self.topic_ends.push(LogEndSample { at, ends });
    }

    /// Notes the last segment of the table log. Its rows must be served, and not only loaded for a backfill.
    pub fn note_segment(&mut self, head: &SegmentHead) {
        if let SourcePosition::Topic { id, next, at_end, .. } = &head.cursor.position
            && self.loaded.as_ref().is_none_or(|loaded| loaded.log_end < head.end)
        {
            self.loaded = Some(LoadedPosition { topic: *id, next: vector(next), log_end: head.end, at_end: *at_end });
        }
    }

    /// Compares the last segment with the samples. `now` and `wall` are the same moment.
    pub fn update(&mut self, now: MonotonicTime, wall: Timestamp) {
        let Some(loaded) = &self.loaded else { return };
        let is_reached = |sample: &&LogEndSample| loaded.topic == self.topic && loaded.next.covers(&sample.ends);
        let at = match self.topic_ends.samples().iter().rev().find(is_reached) {
            Some(sample) => sample.at,
            // This node has started since, so only the loader's clock can tell.
            None => MonotonicTime(now.0 - (wall - loaded.at_end).0.max(0)),
        };
        if self.log_ends.samples().last().is_none_or(|last| last.at < at) {
            self.log_ends.push(LogEndSample { at, ends: in_table_log(loaded.log_end) });
        }
    }

    /// The lag of a replica that has applied the table log up to `applied`; `None` if it is unknown.
    #[must_use]
    pub fn at(&self, now: MonotonicTime, applied: Offset) -> Option<Span> {
        self.log_ends.staleness(now, std::iter::once(TABLE_LOG), &in_table_log(applied))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FIRST: TopicId = TopicId([1; 16]);
    const SECOND: TopicId = TopicId([2; 16]);

    /// A segment whose loader was at the end of the topic at time 2.
    fn segment(end: Offset, id: TopicId, next: Offset) -> SegmentHead {
        let mut head = SegmentHead { end, ..SegmentHead::default() };
        head.cursor.position =
            SourcePosition::Topic { id, next: [(0, next)].into(), last: [].into(), at_end: Timestamp(2) };
        head
    }

    /// The lag at offset 10 of the table log, after a sample.
    fn sampled(lag: &mut LoaderLag, now: i64, id: TopicId, ends: &[Offset]) -> Option<i64> {
        lag.note_sample(MonotonicTime(now), id, &(0..).zip(ends.iter().copied()).collect());
        lag.update(MonotonicTime(now), Timestamp(now));
        lag.at(MonotonicTime(now), 10).map(|span| span.0)
    }

    #[test]
    fn lag_grows_only_while_the_topic_has_records_that_are_not_applied() {
        let lag = &mut LoaderLag::default();
        assert_eq!(sampled(lag, 10, FIRST, &[5]), None);
        lag.note_segment(&segment(10, FIRST, 5));
        assert_eq!(sampled(lag, 100, FIRST, &[5]), Some(0));
        assert_eq!(sampled(lag, 130, FIRST, &[6]), Some(30));

        lag.note_segment(&segment(12, FIRST, 6));
        assert_eq!(sampled(lag, 150, FIRST, &[6]), Some(50));
        assert_eq!(lag.at(MonotonicTime(150), 12), Some(Span(0)));
    }

    #[test]
    fn new_partition_and_new_topic_are_not_covered_by_the_old_position() {
        for (id, ends) in [(FIRST, &[5, 1][..]), (SECOND, &[3])] {
            let lag = &mut LoaderLag::default();
            lag.note_segment(&segment(10, FIRST, 5));
            sampled(lag, 100, FIRST, &[5]);
            assert_eq!(sampled(lag, 130, id, ends), Some(30));
        }
    }

    #[test]
    fn node_that_starts_behind_uses_the_time_of_the_last_load() {
        let lag = &mut LoaderLag::default();
        lag.note_segment(&segment(10, FIRST, 5));
        assert_eq!(sampled(lag, 100, FIRST, &[6]), Some(98));
    }
}
