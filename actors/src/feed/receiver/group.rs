//! A group of ranges that are at the same position in a partition, and so share one subscription to its log reader.

use std::sync::Arc;

use featuregrid_protocol::ids::Offset;
use featuregrid_protocol::limits::{KEEPALIVE_EVERY, RESUBSCRIBE_AFTER};
use featuregrid_protocol::position::PartitionPosition;
use featuregrid_protocol::range::RangeSet;
use featuregrid_protocol::time::Timestamp;

use crate::feed::throttle::RequestThrottle;

#[derive(Clone, Debug)]
pub(super) struct RangeGroup {
    pub(super) set: Arc<RangeSet>,
    pub(super) position: PartitionPosition,
    /// When the last frame or confirmation arrived; `None` until the first after a request to subscribe.
    pub(super) last_received: Option<Timestamp>,
    /// The time of the last subscription request, or of the last tick at which no frame was expected.
    pub(super) waiting_since: Timestamp,
    /// The offset of the last reported gap.
    pub(super) gap_at: Offset,
    /// Limits how often the same gap in the frames is reported.
    pub(super) gap_reported: RequestThrottle,
    /// A frame was dropped that has to be sent again.
    pub(super) skipped: bool,
}

impl RangeGroup {
    /// Whether no frame is expected: the group has all records before `end`, and the log reader's keepalive is not
    /// overdue.
    pub(super) fn is_at_rest(&self, now: Timestamp, end: Offset) -> bool {
        let Some(last_received) = self.last_received else { return false };
        // A keepalive is overdue only after a grace period of `RESUBSCRIBE_AFTER`.
        let silence_beyond_grace = now - RESUBSCRIBE_AFTER - last_received;
        self.position.next >= end && silence_beyond_grace < KEEPALIVE_EVERY
    }

    /// Whether the group has waited so long for a frame that it should subscribe again.
    pub(super) fn is_overdue(&self, now: Timestamp) -> bool {
        let silent_since = self.waiting_since.max(self.last_received.unwrap_or(Timestamp::MIN));
        now - silent_since >= RESUBSCRIBE_AFTER
    }

    pub(super) fn new(set: Arc<RangeSet>, position: PartitionPosition, now: Timestamp) -> Self {
        let gap_reported = RequestThrottle::default();
        Self {
            set,
            gap_at: position.next,
            position,
            last_received: None,
            waiting_since: now,
            gap_reported,
            skipped: false,
        }
    }
}
