//! Blocking access to schemas for readers that store nothing. As on a node, the store precedes the registry.

use std::collections::BTreeMap;
use std::sync::Arc;

use anyhow::{Context, anyhow};
use featuregrid_actors::ports::ObjectKey;
use featuregrid_base::background;
use featuregrid_object_store::object::ObjectStore;
use featuregrid_object_store::read::get;
use featuregrid_protocol::codec;
use featuregrid_protocol::limits::SCHEMAS_CACHED_MAX;
use featuregrid_protocol::schema::{KnownSchema, ParsedSchema, SchemaId};

use super::RegistryClient;

#[derive(Debug)]
pub struct OfflineSchemas {
    store: Option<Arc<dyn ObjectStore>>,
    registry: Option<RegistryClient>,
    parsed: BTreeMap<SchemaId, Arc<ParsedSchema>>,
}

impl OfflineSchemas {
    #[must_use]
    pub fn new(store: Option<Arc<dyn ObjectStore>>, registry: Option<RegistryClient>) -> Self {
        Self { store, registry, parsed: BTreeMap::new() }
    }

    /// Must not be called by a task of a runtime.
    pub fn get(&mut self, id: SchemaId) -> anyhow::Result<Arc<ParsedSchema>> {
        if let Some(schema) = self.parsed.get(&id) {
            return Ok(Arc::clone(schema));
        }
        let parsed =
            background::handle().block_on(self.fetch(id)).and_then(|known| known.parse().map_err(|why| anyhow!(why)));
        let parsed = Arc::new(parsed.with_context(|| format!("a record needs schema {id}"))?);
        if self.parsed.len() == SCHEMAS_CACHED_MAX {
            self.parsed.clear();
        }
        self.parsed.insert(id, Arc::clone(&parsed));
        Ok(parsed)
    }

    async fn fetch(&self, id: SchemaId) -> anyhow::Result<KnownSchema> {
        if let Some(store) = &self.store
            && let Some(known) = read_stored(&**store, id).await?
        {
            return Ok(known);
        }
        let advice = || format!("set --schema-registry, or write `schemas: {{ {id}: ... }}` in the source's format");
        self.registry.as_ref().with_context(advice)?.fetch(id).await.map_err(|why| anyhow!(why))
    }
}

pub(super) async fn read_stored(store: &dyn ObjectStore, id: SchemaId) -> anyhow::Result<Option<KnownSchema>> {
    let key = ObjectKey::Schema(id);
    let decoded = get(store, &key, None).await?.map(|object| codec::decode(&object.bytes));
    decoded.transpose().with_context(|| format!("{key} in {}", store.location()))
}
