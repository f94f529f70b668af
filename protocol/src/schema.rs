//! The schemas of binary records: their ids, their stored form, and the parsers [`avro`] and [`protobuf`].
//!
//! A format level is the version that all nodes of a cluster support. Level 2 introduced binary records, and level 3
//! corrected how some schemas are read.

pub mod avro;
mod id;
pub mod protobuf;

use std::fmt;

use serde::{Deserialize, Serialize};

use self::avro::AvroSchema;
pub use self::id::{SchemaId, uuid_text};
use self::protobuf::ProtobufSchema;
use crate::format_level::FormatLevel;
use crate::path::PathStep;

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
    /// The name and content of each direct and indirect reference, in dependency order.
    pub references: Vec<(String, Vec<u8>)>,
}

/// The schema registry's first answer for an id, which is stored and never changed or deleted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KnownSchema {
    /// `None` if the registry did not have the id.
    pub document: Option<SchemaDocument>,
}

/// The subject under which a registry stores the schemas of a topic. Each registry context has its own ids, and the
/// subject selects the context.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct SchemaSubject {
    pub topic: String,
    pub is_key: bool,
}

impl fmt::Display for SchemaSubject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.topic, if self.is_key { "key" } else { "value" })
    }
}

/// The registry's answer for one subject. From format level 3 on, a stored answer applies only to that topic.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SubjectSchema {
    pub subject: SchemaSubject,
    pub known: KnownSchema,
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

impl ParsedSchema {
    /// The lowest level whose releases can all compile the schema.
    #[must_use]
    pub fn needed_level(&self) -> FormatLevel {
        match self {
            // The schema imports a built-in `.proto` file that older releases lack.
            Self::Protobuf(schema) if schema.has_new_import => FormatLevel::THREE,
            _ => FormatLevel::TWO,
        }
    }

    /// The schema as format level 2 reads it.
    #[must_use]
    pub fn at_level_two(&self) -> Self {
        match self.clone() {
            Self::Avro(schema) => Self::Avro(schema.at_level_two()),
            Self::Protobuf(schema) => Self::Protobuf(schema.at_level_two()),
            other => other,
        }
    }

    /// The full name of each record or message that a payload can be, and whether it has each of the paths.
    #[must_use]
    pub fn paths_by_record(&self, paths: &[&[PathStep]]) -> Vec<(String, Vec<bool>)> {
        let mut found = Vec::new();
        match self {
            Self::Avro(schema) => {
                // The root is one record, or a union of several.
                for &record in schema.branches(&schema.root) {
                    let has_paths = paths.iter().map(|path| schema.has_path(record, path)).collect();
                    found.push((schema.type_name(record).to_owned(), has_paths));
                }
            }
            Self::Protobuf(schema) => {
                // `own` has the messages that the file itself declares, as opposed to imported ones.
                for &message in &schema.own {
                    let has_paths = paths.iter().map(|path| schema.has_path(message, path)).collect();
                    found.push((schema.messages[message].full_name.clone(), has_paths));
                }
            }
            Self::Other | Self::Unknown => {}
        }
        found
    }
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
