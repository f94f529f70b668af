//! Checks that an object store has all that a node needs to serve.
//!
//! A starting node checks this before its first write, because it would mistake a lost object for one that never
//! existed. For example, it would treat a key range whose *manifest* (the description of its snapshot) is lost as new
//! and empty.

use std::sync::Arc;

use featuregrid_actors::ownership::control::SnapshotLoss;
use featuregrid_files::stored::control_log::{ControlLogError, StoredCluster, read_control_log};
use featuregrid_object_store::object::ObjectStore;
use futures_util::future::join_all;
use thiserror::Error;

use super::segment_logs::{NeededRecords, lost_end};

/// The maximum number of reads of a store that keeps changing. The last read is accepted as it is.
const READS_MAX: usize = 4;

/// Why no node can serve from a store. Nothing was written.
#[derive(Debug, Error)]
pub enum RestorableError {
    #[error(transparent)]
    ControlLog(#[from] ControlLogError),
    /// An object is lost. The message has its location and the remedy.
    #[error("{0}")]
    Lost(String),
}

/// Reads and checks the stored cluster, or returns `None` if there is none. The contents of snapshots and table logs
/// are checked later, when they are read.
///
/// # Errors
/// An object that every node needs is lost.
pub async fn require_restorable(store: &Arc<dyn ObjectStore>) -> Result<Option<StoredCluster>, RestorableError> {
    let Some((cluster, losses)) = read_with_losses(&**store, SnapshotLoss::prevents_start).await? else {
        return Ok(None);
    };
    if let Some(loss) = losses.first() {
        return Err(RestorableError::Lost(format!("{}/{loss}", store.location())));
    }

    // The logs of tables and derived sources must reach as far as the snapshots and the history have read them.
    let logs = NeededRecords::all(store, &cluster).await.map_err(ControlLogError::from)?;
    if let Some(loss) = join_all(logs.iter().map(lost_end)).await.into_iter().flatten().next() {
        return Err(RestorableError::Lost(loss));
    }
    Ok(Some(cluster))
}

/// Reads the cluster, and those of its lost snapshots that `is_relevant` selects.
///
/// The manifests and the control log are not read atomically, and a backfill that ends in between looks like a loss. So
/// the cluster is read again until two attempts find the same losses.
pub(super) async fn read_with_losses(
    store: &dyn ObjectStore,
    is_relevant: fn(&SnapshotLoss) -> bool,
) -> Result<Option<(StoredCluster, Vec<SnapshotLoss>)>, ControlLogError> {
    let mut earlier = Vec::new();
    let mut reads = 0;
    loop {
        let Some(cluster) = read_control_log(store).await? else { return Ok(None) };
        let losses: Vec<_> = cluster.log.lost_snapshots(&cluster.manifests).into_iter().filter(is_relevant).collect();
        reads += 1;
        if losses.is_empty() || losses == earlier || reads == READS_MAX {
            return Ok(Some((cluster, losses)));
        }
        earlier = losses;
    }
}
