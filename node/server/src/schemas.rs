//! Supplies decoders with the schemas of binary records.
//!
//! A node's `catalog` runs the lookups of [`featuregrid_actors::schemas`] against the object store and the `registry`.
//! `audit` compares those two. `offline` serves readers that store nothing: event history, `eval` and training sets.

mod audit;
mod catalog;
mod offline;
mod registry;

pub use self::audit::{SchemaAudit, SchemaCensus};
pub use self::catalog::{PendingSchema, SchemaCatalog};
pub use self::offline::OfflineSchemas;
pub use self::registry::{RegistryClient, RegistryLogin, RegistrySettings};
