//! How long a reader thread sleeps. Records from Kafka, feed messages, commands and the barrier wake it.

use std::time::Duration;

use featuregrid_protocol::ids::PartitionId;
use featuregrid_protocol::limits::IDLE_FRAME_EVERY;

use super::{IngestWorker, PartitionState};

/// While a replay runs, or frames wait for a sink.
const BUSY_WAIT: Duration = Duration::from_millis(1);
/// While the thread waits for something that does not wake it.
const POLLING_WAIT: Duration = Duration::from_millis(20);

impl IngestWorker {
    pub(super) fn until_tick(&self) -> Duration {
        Duration::from_micros(IDLE_FRAME_EVERY.0.unsigned_abs()).saturating_sub(self.ticked.elapsed())
    }

    pub(super) fn poll_wait(&self) -> Duration {
        // Nothing but a record ends a poll of the embedded log.
        let is_embedded = self.context.log.is_embedded();
        let is_writing = self.context.dead_letters.as_ref().is_some_and(|writer| !writer.is_failing());
        if !self.replays.is_empty()
            || self
                .feeds
                .values()
                .any(|state| !state.paced.is_empty() || is_embedded && is_writing && !state.decoded.is_empty())
        {
            return BUSY_WAIT;
        }
        let plan = &self.plans.latest().plan;
        let polls = |(partition, state): (&PartitionId, &PartitionState)| {
            state.waits.is_waiting()
                || !state.decoded.is_empty()
                || plan.has_segments(partition.source()) && state.feed.next().is_some()
        };
        // Only a flag stops it, and new replicas wait for that.
        let is_replay = self.context.dead_letters.is_none();
        if is_replay || is_embedded || self.pauses.is_paused() || self.feeds.iter().any(polls) {
            return POLLING_WAIT;
        }
        self.until_tick()
    }
}
