//! Persists timestamped samples of the log's end offsets, so that the next incarnation knows the age of the state it
//! restores. Only the reported staleness depends on them.

use std::sync::Arc;
use std::time::{Duration, Instant};

use featuregrid_actors::decode::LogEndSample;
use featuregrid_actors::ports::write::{ConditionalWrite, WriteVerdict};
use featuregrid_actors::ports::{MonotonicTime, ObjectEtag, ObjectKey, PutCondition, RequestIdAllocator};
use featuregrid_protocol::codec;
use featuregrid_protocol::log_ends::LogEnds;
use featuregrid_protocol::time::{Span, Timestamp};
use tokio::task::JoinHandle;

use crate::object_store::decided::decided;
use crate::object_store::object::ObjectStore;
use crate::object_store::read::{SilentError, get};
use crate::state::progress::Progress;
use crate::{clock, entropy};

/// Write interval. The age of restored state is overestimated by at most this much.
const KEEP_EVERY: Duration = Duration::from_secs(60);
/// After this timeout, the write is left to the next interval.
const PATIENCE: Duration = Duration::from_secs(10);

/// Loads the samples of earlier incarnations, converted to this process's monotonic clock. If they do not decode, the
/// age of the state is unknown.
pub async fn known(store: &dyn ObjectStore) -> Result<Vec<LogEndSample>, SilentError> {
    let Some(object) = get(store, &ObjectKey::LogEnds, None).await? else { return Ok(Vec::new()) };
    let kept = codec::decode(&object.bytes).unwrap_or_else(|error| {
        tracing::warn!(%error, "the age of the restored state is unknown until the log is read to its end");
        LogEnds::default()
    });
    let wall = clock::wall();
    let now = clock::monotonic();
    let look = |(at, ends): (Timestamp, _)| {
        // If the clock has gone back, clamp the sample to now.
        let age = Span((wall - at).0.max(0));
        LogEndSample { at: MonotonicTime(now.0.saturating_sub(age.0)), ends }
    };
    Ok(kept.samples.into_iter().map(look).collect())
}

/// Writes the samples periodically until it is dropped.
pub struct Keeping(JoinHandle<()>);

impl Keeping {
    /// The first write starts immediately.
    #[must_use]
    pub fn start(store: Arc<dyn ObjectStore>, progress: Arc<Progress>) -> Self {
        Self(tokio::spawn(keep(store, progress)))
    }
}

impl Drop for Keeping {
    fn drop(&mut self) {
        self.0.abort();
    }
}

async fn keep(store: Arc<dyn ObjectStore>, progress: Arc<Progress>) {
    let mut version: Option<ObjectEtag> = None;
    let mut requests = RequestIdAllocator::new(entropy::number(), 0);
    loop {
        let wall = clock::wall();
        let now = clock::monotonic();
        let looks = progress.looks().into_iter().map(|look| (wall - (now - look.at), look.ends));
        let body: Arc<[u8]> = match codec::encode(&LogEnds { samples: looks.collect() }) {
            Ok(body) => body.into(),
            Err(error) => {
                tracing::warn!(%error, "the next process will not know the age of its state until it has read the log to its end");
                return;
            }
        };
        // The first attempt may conflict with the object of an earlier incarnation or another node; the second replaces
        // it.
        for _ in 0..2 {
            let condition = version.take().map_or(PutCondition::Absent, PutCondition::Matches);
            let write = ConditionalWrite::new(ObjectKey::LogEnds, Arc::clone(&body), condition);
            match decided(&*store, &mut requests, write, Instant::now() + PATIENCE).await {
                Some(WriteVerdict::Done { etag, .. }) => {
                    version = Some(etag);
                    break;
                }
                Some(WriteVerdict::Lost { found }) => version = found.map(|object| object.etag),
                None => break,
            }
        }
        tokio::time::sleep(KEEP_EVERY).await;
    }
}

#[cfg(test)]
mod tests {
    use featuregrid_protocol::ids::{PartitionId, SourceId};
    use featuregrid_protocol::position::OffsetVector;

    use super::*;
    use crate::object_store::memory::MemoryStore;

    #[tokio::test]
    async fn next_incarnation_knows_the_age_of_restored_state() {
        let store: Arc<dyn ObjectStore> = Arc::new(MemoryStore::default());
        assert_eq!(known(&*store).await.unwrap(), []);
        let at = |next| OffsetVector([(PartitionId(0), next)].into());
        for life in 1..=2 {
            let progress = Arc::new(Progress::new([(PartitionId(0), 0)]));
            known(&*store).await.unwrap().into_iter().for_each(|look| progress.looked(look));
            let staleness = progress.staleness(SourceId(0), &at(10 * life - 1)).map(|staleness| staleness.0);
            assert_eq!(staleness.is_some(), life > 1, "nothing was seen before the first");
            progress.looked(LogEndSample { at: clock::monotonic(), ends: at(10 * life) });
            let _keeping = Keeping::start(Arc::clone(&store), Arc::clone(&progress));
            while known(&*store).await.unwrap().last().is_none_or(|look| look.ends != at(10 * life)) {
                tokio::task::yield_now().await;
            }
        }
        assert_eq!(known(&*store).await.unwrap().len(), 2);
    }
}
