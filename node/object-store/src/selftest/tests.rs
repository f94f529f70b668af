//! Tests that a correct store passes and is left empty, and that violations are described.

use std::collections::BTreeMap;
use std::time::Duration;

use featuregrid_actors::ports::objects::InMemoryObjects;
use featuregrid_actors::ports::{GetOutcome, MonotonicTime, ObjectPrefix, PutOutcome, StoreReply, StoreRequest};
use parking_lot::Mutex;

use super::*;
use crate::memory::MemoryStore;
use crate::object::BoxFuture;
use crate::read::list;

#[derive(Clone, Copy, Debug)]
enum Flaw {
    /// Every write succeeds.
    IgnoresBoth,
    /// Only versions are ignored.
    IgnoresEtags,
    /// Every write is reported as lost.
    Denies,
}

#[derive(Debug)]
struct FaultyStore(Mutex<InMemoryObjects>, Flaw);

impl ObjectStore for FaultyStore {
    fn perform_within(&self, mut request: StoreRequest, _timeout: Duration) -> BoxFuture<'_, StoreReply> {
        let mut objects = self.0.lock();
        if let StoreRequest::Put { id, key, condition, .. } = &mut request {
            let is_ignored =
                matches!((self.1, &condition), (Flaw::IgnoresBoth, _) | (Flaw::IgnoresEtags, PutCondition::Matches(_)));
            if is_ignored {
                *condition =
                    objects.object(key).map_or(PutCondition::Absent, |it| PutCondition::Matches(it.etag.clone()));
            }
            if matches!(self.1, Flaw::Denies) {
                return Box::pin(std::future::ready(StoreReply::Put { id: *id, outcome: PutOutcome::Lost }));
            }
        }
        Box::pin(std::future::ready(objects.perform(MonotonicTime(0), &request)))
    }

    fn location(&self) -> String {
        "s3://careless/grid".to_owned()
    }
}

#[tokio::test]
async fn correct_store_passes_and_is_left_empty() {
    let store: Arc<dyn ObjectStore> = Arc::new(MemoryStore::default());
    let found = run(&store, SelftestSettings { writers: 8, rounds: 20 }).await.unwrap();
    let held = RoundTally { rounds: 20, held: 20, mismatched: 0, fewest: 1, most: 1 };
    assert_eq!((found.absent, found.etag, found.hold()), (held, held, true));
    check(&store).await.unwrap();
    assert_eq!(list(&*store, ObjectPrefix::Parts).await, Ok(Vec::new()));
}

/// Returns the first version of an object that it has read.
#[derive(Debug, Default)]
struct CachingStore(Mutex<(InMemoryObjects, BTreeMap<ObjectKey, GetOutcome>)>);

impl ObjectStore for CachingStore {
    fn perform_within(&self, request: StoreRequest, _timeout: Duration) -> BoxFuture<'_, StoreReply> {
        let (objects, cache) = &mut *self.0.lock();
        let mut reply = objects.perform(MonotonicTime(0), &request);
        if let (StoreRequest::Get { key, .. }, StoreReply::Get { outcome, .. }) = (request, &mut reply) {
            *outcome = cache.entry(key).or_insert_with(|| outcome.clone()).clone();
        }
        Box::pin(std::future::ready(reply))
    }

    fn location(&self) -> String {
        "s3://cached/grid".to_owned()
    }
}

#[tokio::test]
async fn store_with_stale_reads_is_rejected() {
    let store: Arc<dyn ObjectStore> = Arc::new(CachingStore::default());
    assert!(matches!(check(&store).await, Err(SelftestError::StaleReads { .. })));
}

#[tokio::test]
async fn faulty_stores_are_rejected_with_the_violation() {
    for (flaw, what) in [
        (Flaw::IgnoresBoth, "4 concurrent writers tried to create one object, and 4 of them succeeded instead of one"),
        (
            Flaw::IgnoresEtags,
            "4 concurrent writers tried to replace one version of an object, and 4 of them succeeded instead of one",
        ),
        (Flaw::Denies, "4 concurrent writers tried to create one object, and none of them succeeded"),
    ] {
        let store: Arc<dyn ObjectStore> = Arc::new(FaultyStore(Mutex::default(), flaw));
        let refused = check(&store).await.unwrap_err().to_string();
        assert!(refused.starts_with(&format!("s3://careless/grid ignores the conditions of conditional writes: {what}. Two nodes could own the same range; use a store that supports If-None-Match and If-Match, such as S3, without a cache or proxy that ignores them")), "{refused}");
    }
}
