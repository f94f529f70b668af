//! Runs the object store requests of the ownership engine on the tokio runtime, with concurrency limits. Each reply is
//! sent back to the ownership task as an input.
//!
//! A *part* is a snapshot file, and a *manifest* is the small object that names the owner and the parts of a key range.
//! A node may change them only while it holds its *lease*, a time-limited right to write.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::SyncSender;

use featuregrid_actors::ports::{ObjectKey, StoreReply, StoreRequest};
use featuregrid_object_store::crashing;
use featuregrid_object_store::object::ObjectStore;
use featuregrid_protocol::ids::Incarnation;
use tokio::runtime::Handle;
use tokio::sync::Semaphore;

use super::{PublishedState, TaskInput};

/// Concurrent requests for small objects: enough to claim all ranges of a large node within a second without
/// overloading the store.
const SMALL_MAX: usize = 64;
/// Concurrent part transfers: enough to fill the network with bounded memory. A separate limit, so that parts never
/// delay a manifest.
const LARGE_MAX: usize = 8;

pub(super) struct StoreRequests {
    store: Arc<dyn ObjectStore>,
    runtime: Handle,
    small: Semaphore,
    large: Semaphore,
    inputs: SyncSender<TaskInput>,
    published: PublishedState,
}

impl StoreRequests {
    /// Must be called within a tokio runtime.
    pub(super) fn new(store: Arc<dyn ObjectStore>, inputs: SyncSender<TaskInput>, published: PublishedState) -> Self {
        Self {
            store,
            runtime: Handle::current(),
            small: Semaphore::new(SMALL_MAX),
            large: Semaphore::new(LARGE_MAX),
            inputs,
            published,
        }
    }

    pub(super) fn spawn(self: &Arc<Self>, request: StoreRequest, me: Option<Incarnation>) {
        let requests = Arc::clone(self);
        #[expect(clippy::disallowed_methods, reason = "one request, for which the engine has a deadline")]
        self.runtime.spawn(async move {
            let deadline = request.deadline().to_duration();
            let unanswered = request.unanswered();
            let reply = match request {
                // The store applies the deadline to each page.
                StoreRequest::List { .. } => requests.store.perform(request).await,
                // A large part may take any time while its bytes keep arriving.
                StoreRequest::Get { key: ObjectKey::Part(..), .. } => requests.perform(request, me).await,
                _ => tokio::time::timeout(deadline, requests.perform(request, me)).await.unwrap_or(unanswered),
            };
            // Fails only if the task has stopped.
            let _ = requests.inputs.send(TaskInput::Reply(reply));
        });
    }

    async fn perform(&self, request: StoreRequest, me: Option<Incarnation>) -> StoreReply {
        let key = match &request {
            StoreRequest::Get { key, .. } | StoreRequest::Put { key, .. } => Some(key),
            StoreRequest::List { .. } | StoreRequest::Delete { .. } => None,
        };
        // The semaphores are never closed.
        let _permit = match key {
            // This node's lease bypasses the limit, or it could expire while queued behind the manifests of many
            // ranges.
            Some(ObjectKey::Lease(holder)) if Some(*holder) == me => None,
            // Ingest may be paused until these are answered.
            Some(ObjectKey::Control(_) | ObjectKey::Decision(_)) => None,
            Some(ObjectKey::Part(..)) => self.large.acquire().await.ok(),
            _ => self.small.acquire().await.ok(),
        };

        // A crash point for tests.
        crashing::before_rights_check(&request);
        // Check the lease again before a write: the request may have waited for its permit, or the process may have
        // been frozen since the engine's check.
        if let Some(key) = key_needing_lease(&request)
            && !self.published.replicas.is_leased()
        {
            let refused_effects = self.published.counters.refused_effects.fetch_add(1, Ordering::Relaxed) + 1;
            // Refused writes are repeated until the lease is renewed, so log only the 1st, 2nd, 4th and so on.
            if refused_effects.is_power_of_two() {
                tracing::info!(%key, refused_effects, "a write waits until the lease is renewed");
            }
            return request.unanswered();
        }

        self.store.perform(request).await
    }
}

/// The key that a request changes, if the change is allowed only under a valid lease.
fn key_needing_lease(request: &StoreRequest) -> Option<&ObjectKey> {
    match request {
        StoreRequest::Put { key, .. } if matches!(key, ObjectKey::Part(..) | ObjectKey::Manifest(_)) => Some(key),
        StoreRequest::Delete { key, .. } => Some(key),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::sync_channel;
    use std::time::Duration;

    use featuregrid_actors::ports::{PutCondition, PutOutcome, RequestIdAllocator};
    use featuregrid_actors::replicas::ReplicaTable;
    use featuregrid_base::clock;
    use featuregrid_object_store::local::LocalStore;

    use featuregrid_protocol::range::{RangeId, RangeSet};
    use featuregrid_protocol::time::Span;

    use super::*;

    #[tokio::test]
    async fn only_the_lease_is_written_after_it_has_ended() {
        let folder = tempfile::tempdir().unwrap();
        let store = Arc::new(LocalStore::open(folder.path()).unwrap());
        let published = PublishedState::default();
        let requests = StoreRequests::new(store, sync_channel(1).0, published.clone());
        let lease_for = |span| {
            let view = ReplicaTable::new(&[], &RangeSet::default()).view(clock::monotonic() + span);
            published.replicas.publish(Arc::new(view));
        };
        let creates = async |key| {
            let id = RequestIdAllocator::new(0, 0).next_id();
            let request = StoreRequest::Put { id, key, body: Arc::from([1]), condition: PutCondition::Absent };
            matches!(requests.perform(request, None).await, StoreReply::Put { outcome: PutOutcome::Done(_), .. })
        };
        lease_for(Span(0));
        assert!(creates(ObjectKey::Lease(Incarnation::default())).await);
        assert!(!creates(ObjectKey::Manifest(RangeId::WHOLE)).await);
        lease_for(Span::seconds(3_600));
        assert!(creates(ObjectKey::Manifest(RangeId::WHOLE)).await);
        assert_eq!(published.counters.refused_effects.load(Ordering::Relaxed), 1);
    }

    #[tokio::test]
    async fn own_lease_does_not_wait_behind_other_requests() {
        let folder = tempfile::tempdir().unwrap();
        let store = Arc::new(LocalStore::open(folder.path()).unwrap());
        let requests = StoreRequests::new(store, sync_channel(1).0, PublishedState::default());
        let _others = requests.small.acquire_many(SMALL_MAX as u32).await.unwrap();
        let me = Incarnation::default();
        let renewal =
            StoreRequest::Get { id: RequestIdAllocator::new(0, 0).next_id(), key: ObjectKey::Lease(me), bytes: None };
        let reply = tokio::time::timeout(Duration::from_secs(60), requests.perform(renewal, Some(me))).await;
        assert!(reply.is_ok());
    }
}
