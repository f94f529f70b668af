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
    Csv { columns: Vec<String>, delimiter: u8 },
    /// Avro or Protobuf.
    Binary(BinaryFormat),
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
}

impl RecordFormat {
    pub const TEXT_PATH: &str = "value";

    /// The name in definitions.
    #[must_use]
    pub fn name(&self) -> &'static str {
        match self {
            Self::Json => "json",
            Self::Text => "text",
            Self::Csv { .. } => "csv",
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
