//! Rows and row batches. A row is the typed contribution of a record to one entity of one view.
//!
//! A view has numbered measures, each an aggregated value with a filter, and a row has the input of each measure. A
//! trigger row instead carries the fields of an event to a sink.
//!
//! A batch consists of flat arrays, so that it needs few allocations and is read sequentially. Event ids and texts are
//! stored separately and take no space in rows without them.

mod packed;
mod place;

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::{xxh3_64, xxh3_128, xxh3_128_with_seed};

pub use self::packed::{RESTORED_ROW, pack_unknown_value, pack_value, packed_bytes, row_words, unpack_values};
pub use self::place::RowPlace;
use crate::ids::{Offset, PartitionId};
use crate::key::KeyHash;
use crate::time::Timestamp;

/// The position of a record in its source. Breaks ties between events with equal timestamps.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Position {
    pub partition: PartitionId,
    /// The offset of the record. The state of an entity stores [`RowPlace::word`] here instead, which also orders the
    /// rows within a record.
    pub offset: Offset,
}

/// Fixed part of a row.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RowHead {
    /// Hash of the key bytes.
    pub hash: KeyHash,
    /// Event time.
    pub ts: Timestamp,
    /// The offset of the row's record, and the row's number within that record.
    pub place: RowPlace,
    /// Bit m: the row counts for measure m (its filter matches and its value, if any, is not null).
    pub present: u64,
    /// Bit m: the value is invalid (not a finite number of its type, or too long a text), and is only counted as bad. A
    /// subset of `present`.
    pub bad: u64,
    /// Index into the plan's views. An index beyond the views denotes the trigger row of a sink.
    pub view: u16,
    /// Length of the key bytes.
    pub key_len: u16,
    /// Numbers of this row in the batch's `numbers`: one for each bit of `present & !bad` whose measure has a value,
    /// in ascending order of measure.
    pub number_len: u16,
}

/// The id of a row's event, where its source declares one and the record has it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EventId {
    /// Hash of the id's text (xxh3-128, seed 0); wide enough to ignore collisions.
    pub hash: u128,
    /// The partition's maximum event time before the record, which determines which earlier ids have expired. It cannot
    /// be derived from a frame's rows, because records without rows advance it too.
    pub max_before: Timestamp,
}

impl EventId {
    #[must_use]
    pub fn of(text: &str, max_before: Timestamp) -> Self {
        Self { hash: xxh3_128(text.as_bytes()), max_before }
    }

    /// A distinct id for row number `row` of a record that yields several rows but has only one id.
    #[must_use]
    pub fn of_row(self, row: usize) -> Self {
        Self { hash: xxh3_128_with_seed(&self.hash.to_le_bytes(), row as u64), ..self }
    }
}

/// One row, borrowed from its batch.
#[derive(Clone, Copy, Debug)]
pub struct Row<'a> {
    /// Fixed part.
    pub head: &'a RowHead,
    /// Canonical key bytes.
    pub key: &'a [u8],
    /// `number_len` words: unscaled numbers, booleans as 0 and 1, and hashes of texts. For a table, see
    /// [`row_words`].
    pub numbers: &'a [i64],
    /// The texts whose hashes are in `numbers`, in the same order.
    pub texts: PackedTexts<'a>,
    /// The event id, if it has one.
    pub id: Option<&'a EventId>,
}

impl Row<'_> {
    /// When a changing row was added or retracted. Only valid after [`RowBatch::set_version_time`].
    #[must_use]
    pub fn version_time(&self) -> Timestamp {
        self.numbers.last().map_or(Timestamp::MAX, |micros| Timestamp(*micros))
    }
}

/// The texts of one row, in order of measure. Each is preceded by a character whose code point is its length in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PackedTexts<'a>(&'a str);

/// The hash that represents a text among the numbers of its row.
#[must_use]
pub fn text_word(text: &str) -> i64 {
    xxh3_64(text.as_bytes()) as i64
}

impl<'a> PackedTexts<'a> {
    /// The packed form, for storage.
    #[must_use]
    pub fn packed(self) -> &'a str {
        self.0
    }

    /// The inverse of [`Self::packed`].
    #[must_use]
    pub fn of(packed: &'a str) -> Self {
        Self(packed)
    }
}

impl<'a> Iterator for PackedTexts<'a> {
    type Item = &'a str;

    fn next(&mut self) -> Option<&'a str> {
        // A text is preceded by its length as one character.
        let mut characters = self.0.chars();
        let len = characters.next()? as usize;
        let (text, rest) = characters.as_str().split_at_checked(len)?;
        self.0 = rest;
        Some(text)
    }
}

/// A buffer for building the texts of a row.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TextBuffer(String);

impl TextBuffer {
    /// Appends a text of a measure, or a longer one of a trigger row.
    pub fn push(&mut self, text: &str) {
        // The surrogates begin at 0xd800, and are not valid characters.
        debug_assert!(text.len() < 0xd800, "a length is a character");
        self.0.extend(char::from_u32(text.len() as u32));
        self.0.push_str(text);
    }

    #[must_use]
    pub fn texts(&self) -> PackedTexts<'_> {
        PackedTexts(&self.0)
    }

    /// Empties the buffer and keeps its capacity.
    pub fn clear(&mut self) {
        self.0.clear();
    }
}

/// Rows in order of place, then of view.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RowBatch {
    heads: Vec<RowHead>,
    keys: Vec<u8>,
    numbers: Vec<i64>,
    /// `None` if no row has an id or a text.
    sparse: Option<Box<SparseData>>,
}

/// Data that only some rows have.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct SparseData {
    /// (index of its row, id), ascending.
    ids: Vec<(u32, EventId)>,
    /// (index of its row, where its texts end), ascending.
    text_ends: Vec<(u32, u32)>,
    texts: String,
}

impl RowBatch {
    /// An empty batch with room for as much as this one holds. Consecutive batches are alike, so it rarely grows.
    #[must_use]
    pub fn empty_like(&self) -> Self {
        Self {
            heads: Vec::with_capacity(self.heads.len()),
            keys: Vec::with_capacity(self.keys.len().next_multiple_of(64)),
            numbers: Vec::with_capacity(self.numbers.len().next_multiple_of(32)),
            sparse: None,
        }
    }

    /// Appends a row; `key_len` and `number_len` of `head` are set here.
    #[inline]
    pub fn push(&mut self, mut head: RowHead, key: &[u8], numbers: &[i64]) {
        debug_assert!(key.len() <= usize::from(u16::MAX), "key parts are bounded at decode");
        head.key_len = key.len() as u16;
        head.number_len = numbers.len() as u16;
        self.heads.push(head);
        self.keys.extend_from_slice(key);
        self.numbers.extend_from_slice(numbers);
    }

    /// Sets the event id of the last pushed row.
    pub fn set_event_id(&mut self, id: EventId) {
        debug_assert!(!self.heads.is_empty(), "an id is of a row");
        let at = self.heads.len().saturating_sub(1) as u32;
        self.sparse.get_or_insert_default().ids.push((at, id));
    }

    /// Sets the texts of the last pushed row.
    #[inline]
    pub fn set_texts(&mut self, texts: PackedTexts<'_>) {
        debug_assert!(!self.heads.is_empty(), "texts are of a row");
        if !texts.0.is_empty() {
            let at = self.heads.len().saturating_sub(1) as u32;
            let sparse = self.sparse.get_or_insert_default();
            sparse.texts.push_str(texts.0);
            sparse.text_ends.push((at, sparse.texts.len() as u32));
        }
    }

    /// Appends the time of a change to the numbers of each row from index `first` on. Measures find their numbers by
    /// counting from the start, so they ignore this one.
    pub fn set_version_time(&mut self, first: usize, time: Timestamp) {
        let mut end = self.numbers.len();
        for head in self.heads[first..].iter_mut().rev() {
            self.numbers.insert(end, time.0);
            end -= usize::from(head.number_len);
            head.number_len += 1;
        }
    }

    /// Appends a row of another batch.
    #[inline]
    pub fn copy(&mut self, row: &Row<'_>) {
        self.push(*row.head, row.key, row.numbers);
        self.set_texts(row.texts);
        if let Some(id) = row.id {
            self.set_event_id(*id);
        }
    }

    /// Rows in order.
    pub fn iter(&self) -> RowIter<'_> {
        let sparse = self.sparse.as_deref();
        RowIter {
            heads: self.heads.iter(),
            keys: &self.keys,
            numbers: &self.numbers,
            ids: sparse.map_or(&[], |sparse| &sparse.ids),
            text_ends: sparse.map_or(&[], |sparse| &sparse.text_ends),
            texts: sparse.map_or("", |sparse| &sparse.texts),
            texts_start: 0,
            next_row: 0,
        }
    }

    /// The fixed parts alone, in order.
    #[must_use]
    pub fn heads(&self) -> &[RowHead] {
        &self.heads
    }

    #[must_use]
    pub fn len(&self) -> usize {
        self.heads.len()
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.heads.is_empty()
    }

    /// Empties the batch, keeping the capacity of the dense arrays.
    pub fn clear(&mut self) {
        self.heads.clear();
        self.keys.clear();
        self.numbers.clear();
        self.sparse = None;
    }

    /// Whether the lengths in the row heads match the arrays. Must be checked for received batches, because iterating
    /// over an inconsistent one can panic.
    #[must_use]
    pub fn is_consistent(&self) -> bool {
        let keys: usize = self.heads.iter().map(|head| usize::from(head.key_len)).sum();
        let numbers: usize = self.heads.iter().map(|head| usize::from(head.number_len)).sum();
        keys == self.keys.len() && numbers == self.numbers.len()
    }

    /// Heap bytes in use.
    #[must_use]
    pub fn bytes(&self) -> usize {
        let sparse = self.sparse.as_ref().map_or(0, |sparse| {
            let text_bytes = sparse.text_ends.len() * size_of::<(u32, u32)>() + sparse.texts.len();
            size_of::<SparseData>() + sparse.ids.len() * size_of::<(u32, EventId)>() + text_bytes
        });
        self.heads.len() * size_of::<RowHead>() + self.keys.len() + self.numbers.len() * size_of::<i64>() + sparse
    }
}

/// Iterator over a batch.
#[derive(Clone, Debug)]
pub struct RowIter<'a> {
    heads: std::slice::Iter<'a, RowHead>,
    keys: &'a [u8],
    numbers: &'a [i64],
    ids: &'a [(u32, EventId)],
    text_ends: &'a [(u32, u32)],
    texts: &'a str,
    /// Where the unread part of `texts` begins.
    texts_start: u32,
    next_row: u32,
}

impl<'a> Iterator for RowIter<'a> {
    type Item = Row<'a>;

    #[inline]
    fn next(&mut self) -> Option<Row<'a>> {
        let head = self.heads.next()?;
        let (key, keys) = self.keys.split_at(usize::from(head.key_len));
        let (row_numbers, numbers) = self.numbers.split_at(usize::from(head.number_len));
        self.keys = keys;
        self.numbers = numbers;

        // The sparse arrays are sorted by row, so only their first entries can belong to this row.
        let id = match self.ids.split_first() {
            Some(((row, id), rest)) if *row == self.next_row => {
                self.ids = rest;
                Some(id)
            }
            _ => None,
        };
        let texts = match self.text_ends.split_first() {
            Some(((row, texts_end), rest)) if *row == self.next_row => {
                let texts = self.texts.get(self.texts_start as usize..*texts_end as usize);
                self.text_ends = rest;
                self.texts_start = *texts_end;
                texts
            }
            _ => None,
        };

        self.next_row += 1;
        Some(Row { head, key, numbers: row_numbers, texts: PackedTexts(texts.unwrap_or_default()), id })
    }
}

impl<'a> IntoIterator for &'a RowBatch {
    type Item = Row<'a>;
    type IntoIter = RowIter<'a>;
    fn into_iter(self) -> RowIter<'a> {
        self.iter()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn texts_stay_with_their_rows() {
        let mut buffer = TextBuffer::default();
        let mut batch = RowBatch::default();
        let long = "x".repeat(crate::limits::TEXT_BYTES_MAX);
        let rows: [&[&str]; 5] = [&[], &["DE", "", "gr\u{fc}n"], &[], &[&long], &["\0"]];
        for (texts, offset) in rows.iter().zip(0..) {
            buffer.clear();
            texts.iter().for_each(|text| buffer.push(text));
            batch.push(head(offset), b"key", &[]);
            batch.set_texts(buffer.texts());
        }
        let mut copy = RowBatch::default();
        batch.iter().for_each(|row| copy.copy(&row));
        for batch in [batch, copy] {
            let got: Vec<Vec<&str>> = batch.iter().map(|row| row.texts.collect()).collect();
            assert_eq!(got, rows.map(<[_]>::to_vec));
        }
    }

    #[test]
    fn version_time_follows_the_numbers_of_the_last_rows() {
        let mut batch = RowBatch::default();
        for numbers in [&[1][..], &[2, 3], &[], &[4]] {
            batch.push(head(0), b"key", numbers);
        }
        batch.set_version_time(1, Timestamp(9));
        assert_eq!(Vec::from_iter(batch.iter().map(|row| row.numbers)), [&[1][..], &[2, 3, 9], &[9], &[4, 9]]);
    }

    fn head(offset: Offset) -> RowHead {
        let hash = KeyHash(offset);
        RowHead {
            hash,
            ts: Timestamp(0),
            place: RowPlace::of(offset),
            present: 1,
            bad: 0,
            view: 0,
            key_len: 0,
            number_len: 0,
        }
    }

    #[test]
    fn ids_stay_with_their_rows() {
        let mut batch = RowBatch::default();
        for offset in 0..6 {
            batch.push(head(offset), b"key", &[7]);
            if offset % 3 == 1 {
                batch.set_event_id(EventId::of(&offset.to_string(), Timestamp(9)));
            }
        }
        let want = |offset: Offset| (offset % 3 == 1).then(|| EventId::of(&offset.to_string(), Timestamp(9)));
        let mut copy = RowBatch::default();
        for row in batch.iter() {
            assert_eq!(row.id.copied(), want(row.head.place.offset()));
            if row.head.place.offset() > 0 {
                copy.copy(&row);
            }
        }
        assert_eq!(copy.iter().map(|row| row.id.copied()).collect::<Vec<_>>(), (1..6).map(want).collect::<Vec<_>>());
        assert!(copy.is_consistent());
        copy.heads[2].key_len += 1;
        assert!(!copy.is_consistent());
        copy.clear();
        assert_eq!(copy, RowBatch::default());
    }
}
