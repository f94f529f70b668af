//! Restores ranges from their snapshots, a few at a time to bound memory. The ownership task loads the snapshot parts,
//! this task decodes them, and the shard installs them in short slices between reads.
//!
//! A restore has one of two causes: a *recovery*, after the node has started or lost a shard, or an *assignment* of
//! further ranges to this node.

use std::sync::Arc;
use std::time::Instant;

use featuregrid_actors::host::{ShardHandle, ShardStopped};
use featuregrid_actors::memory::{FULL_PERCENT, MemoryLoad};
use featuregrid_actors::replicas::{InstallRequest, RestoreCause};
use featuregrid_actors::shard::InstallError;
use featuregrid_actors::snapshot::RebuildError;
use featuregrid_base::crash::{self, CrashPoint};
use featuregrid_base::memory;
use featuregrid_base::obstacles::{ObstacleCause, ObstacleReporter};
use featuregrid_base::retry::RetryPolicy;
use featuregrid_protocol::position::{OffsetVector, RangePositions};
use featuregrid_protocol::range::{RangeId, RangeSet};
use futures_util::future::try_join_all;
use thiserror::Error;

use super::ReplicaContext;
use crate::cluster::ownership::{SnapshotLoadError, StoredSnapshot};
use crate::ingest::pause::memory_advice;

/// Why ranges were not restored. Their snapshots are unchanged.
#[derive(Debug, Error)]
pub(super) enum RestoreError {
    #[error("snapshot: {0}")]
    Rebuild(#[from] RebuildError),
    #[error("snapshot: {0}")]
    Stored(#[from] SnapshotLoadError),
    /// The log cannot be replayed, usually because retention has deleted records that the ranges need.
    #[error("the log of the ranges: {0}")]
    Log(String),
    #[error("a shard stopped during the restore")]
    Shard(#[from] ShardStopped),
}

impl ReplicaContext {
    /// Restores the ranges and returns their positions. The result is empty after a failure.
    pub(super) async fn restore(self: Arc<Self>, ranges: RangeSet, cause: RestoreCause) -> RangePositions {
        let began = Instant::now();
        match self.try_restore(&ranges, cause).await {
            Ok(()) => {
                let took_ms = began.elapsed().as_millis() as u64;
                tracing::info!(ranges = ranges.len(), took_ms, "replicas restored");
                *self.last_failure.lock() = None;
                return self.router.positions(&ranges, &OffsetVector::default()).await;
            }
            // The range has been split meanwhile. The resulting ranges get a restore of their own.
            Err(RestoreError::Stored(SnapshotLoadError::Split)) => {}
            Err(error @ (RestoreError::Rebuild(_) | RestoreError::Stored(_))) if cause == RestoreCause::Recovery => {
                // In a recovery, an unusable snapshot is fatal: setting `failure` stops the node.
                let _ = self.router.recovery().failure.set(error.to_string());
            }
            Err(error) => {
                tracing::warn!(%error, "cannot restore some replicas; trying again");
                *self.last_failure.lock() = Some(error.to_string());
            }
        }
        RangePositions::new()
    }

    async fn try_restore(&self, ranges: &RangeSet, cause: RestoreCause) -> Result<(), RestoreError> {
        let shards = self.router.by_shard(ranges);
        try_join_all(shards.into_iter().map(|(shard, ranges)| self.load(shard, ranges, cause))).await?;

        match cause {
            // In a recovery, the node's regular readers replay the log: they may have no other range to feed, and only
            // they write dead letters.
            RestoreCause::Recovery => Ok(()),
            // The log has not answered since the node started, so nothing can be replayed yet.
            RestoreCause::Assignment if !self.ingest.progress.rebuild.has_begun() => Ok(()),
            RestoreCause::Assignment => self.replay(ranges).await,
        }
    }

    /// Whether the CPU is better left to reads, because other nodes serve these ranges.
    pub(super) fn can_wait(&self, ranges: &RangeSet, cause: RestoreCause) -> bool {
        cause == RestoreCause::Assignment && self.router.are_served_elsewhere(ranges)
    }

    /// Fetches and installs the snapshots of one shard's ranges.
    async fn load(
        &self,
        shard: ShardHandle,
        mut remaining: Vec<RangeId>,
        cause: RestoreCause,
    ) -> Result<(), RestoreError> {
        // The next range is chosen as late as possible, so that ranges that reads have asked for come first.
        let order = std::iter::from_fn(|| self.router.recovery().next_of(&mut remaining));
        let fetches = order.map(|range| async move { Ok((range, self.ownership.restore(range).await?)) });

        // The pacer runs a few fetches ahead, and installs their snapshots one at a time. A snapshot that `can_wait` is
        // installed only with a CPU permit.
        let can_wait = |(range, _): &(RangeId, _)| self.can_wait(&RangeSet::from_iter([*range]), cause);
        self.pacer.run(fetches, can_wait, |(range, stored)| self.install(&shard, range, stored)).await
    }

    /// Installs one snapshot. A snapshot is *outdated* if it was taken before the end of a backfill that has ended by
    /// now. In that case, the latest snapshot is fetched until one can be installed.
    async fn install(
        &self,
        shard: &ShardHandle,
        range: RangeId,
        mut stored: StoredSnapshot,
    ) -> Result<(), RestoreError> {
        self.wait_for_memory().await;

        let mut backoff = RetryPolicy::OUTAGE.backoff();
        loop {
            match self.try_install(shard, range, stored).await {
                Err(error @ RestoreError::Rebuild(RebuildError::Install(InstallError::Outdated { .. }))) => {
                    *self.last_failure.lock() = Some(error.to_string());
                }
                result => return result,
            }
            backoff.pause().await;
            stored = self.ownership.restore(range).await?;
        }
    }

    async fn wait_for_memory(&self) {
        let obstacle = ObstacleReporter::new(ObstacleCause::Memory);
        let mut backoff = RetryPolicy::TRANSITION.backoff();
        while memory::is_above(FULL_PERCENT) {
            let budget = self.ingest.memory_budget;
            let load = MemoryLoad { limit: memory::limit(), used: memory::used(), budget, state: self.router.bytes() };
            obstacle.report("memory to restore ranges", memory_advice(load));
            backoff.pause().await;
        }
        obstacle.clear();
    }

    async fn try_install(
        &self,
        shard: &ShardHandle,
        range: RangeId,
        stored: StoredSnapshot,
    ) -> Result<(), RestoreError> {
        let StoredSnapshot { manifest, parts } = stored;
        tracing::debug!(%range, parts = parts.len(), "restoring");
        let bytes = parts.iter().map(|part| part.len() as u64).sum();

        // The snapshot may use definitions that this node has not activated yet.
        let index = manifest.as_ref().map(|manifest| manifest.index).unwrap_or_default();
        let history = self.ingest.plans.wait_for(index).await;
        let progress = &self.ingest.progress;
        let starts = progress
            .partitions()
            .into_iter()
            .map(|partition| (partition, progress.start_position(partition)))
            .collect();

        // The headers of the parts contain all event ids for deduplication. Decoding them would delay the shard's
        // reads, so it runs on a blocking thread.
        let request = InstallRequest { range, manifest, parts, history, starts };
        let loader = tokio::task::spawn_blocking(move || request.loader()).await.map_err(|_| ShardStopped)??;
        shard.load(loader).await??;

        self.router.recovery().count(bytes);
        // Reads with `max_staleness` may accept the snapshot.
        self.ingest.visible.changed.notify_waiters();
        crash::at(CrashPoint::InRecovery);
        Ok(())
    }
}
