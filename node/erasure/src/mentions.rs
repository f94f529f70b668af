//! Looks for the text of keys in bytes of any format.

use std::collections::{BTreeMap, BTreeSet};

use featuregrid_actors::decode::RawRecord;
use featuregrid_files::input::cell::TableCell;
use featuregrid_protocol::erasure::ErasureKey;

/// A search for many keys at a time. The cost grows with the number of distinct key lengths, and hardly with the number
/// of keys.
#[derive(Clone, Default)]
pub struct MentionSearch {
    by_length: BTreeMap<usize, BTreeSet<Vec<u8>>>,
}

impl MentionSearch {
    #[must_use]
    pub fn new(keys: &[ErasureKey]) -> Self {
        let mut search = Self::default();
        for ErasureKey { value, .. } in keys.iter().filter(|key| !key.value.is_empty()) {
            search.by_length.entry(value.len()).or_default().insert(value.clone().into_bytes());
        }
        search
    }

    /// Whether `bytes` contain one of the keys as a whole token: `u12` does not mention `u1`.
    #[must_use]
    pub fn is_in(&self, bytes: &[u8]) -> bool {
        let is_edge = |at: usize| {
            at == 0 || at == bytes.len() || !bytes[at - 1].is_ascii_alphanumeric() || !bytes[at].is_ascii_alphanumeric()
        };
        self.by_length.iter().any(|(length, values)| {
            let mut windows = bytes.windows(*length).enumerate();
            windows.any(|(at, window)| is_edge(at) && is_edge(at + length) && values.contains(window))
        })
    }

    pub(crate) fn is_in_cell(&self, cell: TableCell<'_>) -> bool {
        !matches!(cell, TableCell::Time(_) | TableCell::Date(_)) && self.is_in(cell.into_text().as_bytes())
    }

    /// Whether the record's key, its payload or a header value mentions one of the keys.
    #[must_use]
    pub fn is_in_record(&self, record: &RawRecord<'_>) -> bool {
        let mut is_found = [record.key, record.payload].into_iter().flatten().any(|bytes| self.is_in(bytes));
        record.headers.for_each(|_, value| {
            if value.is_some_and(|value| self.is_in(value)) {
                is_found = true;
            }
        });
        is_found
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_only_whole_tokens() {
        let keys = ["u1", "a@b.example", "+49"].map(|value| ErasureKey { join_key: "id".into(), value: value.into() });
        let search = MentionSearch::new(&keys);
        for text in ["u1", r#"{"to":"u1"}"#, "u12,u1", "\x02u1\0", "mailto:a@b.example", "tel+49"] {
            assert!(search.is_in(text.as_bytes()), "{text}");
        }
        for text in ["", "u", "u12", "menu1", "U1", "ba@b.example", "+491"] {
            assert!(!search.is_in(text.as_bytes()), "{text}");
        }
    }
}
