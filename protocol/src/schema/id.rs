//! The id of a schema in a registry, and its spelling in definitions, messages and object keys.

use std::fmt;

use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum SchemaId {
    /// Confluent's id, which is Apicurio's content id: `7`.
    Number(u64),
    /// Apicurio's global id: `global-7`.
    Global(u64),
    /// Confluent's GUID, written as a UUID.
    Guid([u8; 16]),
}

impl SchemaId {
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let id = match text.strip_prefix("global-") {
            Some(number) => Self::Global(number.parse().ok()?),
            None if text.contains('-') => {
                Self::Guid(u128::from_str_radix(&text.replace('-', ""), 16).ok()?.to_be_bytes())
            }
            None => Self::Number(text.parse().ok()?),
        };
        // Reject other spellings, such as `007` or misplaced hyphens.
        id.to_string().eq_ignore_ascii_case(text).then_some(id)
    }
}

impl fmt::Display for SchemaId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Number(number) => write!(f, "{number}"),
            Self::Global(number) => write!(f, "global-{number}"),
            Self::Guid(bytes) => f.write_str(&uuid_text(*bytes)),
        }
    }
}

/// The usual spelling of a UUID: groups of 8, 4, 4, 4 and 12 hexadecimal digits.
#[must_use]
pub fn uuid_text(bytes: [u8; 16]) -> String {
    let digits = format!("{:032x}", u128::from_be_bytes(bytes));
    [&digits[..8], &digits[8..12], &digits[12..16], &digits[16..20], &digits[20..]].join("-")
}
