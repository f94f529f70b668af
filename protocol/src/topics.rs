//! The stored identity of a topic, used to detect that it was re-created.

use serde::{Deserialize, Serialize};

use crate::ids::TopicId;

/// The identity of a topic when the cluster first read it. Written once per name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KnownTopic {
    pub name: String,
    /// Differs for a re-created topic of the same name.
    pub id: TopicId,
}
