//! Blocking, read-only access to record schemas. As on a node, the object store is consulted before the schema
//! registry.

use std::collections::BTreeMap;
use std::sync::Arc;

use anyhow::{Context, anyhow};
use featuregrid_actors::ports::ObjectKey;
use featuregrid_actors::schemas::{NeededSchema, SchemaPlace, StoredSchema};
use featuregrid_base::background;
use featuregrid_object_store::object::ObjectStore;
use featuregrid_object_store::read::get;
use featuregrid_protocol::ids::SourceId;
use featuregrid_protocol::limits::SCHEMAS_CACHED_MAX;
use featuregrid_protocol::schema::{KnownSchema, ParsedSchema, SchemaId};

use super::RegistryClient;

#[derive(Debug)]
pub struct OfflineSchemas {
    store: Option<Arc<dyn ObjectStore>>,
    registry: Option<RegistryClient>,
    parsed: BTreeMap<(SourceId, SchemaId), Arc<ParsedSchema>>,
}

impl OfflineSchemas {
    #[must_use]
    pub fn new(store: Option<Arc<dyn ObjectStore>>, registry: Option<RegistryClient>) -> Self {
        Self { store, registry, parsed: BTreeMap::new() }
    }

    /// Returns a parsed schema, from the cache if possible. Blocks, so it must not be called from an async task.
    pub fn get(&mut self, needed: &NeededSchema) -> anyhow::Result<Arc<ParsedSchema>> {
        let NeededSchema { source, id, .. } = *needed;
        if let Some(schema) = self.parsed.get(&(source, id)) {
            return Ok(Arc::clone(schema));
        }

        let parsed = background::handle()
            .block_on(self.fetch(needed))
            .and_then(|known| known.parse().map_err(|why| anyhow!(why)));
        let parsed = Arc::new(parsed.with_context(|| format!("a record needs schema {id}"))?);

        if self.parsed.len() == SCHEMAS_CACHED_MAX {
            self.parsed.clear();
        }
        self.parsed.insert((source, id), Arc::clone(&parsed));
        Ok(parsed)
    }

    async fn fetch(&self, NeededSchema { id, subject, .. }: &NeededSchema) -> anyhow::Result<KnownSchema> {
        if let Some(store) = &self.store
            && let Some(known) = stored_for_topic(&**store, *id, &subject.topic).await?
        {
            return Ok(known);
        }
        let advice = || format!("set --schema-registry, or write `schemas: {{ {id}: ... }}` in the source's format");
        self.registry.as_ref().with_context(advice)?.fetch(*id, Some(subject)).await.map_err(|why| anyhow!(why))
    }
}

/// The stored schema for `id` in this topic, if a node has encountered the id there.
pub async fn stored_for_topic(
    store: &dyn ObjectStore,
    id: SchemaId,
    topic: &str,
) -> anyhow::Result<Option<KnownSchema>> {
    // An id can mean different schemas in different topics. `First` is the first schema stored for the id, and `Own` is
    // one stored for this topic alone.
    for place in [SchemaPlace::First, SchemaPlace::Own] {
        if let Some(known) = read_stored(store, &place.key(id, topic)).await?.and_then(|stored| stored.for_topic(topic))
        {
            return Ok(Some(known));
        }
    }
    Ok(None)
}

pub async fn read_stored(store: &dyn ObjectStore, key: &ObjectKey) -> anyhow::Result<Option<StoredSchema>> {
    let decoded = get(store, key, None).await?.map(|object| StoredSchema::decode(&object.bytes));
    decoded.transpose().with_context(|| format!("{key} in {}", store.location()))
}
