//! Restores ranges into their shards, a few at a time to bound memory. The ownership task loads the parts, and the
//! shard decodes them.

use std::sync::Arc;
use std::time::Instant;

use featuregrid_actors::host::{ShardHandle, ShardStopped};
use featuregrid_actors::replicas::{InstallRequest, RestoreCause};
use featuregrid_actors::snapshot::RebuildError;
use featuregrid_protocol::position::{OffsetVector, RangePositions};
use featuregrid_protocol::range::{RangeId, RangeSet};
use futures_util::future::try_join_all;
use futures_util::{StreamExt as _, stream};
use thiserror::Error;

use super::ReplicaContext;
use crate::cluster::ownership::{SnapshotLoadError, StoredSnapshot};

/// Ranges per shard that are fetched or decoded at a time.
const PREFETCH: usize = 3;

/// Why ranges were not restored. Their snapshots are unchanged.
#[derive(Debug, Error)]
pub(super) enum RestoreError {
    #[error("snapshot: {0}")]
    Rebuild(#[from] RebuildError),
    #[error("snapshot: {0}")]
    Stored(#[from] SnapshotLoadError),
    /// Usually, retention has deleted records that they need.
    #[error("the log of the ranges: {0}")]
    Log(String),
    #[error("a shard stopped during the restore")]
    Shard(#[from] ShardStopped),
}

impl ReplicaContext {
    /// Returns the positions of the ranges, or none after a failure.
    pub(super) async fn restore(self: Arc<Self>, ranges: RangeSet, cause: RestoreCause) -> RangePositions {
        let began = Instant::now();
        match self.try_restore(&ranges, cause).await {
            Ok(()) => {
                let took_ms = began.elapsed().as_millis() as u64;
                tracing::info!(ranges = ranges.len(), took_ms, "replicas restored");
                return self.router.positions(&ranges, &OffsetVector::default()).await;
            }
            Err(error @ (RestoreError::Rebuild(_) | RestoreError::Stored(_))) if cause == RestoreCause::Recovery => {
                // The first failure ends the node.
                let _ = self.router.recovery().failure.set(error.to_string());
            }
            Err(error) => tracing::warn!(%error, "cannot restore some replicas; trying again"),
        }
        RangePositions::new()
    }

    async fn try_restore(&self, ranges: &RangeSet, cause: RestoreCause) -> Result<(), RestoreError> {
        try_join_all(self.router.by_shard(ranges).into_iter().map(|(shard, ranges)| self.load(shard, ranges))).await?;
        match cause {
            // The node's own readers replay: they may feed no other range, and only they write dead letters.
            RestoreCause::Recovery => Ok(()),
            RestoreCause::Assignment => self.replay(ranges).await,
        }
    }

    async fn load(&self, shard: ShardHandle, mut left: Vec<RangeId>) -> Result<(), RestoreError> {
        let order = std::iter::from_fn(|| self.router.recovery().next_of(&mut left));
        let mut loading = stream::iter(order).map(|range| self.load_range(&shard, range)).buffer_unordered(PREFETCH);
        while loading.next().await.transpose()?.is_some() {
            // Reads with `max_staleness` may accept the snapshot.
            self.ingest.visible.changed.notify_waiters();
            #[cfg(feature = "plants")]
            crate::crash::at(crate::crash::CrashPoint::InRecovery);
        }
        Ok(())
    }

    async fn load_range(&self, shard: &ShardHandle, range: RangeId) -> Result<(), RestoreError> {
        let StoredSnapshot { manifest, parts } = self.ownership.restore(range).await?;
        tracing::debug!(%range, parts = parts.len(), "restoring");
        let bytes = parts.iter().map(|part| part.len() as u64).sum();
        // The snapshot may use definitions that this node has not activated yet.
        let history = self.ingest.plans.wait_for(manifest.as_ref().map(|it| it.index).unwrap_or_default()).await;
        let progress = &self.ingest.progress;
        let starts = progress.partitions().into_iter().map(|it| (it, progress.start_position(it))).collect();
        shard.install(InstallRequest { range, manifest, parts, history, starts }).await??;
        self.router.recovery().count(bytes);
        Ok(())
    }
}
