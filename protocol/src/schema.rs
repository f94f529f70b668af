//! The schemas of binary records: their ids, their stored form, and the parsers [`avro`] and [`protobuf`].

pub mod avro;
mod id;
pub mod protobuf;

use serde::{Deserialize, Serialize};

use self::avro::AvroSchema;
pub use self::id::{SchemaId, uuid_text};
use self::protobuf::ProtobufSchema;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SchemaKind {
    Avro,
    Protobuf,
    /// A kind that no decoder uses, such as JSON Schema.
    Other,
}

impl SchemaKind {
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Avro => "avro",
            Self::Protobuf => "protobuf",
            Self::Other => "other",
        }
    }
}

/// A schema with everything that it refers to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SchemaDocument {
    pub kind: SchemaKind,
    /// Text, or an encoded Protobuf file descriptor.
    pub content: Vec<u8>,
    /// Name and content of each direct and indirect reference, after those that it needs itself.
    pub references: Vec<(String, Vec<u8>)>,
}

/// The registry's first answer for an id. It is never changed or deleted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KnownSchema {
    /// `None` if the registry did not have the id.
    pub document: Option<SchemaDocument>,
}

/// What an id means to a decoder.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ParsedSchema {
    Avro(AvroSchema),
    Protobuf(ProtobufSchema),
    Other,
    /// The id has no schema.
    Unknown,
}

impl SchemaDocument {
    /// A schema without references.
    #[must_use]
    pub fn new(kind: SchemaKind, text: &str) -> Self {
        Self { kind, content: text.as_bytes().to_vec(), references: Vec::new() }
    }

    /// # Errors
    /// A one-line description of the first mistake.
    pub fn parse(&self) -> Result<ParsedSchema, String> {
        match self.kind {
            SchemaKind::Avro => avro::parse(self).map(ParsedSchema::Avro),
            SchemaKind::Protobuf => protobuf::parse(self).map(ParsedSchema::Protobuf),
            SchemaKind::Other => Ok(ParsedSchema::Other),
        }
    }
}

impl KnownSchema {
    /// # Errors
    /// As [`SchemaDocument::parse`].
    pub fn parse(&self) -> Result<ParsedSchema, String> {
        self.document.as_ref().map_or(Ok(ParsedSchema::Unknown), SchemaDocument::parse)
    }

    /// Whether both decode records alike. A registry may print a schema differently after an upgrade.
    #[must_use]
    pub fn is_equivalent(&self, other: &Self) -> bool {
        self == other || self.parse().is_ok_and(|parsed| other.parse() == Ok(parsed))
    }
}
