//! An in-memory object store without faults, for tests and simulations.

use std::time::Duration;

use featuregrid_actors::ports::objects::InMemoryObjects;
use featuregrid_actors::ports::{StoreReply, StoreRequest};
use featuregrid_base::clock;
use parking_lot::Mutex;

use super::object::{BoxFuture, ObjectStore};

#[derive(Debug, Default)]
pub struct MemoryStore(Mutex<InMemoryObjects>);

impl ObjectStore for MemoryStore {
    fn perform_within(&self, request: StoreRequest, _timeout: Duration) -> BoxFuture<'_, StoreReply> {
        let mut objects = self.0.lock();
        let reply = objects.perform(clock::monotonic(), &request);
        Box::pin(std::future::ready(reply))
    }

    fn location(&self) -> String {
        "memory".to_owned()
    }
}
