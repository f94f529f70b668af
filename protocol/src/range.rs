//! Ranges of the key-hash space, and sets of them.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::key::KeyHash;

/// All hashes whose first `bits` bits equal `prefix`'s: the unit of placement, snapshot and movement.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct RangeId {
    /// The leading bits, left-aligned; the others are zero.
    pub prefix: u64,
    /// The length of the prefix, 0 to 63; 0 is the whole space.
    pub bits: u8,
}

impl RangeId {
    /// The whole hash space as a single range.
    pub const WHOLE: Self = Self { prefix: 0, bits: 0 };

    /// The whole hash space as `count` equal ranges, a power of two up to 2^16.
    #[must_use]
    pub fn split_evenly(count: u32) -> Vec<Self> {
        debug_assert!(count.is_power_of_two() && count <= 1 << 16, "the number of ranges must be a power of two");
        let bits = count.trailing_zeros() as u8;
        (0..u64::from(count)).map(|index| Self { prefix: Self::align(index, bits), bits }).collect()
    }

    /// The range of `bits` bits that holds `hash`.
    #[must_use]
    pub fn of(hash: KeyHash, bits: u8) -> Self {
        Self { prefix: hash.0 & Self::mask(bits), bits }
    }

    /// Whether `hash` lies in this range.
    #[must_use]
    pub fn contains(self, hash: KeyHash) -> bool {
        hash.0 & Self::mask(self.bits) == self.prefix
    }

    /// Position among its equally long siblings, 0 to 2^bits - 1.
    #[must_use]
    pub fn index(self) -> usize {
        if self.bits == 0 { 0 } else { (self.prefix >> (64 - u32::from(self.bits))) as usize }
    }

    /// The greatest hash in the range.
    #[must_use]
    pub fn last(self) -> u64 {
        self.prefix | !Self::mask(self.bits)
    }

    /// Whether `other` is this range or a part of it.
    #[must_use]
    pub fn includes(self, other: Self) -> bool {
        self.bits <= other.bits && self.contains(KeyHash(other.prefix))
    }

    #[must_use]
    pub fn overlaps(self, other: Self) -> bool {
        self.includes(other) || other.includes(self)
    }

    /// The range of `bits` bits that contains this range's first hash: an ancestor, or the first child.
    #[must_use]
    pub fn with_bits(self, bits: u8) -> Self {
        Self::of(KeyHash(self.prefix), bits)
    }

    /// The children with `bits` bits, or the range itself if it already has at least that many.
    pub fn split(self, bits: u8) -> impl Iterator<Item = Self> + Clone {
        let bits = bits.max(self.bits);
        (0..1 << (bits - self.bits)).map(move |index| Self { prefix: self.prefix | Self::align(index, bits), bits })
    }

    /// This range, followed by the ever larger ranges that include it.
    pub fn and_ancestors(self) -> impl Iterator<Item = Self> {
        (0..=self.bits).rev().map(move |bits| self.with_bits(bits))
    }

    /// The prefix length if the hash space is split into `count` equal ranges.
    #[must_use]
    pub fn bits_of(count: usize) -> u8 {
        count.checked_ilog2().unwrap_or(0) as u8
    }

    fn mask(bits: u8) -> u64 {
        if bits == 0 { 0 } else { u64::MAX << (64 - u32::from(bits)) }
    }

    /// Shifts an index of `bits` bits to the top of a prefix. 0 bits are special, because a shift by 64 would overflow.
    fn align(index: u64, bits: u8) -> u64 {
        if bits == 0 { 0 } else { index << (64 - u32::from(bits)) }
    }
}

/// Splits the map's ranges to the prefix length `bits`, and copies each value to the children. All ranges of the map
/// must have the same prefix length.
pub fn split_keys<V: Clone>(map: &mut BTreeMap<RangeId, V>, bits: u8) {
    if map.keys().next().is_some_and(|range| range.bits < bits) {
        *map = map.iter().flat_map(|(range, value)| range.split(bits).map(|child| (child, value.clone()))).collect();
    }
}

impl fmt::Display for RangeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:0width$x}/{}", self.index(), self.bits, width = usize::from(self.bits).div_ceil(4).max(1))
    }
}

/// A text is not a valid range.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("`{0}` is not a range; write it as printed by `featuregrid ranges`, for example 2a/8")]
pub struct RangeError(String);

impl FromStr for RangeId {
    type Err = RangeError;

    fn from_str(text: &str) -> Result<Self, RangeError> {
        let parsed = text.split_once('/').and_then(|(index_text, bits_text)| {
            let bits = bits_text.parse::<u8>().ok().filter(|bits| *bits <= 16)?;
            let index = u64::from_str_radix(index_text, 16).ok().filter(|index| *index < (1_u64 << bits))?;
            Some(Self { prefix: Self::align(index, bits), bits })
        });
        parsed.ok_or_else(|| RangeError(text.to_owned()))
    }
}

/// A set of non-overlapping ranges. The set represents their hashes, so it remains valid when the ranges are split.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct RangeSet(BTreeSet<RangeId>);

impl RangeSet {
    /// Whether some range of the set holds `hash`.
    #[must_use]
    pub fn contains_hash(&self, hash: KeyHash) -> bool {
        // The candidate is the last range that starts at or before the hash: ranges do not overlap.
        // `bits: u8::MAX` makes the bound sort after every range with the same prefix.
        let end = RangeId { prefix: hash.0, bits: u8::MAX };
        self.0.range(..=end).next_back().is_some_and(|range| range.contains(hash))
    }

    /// Whether the set has all hashes of this range.
    #[must_use]
    pub fn contains(&self, range: RangeId) -> bool {
        if self.0.contains(&range) {
            return true;
        }

        // The overlapping members must cover the range without a gap. A `u128` can hold the end of the hash space.
        let mut first_uncovered = u128::from(range.prefix);
        for member in self.overlapping(range) {
            if u128::from(member.prefix) > first_uncovered {
                return false;
            }
            first_uncovered = first_uncovered.max(u128::from(member.last()) + 1);
        }
        first_uncovered > u128::from(range.last())
    }

    /// Whether the set has some hash of this range.
    #[must_use]
    pub fn overlaps(&self, range: RangeId) -> bool {
        self.overlapping(range).next().is_some()
    }

    fn overlapping(&self, range: RangeId) -> impl Iterator<Item = RangeId> + '_ {
        self.iter_from(range).take_while(move |member| member.prefix <= range.last())
    }

    /// The hashes that `other` lacks.
    #[must_use]
    pub fn difference(&self, other: &Self) -> Self {
        let mut rest = Self::default();
        // Halve each partly covered range until its pieces lie entirely inside or outside of `other`.
        let mut open: Vec<RangeId> = self.iter().collect();
        while let Some(range) = open.pop() {
            if !other.overlaps(range) {
                rest.insert(range);
            } else if !other.contains(range) {
                open.extend(range.split(range.bits + 1));
            }
        }
        rest
    }

    /// Adds a range; it must not overlap those present.
    pub fn insert(&mut self, range: RangeId) {
        self.0.insert(range);
    }

    /// Removes a range and returns whether it was present.
    pub fn remove(&mut self, range: RangeId) -> bool {
        self.0.remove(&range)
    }

    /// In ascending order of prefix.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = RangeId> + '_ {
        self.0.iter().copied()
    }

    /// The members from `first` on, beginning with an ancestor of `first` if the set has one.
    pub fn iter_from(&self, first: RangeId) -> impl Iterator<Item = RangeId> + '_ {
        let ancestor = self.0.range(..first).next_back().filter(|member| member.includes(first));
        ancestor.into_iter().chain(self.0.range(first..)).copied()
    }

    #[must_use]
    pub fn len(&self) -> usize {
        self.0.len()
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl FromIterator<RangeId> for RangeSet {
    fn from_iter<I: IntoIterator<Item = RangeId>>(ranges: I) -> Self {
        Self(ranges.into_iter().collect())
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Ranges of up to 4 bits, which do not overlap.
    fn sets() -> impl Strategy<Value = RangeSet> {
        prop::collection::vec((any::<u64>(), 0u8..5), 0..8).prop_map(|draws| {
            let mut set = RangeSet::default();
            for range in draws.into_iter().map(|(hash, bits)| RangeId::of(KeyHash(hash), bits)) {
                if !set.iter().any(|member| member.overlaps(range)) {
                    set.insert(range);
                }
            }
            set
        })
    }

    proptest! {
        #[test]
        fn a_set_stands_for_its_hashes(one in sets(), other in sets(), hash: u64, bits in 0u8..5) {
            let has = |set: &RangeSet, leaf: RangeId| set.iter().any(|member| member.includes(leaf));
            let range = RangeId::of(KeyHash(hash), bits);
            prop_assert_eq!(one.contains(range), range.split(4).all(|leaf| has(&one, leaf)));
            prop_assert_eq!(one.overlaps(range), range.split(4).any(|leaf| has(&one, leaf)));
            let rest = one.difference(&other);
            prop_assert!(RangeId::WHOLE.split(4).all(|leaf| has(&rest, leaf) == (has(&one, leaf) && !has(&other, leaf))));
        }
    }

    #[test]
    fn ranges_round_trip_through_text() {
        for range in RangeId::split_evenly(256).into_iter().chain([RangeId::WHOLE]) {
            assert_eq!(range.to_string().parse(), Ok(range));
        }
        assert!(["", "2a", "100/8", "x/8", "1/17"].iter().all(|text| text.parse::<RangeId>().is_err()));
    }

    proptest! {
        #[test]
        fn an_even_split_covers_every_hash_once(hash: u64, bits in 0u32..9) {
            let hash = KeyHash(hash);
            let ranges = RangeId::split_evenly(1 << bits);
            prop_assert_eq!(ranges.iter().filter(|range| range.contains(hash)).count(), 1);
            let home = RangeId::of(hash, bits as u8);
            prop_assert_eq!(ranges[home.index()], home);
            let set: RangeSet = ranges.iter().copied().collect();
            prop_assert!(set.contains_hash(hash));
            let others: RangeSet = ranges.iter().copied().filter(|range| *range != home).collect();
            prop_assert!(!others.contains_hash(hash));
        }
    }
}
