//! An injected fault (a mutation) that violates no invariant: one shard accepts no rows for a while. The fault tests
//! the readers' backpressure.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use featuregrid_base::retry::wait_until;
use featuregrid_protocol::mutations::{Mutation, enabled};

use super::observer::ShardObserver;
use crate::routing::ReadRouter;
use crate::state::progress::IngestProgress;

/// The minimum stall: long enough to exhaust the permits and fill the consumer's prefetch queue at full speed.
const STALL: Duration = Duration::from_secs(3);

/// Stalls the first shard once, as soon as frames flow, and until a reader has paused.
pub(super) fn stall_a_shard(router: &Arc<ReadRouter>, observer: &Arc<ShardObserver>, progress: &Arc<IngestProgress>) {
    if !enabled(Mutation::StalledShard) {
        return;
    }

    let router = Arc::clone(router);
    let observer = Arc::clone(observer);
    let progress = Arc::clone(progress);
    #[expect(clippy::disallowed_methods, reason = "a fault for tests")]
    tokio::spawn(async move {
        wait_until(|| observer.frames.load(Ordering::Relaxed) > 0).await;
        let Some(first) = router.handles().into_iter().next() else { return };
        if let Ok(permits) = first.stall().await {
            tracing::info!(seconds = STALL.as_secs(), "fault injected: the first shard accepts no rows");
            tokio::time::sleep(STALL).await;
            wait_until(|| progress.pauses() > 0).await;
            drop(permits);
        }
    });
}
