//! Collections whose clones share memory. A node keeps the plan of every control entry, and consecutive plans are
//! mostly equal.

mod list;
mod vec;

pub use self::list::SharedList;
pub use self::vec::SharedVec;

/// Serializes an `Arc<str>` like a `String`.
pub(crate) mod text {
    use std::sync::Arc;

    use serde::{Deserialize, Deserializer, Serializer};

    pub(crate) fn serialize<S: Serializer>(text: &str, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(text)
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Arc<str>, D::Error> {
        String::deserialize(deserializer).map(Arc::from)
    }
}
