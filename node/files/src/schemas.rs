//! Fetches the schemas of Avro and Protobuf records from the `registry`. `offline` serves readers that store nothing:
//! the event history, `eval` and training sets.

mod offline;
mod registry;

pub use self::offline::{OfflineSchemas, read_stored, stored_for_topic};
pub use self::registry::{RegistryClient, RegistryLogin, RegistrySettings};
