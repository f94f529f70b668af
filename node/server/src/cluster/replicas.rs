//! Adds and removes this node's replicas of key ranges. The replica table, a state machine in the ownership task, makes
//! all decisions; this task performs its commands and reports the results.
//!
//! ```text
//! add:  restore (object store) -> replay (dedicated thread) -> attach to the node's readers -> catch up -> serve
//! drop: stop advertising -> detach from the readers -> remove from the shard
//! ```
//! `restore` loads snapshots as `pacing` allows, `replay` reads the log from their offsets, and `catch_up` waits for
//! the rest. `stalls` reports a replica that does not advance.

mod catch_up;
mod pacing;
mod replay;
mod restore;
mod stalls;

use std::panic::AssertUnwindSafe;
use std::sync::Arc;

use featuregrid_actors::ownership::EncodedSnapshot;
use featuregrid_actors::replicas::{ReplicaCommand, ReplicaEvent};
use featuregrid_base::background;
use featuregrid_base::tasks::{self, TaskHandle, TaskKind};
use featuregrid_protocol::position::{OffsetVector, offsets};
use featuregrid_protocol::range::RangeId;
use futures_util::FutureExt as _;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::mpsc::Receiver;
use tokio::task::{JoinError, JoinSet};

pub use self::pacing::InstallPacer;
use super::ownership::OwnershipHandle;
use crate::ingest::context::{IngestContext, ReaderCommand};
use crate::ingest::reader::ReaderChannels;
use crate::routing::ReadRouter;

pub struct ReplicaContext {
    pub router: Arc<ReadRouter>,
    pub ingest: IngestContext,
    pub ownership: OwnershipHandle,
    pub readers: ReaderChannels,
    pub pacer: InstallPacer,
    /// Why the last restore has failed, if it has.
    pub last_failure: Mutex<Option<String>>,
}

pub fn start(context: ReplicaContext, commands: Receiver<ReplicaCommand>) -> TaskHandle {
    tasks::spawn_once(TaskKind::Replicas, run(Arc::new(context), commands))
}

async fn run(context: Arc<ReplicaContext>, mut commands: Receiver<ReplicaCommand>) -> Result<(), JoinError> {
    let mut views = context.router.replicas().subscribe();
    let mut running = JoinSet::new();
    // Each task yields the event to report to the replica table, if it has one.
    running.spawn(Arc::clone(&context).report_stalls().map(|()| None));
    loop {
        tokio::select! {
            Some(command) = commands.recv() => Arc::clone(&context).begin(command, &mut running),
            Some(ended) = running.join_next() => {
                let Some(output) = tasks::output_unless_cancelled(ended)? else { return Ok(()) };
                if let Some(event) = output {
                    context.ownership.report(event);
                }
            }
            // Waiting reads must check again when the replicas have changed.
            _ = views.changed() => context.ingest.visible.changed.notify_waiters(),
        }
    }
}

impl ReplicaContext {
    /// Starts a command. Messages to readers and removals are sent before any task is spawned, so that they preserve
    /// the order of the commands.
    fn begin(self: Arc<Self>, command: ReplicaCommand, running: &mut JoinSet<Option<ReplicaEvent>>) {
        match command {
            ReplicaCommand::Restore { id, ranges, cause } => {
                // Restore at low priority if other nodes serve the ranges meanwhile.
                let runtime = if self.can_wait(&ranges, cause) { background::handle() } else { Handle::current() };
                // The table waits for a reply, even after a panic. Empty positions report a failure.
                let restore = AssertUnwindSafe(self.restore(ranges, cause)).catch_unwind();
                running.spawn_on(
                    restore.map(move |positions| {
                        Some(ReplicaEvent::Restored { id, positions: positions.unwrap_or_default() })
                    }),
                    &runtime,
                );
            }
            ReplicaCommand::Attach { id, positions } => {
                self.readers.broadcast(|| ReaderCommand::Attach(positions.clone()));
                let attached = positions.into_keys().collect();
                for (_, shard_ranges) in self.router.by_shard(&attached) {
                    let context = Arc::clone(&self);
                    running.spawn(async move {
                        let ranges = context.catch_up(shard_ranges.into_iter().collect()).await;
                        Some(ReplicaEvent::CaughtUp { id, ranges })
                    });
                }
            }
            ReplicaCommand::Detach(ranges) => {
                running.spawn(self.readers.detach(&ranges).map(|()| Some(ReplicaEvent::Detached(ranges))));
            }
            ReplicaCommand::Drop(ranges) => {
                for range in ranges.iter() {
                    // Fails only for a stopped shard, which no longer holds the range.
                    _ = self.router.shard_of(range).remove(range);
                }
                tracing::info!(ranges = ranges.len(), "replicas dropped");
            }
            ReplicaCommand::Split(bits) => {
                for shard in self.router.handles().iter() {
                    // Fails only for a stopped shard, which has no ranges.
                    _ = shard.split(bits);
                }
            }
            ReplicaCommand::ReportOffsets(range) => {
                running.spawn(async move {
                    // The second argument has the offsets to wait for, which are none.
                    let positions = self.router.shard_of(range).positions(vec![range], OffsetVector::default()).await;
                    Some(ReplicaEvent::Offsets(range, offsets(positions.ok()?.get(&range)?)))
                });
            }
            // A cut is the final snapshot of a transfer: the changes after `since`, or the whole state for `None`.
            ReplicaCommand::Cut { range, since } => {
                running.spawn(async move { Some(ReplicaEvent::Cut(range, self.final_snapshot(range, since).await)) });
            }
        }
    }

    /// Encodes the last snapshot of a range that is being transferred. Returns `None` after a failure.
    async fn final_snapshot(&self, range: RangeId, since: Option<OffsetVector>) -> Option<Box<EncodedSnapshot>> {
        let scanned = self.router.shard_of(range).scan(range, since).await.ok()??;
        let encoded = background::run(move || EncodedSnapshot::of_scan(scanned)).await.ok()?;
        if let Err(error) = &encoded {
            tracing::warn!(%range, %error, "cannot encode the last snapshot of a moving range");
        }
        encoded.ok().map(Box::new)
    }
}
