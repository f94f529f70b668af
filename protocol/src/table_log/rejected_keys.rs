//! The keys whose last record was a dead letter, and so left an outdated row in the table. The rejected record may have
//! changed a large value, so the loader must not carry that row's values over Debezium's placeholder
//! (`docs/internals/protocols.md`, section T, rule R15).

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::key::KeyHash;

/// Every segment stores the set, in at most 10 KiB.
const KEYS_MAX: usize = 2048;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RejectedKeys {
    /// 32 bits of the hash of each key.
    hashes: BTreeSet<u32>,
    /// Whether some keys did not fit, so that any key may be one of them.
    has_overflowed: bool,
}

impl RejectedKeys {
    /// Notes whether the last record of a key is rejected.
    pub fn note(&mut self, key: &[u8], is_rejected: bool) {
        if is_rejected {
            self.insert(key);
        } else if !self.hashes.is_empty() {
            self.hashes.remove(&short_hash(key));
        }
    }

    fn insert(&mut self, key: &[u8]) {
        if self.hashes.len() < KEYS_MAX {
            self.hashes.insert(short_hash(key));
        } else if !self.hashes.contains(&short_hash(key)) {
            self.has_overflowed = true;
        }
    }

    #[must_use]
    pub fn may_contain(&self, key: &[u8]) -> bool {
        self.has_overflowed || self.hashes.contains(&short_hash(key))
    }

    /// Names the rows that are absent or outdated until their next change.
    #[must_use]
    pub fn warning(&self) -> Option<String> {
        let count = self.hashes.len();
        let bound = if self.has_overflowed { "more than " } else { "" };
        (count > 0 || self.has_overflowed).then(|| format!(
            "the last change to {bound}{count} rows was rejected, so they are absent or outdated; `featuregrid dlq ls` shows why; publish or delete each of them again"
        ))
    }

    /// The set with which a comparison begins. A comparison reads all records, and so finds the keys that did not fit.
    #[must_use]
    pub fn without_overflow(&self) -> Self {
        Self { hashes: self.hashes.clone(), has_overflowed: false }
    }
}

fn short_hash(key: &[u8]) -> u32 {
    KeyHash::of(key).0 as u32
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_key_may_be_rejected_after_an_overflow() {
        let mut keys = RejectedKeys::default();
        for number in (0..KEYS_MAX).chain([0]) {
            keys.insert(&number.to_le_bytes());
        }
        assert!(!keys.may_contain(b"other"));

        keys.insert(b"one more");
        assert!(keys.may_contain(b"other"));
        assert!(!keys.without_overflow().may_contain(b"other"));
    }
}
