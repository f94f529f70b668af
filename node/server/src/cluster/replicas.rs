//! Adds and drops this node's replicas as placement and ownership require. `catch_up` replays the log for new replicas.
//!
//! ```text
//! add:  restore (object store) -> catch up (dedicated reader thread) -> join the node's readers -> serve
//! drop: all placed nodes serve the range -> stop advertising it -> detach from readers -> remove from the shard
//! ```
//! A lagging replica delays no reads: other nodes serve them until it has caught up.

mod catch_up;

use std::sync::Arc;
use std::time::{Duration, Instant};

use featuregrid_protocol::position::{OffsetVector, offsets};
use featuregrid_protocol::range::{RangeId, RangeSet};
use thiserror::Error;
use tokio::runtime::Handle;
use tokio::task::{JoinHandle, JoinSet};

use self::catch_up::catch_up;
use super::ownership::OwnershipHandle;
use super::peers::ClusterMembers;
use super::snapshots::restore::{RestoreError, restore};
use crate::background;
use crate::ingest::context::{IngestContext, ReaderCommand, StartPosition};
use crate::ingest::reader::ReaderChannels;
use crate::routing::{ReadRouter, RemoteReads, ReplicaState};

const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// Placement must be stable for this long before replicas are restored, so that a flapping node moves no state.
const SETTLED_AFTER: Duration = Duration::from_secs(1);
/// How long a replica keeps serving after it was last advertised. Allows for delayed heartbeats.
const DRAIN_PERIOD: Duration = Duration::from_millis(500);
const RETRY_DELAY: Duration = Duration::from_secs(5);

/// Offsets that some read of this node may have seen.
pub type VisibleOffsetsFn = Arc<dyn Fn() -> OffsetVector + Send + Sync>;

/// Failure to add replicas. No data is lost: the existing replicas keep serving.
#[derive(Debug, Error)]
enum AddReplicaError {
    #[error(transparent)]
    Restore(#[from] RestoreError),
    #[error("the log of the ranges: {0}")]
    Log(String),
    #[error("a shard of the ranges was restarted")]
    ShardRestarted,
}

#[derive(Clone)]
pub struct ReplicaContext {
    pub router: Arc<ReadRouter>,
    pub ingest: IngestContext,
    pub ownership: OwnershipHandle,
    pub listeners: ReaderChannels,
    pub cluster_members: Arc<ClusterMembers>,
    pub visible_offsets: VisibleOffsetsFn,
}

/// Replicas that the readers feed, and the offsets they must reach before they serve.
struct CatchingUpReplicas {
    ranges: RangeSet,
    from: OffsetVector,
}

/// Draining replicas, and when they started to drain.
type DrainingReplicas = Option<(RangeSet, Instant)>;

/// The task that adds and drops replicas. Stops on drop.
pub struct ReplicaManager(JoinHandle<()>);

impl ReplicaManager {
    /// Starts the task. The node's initial replicas serve once they reach `ends`.
    #[must_use]
    pub fn start(context: ReplicaContext, ends: OffsetVector) -> Self {
        Self(tokio::spawn(run(context, ends)))
    }
}

impl Drop for ReplicaManager {
    fn drop(&mut self) {
        self.0.abort();
    }
}

async fn run(context: ReplicaContext, ends: OffsetVector) {
    let mut initial = vec![CatchingUpReplicas { ranges: context.router.replica_table().fed(), from: ends }];
    let mut catching_up = Vec::new();
    let mut restoring: JoinSet<Result<CatchingUpReplicas, AddReplicaError>> = JoinSet::new();
    let mut seen = RangeSet::default();
    let mut since = Instant::now();
    let mut retry_at = Instant::now();
    let mut draining = None;
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        for replicas in &mut initial {
            context.ingest.progress.rebuild.limit(&mut replicas.from);
        }
        context.promote_caught_up(&mut initial).await;
        context.promote_caught_up(&mut catching_up).await;
        match restoring.try_join_next() {
            Some(Ok(Ok(joined))) => catching_up.push(joined),
            Some(Ok(Err(error))) => {
                tracing::warn!(%error, "cannot restore some replicas; trying again");
                retry_at = Instant::now() + RETRY_DELAY;
            }
            Some(Err(_)) | None => {}
        }
        let (urgent, wanted) = context.missing();
        if wanted != seen {
            (seen, since) = (wanted.clone(), Instant::now());
        }
        let next = if urgent.is_empty() && since.elapsed() >= SETTLED_AFTER { wanted } else { urgent };
        if restoring.is_empty() && !next.is_empty() && Instant::now() >= retry_at {
            // While other nodes serve these ranges, restore at low priority and leave the CPU to reads.
            let others_answer = next.iter().all(|range| !context.cluster_members.holders(range).is_empty());
            let runtime = if others_answer { background::handle() } else { Handle::current() };
            restoring.spawn_on(context.clone().add_replicas(next), &runtime);
        }
        context.drop_unwanted(&mut draining).await;
    }
}

impl ReplicaContext {
    /// Absent ranges: the urgent ones (owned by or moving to this node), and all that this node should hold.
    fn missing(&self) -> (RangeSet, RangeSet) {
        let absent = self.router.replica_table().ranges_where(|phase| phase == ReplicaState::Absent);
        let owned = self.ownership.owned().ranges();
        let moving = self.ownership.transfers().requests().followed;
        let placement = self.ownership.placement();
        let me = self.cluster_members.node();
        let is_urgent = |range: &RangeId| owned.contains(range) || moving.contains(range);
        let is_wanted = |range: &RangeId| is_urgent(range) || placement.replicas(*range).contains(&me);
        (absent.iter().filter(is_urgent).collect(), absent.iter().filter(is_wanted).collect())
    }

    /// Marks replicas as serving once they reach the offsets already visible on this node.
    async fn promote_caught_up(&self, catching_up: &mut Vec<CatchingUpReplicas>) {
        if !self.router.recovery().is_complete() {
            return;
        }
        for CatchingUpReplicas { ranges, from } in catching_up.iter_mut() {
            from.0.retain(|partition, _| self.ingest.progress.halted(*partition).is_none());
            let standing = self.router.range_positions(ranges).await;
            let is_there = |(_, positions): &&(RangeId, _)| offsets(positions).covers(from);
            let there: RangeSet = standing.iter().filter(is_there).map(|(range, _)| *range).collect();
            self.router.replica_table().set_state(&there, ReplicaState::Serving);
            // Their shard restarted just after they were restored, so they are restored again.
            let lost = ranges.iter().filter(|range| standing.iter().all(|(standing, _)| standing != range)).collect();
            self.router.replica_table().set_state(&lost, ReplicaState::Absent);
            *ranges = ranges.iter().filter(|range| !there.contains(*range) && !lost.contains(*range)).collect();
        }
        catching_up.retain(|catching_up| !catching_up.ranges.is_empty());
    }

    async fn add_replicas(self, ranges: RangeSet) -> Result<CatchingUpReplicas, AddReplicaError> {
        let began = Instant::now();
        self.router.replica_table().set_state(&ranges, ReplicaState::Restoring);
        self.detach_from_readers(&ranges).await;
        match self.restore_and_catch_up(&ranges).await {
            Ok(start_positions) => {
                let from = (self.visible_offsets)();
                self.router.replica_table().set_state(&ranges, ReplicaState::CatchingUp);
                self.listeners.broadcast(|| ReaderCommand::Joined(start_positions.clone()));
                tracing::info!(
                    ranges = ranges.len(),
                    took_ms = began.elapsed().as_millis() as u64,
                    "replicas restored"
                );
                Ok(CatchingUpReplicas { ranges, from })
            }
            Err(error) => {
                self.remove_from_shards(&ranges);
                Err(error)
            }
        }
    }

    /// Restores the ranges from their snapshots and replays the log.
    async fn restore_and_catch_up(&self, ranges: &RangeSet) -> Result<Vec<StartPosition>, AddReplicaError> {
        let progress = &self.ingest.progress;
        let begins = progress
            .partitions()
            .into_iter()
            .map(|partition| (partition, progress.start_position(partition)))
            .collect();
        let mut restoring = JoinSet::new();
        for (shard, homed) in self.router.by_shard(ranges) {
            let context = self.clone();
            let begins = Clone::clone(&begins);
            restoring.spawn(async move {
                let Self { ownership, ingest, router, .. } = &context;
                restore(&shard, ownership, &ingest.plans, &begins, &homed, router.recovery()).await
            });
        }
        while let Some(restored) = restoring.join_next().await {
            restored.map_err(|_| AddReplicaError::ShardRestarted)??;
        }
        catch_up(&self.ingest, &self.router, ranges, &self.visible_offsets).await.map_err(AddReplicaError::Log)?;
        let standing = self.router.range_positions(ranges).await;
        if standing.len() < ranges.len() {
            return Err(AddReplicaError::ShardRestarted);
        }
        Ok(StartPosition::group(standing))
    }

    /// Local replicas whose ranges are placed only on other nodes, all of which already serve them.
    fn unwanted(&self) -> RangeSet {
        let placement = self.ownership.placement();
        let owned = self.ownership.owned().ranges();
        let me = self.cluster_members.node();
        let moving = self.ownership.transfers().requests().followed;
        let is_unwanted = |range: &RangeId| {
            let copies = placement.replicas(*range);
            let holders = self.cluster_members.holders(*range);
            let is_safe = !copies.is_empty() && copies.iter().all(|node| *node != me && holders.contains(node));
            is_safe && !owned.contains(range) && !moving.contains(range)
        };
        self.router
            .replica_table()
            .ranges_where(|phase| phase >= ReplicaState::Serving)
            .iter()
            .filter(is_unwanted)
            .collect()
    }

    /// Drains, then drops unwanted replicas, one batch at a time. A leaving node keeps serving as long as it can.
    async fn drop_unwanted(&self, draining: &mut DrainingReplicas) {
        if self.cluster_members.is_leaving() {
            return;
        }
        let replica_table = self.router.replica_table();
        let unwanted = self.unwanted();
        let Some((ranges, since)) = draining.take() else {
            // Keep at least one range: readers derive their position from the ranges they feed.
            if !unwanted.is_empty() && unwanted.len() < replica_table.fed().len() {
                replica_table.set_state(&unwanted, ReplicaState::Draining);
                *draining = Some((unwanted, Instant::now()));
            }
            return;
        };
        let wanted = ranges.iter().filter(|range| !unwanted.contains(*range)).collect();
        replica_table.set_state(&wanted, ReplicaState::Serving);
        let ranges: RangeSet = ranges.iter().filter(|range| unwanted.contains(*range)).collect();
        if since.elapsed() < DRAIN_PERIOD {
            *draining = Some((ranges, since));
        } else if !ranges.is_empty() {
            replica_table.set_state(&ranges, ReplicaState::Restoring);
            self.detach_from_readers(&ranges).await;
            self.remove_from_shards(&ranges);
            tracing::info!(ranges = ranges.len(), "replicas dropped; other nodes hold these ranges");
        }
    }

    /// Waits until no reader feeds these ranges. Only then may anything else advance them.
    async fn detach_from_readers(&self, ranges: &RangeSet) {
        let token = Arc::new(());
        self.listeners.broadcast(|| ReaderCommand::Left(ranges.clone(), Arc::clone(&token)));
        while Arc::strong_count(&token) > 1 {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }

    fn remove_from_shards(&self, ranges: &RangeSet) {
        for range in ranges.iter() {
            // A stopped shard no longer holds the range.
            let _ = self.router.shard_of(range).remove(range);
        }
        self.router.replica_table().set_state(ranges, ReplicaState::Absent);
    }
}
