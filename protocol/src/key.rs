//! Entity keys: canonical encoding and hash.

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

/// Hash of an entity's key bytes, which determines its range. The function must never change (xxh3-64, seed 0).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct KeyHash(pub u64);

impl KeyHash {
    /// Hash of canonical key bytes, as [`encode`] makes them.
    #[must_use]
    pub fn of(key: &[u8]) -> Self {
        Self(xxh3_64(key))
    }
}

/// The key of an entity without join keys. This key has no [`parts`] but is not empty, because an empty key means null.
pub const KEYLESS: &[u8] = &[0];
/// The join key that Feast gives such an entity, with an empty text as its value.
pub const FEAST_KEYLESS_COLUMN: &str = "__dummy_id";

/// Appends the canonical bytes of join key values, in the entity's order. Each part is written as a little-endian u16
/// length and its text, so that different lists of parts have different encodings.
///
/// Parts longer than [`crate::limits::KEY_PART_BYTES_MAX`] must have been refused before.
pub fn encode<'a>(parts: impl IntoIterator<Item = &'a str>, out: &mut Vec<u8>) {
    let start = out.len();
    for part in parts {
        let length = u16::try_from(part.len()).unwrap_or(u16::MAX);
        out.extend_from_slice(&length.to_le_bytes());
        out.extend_from_slice(part.as_bytes());
    }
    if out.len() == start {
        out.extend_from_slice(KEYLESS);
    }
}

/// The parts of canonical key bytes. Stops at bytes that [`encode`] cannot have produced.
pub fn split(mut key: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let (length, rest) = key.split_first_chunk()?;
        let (part, rest) = rest.split_at_checked(u16::from_le_bytes(*length).into())?;
        key = rest;
        Some(part)
    })
}

/// The integer of which `part` is the plain spelling. `007` and `+7` have none, because they are other keys than `7`.
#[must_use]
pub fn plain_integer(part: &str) -> Option<i64> {
    part.parse::<i64>().ok().filter(|int| int.to_string() == part)
}

/// Like [`split`], for display.
#[must_use]
pub fn parts(key: &[u8]) -> Vec<String> {
    split(key).map(|part| String::from_utf8_lossy(part).into_owned()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_encoding_is_unambiguous() {
        let bytes = |list: &[&str]| {
            let mut out = Vec::new();
            encode(list.iter().copied(), &mut out);
            out
        };
        assert_ne!(bytes(&["ab", "c"]), bytes(&["a", "bc"]));
        assert_eq!(parts(&bytes(&["ab", ""])), ["ab", ""]);
    }
}
