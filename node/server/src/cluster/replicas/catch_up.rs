//! Brings restored ranges up to date. Shards report when offsets are reached.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::sync_channel;
use std::time::{Duration, Instant};

use featuregrid_protocol::position::OffsetVector;
use featuregrid_protocol::range::RangeSet;

use super::ReplicaContext;
use super::restore::RestoreError;
use crate::ingest::context::IngestContext;
use crate::ingest::worker::{Inbox, IngestWorker};
use crate::state::progress::IngestProgress;

/// Lag behind the node's readers at which a replay ends. Their ring buffers have the rest.
const REPLAY_LAG_MAX: Duration = Duration::from_millis(500);
/// Lag behind the log at which a replica is as good as those of other nodes.
const SERVING_LAG_MAX: Duration = Duration::from_millis(20);
/// A replica tries to reach that for this long, or for as long as it has been catching up.
const REFRESH_TIMEOUT: Duration = Duration::from_secs(1);

/// Stops the thread on drop, including when the future is cancelled.
struct StopGuard(Arc<AtomicBool>);

impl Drop for StopGuard {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

impl ReplicaContext {
    /// Returns those of the attached ranges that have reached all offsets that this node may have served.
    pub(super) async fn catch_up(&self, ranges: RangeSet) -> RangeSet {
        let began = Instant::now();
        let progress = &self.ingest.progress;
        let visible = self.ingest.visible.offsets();
        let reached = loop {
            let stopped = progress.rebuild.stopped.notified();
            let mut target = progress.rebuild.target();
            target.raise(&visible);
            let target = progress.reachable(target);
            tokio::select! {
                reached = self.router.positions(&ranges, &target) => break reached,
                () = stopped => {}
            }
        };
        // The log has grown meanwhile, and reads that other nodes answer must not become staler by coming here.
        if self.is_served_elsewhere(&ranges) {
            let refresh = self.follow(&ranges, SERVING_LAG_MAX, || progress.reachable(progress.log_ends()));
            let _ = tokio::time::timeout(began.elapsed().max(REFRESH_TIMEOUT), refresh).await;
        }
        reached.into_keys().collect()
    }

    /// Replays the log on a dedicated thread, which delays no other range. Dead letters are not written again, and
    /// records are not counted again. The thread has ended when this returns.
    pub(super) async fn replay(&self, ranges: &RangeSet) -> Result<(), RestoreError> {
        let partitions = self.ingest.progress.running_partitions();
        let starts = partitions.iter().map(|partition| (*partition, self.ingest.progress.start_offset(*partition)));
        let progress = Arc::new(IngestProgress::new(starts));
        let stop_guard = StopGuard(Arc::default());
        let own = IngestContext {
            peers: None,
            sinks: self.ingest.sinks.for_replay(),
            dead_letters: None,
            progress: Arc::clone(&progress),
            stop: Arc::clone(&stop_guard.0),
            running_readers: Arc::default(),
            sequential_partitions: false,
            ..self.ingest.clone()
        };
        let shards = self.router.handles();
        let positions = self.router.positions(ranges, &OffsetVector::default()).await;
        let stopped = progress.rebuild.stopped.notified();
        let mut reading = tokio::task::spawn_blocking(move || {
            // This worker receives no commands: changes in the meantime are handled when the ranges are attached.
            let (_command_sender, commands) = sync_channel(0);
            let (_message_sender, messages) = sync_channel(0);
            IngestWorker::new(own, shards, Inbox { commands, messages }, &partitions, positions).run();
        });
        let panicked = || RestoreError::Log("the reading thread panicked".to_owned());
        tokio::select! {
            () = self.follow(ranges, REPLAY_LAG_MAX, || progress.reachable(self.ingest.visible.offsets())) => {}
            () = stopped => {}
            _ = &mut reading => return Err(panicked()),
        }
        drop(stop_guard);
        reading.await.map_err(|_| panicked())?;
        progress.any_halted().map_or(Ok(()), |why| Err(RestoreError::Log(why)))
    }

    /// Waits until the ranges reach a moving target within `lag`.
    async fn follow(&self, ranges: &RangeSet, lag: Duration, target: impl Fn() -> OffsetVector) {
        loop {
            let since = Instant::now();
            self.router.positions(ranges, &target()).await;
            if since.elapsed() < lag {
                return;
            }
        }
    }
}
