//! Wraps a copy of the object store, so that the verification sees the copy as it will be after the final cleanup.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use featuregrid_actors::ports::{
    GetOutcome, ListOutcome, ObjectEtag, ObjectKey, StoreReply, StoreRequest, StoredObject,
};
use featuregrid_object_store::bulk::BulkRequests;
use featuregrid_object_store::object::{BoxFuture, ObjectStore};

#[derive(Debug)]
pub(super) struct FinishedCopy {
    store: Arc<dyn ObjectStore>,
    /// The objects that appear to be deleted.
    hidden: BTreeSet<ObjectKey>,
    /// The future content of `ends/history`, the object that records how far the event history is written.
    coverage: Option<Arc<[u8]>>,
}

impl FinishedCopy {
    pub(super) fn preview(
        store: Arc<dyn ObjectStore>,
        hidden: BTreeSet<ObjectKey>,
        coverage: Option<Arc<[u8]>>,
    ) -> Arc<dyn ObjectStore> {
        Arc::new(Self { store, hidden, coverage })
    }
}

impl ObjectStore for FinishedCopy {
    fn perform_within(&self, request: StoreRequest, timeout: Duration) -> BoxFuture<'_, StoreReply> {
        Box::pin(async move {
            if matches!(&request, StoreRequest::Get { key, .. } if self.hidden.contains(key)) {
                return StoreReply::Get { id: request.id(), outcome: GetOutcome::Absent };
            }
            if let (StoreRequest::Get { key: ObjectKey::HistoryCoverage, .. }, Some(coverage)) =
                (&request, &self.coverage)
            {
                let object = StoredObject { bytes: Arc::clone(coverage), etag: ObjectEtag(String::new()) };
                return StoreReply::Get { id: request.id(), outcome: GetOutcome::Found(object) };
            }

            let mut reply = self.store.perform_within(request, timeout).await;
            if let StoreReply::List { outcome: ListOutcome::Objects(listed), .. } = &mut reply {
                listed.retain(|listed| !self.hidden.contains(&listed.key));
            }
            reply
        })
    }

    /// Hides nothing: a verification uses these requests only to find folders.
    fn bulk(&self) -> Option<&dyn BulkRequests> {
        self.store.bulk()
    }

    fn location(&self) -> String {
        self.store.location()
    }

    fn last_failure(&self) -> Option<String> {
        self.store.last_failure()
    }
}
