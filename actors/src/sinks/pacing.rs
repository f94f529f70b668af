//! Slows the ingest of a backlog to the speed of the sinks.
//!
//! A sink *evaluates* an event by computing features as of that event's time. This is possible only within the source's
//! `slack` of the newest applied event, so ingest must not run too far ahead (trace S7 in docs/internals/protocols.md).
//!
//! Ingest applies *frames*, each with the rows of some consecutive offsets of a partition. A frame is *held* while it
//! is more than half of `slack` ahead of events that a sink has yet to evaluate. For example, if `slack` is 10 minutes
//! and the sink's next events are from 12:00, frames up to 12:05 are applied, and later ones wait. A sink that is too
//! slow uses up its *credit*, and frames then stop waiting for it.
//!
//! A frame that may be applied is *admitted*. A sink's *limit* is the newest event time that it admits. A range's
//! *position* is how far the sink has evaluated it: for each partition, a cursor with the `next` offset and the `max`
//! event time before it. `Timestamp::MIN` as an event time means that there has been no event.
//!
//! `enabled(Mutation::..)` guards a deliberate bug that only the simulator turns on. In production it is false.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use featuregrid_protocol::frame::Frame;
use featuregrid_protocol::ids::{Offset, PartitionId, SourceId};
use featuregrid_protocol::mutations::{Mutation, enabled};
use featuregrid_protocol::range::RangeSet;
use featuregrid_protocol::sinks::{LogCursor, SinkPosition};
use featuregrid_protocol::time::{Span, Timestamp};

use super::SinkFeed;
use crate::decode::trigger::chunk_span;
use crate::feed::{FeedMessage, ToReceiver};

/// How long a sink may hold ingest without progress.
pub(super) const PATIENCE: Span = Span::seconds(15);
/// How much faster than real time a sink must work off a backlog.
const SPEED_MIN: i64 = 10;
/// An older sample of the log's ends may hide a backlog.
const SAMPLE_AGE_MAX: Span = Span::seconds(2);
/// The number of held frames at which a partition stops accepting input.
const HELD_FRAMES_MAX: usize = 256;

/// What a sink has evaluated in all its ranges on this node; with transactions, what it has committed.
#[derive(Clone, Debug)]
pub(super) struct EvaluatedUpTo {
    pub(super) source: SourceId,
    pub(super) slack: Span,
    pub(super) cursors: BTreeMap<PartitionId, LogCursor>,
    /// For a sink that sends at intervals of time, the end of the oldest unsent one; `Timestamp::MAX` if there is none.
    pub(super) interval: Timestamp,
    pub(super) unreached: Option<Box<UnreachedPosition>>,
}

/// A sink position that is ahead of its range's state.
///
/// For example, a restart restores a range at offset 100, while the sink has already evaluated it up to offset 150. The
/// sink continues only when the state has reached its position in all partitions. If the frames from 100 to 150 waited
/// for the sink, neither would ever advance (trace S20 in docs/internals/protocols.md). So these frames wait only for
/// the sink's other ranges.
#[derive(Clone, Debug)]
pub(super) struct UnreachedPosition {
    /// The earliest position that has held frames before it.
    pub(super) position: Arc<SinkPosition>,
    /// The progress of the ranges that have no held frames before their positions, and so can advance.
    pub(super) others: EvaluatedUpTo,
}

#[derive(Debug, Default)]
pub(super) struct SourcePace {
    /// The sinks that frames wait for; `None` before the first tick of the engine.
    pub(super) sinks: Option<Vec<EvaluatedUpTo>>,
    /// The times of the oldest and the newest admitted frame. A frame's time is its maximum event time.
    pub(super) admitted: Option<(Timestamp, Timestamp)>,
    /// The end offset of the admitted frames in each partition.
    ends: BTreeMap<PartitionId, Offset>,
    /// The first offset and the maximum event time of the first frame that waits.
    pub(super) held: BTreeMap<PartitionId, (Offset, Timestamp)>,
}

impl SourcePace {
    fn has_reached(&self, time: Timestamp) -> bool {
        time <= self.admitted.map_or(Timestamp::MIN, |(_, newest)| newest)
    }

    /// Whether this limit admits none of the waiting frames.
    pub(super) fn waits_for(&self, limit: Timestamp) -> bool {
        self.held.values().map(|(_, time)| *time).min().is_some_and(|earliest| limit < earliest)
    }

    /// Whether frames wait for this limit, or will soon, because the admitted ones are within an eighth of `slack` of
    /// it.
    pub(super) fn is_near(&self, limit: Timestamp, slack: Span) -> bool {
        self.waits_for(limit) || self.admitted.is_some_and(|(_, newest)| limit < newest + Span(slack.0 / 8))
    }
}

impl SinkFeed {
    /// Decides whether the next frame of a partition may be applied now, and records it as admitted or as held.
    pub fn admit(&mut self, frame: &Frame, wall: Timestamp) -> bool {
        let Frame { partition, chunk, .. } = frame;
        let source = partition.source();
        // Cap the time at the wall clock, so that an event from the future does not look like a backlog.
        let time = chunk.max_after.min(wall);
        // Record the frame as held before deciding, because `time_limit` takes the held frames into account.
        self.sources.entry(source).or_default().held.insert(*partition, (chunk.from, time));

        let pace = &self.sources[&source];
        let is_within = |sinks: &Vec<EvaluatedUpTo>| sinks.iter().all(|sink| time <= self.time_limit(sink, wall));
        // Admit a frame that is no newer than an admitted one, or that is within the limits of all sinks.
        let is_admitted = pace.has_reached(time) || pace.sinks.as_ref().is_some_and(is_within);
        if !is_admitted && !enabled(Mutation::S7NoPacing) {
            return false;
        }

        let pace = self.sources.entry(source).or_default();
        pace.held.remove(partition);
        pace.ends.entry(*partition).and_modify(|end| *end = chunk.to.max(*end)).or_insert(chunk.to);
        if time > Timestamp::MIN {
            let (oldest, newest) = pace.admitted.unwrap_or((time, time));
            pace.admitted = Some((oldest.min(time), newest.max(time)));
        }
        true
    }

    /// Whether a frame of any source waits.
    #[must_use]
    pub fn is_holding(&self) -> bool {
        self.sources.values().any(|pace| !pace.held.is_empty())
    }

    /// Whether a frame for other ranges may overtake the held frames: only up to the event time that is already
    /// admitted.
    #[must_use]
    pub fn may_follow(&self, frame: &Frame) -> bool {
        let pace = self.sources.get(&frame.partition.source());
        pace.is_none_or(|pace| pace.held.is_empty() || pace.has_reached(frame.chunk.max_after))
    }

    /// The maximum event time of the partition's first waiting frame, if that frame begins at or before `next`.
    pub(super) fn held_at(&self, partition: PartitionId, next: Offset) -> Option<Timestamp> {
        let (from, time) = self.sources.get(&partition.source())?.held.get(&partition)?;
        (*from <= next).then_some(*time)
    }

    /// The newest event time of the waiting frames that begin before a position.
    pub(super) fn held_before(&self, position: &SinkPosition) -> Option<Timestamp> {
        // `next - 1` is the last offset before the position.
        let held = position.cursors.iter().filter_map(|(id, cursor)| self.held_at(*id, cursor.next.checked_sub(1)?));
        held.max().filter(|_| !enabled(Mutation::S20PacesBeforePosition))
    }

    /// The newest event time that can be applied while the sink's pending events stay within `slack`. The limit
    /// includes the earliest waiting frame as soon as all earlier events are evaluated, so pacing cannot deadlock.
    pub(super) fn time_limit(&self, sink: &EvaluatedUpTo, wall: Timestamp) -> Timestamp {
        let pending = sink.cursors.iter().filter_map(|(id, cursor)| self.pending_time(sink.source, *id, *cursor, wall));
        // An unsent interval is pending too. `chunk_span` is the most event time that one frame may cover.
        let oldest_pending = pending.fold(sink.interval + chunk_span(sink.slack), Timestamp::min);
        let limit = oldest_pending + Span(sink.slack.0 / 2);

        // Raise the limit to admit the frames before an unreached position, as far as the other ranges allow.
        let Some(unreached) = &sink.unreached else { return limit };
        let Some(needed) = self.held_before(&unreached.position) else { return limit };
        let allowed = self.time_limit(&unreached.others, wall);
        limit.max(needed.min(allowed))
    }

    /// The time of the next unevaluated events at a sink's cursor. `None` if the partition is halted or has no more.
    fn pending_time(
        &self,
        source: SourceId,
        partition: PartitionId,
        cursor: LogCursor,
        wall: Timestamp,
    ) -> Option<Timestamp> {
        let log = self.partitions.get(&partition).filter(|log| !log.is_halted)?;
        // The events are either applied already, or in a held frame, or unread.
        if let Some(applied) = self.chunks_after(partition, cursor.next).next()
            && applied.from <= cursor.next
        {
            return Some(applied.end.max);
        }
        if let Some(held) = self.held_at(partition, cursor.next) {
            return Some(held);
        }

        // Unread events have no known time, so assume the cursor's own. Only a recent sample of the log's end proves
        // that there are none.
        let admitted_end = self.sources.get(&source).and_then(|pace| pace.ends.get(&partition)).copied().unwrap_or(0);
        let is_at_end = cursor.next >= log.end.max(admitted_end) && wall - log.sampled_at <= SAMPLE_AGE_MAX;
        if is_at_end { None } else { Some(cursor.max) }
    }
}

/// For how long a sink may still hold ingest. On a live stream, a slow sink uses it up before any frame has to wait.
#[derive(Debug)]
pub(super) struct PacingCredit {
    left: Span,
    /// The sink's time limit at the last update.
    limit: Timestamp,
    /// For how long frames have been close to the limit without waiting.
    near_limit: Span,
}

impl PacingCredit {
    pub(super) const FULL: Self = Self { left: PATIENCE, limit: Timestamp::MAX, near_limit: Span(0) };
    pub(super) const NONE: Self = Self { left: Span(0), limit: Timestamp::MAX, near_limit: Span(0) };

    /// Earns credit as the sink's `limit` advances, and spends it while frames wait. Returns whether any is left.
    /// Exhausted credit is restored only after the sink has caught up.
    ///
    /// For example, if frames wait for 1 s and the limit advances by 4 s, the sink spends 1 s and earns 0.4 s. At
    /// `SPEED_MIN` times real time, it breaks even.
    pub(super) fn update(&mut self, elapsed: Span, limit: Timestamp, pace: &SourcePace, slack: Span) -> bool {
        let previous_limit = std::mem::replace(&mut self.limit, limit);
        let earned = (limit - previous_limit).0.max(0) / SPEED_MIN;
        let is_approaching = pace.held.is_empty() && pace.is_near(limit, slack);
        self.near_limit = if is_approaching { self.near_limit + elapsed } else { Span(0) };

        if pace.held.is_empty() && !is_approaching {
            // The sink has caught up.
            self.left = PATIENCE;
        } else if self.near_limit >= Span(slack.0 / 16) {
            // A backlog crosses the last eighth of `slack` before the limit quickly. If the approach has lasted half
            // that long in real time, the sink is slower than the live stream, so waiting would not help.
            self.left = Span(0);
        } else if self.is_left() {
            let spent = if pace.waits_for(limit) { elapsed.0 } else { 0 };
            self.left = Span(self.left.0 + earned - spent).min(PATIENCE);
        }
        self.is_left()
    }

    pub(super) fn is_left(&self) -> bool {
        self.left > Span(0)
    }
}

/// The frames of one partition between the replication feed and the shards.
#[derive(Debug, Default)]
pub struct HeldFrames(VecDeque<(Frame, Arc<RangeSet>)>);

impl HeldFrames {
    pub fn push(&mut self, frame: Frame, ranges: Arc<RangeSet>) {
        self.0.push_back((frame, ranges));
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    #[must_use]
    pub fn is_full(&self) -> bool {
        self.0.len() >= HELD_FRAMES_MAX
    }

    /// Whether a message is one frame too many, and must be dropped as if the network had lost it. A frame from before
    /// the first held one is always accepted.
    #[must_use]
    pub fn refuses(&self, message: &FeedMessage) -> bool {
        let FeedMessage::ToReceiver { message: ToReceiver::Frame(frame), .. } = message else { return false };
        self.is_full() && self.0.front().is_some_and(|(first, _)| first.chunk.from <= frame.chunk.from)
    }

    /// The next frame to apply. One for ranges that are catching up overtakes those of other ranges.
    pub fn pop(&mut self, feed: &mut SinkFeed, wall: Timestamp) -> Option<(Frame, Arc<RangeSet>)> {
        let is_admitted = feed.admit(&self.0.front()?.0, wall);
        if is_admitted {
            return self.0.pop_front();
        }
        self.pop_following(feed)
    }

    /// Takes the first frame that `may_follow` allows and that shares no range with an earlier frame. The separate
    /// replay of a new replica, which no sink reads yet, uses this instead of [`Self::pop`].
    pub fn pop_following(&mut self, feed: &SinkFeed) -> Option<(Frame, Arc<RangeSet>)> {
        let overlaps_earlier = |at: usize, ranges: &RangeSet| {
            self.0.range(..at).any(|(_, earlier)| ranges.iter().any(|range| earlier.overlaps(range)))
        };
        let mut frames = self.0.iter().enumerate();
        let at = frames.position(|(at, (frame, ranges))| feed.may_follow(frame) && !overlaps_earlier(at, ranges))?;
        self.0.remove(at)
    }

    /// Removes these ranges from all held frames.
    pub fn detach(&mut self, detached: &RangeSet) {
        for (_, ranges) in &mut self.0 {
            *ranges = Arc::new(ranges.difference(detached));
        }
    }
}
