//! A mutation that violates no invariant: one shard accepts no rows for a while. It tests the readers' backpressure.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use featuregrid_protocol::mutations::{Plant, enabled};

use super::Observed;
use crate::routing::Grid;

/// Long enough to exhaust the permits and fill the consumer's prefetch queue at full speed.
const STALL: Duration = Duration::from_secs(3);

/// Stalls the first shard once, as soon as frames flow.
pub(super) fn stall_a_shard(grid: &Arc<Grid>, observed: &Arc<Observed>) {
    if !enabled(Plant::StalledShard) {
        return;
    }
    let grid = Arc::clone(grid);
    let observed = Arc::clone(observed);
    tokio::spawn(async move {
        while observed.frames.load(Ordering::Relaxed) == 0 {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        let Some(first) = grid.handles().into_iter().next() else { return };
        if let Ok(permits) = first.stall().await {
            tracing::info!(seconds = STALL.as_secs(), "fault injected: the first shard accepts no rows");
            tokio::time::sleep(STALL).await;
            drop(permits);
        }
    });
}
