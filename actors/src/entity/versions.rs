//! Stores the versions of one table row (`docs/internals/protocols.md`, section T, rules R7 and R8).
//!
//! A *version* is the row's values, or its deletion, with the time from which it is valid. In a *dated* table, that
//! time comes from a field of the row, and otherwise from the load. Versions are sorted by time. Among versions with
//! the same time, only the one with the highest offset is retained.
//!
//! The versions are in a *page*, the memory of one entity. A table has no aggregates (tiles), so the versions take
//! their place, the words `tiles_at()..tiles_end()`.
//!
//! ```text
//! in memory       for each version: time, offset, number of words, the words of the row (none for a deletion)
//! in a snapshot   ENCODING, count, then for each version: time (signed), offset, number of words, 8 bytes per word
//! ```
//!
//! `Mutation` branches are deliberate bugs that only tests enable.

use featuregrid_protocol::ids::Offset;
use featuregrid_protocol::limits::ROW_VERSIONS_MAX;
use featuregrid_protocol::mutations::{Mutation, enabled};
use featuregrid_protocol::row::{RESTORED_ROW, Row, packed_bytes, unpack_values};
use featuregrid_protocol::table_log::RecordVersion;
use featuregrid_protocol::time::Timestamp;
use featuregrid_protocol::varint::{ByteReader, CorruptState, put, put_signed};

use super::page::{EntityPage, PageMemory};
use crate::window::TableShape;

const ENCODING: u8 = 2;
const HEAD_WORDS: usize = 3;

#[derive(Clone, Copy, Debug)]
pub(crate) struct RowVersion<'a> {
    pub(crate) time: Timestamp,
    pub(crate) offset: Offset,
    /// The packed values of the row. Empty for a deletion.
    pub(crate) words: &'a [u64],
}

impl RowVersion<'_> {
    /// The version that this one is a copy of, or else this version itself.
    ///
    /// For example, a row has versions of Monday and Tuesday, and Tuesday's is removed from its file. The loader
    /// overwrites it with a copy of Monday's values, prefixed by `RESTORED_ROW` and Monday's time.
    pub(crate) fn original(self) -> Self {
        match self.words {
            [RESTORED_ROW, time, words @ ..] => Self { time: Timestamp(*time as i64), words, ..self },
            _ => self,
        }
    }

    /// Whether this version is a row, rather than a deletion, and has not expired at `time`.
    pub(crate) fn holds_at(&self, table: &TableShape, time: Timestamp) -> bool {
        !self.words.is_empty() && !table.has_expired(self.time, time)
    }

    fn len(&self) -> usize {
        HEAD_WORDS + self.words.len()
    }
}

impl<M: PageMemory> EntityPage<'_, M> {
    /// The versions, oldest first. Empty unless the page belongs to a table.
    pub(crate) fn versions(&self) -> impl Iterator<Item = RowVersion<'_>> + Clone {
        let is_table = self.shape.table.is_some();
        let mut left: &[u64] = if is_table { &self.memory.words()[self.tiles_at()..self.tiles_end()] } else { &[] };
        std::iter::from_fn(move || {
            let ([time, offset, len], rest) = left.split_first_chunk()?;
            let (words, rest) = rest.split_at(*len as usize);
            left = rest;
            Some(RowVersion { time: Timestamp(*time as i64), offset: *offset, words })
        })
    }

    /// The version that decides a read at `time`.
    pub(crate) fn version_at(&self, time: Timestamp) -> Option<RowVersion<'_>> {
        self.versions().take_while(|version| version.time <= time).last().map(RowVersion::original)
    }

    /// The number of versions that count towards [`ROW_VERSIONS_MAX`]. `loaded` is the time of the newest load.
    /// Versions dated after it are exempt if `keeps_rows_ahead` is set, as it is for dated tables at newer format
    /// levels. Otherwise many future versions would displace the present one.
    pub(crate) fn limited_versions(&self, table: &TableShape, loaded: Timestamp) -> usize {
        self.versions().take_while(|version| !table.keeps_rows_ahead || version.time <= loaded).count()
    }

    pub(super) fn add_version(&mut self, row: &Row<'_>) {
        let time = row.head.ts;
        let offset = row.head.place.offset();
        // A row view, which stores the raw records of a change data capture source, retains only the newest version.
        if self.shape.table.as_ref().is_some_and(|table| table.is_row_view) {
            self.set_tiles_end(self.tiles_at());
        }
        let is_superseded = self.versions().any(|other| other.time == time && other.offset >= offset);
        if !is_superseded {
            self.insert_version(time, offset, row.numbers.iter().map(|word| *word as u64));
        }
    }

    fn insert_version(&mut self, time: Timestamp, offset: Offset, words: impl ExactSizeIterator<Item = u64>) {
        let is_replaced =
            |other: &RowVersion<'_>| other.time == time || (other.time > time && enabled(Mutation::T6LastLoadedWins));
        let words_before = self.versions().take_while(|other| other.time < time).map(|other| other.len()).sum();
        let replaced_words = self.versions().filter(is_replaced).map(|other| other.len()).sum();
        self.write_version(words_before, replaced_words, [time.0 as u64, offset], words);
        self.note_newest();
    }

    /// Writes a version, with its time and offset in `head`, over `removed` words from `start` on.
    fn write_version(
        &mut self,
        start: usize,
        removed: usize,
        head: [u64; 2],
        words: impl ExactSizeIterator<Item = u64>,
    ) {
        let place = self.splice(start, removed, HEAD_WORDS + words.len());
        let all = head.into_iter().chain([words.len() as u64]).chain(words);
        for (target, word) in place.iter_mut().zip(all) {
            *target = word;
        }
    }

    /// Drops the versions that no read at `from` or later needs.
    pub(super) fn fold_versions(&mut self, table: &TableShape, from: Timestamp) {
        // In a dated table, a deletion also hides the older rows that are loaded later.
        let is_needed = |version: &RowVersion<'_>| {
            if table.is_dated { !table.has_expired(version.time, from) } else { !version.words.is_empty() }
        };
        // Drop all versions before the one in force at `from`, and that one too if it is not needed.
        let in_force = self.versions().take_while(|version| version.time <= from).enumerate().last();
        let obsolete = match in_force {
            Some((index, version)) if is_needed(&version) => index,
            Some((index, _)) => index + 1,
            None => 0,
        };
        // Also drop the oldest versions beyond the limit. `from` lags the newest load by `slack`.
        let newest_load = from + self.shape.slack;
        let excess = self.limited_versions(table, newest_load).saturating_sub(ROW_VERSIONS_MAX);
        let dropped = obsolete.max(excess);

        if dropped > 0 {
            self.splice(0, self.versions().take(dropped).map(|version| version.len()).sum(), 0);
            self.note_newest();
            self.shrink();
        }
    }

    /// Replaces `removed` words of the versions, from `start` on, by `added` words, which it returns.
    fn splice(&mut self, start: usize, removed: usize, added: usize) -> &mut [u64] {
        self.reserve(added.saturating_sub(removed));
        let start = self.tiles_at() + start;
        let end = self.tiles_end();
        self.set_tiles_end(end + added - removed);
        let words = self.memory.words_mut();
        words.copy_within(start + removed..end, start + added);
        &mut words[start..start + added]
    }

    fn note_newest(&mut self) {
        self.set_newest_tiled(self.versions().last().map_or(Timestamp::MIN, |newest| newest.time));
    }

    pub(super) fn put_versions(&self, out: &mut Vec<u8>) {
        out.push(ENCODING);
        put(out, self.versions().count() as u128);
        for RowVersion { time, offset, words } in self.versions() {
            put_signed(out, time.0.into());
            put(out, offset.into());
            put(out, words.len() as u128);
            out.extend(words.iter().flat_map(|word| word.to_le_bytes()));
        }
    }

    /// Decodes the output of `put_versions` into an empty page.
    pub(super) fn take_versions(&mut self, table: &TableShape, mut input: ByteReader<'_>) -> Result<(), CorruptState> {
        if input.take(1)? != [ENCODING] {
            return Err(CorruptState("a page has an unknown version"));
        }

        let count = input.count()?;
        // Versions beyond the limit stay unread, which fails the final check.
        let allowed_count = if table.keeps_rows_ahead { count } else { count.min(ROW_VERSIONS_MAX) };
        for _ in 0..allowed_count {
            let time = Timestamp(input.word()?);
            let offset = input.small()?;
            let words: Vec<u64> =
                (0..input.count()?).map(|_| input.array().map(u64::from_le_bytes)).collect::<Result<_, _>>()?;

            if time <= self.newest() {
                return Err(CorruptState("the versions of a row are not sorted"));
            }
            // Decode the row only to validate it.
            if table.is_row_view && !words.is_empty() {
                RecordVersion::decode(&packed_bytes(&words))?;
            } else if !words.is_empty() {
                unpack_values(&table.row, RowVersion { time, offset, words: &words }.original().words)?;
            }

            self.write_version(self.tiles_end() - self.tiles_at(), 0, [time.0 as u64, offset], words.into_iter());
            self.set_newest_tiled(time);
        }

        if count > 0 && input.0.is_empty() { Ok(()) } else { Err(CorruptState("a row has no versions, or too many")) }
    }
}
