//! A queue of event ids in offset order, with a hash index.
//!
//! Ids expire from the front, so the cost per id is constant regardless of rate and key skew. An id is removed at the
//! latest when the partition's maximum event time has advanced by the allowed lateness since its insertion, or when the
//! offset limit is reached.
//!
//! The *horizon* is the oldest time and offset at which ids are still retained.

use std::collections::VecDeque;

use hashbrown::HashTable;

use super::{DedupHorizon, KnownId};

/// Capacities up to this are not worth shrinking.
const SHRINK_THRESHOLD: usize = 64;

#[derive(Debug, Default)]
pub(super) struct EventIdList {
    known: VecDeque<KnownId>,
    /// Sequence number of the front entry. Wraps on overflow.
    first: u32,
    /// Sequence numbers by id hash. An entry's position in `known` is its number minus `first`.
    index: HashTable<u32>,
}

impl EventIdList {
    /// The size of an empty list, including its map entry.
    pub(super) const EMPTY_BYTES: usize = size_of::<Self>() + 16;

    /// Whether this id of this key is present and within `horizon`.
    pub(super) fn contains(&self, id: &KnownId, horizon: DedupHorizon) -> bool {
        self.contains_where(id, |known| horizon.contains(known))
    }

    pub(super) fn contains_where(&self, id: &KnownId, predicate: impl Fn(&KnownId) -> bool) -> bool {
        let is_match = |number: &u32| {
            let known = &self.known[number.wrapping_sub(self.first) as usize];
            known.hash == id.hash && known.key == id.key && predicate(known)
        };
        self.index.find(index_hash(id), is_match).is_some()
    }

    pub(super) fn push(&mut self, id: KnownId) {
        let number = self.first.wrapping_add(self.known.len() as u32);
        self.known.push_back(id);
        let known = &self.known;
        let first = self.first;
        let rehash = |entry: &u32| index_hash(&known[entry.wrapping_sub(first) as usize]);
        self.index.insert_unique(index_hash(&id), number, rehash);
    }

    /// Pops ids outside `horizon` from the front. Returns whether any was removed.
    pub(super) fn expire(&mut self, horizon: DedupHorizon) -> bool {
        let before = self.known.len();
        while let Some(oldest) = self.known.front().filter(|oldest| !horizon.contains(oldest)) {
            if let Ok(entry) = self.index.find_entry(index_hash(oldest), |number| *number == self.first) {
                entry.remove();
            }
            self.known.pop_front();
            self.first = self.first.wrapping_add(1);
        }

        let len = self.known.len();
        if len < before && self.known.capacity() > SHRINK_THRESHOLD.max(len * 4) {
            self.known.shrink_to(len * 2);
            let known = &self.known;
            let first = self.first;
            self.index.shrink_to(len * 2, |number| index_hash(&known[number.wrapping_sub(first) as usize]));
        }
        len < before
    }

    /// Whether the oldest id has passed the offset limit, although its retention has not ended.
    pub(super) fn expires_early(&self, horizon: DedupHorizon) -> bool {
        self.known.front().is_some_and(|oldest| oldest.ts >= horizon.ts && oldest.place.offset() < horizon.offset)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &KnownId> {
        self.known.iter()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.known.is_empty()
    }

    pub(super) fn bytes(&self) -> usize {
        self.known.capacity() * size_of::<KnownId>() + self.index.allocation_size()
    }
}

/// Combines id and key, because ids may be unique only per key. All key hashes in one list share their leading bits, so
/// these are rotated away from the bits that the table uses.
fn index_hash(id: &KnownId) -> u64 {
    id.hash as u64 ^ id.key.0.rotate_left(32)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use featuregrid_protocol::key::KeyHash;
    use featuregrid_protocol::row::RowPlace;
    use featuregrid_protocol::time::Timestamp;
    use xxhash_rust::xxh3::{xxh3_64, xxh3_128};

    use super::*;

    #[test]
    fn index_hash_spreads_both_ids_and_keys() {
        let known = |key: u64, id: u64| {
            // All keys are in one small range.
            let key = KeyHash(xxh3_64(&key.to_le_bytes()) >> 5);
            KnownId { key, ts: Timestamp(0), place: RowPlace::of(0), hash: xxh3_128(&id.to_le_bytes()) }
        };
        let buckets = |ids: &[KnownId]| ids.iter().map(|id| index_hash(id) % 1024).collect::<BTreeSet<_>>().len();
        for ids in [(0..1024).map(|n| known(n, 1)).collect::<Vec<_>>(), (0..1024).map(|n| known(1, n)).collect()] {
            // A uniform hash hits 1024 * (1 - 1/e) = 647 buckets.
            assert!(buckets(&ids) > 600, "{}", buckets(&ids));
        }
    }
}
