//! Ranges stand up in a shard from what is durable of them, a few at a time, so that memory holds no more of the store than is
//! being decoded. Decides nothing: the keeper reads, the shard rebuilds, [`Recovery`] says which is next.

use featuregrid_actors::host::{Installed, ShardHandle};
use featuregrid_actors::snapshot::RebuildError;
use featuregrid_protocol::position::{Positions, offsets};
use featuregrid_protocol::range::RangeId;
use thiserror::Error;
use tokio::task::JoinSet;

use crate::cluster::ownership::{Ledger, StoredError};
use crate::ingest::surroundings::Stand;
use crate::state::plans::Plans;
use crate::state::recovery::Recovery;

/// Ranges of one shard that are read while another is decoded.
const AHEAD: usize = 3;

/// Why a range does not stand up. What is durable was not changed.
#[derive(Debug, Error)]
pub enum RestoreError {
    /// What is durable cannot be used.
    #[error("snapshot: {0}")]
    Rebuild(#[from] RebuildError),
    /// What is durable cannot be read.
    #[error("snapshot: {0}")]
    Stored(#[from] StoredError),
    /// The shard ended meanwhile.
    #[error("a shard stopped during the restore")]
    Gone,
}

/// Restores `ranges` into a shard: where they stand then, grouped. `begins` are the starts of every partition.
///
/// # Errors
/// See [`RestoreError`].
pub async fn restore(
    shard: &ShardHandle,
    ledger: &Ledger,
    plans: &Plans,
    begins: &Positions,
    ranges: &[RangeId],
    recovery: &Recovery,
) -> Result<Vec<Stand>, RestoreError> {
    let (mut left, mut reading) = (ranges.to_vec(), JoinSet::new());
    let mut standing = Vec::new();
    loop {
        while reading.len() < AHEAD
            && let Some(range) = recovery.next_of(&mut left)
        {
            let ledger = ledger.clone();
            reading.spawn(async move { (range, ledger.restore(range).await) });
        }
        let Some(read) = reading.join_next().await else { return Ok(Stand::group(standing)) };
        let (range, stored) = read.map_err(|_| RestoreError::Gone)?;
        let stored = stored?;
        let bytes = stored.parts.iter().map(|part| part.len() as u64).sum();
        let mut positions = stored.manifest.as_ref().map(|manifest| manifest.positions.clone()).unwrap_or_default();
        for (partition, begin) in begins {
            positions.entry(*partition).or_insert_with(|| begin.clone());
        }
        tracing::debug!(%range, parts = stored.parts.len(), v = ?offsets(&positions), "restoring");
        // Who made it durable may have heard of newer definitions first.
        let index = stored.manifest.as_ref().map(|manifest| manifest.index).unwrap_or_default();
        let (history, positions_then) = (plans.with(index).await, positions.clone());
        let installed =
            Installed { range, manifest: stored.manifest, parts: stored.parts, history, positions: positions_then };
        shard.install(installed).await.map_err(|_| RestoreError::Gone)??;
        recovery.stands(range, bytes);
        #[cfg(feature = "plants")]
        crate::crash::at(crate::crash::Point::InRecovery);
        standing.push((range, positions));
    }
}
