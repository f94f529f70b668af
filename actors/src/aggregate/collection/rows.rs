//! A list that retains only the best rows, up to a limit. Which rows are *best* depends on the kind of the list:
//!
//! - `FirstRows` and `LastRows`: the first or last in the *total order*, which is by event time and then log position.
//! - `LastDistinct`: like `LastRows`, but with only the latest row of each value.
//! - `LeastRows` and `GreatestRows` (`min_by`, `max_by`): the rows with the least or greatest *rank*.
//!
//! A row has a 64-bit `word` and an optional `text`, which normally describe one value. In a ranked list, `word` is the
//! rank, and `text` is the *label* to return.
//!
//! `Mutation` branches are deliberate bugs that only tests enable.

use std::collections::BTreeSet;

use featuregrid_protocol::ids::PartitionId;
use featuregrid_protocol::mutations;
use featuregrid_protocol::mutations::Mutation;
use featuregrid_protocol::row::Position;
use featuregrid_protocol::time::Timestamp;
use featuregrid_protocol::varint::{ByteReader, CorruptState, put, put_signed};

use super::{CollectionItem, CollectionKind, put_text, put_value, take_text, take_value};

/// A value and its place in the total order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct CollectedRow {
    pub(crate) ts: Timestamp,
    position: Position,
    /// The value in 64 bits: an unscaled number, a boolean or the hash of a text.
    pub(crate) word: i64,
    /// The value, if it is a text.
    pub(crate) text: Option<Box<str>>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct CollectedRows {
    collects: CollectionKind,
    /// The retained rows, in ascending order of `order_of`.
    rows: Vec<CollectedRow>,
}

impl CollectedRow {
    fn of(item: &CollectionItem<'_>) -> Self {
        Self { ts: item.ts, position: item.position, word: item.word, text: item.text.map(Into::into) }
    }

    pub(crate) fn item(&self) -> CollectionItem<'_> {
        CollectionItem { ts: self.ts, position: self.position, word: self.word, text: self.text.as_deref() }
    }

    fn is_same(&self, word: i64, text: Option<&str>) -> bool {
        self.word == word && self.text.as_deref() == text
    }
}

impl CollectedRows {
    pub(super) fn new(collects: CollectionKind) -> Self {
        Self { collects, rows: Vec::new() }
    }

    fn limit(&self) -> usize {
        match self.collects {
            CollectionKind::FirstRows(limit)
            | CollectionKind::LastRows(limit)
            | CollectionKind::LastDistinct(limit)
            | CollectionKind::LeastRows(limit)
            | CollectionKind::GreatestRows(limit) => limit.into(),
            CollectionKind::Distinct(_)
            | CollectionKind::Quantiles
            | CollectionKind::Categories(_)
            | CollectionKind::WideTotals => 0,
        }
    }

    /// Whether the list keeps the first rows rather than the last.
    fn keeps_first(&self) -> bool {
        matches!(self.collects, CollectionKind::FirstRows(_) | CollectionKind::LeastRows(_))
    }

    /// Whether rows are ordered by word first, then by time and position.
    fn is_ranked(&self) -> bool {
        matches!(self.collects, CollectionKind::LeastRows(_) | CollectionKind::GreatestRows(_))
    }

    fn order(&self, word: i64, ts: Timestamp, position: Position) -> (i64, Timestamp, Position) {
        (if self.is_ranked() { word } else { 0 }, ts, position)
    }

    fn order_of(&self, row: &CollectedRow) -> (i64, Timestamp, Position) {
        self.order(row.word, row.ts, row.position)
    }

    /// Iterates from the best row to the worst: ascending if the list keeps the first rows, otherwise descending.
    pub(crate) fn in_order(&self) -> impl Iterator<Item = &CollectedRow> {
        // One slice is empty. Chaining both yields the same iterator type for either direction.
        let (first, last) = if self.keeps_first() { (&self.rows[..], &[][..]) } else { (&[][..], &self.rows[..]) };
        first.iter().chain(last.iter().rev())
    }

    pub(super) fn add(&mut self, item: &CollectionItem<'_>) {
        let order = self.order(item.word, item.ts, item.position);
        let is_before = |row: &CollectedRow| match mutations::enabled(Mutation::ListsByArrival) {
            true => row.ts <= item.ts,
            false => self.order_of(row) < order,
        };
        let at = self.rows.partition_point(is_before);
        let limit = self.limit();
        let is_full = self.rows.len() >= limit;
        // Ignore a row that is worse than all rows of a full list.
        let is_beyond_limit = if self.keeps_first() { at >= limit } else { at == 0 && is_full };
        if is_beyond_limit {
            return;
        }

        if matches!(self.collects, CollectionKind::LastDistinct(_))
            && let Some(known) = self.rows.iter().position(|row| row.is_same(item.word, item.text))
        {
            // Keep only the latest row of each value.
            if known < at {
                self.replace_earlier(known, at, item);
            }
            return;
        }

        // A full list drops its worst row to make room.
        if is_full && !self.keeps_first() {
            // The worst row is at the front.
            self.replace_earlier(0, at, item);
        } else {
            // Either the worst row is at the back, or the list has room and nothing is truncated.
            self.rows.truncate(limit - 1);
            self.rows.insert(at, CollectedRow::of(item));
        }
    }

    /// Removes the row at index `removed`, and inserts `item` before the row at index `at`. Requires `removed < at`.
    #[inline]
    fn replace_earlier(&mut self, removed: usize, at: usize, item: &CollectionItem<'_>) {
        self.rows[removed..at].rotate_left(1);
        self.rows[at - 1] = CollectedRow::of(item);
    }

    /// The last `n` rows, ascending.
    pub(crate) fn latest(&self, n: usize) -> &[CollectedRow] {
        &self.rows[self.rows.len().saturating_sub(n)..]
    }

    /// Whether `row` is better than `other`, which comes from the list being merged in.
    fn prefers(&self, row: &CollectedRow, other: &CollectedRow) -> bool {
        let is_tie = if self.is_ranked() { row.word == other.word } else { row.ts == other.ts };
        if mutations::enabled(Mutation::Q3TiesByTile) && is_tie {
            return true;
        }
        let sorts_before = self.order_of(row) < self.order_of(other);
        if self.keeps_first() { sorts_before } else { !sorts_before }
    }

    /// Merges `other` into this list in one pass over both. Only the rows that are retained are cloned.
    pub(super) fn merge(&mut self, other: &Self) {
        let limit = self.limit();
        let Some(best) = other.in_order().next() else { return };
        // A full list is unchanged if even its worst row beats all incoming rows.
        if self.in_order().nth(limit - 1).is_some_and(|worst| self.prefers(worst, best)) {
            return;
        }
        if other.rows.len() == 1 {
            return self.add(&best.item());
        }

        // Use the existing rows as a stack with the best row on top.
        let mut existing = std::mem::take(&mut self.rows);
        if self.keeps_first() {
            existing.reverse();
        }
        self.rows.reserve_exact(limit.min(existing.len() + other.rows.len()).next_power_of_two());

        let mut others = other.in_order().peekable();
        let mut words = BTreeSet::new();
        while self.rows.len() < limit {
            let next = match (existing.last(), others.peek()) {
                (Some(row), Some(incoming)) if self.prefers(row, incoming) => existing.pop(),
                (_, Some(_)) => others.next().cloned(),
                (_, None) => existing.pop(),
            };
            let Some(row) = next else { break };
            if !self.repeats(&row, &mut words) {
                self.rows.push(row);
            }
        }

        if !self.keeps_first() {
            self.rows.reverse();
        }
    }

    /// Whether this is a list of distinct values that already contains the value of `row`. `words` holds the words of
    /// the listed rows, which avoids most scans. The word of `row` is added to it.
    fn repeats(&self, row: &CollectedRow, words: &mut BTreeSet<i64>) -> bool {
        if !matches!(self.collects, CollectionKind::LastDistinct(_)) {
            return false;
        }
        let is_new_word = words.insert(row.word);
        !is_new_word && self.rows.iter().any(|known| known.is_same(row.word, row.text.as_deref()))
    }

    /// Reduces the row limit to that of `collects`.
    pub(crate) fn truncate(&mut self, collects: CollectionKind) {
        self.collects = collects;
        let limit = self.limit();
        if self.keeps_first() {
            self.rows.truncate(limit);
        } else {
            drop(self.rows.drain(..self.rows.len().saturating_sub(limit)));
        }
    }

    /// Whether this list can result from adding `n` rows.
    pub(super) fn is_valid_for_count(&self, n: u64) -> bool {
        let len = self.rows.len() as u64;
        match self.collects {
            CollectionKind::LastDistinct(_) if n > 0 => (1..=n).contains(&len),
            _ => len == n.min(self.limit() as u64),
        }
    }

    pub(super) fn bytes(&self) -> usize {
        let texts = self.rows.iter().map(|row| row.text.as_ref().map_or(0, |text| text.len()));
        self.rows.capacity() * size_of::<CollectedRow>() + texts.sum::<usize>()
    }

    /// Format: count, then per row time (signed), partition, offset, and either value or rank and label.
    pub(super) fn put(&self, out: &mut Vec<u8>) {
        put(out, self.rows.len() as u128);
        for CollectedRow { ts, position, word, text } in &self.rows {
            put_signed(out, ts.0.into());
            put(out, position.partition.0.into());
            put(out, position.offset.into());
            if self.is_ranked() {
                put_ranked(*word, text.as_deref(), out);
            } else {
                put_value(*word, text.as_deref(), out);
            }
        }
    }

    pub(super) fn take(collects: CollectionKind, input: &mut ByteReader<'_>) -> Result<Self, CorruptState> {
        let mut list = Self::new(collects);
        let count = input.count()?;
        if count > list.limit() {
            return Err(CorruptState("a list has too many rows"));
        }

        let mut words = BTreeSet::new();
        for _ in 0..count {
            let ts = Timestamp(input.word()?);
            let position = Position { partition: PartitionId(input.small()?), offset: input.small()? };
            let (word, text) = if list.is_ranked() { take_ranked(input)? } else { take_value(input)? };
            let row = CollectedRow { ts, position, word, text };
            if list.rows.last().is_some_and(|last| list.order_of(last) >= list.order_of(&row)) {
                return Err(CorruptState("rows of a list are not sorted"));
            }
            if list.repeats(&row, &mut words) {
                return Err(CorruptState("a value occurs twice"));
            }
            list.rows.push(row);
        }
        Ok(list)
    }
}

/// Appends the rank (signed), then 0, or 1 and the label. The rank cannot be derived from the label.
fn put_ranked(word: i64, text: Option<&str>, out: &mut Vec<u8>) {
    put_signed(out, word.into());
    out.push(text.is_some().into());
    if let Some(text) = text {
        put_text(text, out);
    }
}

/// Inverse of [`put_ranked`].
fn take_ranked(input: &mut ByteReader<'_>) -> Result<(i64, Option<Box<str>>), CorruptState> {
    let word = input.word()?;
    match input.take(1)? {
        [0] => Ok((word, None)),
        [1] => Ok((word, Some(take_text(input)?.into()))),
        _ => Err(CorruptState("a flag is not 0 or 1")),
    }
}
