//! Supports range transfers: reports the offsets of local replicas and takes the final snapshot from which the new
//! owner starts.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use featuregrid_actors::ownership::EncodedSnapshot;
use featuregrid_actors::snapshot::compaction::base_is_due;
use featuregrid_protocol::position::offsets;
use featuregrid_protocol::range::RangeId;
use parking_lot::Mutex;

use super::{CHECK_INTERVAL, SnapshotAttemptError, SnapshotContext};
use crate::background;
use crate::cluster::ownership::SnapshotCommitError;

/// Retry delay while the range is being scanned for another snapshot.
const RETRY_DELAY: Duration = Duration::from_millis(5);

/// Runs until it is aborted.
pub(super) async fn run(context: SnapshotContext) {
    let cutting: Arc<Mutex<BTreeSet<RangeId>>> = Arc::default();
    let mut ticks = tokio::time::interval(CHECK_INTERVAL);
    loop {
        ticks.tick().await;
        let requests = context.ownership.transfers().requests();
        if !requests.followed.is_empty() {
            let range_positions = context.router.statuses().await.into_iter().flat_map(|shard| shard.ranges);
            for (range, positions) in range_positions.filter(|(range, _)| requests.followed.contains(range)) {
                context.ownership.applied(range, offsets(&positions));
            }
        }
        for range in requests.cuts {
            if !cutting.lock().insert(range) {
                continue;
            }
            let context = context.clone();
            let cutting = Arc::clone(&cutting);
            tokio::spawn(async move {
                if let Err(error) = context.cut(range).await {
                    tracing::debug!(%range, %error, "cannot write the last snapshot of a moving range; trying again");
                }
                cutting.lock().remove(&range);
            });
        }
    }
}

impl SnapshotContext {
    async fn cut(&self, range: RangeId) -> Result<(), SnapshotAttemptError> {
        let Some(manifest) = self.ownership.owned().of(range) else {
            return Err(SnapshotCommitError::Lost(range).into());
        };
        let since = (!base_is_due(&manifest.parts)).then(|| manifest.parts_offsets());
        let scanned = loop {
            let shard = self.router.shard_of(range);
            match shard.scan(range, since.clone()).await.map_err(|_| SnapshotAttemptError::ShardRestarting)? {
                Some(scanned) => break scanned,
                None => tokio::time::sleep(RETRY_DELAY).await,
            }
        };
        let snapshot = background::run(move || EncodedSnapshot::of(&scanned.into_snapshot())).await;
        self.ownership.cut(range, snapshot.flatten().map_err(SnapshotAttemptError::Encode)?);
        Ok(())
    }
}
