//! Runs the schema lookups of a simulated node.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;

use featuregrid_actors::ports::{RequestId, RequestIdAllocator, StoreReply};
use featuregrid_actors::schemas::{LookupRequest, NeededSchema, SchemaLookup};
use featuregrid_protocol::schema::{ParsedSchema, SchemaId};

use super::ports::{SimAction, SimNodeContext};

#[derive(Debug)]
pub(super) struct SimSchemas {
    /// Decoders share this and start lookups through it.
    lookups: RefCell<BTreeMap<SchemaId, SchemaLookup>>,
    in_flight: BTreeMap<RequestId, SchemaId>,
    requests: RequestIdAllocator,
}

impl SimSchemas {
    pub(super) fn new() -> Self {
        Self { lookups: RefCell::default(), in_flight: BTreeMap::new(), requests: RequestIdAllocator::new(0, u32::MAX) }
    }

    pub(super) fn get(&self, needed: &NeededSchema) -> Option<Arc<ParsedSchema>> {
        self.lookups
            .borrow_mut()
            .entry(needed.id)
            .or_insert_with(|| SchemaLookup::new(needed.clone()))
            .result()
            .cloned()
    }

    pub(super) fn on_tick(&mut self, context: &mut SimNodeContext<'_>) {
        for (id, lookup) in self.lookups.get_mut() {
            match lookup.poll(context.mono, &mut self.requests) {
                None => {}
                Some(LookupRequest::Store(request)) => {
                    self.in_flight.insert(request.id(), *id);
                    context.actions.push(SimAction::Store(request));
                }
                Some(LookupRequest::Registry(id)) => {
                    lookup.on_registry(context.mono, context.wall, context.registry.fetch(id));
                    context.actions.push(SimAction::Mark("registry_requests", 1));
                }
            }
        }
    }

    /// Returns whether the reply belongs to a lookup.
    pub(super) fn accept(&mut self, context: &SimNodeContext<'_>, reply: &StoreReply) -> bool {
        let Some(id) = self.in_flight.remove(&reply.id()) else { return false };
        self.lookups.get_mut().entry(id).and_modify(|lookup| lookup.on_store(context.mono, reply));
        true
    }
}
