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

use super::{FailedError, LOOK_EVERY, Shared};
use crate::background;
use crate::cluster::ownership::DurableError;

/// Retry delay while the range is being scanned for another snapshot.
const AGAIN: Duration = Duration::from_millis(5);

/// Runs until it is aborted.
pub(super) async fn run(shared: Shared) {
    let cutting: Arc<Mutex<BTreeSet<RangeId>>> = Arc::default();
    let mut ticks = tokio::time::interval(LOOK_EVERY);
    loop {
        ticks.tick().await;
        let wanted = shared.ledger.moving().wanted();
        if !wanted.followed.is_empty() {
            let standing = shared.grid.statuses().await.into_iter().flat_map(|shard| shard.ranges);
            for (range, positions) in standing.filter(|(range, _)| wanted.followed.contains(range)) {
                shared.ledger.applied(range, offsets(&positions));
            }
        }
        for range in wanted.cuts {
            if !cutting.lock().insert(range) {
                continue;
            }
            let shared = shared.clone();
            let cutting = Arc::clone(&cutting);
            tokio::spawn(async move {
                if let Err(error) = shared.cut(range).await {
                    tracing::debug!(%range, %error, "cannot write the last snapshot of a moving range; trying again");
                }
                cutting.lock().remove(&range);
            });
        }
    }
}

impl Shared {
    async fn cut(&self, range: RangeId) -> Result<(), FailedError> {
        let Some(manifest) = self.ledger.owned().of(range) else { return Err(DurableError::Lost(range).into()) };
        let since = (!base_is_due(&manifest.parts)).then(|| manifest.parts_offsets());
        let walked = loop {
            let shard = self.grid.shard_of(range);
            match shard.scan(range, since.clone()).await.map_err(|_| FailedError::Gone)? {
                Some(walked) => break walked,
                None => tokio::time::sleep(AGAIN).await,
            }
        };
        let snapshot = background::run(move || EncodedSnapshot::of(&walked.into_snapshot())).await;
        self.ledger.cut(range, snapshot.flatten().map_err(FailedError::Encode)?);
        Ok(())
    }
}
