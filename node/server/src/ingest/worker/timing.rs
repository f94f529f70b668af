//! Decides how long a reader thread may sleep in one iteration of its loop.
//!
//! Kafka records, feed messages, commands and the activation barrier all wake the thread, so it can usually sleep until
//! its next periodic tick. The thread sleeps less if it has pending work, or if it waits for something that cannot wake
//! it. For example:
//!
//! ```text
//! a replay for a lagging range is running    BUSY_WAIT
//! a partition waits for a schema             POLLING_WAIT
//! all Kafka partitions are caught up         until the next tick
//! ```

use std::time::Duration;

use featuregrid_protocol::ids::PartitionId;
use featuregrid_protocol::limits::IDLE_FRAME_EVERY;

use super::{IngestWorker, PartitionState};

/// The sleep while the thread has pending work.
const BUSY_WAIT: Duration = Duration::from_millis(1);
/// The sleep while the thread waits for something that does not wake it.
const POLLING_WAIT: Duration = Duration::from_millis(20);

impl IngestWorker {
    /// The time until the next periodic tick of the feeds.
    pub(super) fn until_tick(&self) -> Duration {
        IDLE_FRAME_EVERY.to_duration().saturating_sub(self.ticked.elapsed())
    }

    /// The longest time for which the next poll of the log may block.
    pub(super) fn poll_wait(&self) -> Duration {
        if self.has_pending_work() {
            BUSY_WAIT
        } else if self.needs_polling() {
            POLLING_WAIT
        } else {
            self.until_tick()
        }
    }

    /// Whether a replay is running, or decoded rows are held back and may be released at any moment.
    fn has_pending_work(&self) -> bool {
        // Only a new record interrupts a poll of the embedded log, so the dead-letter writer cannot wake the thread.
        let is_embedded = self.context.log.is_embedded();
        let is_writer_healthy = self.context.dead_letters.as_ref().is_some_and(|writer| !writer.is_failing());
        let has_held_rows = |state: &PartitionState| {
            let awaits_sink = !state.paced.is_empty();
            let awaits_dead_letters = !state.decoded.is_empty();
            awaits_sink || (awaits_dead_letters && is_embedded && is_writer_healthy)
        };

        !self.replays.is_empty() || self.feeds.values().any(has_held_rows)
    }

    /// Whether the thread depends on a change that does not wake it.
    fn needs_polling(&self) -> bool {
        let plan = &self.plans.latest().plan;
        let partition_needs_polling = |(partition, state): (&PartitionId, &PartitionState)| {
            // Tables and derived sources are read from segments in the object store, rather than from Kafka.
            // `feed.next()` is `Some` only if this node reads the partition itself.
            let reads_segments = plan.sources.has_segments(partition.source()) && state.feed.next().is_some();
            let awaits_dead_letters = !state.decoded.is_empty();
            state.waits.is_waiting() || awaits_dead_letters || reads_segments
        };

        // A worker without a dead-letter writer only catches up new replicas. The replicas wait for it to exit, so it
        // must notice its stop flag promptly.
        let is_catch_up_worker = self.context.dead_letters.is_none();

        is_catch_up_worker
            || self.context.log.is_embedded()
            || self.pauses.is_paused()
            || self.feeds.iter().any(partition_needs_polling)
    }
}
