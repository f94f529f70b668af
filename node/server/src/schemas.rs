//! Supplies decoders with the schemas of binary records.
//!
//! A node's `catalog` runs the lookups of [`featuregrid_actors::schemas`] against the object store and the registry.
//! `audit` checks that the stored schemas still match the registry.

mod audit;
mod catalog;

pub use self::audit::SchemaCensus;
pub use self::catalog::{PendingSchema, SchemaCatalog};
