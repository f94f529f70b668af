//! The format of a source's payloads.

use serde::{Deserialize, Serialize};

use crate::schema::{ParsedSchema, SchemaId, SchemaKind};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum RecordFormat {
    #[default]
    Json,
    /// The whole payload is one text, at the path [`RecordFormat::TEXT_PATH`].
    Text,
    /// One row per record.
    Csv(CsvFormat),
    /// Avro or Protobuf.
    Binary(BinaryFormat),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CsvFormat {
    pub columns: Vec<String>,
    pub delimiter: String,
    /// Whether values can be quoted. If not, a quote is an ordinary character.
    pub has_quotes: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BinaryFormat {
    pub kind: SchemaKind,
    /// The schema of every payload. Without it, each record has a schema id.
    pub schema: Option<ParsedSchema>,
    /// The Protobuf message of records that do not name one. Default: the first of the schema.
    pub message: Option<String>,
    /// Schemas that take precedence over stored ones.
    pub overrides: Vec<(SchemaId, ParsedSchema)>,
    /// The kind of schema id in a payload's prefix. Default: a content id for four bytes, and a global id for eight.
    pub prefix_id: Option<SchemaIdKind>,
}

/// The two ways in which Apicurio numbers schemas. Confluent's ids are content ids.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SchemaIdKind {
    Content,
    Global,
}

impl SchemaIdKind {
    pub const ALL: [Self; 2] = [Self::Content, Self::Global];

    /// The name in definitions.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Content => "content",
            Self::Global => "global",
        }
    }

    #[must_use]
    pub fn id(self, number: u64) -> SchemaId {
        match self {
            Self::Content => SchemaId::Number(number),
            Self::Global => SchemaId::Global(number),
        }
    }
}

impl RecordFormat {
    pub const TEXT_PATH: &str = "value";

    /// The name in definitions.
    #[must_use]
    pub fn name(&self) -> &'static str {
        match self {
            Self::Json => "json",
            Self::Text => "text",
            Self::Csv(_) => "csv",
            Self::Binary(format) => format.kind.name(),
        }
    }

    #[must_use]
    pub fn is_json(&self) -> bool {
        matches!(self, Self::Json)
    }

    #[must_use]
    pub fn is_binary(&self) -> bool {
        matches!(self, Self::Binary(_))
    }
}
