//! A view of a store in which some objects are absent.

use std::collections::BTreeSet;
use std::sync::Arc;

use featuregrid_actors::ports::{GetOutcome, ListOutcome, ObjectKey, StoreReply, StoreRequest};
use featuregrid_object_store::bulk::BulkRequests;
use featuregrid_object_store::object::{BoxFuture, ObjectStore};

#[derive(Debug)]
pub(super) struct WithoutObjects {
    store: Arc<dyn ObjectStore>,
    hidden: BTreeSet<ObjectKey>,
}

impl WithoutObjects {
    pub(super) fn hide(store: Arc<dyn ObjectStore>, hidden: BTreeSet<ObjectKey>) -> Arc<dyn ObjectStore> {
        Arc::new(Self { store, hidden })
    }
}

impl ObjectStore for WithoutObjects {
    fn perform(&self, request: StoreRequest) -> BoxFuture<'_, StoreReply> {
        Box::pin(async move {
            if matches!(&request, StoreRequest::Get { key, .. } if self.hidden.contains(key)) {
                return StoreReply::Get { id: request.id(), outcome: GetOutcome::Absent };
            }
            let mut reply = self.store.perform(request).await;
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
