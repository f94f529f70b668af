//! Frequency counts for a bounded number of distinct values.
//!
//! Beyond the limit, the values with the smallest hashes are counted individually and the rest together. A value that
//! is displaced by smaller hashes can never return, so the individual counts are exact in any arrival order.

use featuregrid_protocol::mutations;
use featuregrid_protocol::mutations::Mutation;
use featuregrid_protocol::varint::{ByteReader, CorruptState, put};

use super::{CollectionItem, merge_sorted, mix, put_value, take_value};

/// One value and how many rows have it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct CategoryCount {
    hash: u64,
    /// The value in 64 bits: an unscaled number, a boolean or the hash of a text.
    pub(crate) word: i64,
    /// The value, if it is a text.
    pub(crate) text: Option<Box<str>>,
    pub(crate) n: u64,
}

/// The word of a text is a hash already.
fn hash_of(word: i64, text: Option<&str>) -> u64 {
    if text.is_some() { word as u64 } else { mix(word) }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct CategorySketch {
    /// The individually counted values, sorted by hash.
    counted: Vec<CategoryCount>,
    /// The number of rows whose values have larger hashes than all of `counted`.
    pub(crate) other: u64,
    limit: u16,
}

impl CategoryCount {
    fn add(&mut self, text: Option<&str>, n: u64) {
        self.n += n;
        // On a hash collision keep the smaller text, so that arrival order does not matter.
        if text < self.text.as_deref() {
            self.text = text.map(Into::into);
        }
    }
}

impl CategorySketch {
    pub(super) fn new(limit: u16) -> Self {
        Self { counted: Vec::new(), other: 0, limit }
    }

    pub(super) fn add(&mut self, &CollectionItem { word, text, .. }: &CollectionItem<'_>) {
        let limit = usize::from(self.limit);
        let hash = hash_of(word, text);
        match self.counted.binary_search_by_key(&hash, |category| category.hash) {
            Ok(at) => self.counted[at].add(text, 1),
            // The sketch is full, and the hash is larger than all counted ones.
            Err(at) if at == limit => self.other += 1,
            Err(at) => {
                if self.counted.len() == limit {
                    self.other += self.counted.pop().map_or(0, |category| category.n);
                }
                self.counted.insert(at, CategoryCount { hash, word, text: text.map(Into::into), n: 1 });
                self.counted.shrink_to(limit);
            }
        }
    }

    pub(super) fn merge(&mut self, incoming: &Self) {
        let limit = usize::from(self.limit);
        // If this sketch is full, no value above its largest hash can be counted individually.
        let largest = self.counted.get(limit - 1).map_or(u64::MAX, |last| last.hash);
        let within_count = incoming.counted.partition_point(|category| category.hash <= largest);
        let (within, beyond) = incoming.counted.split_at(within_count);
        // Match categories by hash: copy the new ones, and add up the counts of the others.
        merge_sorted(
            &mut self.counted,
            within.iter().map(|category| (category.hash, category)),
            |category| category.hash,
            |_, category| category.clone(),
            |category, same| category.add(same.text.as_deref(), same.n),
        );

        let dropped = self.counted.iter().skip(limit);
        self.other += dropped.chain(beyond).map(|category| category.n).sum::<u64>();
        self.counted.truncate(limit);
        self.counted.shrink_to(limit);
        // The mutation is a deliberate bug that only tests enable.
        if !mutations::enabled(Mutation::OtherForgotten) {
            self.other += incoming.other;
        }
    }

    pub(crate) fn by_hash(&self) -> &[CategoryCount] {
        &self.counted
    }

    /// Most frequent first; ties in hash order.
    pub(crate) fn by_frequency(&self) -> Vec<&CategoryCount> {
        let mut all: Vec<&CategoryCount> = self.counted.iter().collect();
        all.sort_by_key(|category| std::cmp::Reverse(category.n));
        all
    }

    /// The total row count; `None` on overflow.
    pub(super) fn rows(&self) -> Option<u64> {
        self.counted.iter().try_fold(self.other, |sum, category| sum.checked_add(category.n))
    }

    pub(super) fn bytes(&self) -> usize {
        let texts = self.counted.iter().map(|category| category.text.as_ref().map_or(0, |text| text.len()));
        self.counted.capacity() * size_of::<CategoryCount>() + texts.sum::<usize>()
    }

    /// Format: `other`, number of categories, then count and value of each.
    pub(super) fn put(&self, out: &mut Vec<u8>) {
        put(out, self.other.into());
        put(out, self.counted.len() as u128);
        for CategoryCount { word, text, n, .. } in &self.counted {
            put(out, (*n).into());
            put_value(*word, text.as_deref(), out);
        }
    }

    /// Decodes the format that `put` writes.
    pub(super) fn take(limit: u16, input: &mut ByteReader<'_>) -> Result<Self, CorruptState> {
        let other = input.small()?;
        let mut counted: Vec<CategoryCount> = Vec::new();
        for _ in 0..input.count()? {
            let n = input.small()?;
            let (word, text) = take_value(input)?;
            let hash = hash_of(word, text.as_deref());
            if n == 0 || counted.last().is_some_and(|last| last.hash >= hash) {
                return Err(CorruptState("categories are not sorted"));
            }
            counted.push(CategoryCount { hash, word, text, n });
        }

        // Rows are only counted in `other` when the sketch is full.
        if counted.len() > limit.into() || (other > 0 && counted.len() < limit.into()) {
            return Err(CorruptState("the number of categories is out of range"));
        }
        Ok(Self { counted, other, limit })
    }
}
