//! The feed sender's state for one subscription: what it has sent, and what the subscriber has acknowledged.
//!
//! A *chunk* has the decoded rows of an interval of offsets. A *frame* is the message that carries such rows to a
//! subscriber.

use std::collections::VecDeque;

use featuregrid_protocol::ids::{Incarnation, Offset};
use featuregrid_protocol::limits::{FRAME_CREDITS, KEEPALIVE_EVERY};
use featuregrid_protocol::position::PartitionPosition;
use featuregrid_protocol::range::RangeSet;
use featuregrid_protocol::time::Timestamp;

use super::effect::ReplayId;
use crate::feed::coverage::HashCoverage;

/// The source of a subscription's next frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SubscriptionStage {
    /// Frames come from the ring buffer of recent chunks.
    Live,
    /// None yet: the subscriber is ahead of this log reader.
    Ahead,
    /// The subscriber is behind the ring buffer, and waits for a replay of its own or for one to share.
    Queued,
    /// Frames come from a replay, which reads the log again up to `until`.
    Replay {
        id: ReplayId,
        until: Offset,
        /// A requested chunk is pending.
        pulled: bool,
    },
}

#[derive(Clone, Debug)]
pub(super) struct FeedSubscription {
    pub(super) subscriber: Incarnation,
    /// The key ranges whose rows the subscriber receives.
    pub(super) set: RangeSet,
    /// `set` in the form that is used to filter rows by key hash.
    pub(super) coverage: HashCoverage,
    /// The position after the last frame sent.
    pub(super) cursor: PartitionPosition,
    pub(super) stage: SubscriptionStage,
    /// Ends of the frames sent and not acknowledged; at most [`FRAME_CREDITS`].
    pub(super) outstanding: VecDeque<Offset>,
    /// The highest acknowledged next offset.
    pub(super) acked: Offset,
    pub(super) last_received: Timestamp,
    pub(super) last_sent: Timestamp,
    /// The last tick at which `is_at_rest` held. Silence before this time does not count towards the timeout.
    pub(super) rested: Timestamp,
}

impl FeedSubscription {
    pub(super) fn new(subscriber: Incarnation, set: RangeSet, cursor: PartitionPosition, now: Timestamp) -> Self {
        Self {
            subscriber,
            coverage: HashCoverage::of(set.iter()),
            set,
            acked: cursor.next,
            cursor,
            stage: SubscriptionStage::Queued,
            outstanding: VecDeque::with_capacity(FRAME_CREDITS),
            last_received: now,
            last_sent: now,
            rested: now,
        }
    }

    /// Whether the subscriber is live, has acknowledged all frames, and has sent a message recently.
    pub(super) fn is_at_rest(&self, now: Timestamp) -> bool {
        self.stage == SubscriptionStage::Live
            && self.outstanding.is_empty()
            && now - self.last_received < KEEPALIVE_EVERY
    }

    pub(super) fn has_credit(&self) -> bool {
        self.outstanding.len() < FRAME_CREDITS
    }

    pub(super) fn acknowledge(&mut self, next: Offset) {
        self.acked = self.acked.max(next);
        while self.outstanding.front().is_some_and(|to| *to <= next) {
            self.outstanding.pop_front();
        }
    }
}
