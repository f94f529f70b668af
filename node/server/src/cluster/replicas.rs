//! Performs the commands of the replica table and reports their results to the ownership task. It decides nothing.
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
    running.spawn(Arc::clone(&context).report_stalls().map(|()| None));
    loop {
        tokio::select! {
            Some(command) = commands.recv() => Arc::clone(&context).begin(command, &mut running),
            Some(ended) = running.join_next() => {
                if let Some(event) = ended? {
                    context.ownership.report(event);
                }
            }
            _ = views.changed() => context.ingest.visible.changed.notify_waiters(),
        }
    }
}

impl ReplicaContext {
    /// Messages to readers and removals are sent here, so that they keep the order of the commands.
    fn begin(self: Arc<Self>, command: ReplicaCommand, running: &mut JoinSet<Option<ReplicaEvent>>) {
        match command {
            ReplicaCommand::Restore { id, ranges, cause } => {
                let runtime = if self.can_wait(&ranges, cause) { background::handle() } else { Handle::current() };
                // The table waits for a reply, even after a panic.
                let restore = AssertUnwindSafe(self.restore(ranges, cause)).catch_unwind();
                running.spawn_on(
                    restore.map(move |it| Some(ReplicaEvent::Restored { id, positions: it.unwrap_or_default() })),
                    &runtime,
                );
            }
            ReplicaCommand::Attach { id, positions } => {
                self.readers.broadcast(|| ReaderCommand::Attach(positions.clone()));
                for (_, ranges) in self.router.by_shard(&positions.into_keys().collect()) {
                    let context = Arc::clone(&self);
                    running.spawn(async move {
                        Some(ReplicaEvent::CaughtUp {
                            id,
                            ranges: context.catch_up(ranges.into_iter().collect()).await,
                        })
                    });
                }
            }
            ReplicaCommand::Detach(ranges) => {
                running.spawn(self.readers.detach(&ranges).map(|()| Some(ReplicaEvent::Detached(ranges))));
            }
            ReplicaCommand::Drop(ranges) => {
                // A stopped shard no longer holds the range.
                ranges.iter().for_each(|range| _ = self.router.shard_of(range).remove(range));
                tracing::info!(ranges = ranges.len(), "replicas dropped");
            }
            // A stopped shard has no ranges.
            ReplicaCommand::Split(bits) => self.router.handles().iter().for_each(|shard| _ = shard.split(bits)),
            ReplicaCommand::ReportOffsets(range) => {
                running.spawn(async move {
                    let positions = self.router.shard_of(range).positions(vec![range], OffsetVector::default()).await;
                    Some(ReplicaEvent::Offsets(range, offsets(positions.ok()?.get(&range)?)))
                });
            }
            ReplicaCommand::Cut { range, since } => {
                running.spawn(async move { Some(ReplicaEvent::Cut(range, self.final_snapshot(range, since).await)) });
            }
        }
    }

    async fn final_snapshot(&self, range: RangeId, since: Option<OffsetVector>) -> Option<Box<EncodedSnapshot>> {
        let scanned = self.router.shard_of(range).scan(range, since).await.ok()??;
        let encoded = background::run(move || EncodedSnapshot::of_scan(scanned)).await.ok()?;
        encoded
            .inspect_err(|error| tracing::warn!(%range, %error, "cannot encode the last snapshot of a moving range"))
            .ok()
            .map(Box::new)
    }
}
