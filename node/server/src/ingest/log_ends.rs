//! Persists timestamped samples of the log's end offsets, so that the next incarnation (run of a node's process) knows
//! the age of the state it restores. Only the reported staleness depends on them.

use std::sync::Arc;
use std::time::Duration;

use featuregrid_actors::decode::LogEndSample;
use featuregrid_actors::ports::{MonotonicTime, ObjectEtag, ObjectKey};
use featuregrid_base::clock;
use featuregrid_base::error::StoreTimeoutError;
use featuregrid_base::tasks::{self, TaskHandle, TaskKind};
use featuregrid_object_store::object::ObjectStore;
use featuregrid_object_store::read::get;
use featuregrid_object_store::write::overwrite;
use featuregrid_protocol::codec;
use featuregrid_protocol::log_ends::LogEnds;
use featuregrid_protocol::time::{Span, Timestamp};

use crate::state::progress::IngestProgress;

/// Write interval. The age of restored state is overestimated by at most this much.
const WRITE_INTERVAL: Duration = Duration::from_secs(60);
/// How often a node checks whether it has become the writer.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// After this timeout, the write is left to the next interval.
const WRITE_TIMEOUT: Duration = Duration::from_secs(10);

/// Loads the samples of earlier incarnations, converted to this process's monotonic clock. If they do not decode, the
/// age of the state is unknown.
pub async fn load(store: &dyn ObjectStore) -> Result<Vec<LogEndSample>, StoreTimeoutError> {
    let Some(object) = get(store, &ObjectKey::LogEnds, None).await? else { return Ok(Vec::new()) };
    let stored = codec::decode(&object.bytes).unwrap_or_else(|error| {
        tracing::warn!(%error, "the age of the restored state is unknown until the log is read to its end");
        LogEnds::default()
    });

    let wall = clock::wall();
    let now = clock::monotonic();
    let sample = |(at, ends): (Timestamp, _)| {
        // If the clock has gone back, clamp the sample to now.
        let age = Span((wall - at).0.max(0));
        LogEndSample { at: MonotonicTime(now.0.saturating_sub(age.0)), ends }
    };
    Ok(stored.samples.into_iter().map(sample).collect())
}

/// Writes the samples periodically. Only one node of a cluster writes, as soon as `is_writer` holds for it.
pub fn start_writer(
    store: Arc<dyn ObjectStore>,
    progress: Arc<IngestProgress>,
    is_writer: impl Fn() -> bool + Clone + Send + Sync + 'static,
) -> TaskHandle {
    tasks::spawn(TaskKind::LogEnds, store, move |store| run(store, Arc::clone(&progress), is_writer.clone()))
}

async fn run(store: Arc<dyn ObjectStore>, progress: Arc<IngestProgress>, is_writer: impl Fn() -> bool) {
    let mut version: Option<ObjectEtag> = None;
    loop {
        while !is_writer() {
            clock::next_tick(CHECK_INTERVAL).await;
        }

        let wall = clock::wall();
        let now = clock::monotonic();
        let samples = progress.log_end_samples().into_iter().map(|sample| (wall - (now - sample.at), sample.ends));
        let body: Arc<[u8]> = match codec::encode(&LogEnds { samples: samples.collect() }) {
            Ok(body) => body.into(),
            Err(error) => {
                tracing::warn!(%error, "the next process will not know the age of its state until it has read the log to its end");
                return;
            }
        };

        version = overwrite(&*store, &ObjectKey::LogEnds, body, version, WRITE_TIMEOUT).await.ok();
        tokio::time::sleep(WRITE_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use featuregrid_object_store::memory::MemoryStore;
    use featuregrid_protocol::ids::{PartitionId, SourceId};
    use featuregrid_protocol::position::OffsetVector;

    use super::*;

    #[tokio::test]
    async fn next_incarnation_knows_the_age_of_restored_state() {
        let store: Arc<dyn ObjectStore> = Arc::new(MemoryStore::default());
        assert_eq!(load(&*store).await.unwrap(), []);
        let at = |next| OffsetVector([(PartitionId(0), next)].into());
        for incarnation in 1..=2 {
            let progress = Arc::new(IngestProgress::new([(PartitionId(0), 0)]));
            load(&*store).await.unwrap().into_iter().for_each(|sample| progress.record_log_ends(sample));
            let staleness = progress.staleness(SourceId(0), &at(10 * incarnation - 1)).map(|staleness| staleness.0);
            assert_eq!(staleness.is_some(), incarnation > 1, "nothing was seen before the first");
            progress.record_log_ends(LogEndSample { at: clock::monotonic(), ends: at(10 * incarnation) });
            let _writer = start_writer(Arc::clone(&store), Arc::clone(&progress), || true);
            while load(&*store).await.unwrap().last().is_none_or(|sample| sample.ends != at(10 * incarnation)) {
                tokio::task::yield_now().await;
            }
        }
        assert_eq!(load(&*store).await.unwrap().len(), 2);
    }
}
