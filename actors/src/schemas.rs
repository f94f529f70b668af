//! Decides what a schema id means (PROTOCOLS E).
//!
//! Schema registries lose and reuse ids, but replaying a log must always produce the same state. So the registry's
//! first answer is written to the object store before any record is decoded with it, and the store is always consulted
//! first. A [`SchemaLookup`] does that for one id; its caller performs the requests.
//!
//! PROTOCOLS is `docs/internals/protocols.md`.

mod lookup;
mod stored;

use featuregrid_protocol::format_level::{FormatLevel, LevelTooLow};
use featuregrid_protocol::ids::SourceId;
use featuregrid_protocol::schema::{KnownSchema, SchemaId, SchemaSubject};
use featuregrid_protocol::time::Timestamp;

pub use self::lookup::SchemaLookup;
pub use self::stored::{SchemaPlace, StoredSchema};
use crate::ports::StoreRequest;

/// A schema without which a record cannot be decoded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NeededSchema {
    pub source: SourceId,
    pub id: SchemaId,
    pub subject: SchemaSubject,
    /// The format level (the cluster-wide version of stored data) in force at the record.
    pub level: FormatLevel,
    /// The record's log timestamp, or `None` for a record that is not in the log. Only a logged record can cause an id
    /// to be stored as having no schema.
    pub logged_at: Option<Timestamp>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LookupRequest {
    Store(StoreRequest),
    /// Fetch this schema from the registry, with [`NeededSchema::subject`].
    Registry(SchemaId),
}

/// A schema or the explicit statement that there is none. Anything else is an outage, with its description.
pub type RegistryAnswer = Result<KnownSchema, String>;

/// Why a lookup has no result yet. It retries in every case.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LookupDelay {
    #[error("the object store does not answer")]
    Store,
    #[error("{0}")]
    Registry(String),
    #[error("the registry does not have it")]
    NotFound,
    #[error("the registry has neither this schema nor the latest one that the source has used, if any")]
    UnprovenRegistry,
    #[error("the registry's schema cannot be used: {0}")]
    Unusable(String),
    #[error(transparent)]
    Level(LevelTooLow),
    #[error("an object under `schema/` in the object store cannot be read: {0}")]
    Damaged(String),
}

#[cfg(test)]
mod tests;
