//! Replays the log for restored ranges on a dedicated thread, which delays no other range. Dead letters are not written
//! again, and records are not counted again.

use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::sync::mpsc::sync_channel;
use std::time::Duration;

use featuregrid_actors::host::ShardHandle;
use featuregrid_base::background::{self, CancelOnDrop};
use featuregrid_protocol::position::OffsetVector;
use featuregrid_protocol::range::RangeSet;

use super::ReplicaContext;
use super::restore::RestoreError;
use crate::ingest::context::IngestContext;
use crate::ingest::worker::{Inbox, IngestWorker};
use crate::state::progress::IngestProgress;

/// The lag behind the node's log readers at which a replay ends. The readers' ring buffers supply the remaining rows.
const REPLAY_LAG_MAX: Duration = Duration::from_millis(500);
/// How long a replay uses only idle cores. Half of the time for which a leaving node waits for its successors.
const IDLE_REPLAY_MAX: Duration = Duration::from_secs(15);

#[derive(Clone, Copy)]
enum ReplayPriority {
    IdleCores,
    /// The priority of the task that restores the ranges.
    Inherited,
}

impl ReplicaContext {
    /// Brings the ranges close to the node's readers. No thread feeds them when this returns.
    pub(super) async fn replay(&self, ranges: &RangeSet) -> Result<(), RestoreError> {
        // While other nodes serve the ranges, the replay is not urgent, and leaves the CPU to reads.
        if self.router.are_served_elsewhere(ranges) {
            let until_urgent = tokio::time::timeout(IDLE_REPLAY_MAX, self.router.unserved_elsewhere(ranges));
            let has_ended = self.replay_at(ReplayPriority::IdleCores, ranges, until_urgent).await?;
            if has_ended {
                return Ok(());
            }
            tracing::info!(ranges = ranges.len(), "the replay for new replicas continues at a higher priority");
        }

        self.replay_at(ReplayPriority::Inherited, ranges, std::future::pending::<()>()).await.map(drop)
    }

    /// Replays from the current positions of the ranges. Returns `false` if `interrupt` completed first.
    async fn replay_at(
        &self,
        priority: ReplayPriority,
        ranges: &RangeSet,
        interrupt: impl Future,
    ) -> Result<bool, RestoreError> {
        let partitions = self.ingest.progress.readable_partitions();
        let starts = partitions.iter().map(|partition| (*partition, self.ingest.progress.start_offset(*partition)));
        // The replay tracks its own progress, so that a partition that halts in the replay does not halt for the node.
        let progress = Arc::new(IngestProgress::new(starts));
        let stop_guard = CancelOnDrop::default();
        let replay_context = IngestContext {
            peers: None,
            sinks: self.ingest.sinks.for_replay(),
            dead_letters: None,
            progress: Arc::clone(&progress),
            stop: stop_guard.flag(),
            running_readers: Arc::default(),
            sequential_partitions: false,
            ..self.ingest.clone()
        };

        let shards = self.router.handles().iter().map(ShardHandle::with_own_buffer).collect();
        // With no offsets to wait for, the shards report their positions immediately.
        let positions = self.router.positions(ranges, &OffsetVector::default()).await;
        // Fires if a partition of this replay halts, which is reported as an error at the end.
        let partition_halted = progress.rebuild.stopped.notified();
        let read = move || {
            // This worker receives no commands: changes in the meantime are handled when the ranges are attached.
            let (_command_sender, commands) = sync_channel(0);
            let (_message_sender, messages) = sync_channel(0);
            IngestWorker::new(replay_context, shards, Inbox { commands, messages }, &partitions, positions).run();
        };
        let mut reading = pin!(async {
            match priority {
                ReplayPriority::IdleCores => background::run_on_idle_cores("replay", read).await,
                ReplayPriority::Inherited => tokio::task::spawn_blocking(read).await.map_err(io::Error::other),
            }
        });

        let failed = |error: io::Error| RestoreError::Log(error.to_string());
        // The replay follows the offsets that the node's own readers have made visible to reads.
        let target = || progress.reachable(self.ingest.progress.reachable(self.ingest.visible.offsets()));
        let has_ended = tokio::select! {
            () = self.follow(ranges, REPLAY_LAG_MAX, target) => true,
            () = partition_halted => true,
            _ = interrupt => false,
            ended = &mut reading => {
                return Err(failed(ended.err().unwrap_or_else(|| io::Error::other("the reading thread has ended"))));
            }
        };

        // Dropping the guard tells the worker to stop.
        drop(stop_guard);
        reading.await.map_err(failed)?;
        match progress.any_halted() {
            Some(why) => Err(RestoreError::Log(why)),
            None => Ok(has_ended),
        }
    }
}
