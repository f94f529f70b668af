//! Advances the snapshot offsets of idle ranges, which have no new rows and so need no new snapshot. Once per interval,
//! the offsets of all such ranges are stored in the node's lease object. This costs one write, or none if they have not
//! changed.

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
        if !context.ownership.is_leased() {
            continue;
        }
        // The *record* is the list of these offsets in the lease. A write of it begins only when one is due.
        let has_begun = scheduler.lock().begin_record(clock::monotonic());
        if !has_begun {
            continue;
        }

        let advanced = context.advance_idle().await;
        if let Err(error) = &advanced {
            // Lease failures and shard restarts are reported separately.
            tracing::debug!(%error, "cannot advance the offsets of unchanged ranges; trying again");
        }
        let mut scheduler = scheduler.lock();
        scheduler.finish_record(clock::monotonic(), advanced.as_deref().ok());
    }
}

impl SnapshotContext {
    /// Records the offsets of every range without rows since its last snapshot, and returns the ranges that advanced.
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

        let result = self.ownership.advance_idle(idle).await;
        let is_full = matches!(result, Err(SnapshotCommitError::NotRecorded(IdleAdvanceError::TooLarge)));
        let was_full = self.is_record_full.swap(is_full, Ordering::Relaxed);
        if is_full && !was_full {
            tracing::warn!(
                "the offsets of unchanged ranges do not fit into the lease; their manifests are written one by one"
            );
        }

        let advanced = if is_full { Vec::new() } else { result? };
        self.durability.quiet.fetch_add(advanced.len() as u64, Ordering::Relaxed);
        Ok(advanced)
    }
}
