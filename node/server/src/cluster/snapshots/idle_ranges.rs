//! Advances the offsets of idle ranges once per interval, in one batch. They are stored in the lease, so this costs
//! one write, or none if they have not changed.

use std::sync::atomic::Ordering;

use featuregrid_actors::ownership::engine::IdleAdvanceError;
use featuregrid_base::clock;
use featuregrid_protocol::range::RangeId;

use super::{CHECK_INTERVAL, SnapshotContext};
use crate::cluster::ownership::SnapshotCommitError;

/// Runs until it is aborted.
pub(super) async fn run(context: &SnapshotContext) {
    let scheduler = &context.scheduler;
    loop {
        clock::next_tick(CHECK_INTERVAL).await;
        let begins = || scheduler.lock().begin_record(clock::monotonic());
        if !context.ownership.is_leased() || !begins() {
            continue;
        }
        let moved = context.advance_idle().await;
        if let Err(error) = &moved {
            // Lease failures and shard restarts are reported separately.
            tracing::debug!(%error, "cannot advance the offsets of unchanged ranges; trying again");
        }
        let mut scheduler = scheduler.lock();
        scheduler.finish_record(clock::monotonic(), moved.as_deref().ok());
    }
}

impl SnapshotContext {
    /// Records every range without rows since its last part, and returns those that advanced.
    async fn advance_idle(&self) -> Result<Vec<RangeId>, SnapshotCommitError> {
        let mut idle = Vec::new();
        for (range, manifest) in self.ownership.owned().all() {
            // The ranges of a restarting shard do not advance.
            if let Ok(Some(changed)) = self.router.shard_of(range).changed(range, manifest.parts_offsets()).await
                && !changed.has_rows
            {
                idle.push((range, changed.positions));
            }
        }
        let moved = self.ownership.advance_idle(idle).await;
        let is_full = matches!(moved, Err(SnapshotCommitError::NotRecorded(IdleAdvanceError::TooLarge)));
        if self.is_record_full.swap(is_full, Ordering::Relaxed) != is_full && is_full {
            tracing::warn!(
                "the offsets of unchanged ranges do not fit into the lease; their manifests are written one by one"
            );
        }
        let moved = if is_full { Vec::new() } else { moved? };
        self.durability.quiet.fetch_add(moved.len() as u64, Ordering::Relaxed);
        Ok(moved)
    }
}
