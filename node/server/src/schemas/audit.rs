//! Compares the newest stored schemas with the registry, at the start and hourly. A conflict is reported and changes
//! nothing: the stored schema stays in force.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use anyhow::anyhow;
use featuregrid_actors::ports::{ObjectKey, ObjectPrefix};
use featuregrid_actors::schemas::StoredSchema;
use featuregrid_base::retry::RetryPolicy;
use featuregrid_base::tasks::{self, TaskHandle, TaskKind};
use featuregrid_files::schemas::{RegistryClient, read_stored};
use featuregrid_object_store::read::list;
use featuregrid_protocol::limits::SCHEMAS_CACHED_MAX;
use featuregrid_protocol::schema::SchemaId;

use super::SchemaCatalog;

const INTERVAL: Duration = Duration::from_secs(3600);
/// Retries are slow, because no caller waits for the result and each attempt may request hundreds of schemas.
const RETRIES: RetryPolicy = RetryPolicy { first: Duration::from_secs(1), max: INTERVAL };

/// The stored ids that this node has used or audited, at most [`SCHEMAS_CACHED_MAX`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SchemaCensus {
    /// False for an id that is stored as unknown to the registry.
    has_schema: BTreeMap<SchemaId, bool>,
    /// Ids for which the registry now has another schema than the store.
    pub conflicts: BTreeSet<SchemaId>,
}

impl SchemaCensus {
    /// The numbers of ids with a schema, without one, and in conflict.
    #[must_use]
    pub fn counts(&self) -> [usize; 3] {
        let known = self.has_schema.values().filter(|has_schema| **has_schema).count();
        [known, self.has_schema.len() - known, self.conflicts.len()]
    }

    pub(super) fn add(&mut self, id: SchemaId, has_schema: bool) {
        if self.has_schema.len() < SCHEMAS_CACHED_MAX {
            self.has_schema.insert(id, has_schema);
        }
    }
}

impl SchemaCatalog {
    pub fn start_audit(self: &Arc<Self>) -> TaskHandle {
        tasks::spawn(TaskKind::SchemaAudit, Arc::clone(self), async |catalog| {
            let Some(registry) = &catalog.registry else { return };
            loop {
                let mut backoff = RETRIES.backoff();
                while let Err(error) = compare(&catalog, registry).await {
                    tracing::warn!(%error, "cannot compare the stored schemas with the registry; trying again");
                    backoff.pause().await;
                }
                tokio::time::sleep(INTERVAL).await;
            }
        })
    }
}

async fn compare(catalog: &SchemaCatalog, registry: &RegistryClient) -> anyhow::Result<()> {
    let mut objects = list(&*catalog.store, ObjectPrefix::Schemas).await?;
    objects.sort_by_key(|listed| listed.age);

    let mut conflicts = BTreeSet::new();
    for listed in objects.iter().take(SCHEMAS_CACHED_MAX) {
        let (ObjectKey::Schema(id) | ObjectKey::TopicSchema(id, _)) = listed.key else { continue };
        let Some(StoredSchema { subject, known: stored }) = read_stored(&*catalog.store, &listed.key).await? else {
            continue;
        };
        catalog.census.lock().add(id, stored.document.is_some());

        let current = registry.fetch(id, subject.as_ref()).await.map_err(|why| anyhow!(why))?;
        // A deleted schema is harmless until its id is assigned again.
        if current.document.is_some() && !current.is_equivalent(&stored) {
            conflicts.insert(id);
            // Publish the conflict now, because a later fetch may fail.
            catalog.census.lock().conflicts.insert(id);
            tracing::error!(
                %id,
                "schema conflict: the registry and the object store have different schemas for this id, and the object store's remains in effect; restore the registry, or set `schemas` in the source's format"
            );
        }
    }

    // Replacing the set drops the conflicts that have been resolved.
    catalog.census.lock().conflicts = conflicts;
    Ok(())
}
