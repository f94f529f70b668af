//! Keeps in the object store where the log ended when, so that the next life knows how old the state is that it restores. Nothing
//! but what readers are told of its age depends on it.

use std::sync::Arc;
use std::time::{Duration, Instant};

use featuregrid_actors::decode::Look;
use featuregrid_actors::ports::write::{Verdict, Write};
use featuregrid_actors::ports::{Etag, Key, Monotonic, PutCondition, Requests};
use featuregrid_protocol::codec;
use featuregrid_protocol::log_ends::LogEnds;
use featuregrid_protocol::time::{Span, Timestamp};
use tokio::task::JoinHandle;

use crate::object_store::decided::decided;
use crate::object_store::object::ObjectStore;
use crate::object_store::read::{SilentError, get};
use crate::state::progress::Progress;
use crate::{clock, entropy};

/// State that is restored is taken for at most so much older than it is: one small write a minute.
const KEEP_EVERY: Duration = Duration::from_secs(60);
/// A store that has not decided by then is asked again with the next one.
const PATIENCE: Duration = Duration::from_secs(10);

/// The looks of earlier lives, by this process's clock. A record that does not decode says nothing: state is then of unknown age.
///
/// # Errors
/// [`SilentError`].
pub async fn known(store: &dyn ObjectStore) -> Result<Vec<Look>, SilentError> {
    let Some(object) = get(store, &Key::LogEnds, None).await? else { return Ok(Vec::new()) };
    let kept = codec::decode(&object.bytes).unwrap_or_else(|error| {
        tracing::warn!(%error, "the age of the restored state is unknown until the log is read to its end");
        LogEnds::default()
    });
    let (wall, now) = (clock::wall(), clock::monotonic());
    let look = |(at, ends): (Timestamp, _)| {
        // Clocks that went back since make nothing newer than now.
        let age = Span((wall - at).0.max(0));
        Look { at: Monotonic(now.0.saturating_sub(age.0)), ends }
    };
    Ok(kept.looks.into_iter().map(look).collect())
}

/// Keeps the looks of a life until it is dropped.
pub struct Keeping(JoinHandle<()>);

impl Keeping {
    /// Begins at once.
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
    let mut version: Option<Etag> = None;
    let mut requests = Requests::new(entropy::number(), 0);
    loop {
        let (wall, now) = (clock::wall(), clock::monotonic());
        let looks = progress.looks().into_iter().map(|look| (wall - (now - look.at), look.ends));
        let body: Arc<[u8]> = match codec::encode(&LogEnds { looks: looks.collect() }) {
            Ok(body) => body.into(),
            Err(error) => {
                tracing::warn!(%error, "the next process will not know the age of its state until it has read the log to its end");
                return;
            }
        };
        // A first try may meet the record of an earlier life, or of another node: then that is what is replaced.
        for _ in 0..2 {
            let condition = version.take().map_or(PutCondition::Absent, PutCondition::Matches);
            let write = Write::new(Key::LogEnds, Arc::clone(&body), condition);
            match decided(&*store, &mut requests, write, Instant::now() + PATIENCE).await {
                Some(Verdict::Done { etag, .. }) => {
                    version = Some(etag);
                    break;
                }
                Some(Verdict::Lost { found }) => version = found.map(|object| object.etag),
                None => break,
            }
        }
        tokio::time::sleep(KEEP_EVERY).await;
    }
}

#[cfg(test)]
mod tests {
    //! What one life has seen, the next one knows, and by its own clock.
    use featuregrid_protocol::ids::{PartitionId, SourceId};
    use featuregrid_protocol::position::OffsetVector;

    use super::*;
    use crate::object_store::memory::MemoryStore;

    #[tokio::test]
    async fn the_next_life_dates_what_it_restores() {
        let store: Arc<dyn ObjectStore> = Arc::new(MemoryStore::default());
        assert_eq!(known(&*store).await.unwrap(), []);
        let at = |next| OffsetVector([(PartitionId(0), next)].into());
        for life in 1..=2 {
            let progress = Arc::new(Progress::new([(PartitionId(0), 0)]));
            known(&*store).await.unwrap().into_iter().for_each(|look| progress.looked(look));
            let staleness = progress.staleness(SourceId(0), &at(10 * life - 1)).map(|staleness| staleness.0);
            assert_eq!(staleness.is_some(), life > 1, "nothing was seen before the first");
            progress.looked(Look { at: clock::monotonic(), ends: at(10 * life) });
            let _keeping = Keeping::start(Arc::clone(&store), Arc::clone(&progress));
            while known(&*store).await.unwrap().last().is_none_or(|look| look.ends != at(10 * life)) {
                tokio::task::yield_now().await;
            }
        }
        assert_eq!(known(&*store).await.unwrap().len(), 2);
    }
}
