//! *Collections*: the variable-size state of one aggregated input (a column) in one time slice (a tile). The kinds are
//! `rows`, `distinct` values, `quantiles`, `categories` and `wide_totals` (of decimals with up to 38 digits).
//!
//! Invariant: a collection depends only on which items were added, not on their order or on how they were split into
//! tiles. For example, merging the last 5 rows of two tiles yields the last 5 rows of both together.

mod categories;
mod distinct;
mod quantiles;
mod rows;
mod wide_totals;

use featuregrid_protocol::plan::{AccumulatorSet, ExactLimits};
use featuregrid_protocol::row::{Position, text_word};
use featuregrid_protocol::time::Timestamp;
use featuregrid_protocol::value::record;

pub(crate) use self::categories::{CategoryCount, CategorySketch};
use self::distinct::DistinctSketch;
pub(crate) use self::quantiles::QuantileSketch;
pub(crate) use self::rows::CollectedRow;
use self::rows::CollectedRows;
pub(crate) use self::wide_totals::WideTotals;
use featuregrid_protocol::varint::{ByteReader, CorruptState, put, put_signed};

/// One value of a column, with its event time and its position in the source.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CollectionItem<'a> {
    pub(crate) ts: Timestamp,
    pub(crate) position: Position,
    /// The value in 64 bits: an unscaled number, a boolean or the hash of a text.
    pub(crate) word: i64,
    /// The value, if it is a text.
    pub(crate) text: Option<&'a str>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CollectionKind {
    /// The earliest n rows.
    FirstRows(u16),
    /// The latest n rows.
    LastRows(u16),
    /// The latest row of each of the last n distinct values.
    LastDistinct(u16),
    /// The n rows whose words are the smallest.
    LeastRows(u16),
    /// The n rows whose words are the largest.
    GreatestRows(u16),
    /// The distinct values, exact up to this many.
    Distinct(u32),
    /// The distribution of the numbers.
    Quantiles,
    /// The frequency of each value, for this many values.
    Categories(u16),
    /// Sum, minimum and maximum of wide decimals.
    WideTotals,
}

impl CollectionKind {
    /// The collections that a column needs for its `accumulators` (the statistics that it tracks), in a fixed order.
    pub(crate) fn of(accumulators: AccumulatorSet, limits: ExactLimits) -> impl Iterator<Item = Self> {
        // `rows()` returns the row limit of each list in this order. A limit of 0 means that the list is unused.
        let lists = [Self::FirstRows, Self::LastRows, Self::LastDistinct, Self::LeastRows, Self::GreatestRows];
        let rows =
            accumulators.rows().into_iter().zip(lists).filter(|(limit, _)| *limit > 0).map(|(limit, kind)| kind(limit));
        let others = [
            (AccumulatorSet::DISTINCT, Self::Distinct(limits.distinct)),
            (AccumulatorSet::QUANTILES, Self::Quantiles),
            (AccumulatorSet::CATEGORIES, Self::Categories(limits.categories)),
            (AccumulatorSet::WIDE_TOTALS, Self::WideTotals),
        ];
        rows.chain(others.into_iter().filter(move |(what, _)| accumulators.has(*what)).map(|(_, kind)| kind))
    }

    pub(crate) fn empty(self) -> ValueCollection {
        match self {
            Self::FirstRows(_)
            | Self::LastRows(_)
            | Self::LastDistinct(_)
            | Self::LeastRows(_)
            | Self::GreatestRows(_) => ValueCollection::Rows(CollectedRows::new(self)),
            Self::Distinct(limit) => ValueCollection::Distinct(DistinctSketch::new(limit)),
            Self::Quantiles => ValueCollection::Quantiles(QuantileSketch::default()),
            Self::Categories(limit) => ValueCollection::Categories(CategorySketch::new(limit)),
            Self::WideTotals => ValueCollection::WideTotals(Box::new(WideTotals::EMPTY)),
        }
    }

    /// Whether both are the same variant, ignoring row limits.
    pub(crate) fn serves(self, requested: Self) -> bool {
        std::mem::discriminant(&self) == std::mem::discriminant(&requested)
    }
}

/// The collections of one tile.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct TileCollections(Vec<ValueCollection>);

impl TileCollections {
    /// For tiles whose columns need no collections.
    pub(crate) const NONE: Self = Self(Vec::new());

    pub(crate) fn of(collections: Vec<ValueCollection>) -> Self {
        Self(collections)
    }

    /// Heap bytes in use.
    pub(crate) fn bytes(&self) -> usize {
        self.0.capacity() * size_of::<ValueCollection>() + self.0.iter().map(ValueCollection::bytes).sum::<usize>()
    }
}

impl std::ops::Deref for TileCollections {
    type Target = [ValueCollection];

    fn deref(&self) -> &[ValueCollection] {
        &self.0
    }
}

impl std::ops::DerefMut for TileCollections {
    fn deref_mut(&mut self) -> &mut [ValueCollection] {
        &mut self.0
    }
}

/// Adds the items of one tile's collections to those of another.
pub(crate) fn merge(collections: &mut [ValueCollection], other: &[ValueCollection]) {
    for (collection, other) in collections.iter_mut().zip(other) {
        collection.merge(other);
    }
}

/// A bounded summary of one column's items.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ValueCollection {
    Rows(CollectedRows),
    Distinct(DistinctSketch),
    Quantiles(QuantileSketch),
    Categories(CategorySketch),
    /// Boxed, so that the other collections do not grow.
    WideTotals(Box<WideTotals>),
}

impl ValueCollection {
    pub(crate) fn add(&mut self, item: &CollectionItem<'_>) {
        match self {
            Self::Rows(rows) => rows.add(item),
            Self::Distinct(distinct) => distinct.add(item.word),
            Self::Quantiles(quantiles) => quantiles.add(item.word),
            Self::Categories(categories) => categories.add(item),
            Self::WideTotals(totals) => totals.add(item),
        }
    }

    /// Adds the items of another collection of the same kind.
    pub(crate) fn merge(&mut self, other: &Self) {
        match (self, other) {
            (Self::Rows(rows), Self::Rows(other)) => rows.merge(other),
            (Self::Distinct(distinct), Self::Distinct(other)) => distinct.merge(other),
            (Self::Quantiles(quantiles), Self::Quantiles(other)) => quantiles.merge(other),
            (Self::Categories(categories), Self::Categories(other)) => categories.merge(other),
            (Self::WideTotals(totals), Self::WideTotals(other)) => totals.merge(other),
            _ => debug_assert!(false, "a column collects one thing"),
        }
    }

    /// Reduces the row limit to that of `collects`.
    pub(crate) fn truncate(&mut self, collects: CollectionKind) {
        if let Self::Rows(rows) = self {
            rows.truncate(collects);
        }
    }

    /// Whether this collection can result from `n` rows.
    pub(crate) fn is_valid_for_count(&self, n: u64) -> bool {
        match self {
            Self::Rows(rows) => rows.is_valid_for_count(n),
            Self::Distinct(distinct) => distinct.is_valid_for_count(n),
            Self::Quantiles(quantiles) => quantiles.rows() == Some(n),
            Self::Categories(categories) => categories.rows() == Some(n),
            Self::WideTotals(totals) => totals.is_valid_for_count(n),
        }
    }

    /// Heap bytes in use.
    pub(crate) fn bytes(&self) -> usize {
        match self {
            Self::Rows(rows) => rows.bytes(),
            Self::Distinct(distinct) => distinct.bytes(),
            Self::Quantiles(quantiles) => quantiles.bytes(),
            Self::Categories(categories) => categories.bytes(),
            Self::WideTotals(_) => size_of::<WideTotals>(),
        }
    }

    /// Appends the canonical encoding to `out`.
    pub(crate) fn put(&self, out: &mut Vec<u8>) {
        match self {
            Self::Rows(rows) => rows.put(out),
            Self::Distinct(distinct) => distinct.put(out),
            Self::Quantiles(quantiles) => quantiles.put(out),
            Self::Categories(categories) => categories.put(out),
            Self::WideTotals(totals) => totals.put(out),
        }
    }

    /// Inverse of [`ValueCollection::put`].
    pub(crate) fn take(collects: CollectionKind, input: &mut ByteReader<'_>) -> Result<Self, CorruptState> {
        Ok(match collects {
            CollectionKind::Distinct(limit) => Self::Distinct(DistinctSketch::take(limit, input)?),
            CollectionKind::Quantiles => Self::Quantiles(QuantileSketch::take(input)?),
            CollectionKind::Categories(limit) => Self::Categories(CategorySketch::take(limit, input)?),
            CollectionKind::WideTotals => Self::WideTotals(Box::new(WideTotals::take(input)?)),
            _ => Self::Rows(CollectedRows::take(collects, input)?),
        })
    }
}

/// Merges the key-value pairs of `run` into `items`. Both are sorted by key. If an item with the key exists, `add` adds
/// the value to that item. Otherwise `new` creates an item.
///
/// For example, merging the counts `[(b, 1), (c, 2)]` into `[(a, 5), (c, 1)]` yields `[(a, 5), (b, 1), (c, 3)]`.
#[inline]
fn merge_sorted<T, K: Ord + Copy, V>(
    items: &mut Vec<T>,
    run: impl Iterator<Item = (K, V)>,
    key: impl Fn(&T) -> K,
    new: impl Fn(K, V) -> T,
    add: impl Fn(&mut T, V),
) {
    /// The step of the coarse search. A short run skips most items, so the search first advances in strides.
    const STRIDE: usize = 8;

    let old_len = items.len();
    let mut at = 0;
    for (wanted, value) in run {
        while at + STRIDE < old_len && key(&items[at + STRIDE]) <= wanted {
            at += STRIDE;
        }
        while at < old_len && key(&items[at]) < wanted {
            at += 1;
        }

        // New keys are appended, and sorted in at the end.
        let (old, appended) = items.split_at_mut(old_len);
        if let Some(item) = old.get_mut(at)
            && key(item) == wanted
        {
            add(item, value);
        } else if let Some(last_appended) = appended.last_mut()
            && key(last_appended) == wanted
        {
            // The run repeats a new key.
            add(last_appended, value);
        } else {
            items.push(new(wanted, value));
        }
    }

    if old_len > 0 && items.len() > old_len {
        // The stable sort finds the two runs and merges them.
        items.sort_by_key(key);
    }
}

/// A bijective, hence collision-free, hash of a word: the finalizer of splitmix64 (Steele, Lea, Flood: Fast Splittable
/// Pseudorandom Number Generators, 2014).
pub(crate) fn mix(word: i64) -> u64 {
    let mut hash = word as u64;
    hash = (hash ^ hash >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    hash = (hash ^ hash >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
    hash ^ hash >> 31
}

/// Appends a value: 0 and its word (signed), or 1 and its text, from which the word follows.
fn put_value(word: i64, text: Option<&str>, out: &mut Vec<u8>) {
    match text {
        None => {
            out.push(0);
            put_signed(out, word.into());
        }
        Some(text) => {
            out.push(1);
            put_text(text, out);
        }
    }
}

/// Inverse of [`put_value`].
fn take_value(input: &mut ByteReader<'_>) -> Result<(i64, Option<Box<str>>), CorruptState> {
    match input.take(1)? {
        [0] => Ok((input.word()?, None)),
        [1] => take_text(input).map(|text| (text_word(text), Some(text.into()))),
        _ => Err(CorruptState("a flag is not 0 or 1")),
    }
}

pub(crate) fn put_text(text: &str, out: &mut Vec<u8>) {
    put(out, text.len() as u128);
    out.extend_from_slice(text.as_bytes());
}

/// Inverse of [`put_text`].
pub(crate) fn take_text<'a>(input: &mut ByteReader<'a>) -> Result<&'a str, CorruptState> {
    let length = input.count()?;
    let text = std::str::from_utf8(input.take(length)?).map_err(|_| CorruptState("text is not UTF-8"))?;
    if text.len() <= record::BYTES_MAX { Ok(text) } else { Err(CorruptState("text is too long")) }
}

#[cfg(test)]
mod tests;
