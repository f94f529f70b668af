//! A lookup table from key hash to range. A range contains the hashes that start with its prefix of `bits` bits.

use featuregrid_protocol::key::KeyHash;
use featuregrid_protocol::range::RangeId;

/// Leading hash bits that index the table, which limits it to 16 KB. Finer ranges share an entry and need a search.
const BITS_MAX: u8 = 12;
/// The table entry for hashes that are in no range.
const NONE: u32 = u32::MAX;
/// The table entry for hashes whose ranges have longer prefixes than the table distinguishes.
const SEVERAL: u32 = u32::MAX - 1;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RangeLookup {
    /// No range contains the hash.
    Absent,
    /// The range's index, in ascending order of prefix.
    Found(usize),
    /// Finer ranges share this entry, so the caller must search.
    Search,
}

/// A table over the leading bits of hashes.
#[derive(Debug)]
pub(crate) struct RangeLookupTable {
    bits: u8,
    /// For each value of the leading `bits` bits: the index of a range, `NONE` or `SEVERAL`.
    places: Vec<u32>,
}

impl Default for RangeLookupTable {
    fn default() -> Self {
        Self { bits: 0, places: vec![NONE] }
    }
}

impl RangeLookupTable {
    /// `ranges` are pairs of index and range, which must be disjoint and sorted by prefix.
    pub(crate) fn new(ranges: impl Iterator<Item = (usize, RangeId)> + Clone) -> Self {
        let bits = ranges.clone().map(|(_, range)| range.bits).max().unwrap_or(0).min(BITS_MAX);
        let mut places = vec![NONE; 1 << bits];
        for (index, range) in ranges {
            let first = place(range.prefix, bits);
            if range.bits > bits {
                places[first] = SEVERAL;
            } else {
                let entries = 1_usize << (bits - range.bits);
                places[first..first + entries].fill(index as u32);
            }
        }
        Self { bits, places }
    }

    #[inline]
    pub(crate) fn route(&self, hash: KeyHash) -> RangeLookup {
        match self.places[place(hash.0, self.bits)] {
            NONE => RangeLookup::Absent,
            SEVERAL => RangeLookup::Search,
            index => RangeLookup::Found(index as usize),
        }
    }
}

/// The leading `bits` bits of a hash.
#[inline]
fn place(hash: u64, bits: u8) -> usize {
    if bits == 0 { 0 } else { (hash >> (64 - u32::from(bits))) as usize }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn lookup_matches_linear_search(
            splits in prop::collection::vec((any::<prop::sample::Index>(), any::<bool>()), 0..40), deep: bool, hashes: [u64; 20],
        ) {
            let mut ranges = vec![RangeId::WHOLE];
            for (at, keep) in splits {
                if ranges.is_empty() {
                    break;
                }
                let range = ranges.remove(at.index(ranges.len()));
                let bits = if deep { (range.bits + 9).min(63) } else { range.bits + 1 };
                let halves = [range.prefix, range.prefix | 1 << (64 - u32::from(bits))];
                ranges.extend(halves.map(|prefix| RangeId { prefix, bits }));
                if !keep {
                    ranges.pop();
                }
            }
            ranges.sort();
            let router = RangeLookupTable::new(ranges.iter().copied().enumerate());
            let inside = ranges.iter().map(|range| range.prefix | 1);
            for hash in hashes.into_iter().chain(inside).map(KeyHash) {
                let want = ranges.iter().position(|range| range.contains(hash));
                match router.route(hash) {
                    RangeLookup::Absent => prop_assert_eq!(want, None),
                    RangeLookup::Found(index) => prop_assert_eq!(want, Some(index).filter(|at| ranges[*at].contains(hash))),
                    RangeLookup::Search => prop_assert!(ranges.iter().any(|range| range.bits > BITS_MAX)),
                }
            }
        }
    }
}
