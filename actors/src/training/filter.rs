//! A Bloom filter of the queried entities. All bits of an entity are in one word, so a test is one cache miss.

use featuregrid_protocol::key::KeyHash;
use serde::{Deserialize, Serialize};

/// Limits the filter to 64 MiB, because every task of a distributed training set receives it. More entities then cause
/// more false positives.
const WORDS_MAX: usize = 1 << 23;
/// With 16 bits for each entity, the false positive rate is about 1 in 200.
const ENTITIES_PER_WORD: usize = 4;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyFilter(Vec<u64>);

impl KeyFilter {
    /// The hash of an entity. It mixes in the view, because a key has the same hash in all views.
    #[inline]
    #[must_use]
    pub fn hash(view: u16, key: KeyHash) -> u64 {
        key.0 ^ u64::from(view).wrapping_mul(0x9E37_79B9_7F4A_7C15)
    }

    /// An empty filter for at most about this many entities.
    #[must_use]
    pub fn with_capacity(entities: usize) -> Self {
        Self(vec![0; entities.div_ceil(ENTITIES_PER_WORD).min(WORDS_MAX).next_power_of_two()])
    }

    pub fn insert(&mut self, hash: u64) {
        let (word, bits) = self.place(hash);
        self.0[word] |= bits;
    }

    #[inline]
    #[must_use]
    pub fn contains(&self, hash: u64) -> bool {
        let (word, bits) = self.place(hash);
        self.0[word] & bits == bits
    }

    /// Halves the filter as long as it has more room than its entities need.
    pub fn shrink(&mut self) {
        // An entity sets up to four bits.
        let set_bits: usize = self.0.iter().map(|word| word.count_ones() as usize).sum();
        let entities = set_bits.div_ceil(4);
        while self.0.len() > 1 && entities <= self.0.len() / 2 * ENTITIES_PER_WORD {
            // The low bits of a hash select its word, so the upper half folds onto the lower.
            let upper = self.0.split_off(self.0.len() / 2);
            for (word, other) in self.0.iter_mut().zip(upper) {
                *word |= other;
            }
        }
    }

    /// The index of a hash's word, and a mask of up to four bits, each chosen by six high bits of the hash.
    #[inline]
    fn place(&self, hash: u64) -> (usize, u64) {
        let bits = [40, 46, 52, 58].into_iter().fold(0, |bits, shift| bits | (1 << ((hash >> shift) & 63)));
        (hash as usize & (self.0.len() - 1), bits)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shrunk_filter_passes_its_entities_and_few_others() {
        let hash = |number: u32| KeyFilter::hash(1, KeyHash::of(&number.to_le_bytes()));
        let mut filter = KeyFilter::with_capacity(1_000_000);
        (0..10_000).for_each(|number| filter.insert(hash(number)));
        filter.shrink();
        assert_eq!(filter.0.len(), 4096);
        assert!((0..10_000).all(|number| filter.contains(hash(number))));
        assert!((10_000..110_000).filter(|number| filter.contains(hash(*number))).count() < 500);
    }
}
