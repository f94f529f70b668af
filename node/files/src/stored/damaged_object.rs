//! An object of the store that is damaged or gone.

use featuregrid_object_store::object::ObjectStore;
use thiserror::Error;

/// A permanent error: retries fail until the remedy is applied.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("{store}/{object} {problem}; {remedy}")]
pub struct DamagedObject {
    /// The location of the store.
    pub store: String,
    /// The object's path in the store.
    pub object: String,
    /// Continues a sentence that begins with the object, such as "is gone".
    pub problem: String,
    pub remedy: &'static str,
}

impl DamagedObject {
    pub fn new(store: &dyn ObjectStore, object: impl ToString, problem: String, remedy: &'static str) -> Self {
        Self { store: store.location(), object: object.to_string(), problem, remedy }
    }
}
