//! An in-memory object store without faults, for tests and simulations.

use std::sync::{Mutex, PoisonError};

use featuregrid_actors::ports::objects::Objects;
use featuregrid_actors::ports::{StoreReply, StoreRequest};

use super::object::{BoxFuture, ObjectStore};
use crate::clock;

#[derive(Debug, Default)]
pub struct MemoryStore(Mutex<Objects>);

impl ObjectStore for MemoryStore {
    fn perform(&self, request: StoreRequest) -> BoxFuture<'_, StoreReply> {
        let mut objects = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let reply = objects.perform(clock::monotonic(), &request);
        Box::pin(std::future::ready(reply))
    }

    fn place(&self) -> String {
        "memory".to_owned()
    }
}
