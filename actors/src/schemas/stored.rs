//! Where and how the meaning of a schema id is stored.
//!
//! A schema registry can have several namespaces (contexts), each with its own ids, so two topics may use one id for
//! different schemas. From format level 3 on (the cluster-wide version of stored data), the object `schema/ID`
//! therefore names the topic that used the id first, and each other topic gets an object of its own. An object that
//! names no topic applies to all topics.

use featuregrid_protocol::codec::{self, CodecError};
use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::schema::{KnownSchema, SchemaId, SchemaSubject, SubjectSchema};
use xxhash_rust::xxh3::xxh3_64;

use super::NeededSchema;
use crate::ports::ObjectKey;

/// The objects in which a topic looks for an id, in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SchemaPlace {
    /// `schema/ID`, which belongs to the topic that used the id first.
    First,
    /// The topic's own object for the id.
    Own,
}

impl SchemaPlace {
    #[must_use]
    pub fn key(self, id: SchemaId, topic: &str) -> ObjectKey {
        match self {
            Self::First => ObjectKey::Schema(id),
            Self::Own => ObjectKey::TopicSchema(id, xxh3_64(topic.as_bytes())),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredSchema {
    /// Names the topic to which the schema belongs. `None` if it applies to all topics.
    pub subject: Option<SchemaSubject>,
    pub known: KnownSchema,
}

impl StoredSchema {
    pub fn decode(bytes: &[u8]) -> Result<Self, CodecError> {
        match codec::decode(bytes) {
            Ok(SubjectSchema { subject, known }) => Ok(Self { subject: Some(subject), known }),
            // The object is of the kind that names no topic.
            Err(CodecError::Kind { .. }) => codec::decode(bytes).map(|known| Self { subject: None, known }),
            Err(error) => Err(error),
        }
    }

    /// Returns the schema, or `None` if it belongs to another topic.
    #[must_use]
    pub fn for_topic(self, topic: &str) -> Option<KnownSchema> {
        match self.subject {
            Some(subject) if subject.topic != topic => None,
            _ => Some(self.known),
        }
    }

    pub(super) fn encode(needed: &NeededSchema, known: KnownSchema) -> Result<Vec<u8>, CodecError> {
        // Only plain numbers need a topic. The other kinds of ids (GUIDs and Apicurio's global ids) are unique in a
        // registry.
        if needed.level >= FormatLevel::SCHEMA_SUBJECTS && matches!(needed.id, SchemaId::Number(_)) {
            return codec::encode(&SubjectSchema { subject: needed.subject.clone(), known });
        }
        codec::encode(&known)
    }
}
