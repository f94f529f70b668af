//! Restores ranges into a shard from their snapshots, a few at a time to bound memory. The ownership task loads the
//! parts, the shard decodes them, and [`RecoveryTracker`] sets the order.

use featuregrid_actors::host::{InstallRequest, ShardHandle};
use featuregrid_actors::snapshot::RebuildError;
use featuregrid_protocol::position::{PartitionPositions, offsets};
use featuregrid_protocol::range::RangeId;
use thiserror::Error;
use tokio::task::JoinSet;

use crate::cluster::ownership::{OwnershipHandle, SnapshotLoadError};
use crate::ingest::context::StartPosition;
use crate::state::plans::PlanRegistry;
use crate::state::recovery::RecoveryTracker;

/// Ranges per shard that are fetched while another is decoded.
const PREFETCH: usize = 3;

/// Why a range was not restored. Its snapshot is unchanged.
#[derive(Debug, Error)]
pub enum RestoreError {
    /// The snapshot is unusable.
    #[error("snapshot: {0}")]
    Rebuild(#[from] RebuildError),
    /// The snapshot cannot be loaded.
    #[error("snapshot: {0}")]
    Stored(#[from] SnapshotLoadError),
    /// The shard ended meanwhile.
    #[error("a shard stopped during the restore")]
    ShardStopped,
}

/// Restores `ranges` into a shard and returns them grouped by position. `begins` has the start position of every
/// partition.
pub async fn restore(
    shard: &ShardHandle,
    ownership: &OwnershipHandle,
    plans: &PlanRegistry,
    begins: &PartitionPositions,
    ranges: &[RangeId],
    recovery: &RecoveryTracker,
) -> Result<Vec<StartPosition>, RestoreError> {
    let mut left = ranges.to_vec();
    let mut reading = JoinSet::new();
    let mut restored = Vec::new();
    loop {
        while reading.len() < PREFETCH
            && let Some(range) = recovery.next_of(&mut left)
        {
            let ownership = ownership.clone();
            reading.spawn(async move { (range, ownership.restore(range).await) });
        }
        let Some(read) = reading.join_next().await else { return Ok(StartPosition::group(restored)) };
        let (range, stored) = read.map_err(|_| RestoreError::ShardStopped)?;
        let stored = stored?;
        let bytes = stored.parts.iter().map(|part| part.len() as u64).sum();
        let mut positions = stored.manifest.as_ref().map(|manifest| manifest.positions.clone()).unwrap_or_default();
        for (partition, begin) in begins {
            positions.entry(*partition).or_insert_with(|| begin.clone());
        }
        tracing::debug!(%range, parts = stored.parts.len(), v = ?offsets(&positions), "restoring");
        // The snapshot may use definitions that this node has not activated yet.
        let index = stored.manifest.as_ref().map(|manifest| manifest.index).unwrap_or_default();
        let history = plans.wait_for(index).await;
        let positions_then = positions.clone();
        let installed = InstallRequest {
            range,
            manifest: stored.manifest,
            parts: stored.parts,
            history,
            positions: positions_then,
        };
        shard.install(installed).await.map_err(|_| RestoreError::ShardStopped)??;
        recovery.mark_restored(range, bytes);
        #[cfg(feature = "plants")]
        crate::crash::at(crate::crash::CrashPoint::InRecovery);
        restored.push((range, positions));
    }
}
