//! Waits until restored ranges, which the node's log readers now feed, are recent enough to serve reads. The waiting is
//! done by `ReadRouter::positions`, which returns when the shards have reached the given offsets.
//!
//! The *visible* offsets are those that this node's reads may already include. `progress.reachable` removes the
//! partitions that cannot or need not be waited for, such as halted ones and those of a missing topic.

use std::time::{Duration, Instant};

use featuregrid_protocol::position::{OffsetVector, common, offsets};
use featuregrid_protocol::range::RangeSet;

use super::ReplicaContext;

/// Lag behind the log at which a replica is as good as those of other nodes.
const SERVING_LAG_MAX: Duration = Duration::from_millis(20);
/// A replica tries to reach `SERVING_LAG_MAX` for this long, or for as long as its catch-up took if that is longer.
const REFRESH_TIMEOUT: Duration = Duration::from_secs(1);

impl ReplicaContext {
    /// Waits until the ranges have reached all offsets that this node may have served, and returns the ranges that did.
    pub(super) async fn catch_up(&self, ranges: RangeSet) -> RangeSet {
        let progress = &self.ingest.progress;
        progress.rebuild.begun().await;
        let began = Instant::now();
        let visible = self.ingest.visible.offsets();

        // Recompute the target whenever a partition stops, because its offsets become unreachable.
        let reached = loop {
            let stopped = progress.rebuild.stopped.notified();
            // `rebuild.target()` has the log's end offsets at the time this node started. An earlier process may have
            // served up to those offsets.
            let mut target = progress.rebuild.target();
            target.raise(&visible);
            let awaited = progress.reachable(target.clone());
            tokio::select! {
                reached = self.router.positions(&ranges, &awaited) => {
                    // Reads of the sources that were not waited for check their offsets themselves.
                    target.0.retain(|partition, _| !awaited.0.contains_key(partition));
                    progress.faults.raise_floor(&target);
                    break reached;
                }
                () = stopped => {}
            }
        };

        // Mark the offsets that all the ranges have reached as visible. The event history is written only up to visible
        // offsets, and would otherwise wait for the next record of an idle partition.
        let reached_by_all = offsets(&common(reached.values()));
        self.ingest.visible.include(&progress.reachable(reached_by_all));

        // The log has grown meanwhile. Reads that other nodes now answer must not become staler by moving to this node.
        if self.router.are_served_elsewhere(&ranges) {
            let refresh = self.follow(&ranges, SERVING_LAG_MAX, || progress.reachable(progress.log_ends()));
            let _ = tokio::time::timeout(began.elapsed().max(REFRESH_TIMEOUT), refresh).await;
        }
        reached.into_keys().collect()
    }

    /// Waits for a moving target repeatedly, until the ranges reach it in less than `lag`.
    pub(super) async fn follow(&self, ranges: &RangeSet, lag: Duration, target: impl Fn() -> OffsetVector) {
        loop {
            let since = Instant::now();
            let stopped = self.ingest.progress.rebuild.stopped.notified();
            let target = target();
            tokio::select! {
                _ = self.router.positions(ranges, &target) => if since.elapsed() < lag {
                    return;
                },
                () = stopped => {}
            }
        }
    }
}
