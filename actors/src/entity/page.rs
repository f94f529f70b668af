//! A page: the state of one entity for one ladder. It consists of flat words in borrowed memory, plus variable-size
//! data in [`PageHeap`].
//!
//! A *ladder* is a series of *tiles* (aggregates of time slices) in levels from fine to coarse. Each tile has one
//! *cell* of statistics per column, and column 0 counts all rows. Besides its tiles, a page has:
//! - *Raw rows*: the newest rows, which are stored individually.
//! - *Lifetime cells*, which serve the features that have no window.
//! - *Positions*, each of which records how far the page has applied one partition of the log. A row is identified by
//!   its *place*: the record's offset and the number of the row in that record.
//!
//! ```text
//! word 0        newest tiled event time (i64::MIN: none)
//! word 1        raw rows u16 | key bytes u16 | positions u16 | flags u16
//! word 2        weight: an upper bound on the row count of any cell
//! word 3        magnitude u32: bit length of the largest number in any cell | end of the tiles, in words, u32
//! ...           tiles per level, u16 each, finest level first
//! ...           key bytes, zero padded
//! ...           positions: partition, last row place applied, newest event time, ascending by partition
//! ...           lifetime cells, only if the ladder keeps lifetime
//! ...           tiles, oldest first: start, cells; the coarsest level is the oldest
//! ...           free
//! ... end       raw rows, newest first, so that the newest is written where the free words end
//! ```
//!
//! Fields within a word are listed from the low bits. A function named `*_at` returns the index of the word at which a
//! section starts.
//!
//! Cells start in a narrow form, and are widened before they can overflow. [`super::weight`] explains how weight and
//! magnitude decide that. `Mutation` branches are deliberate bugs that only tests enable.

use featuregrid_protocol::mutations::{Mutation, enabled};
use featuregrid_protocol::time::Timestamp;

use super::heap::PageHeap;
use super::raw::{RawRow, RawRows};
use super::tiles::TileSlice;
use crate::aggregate::CellForm;
use crate::window::LadderShape;

/// The backing storage of one page.
pub(crate) trait PageMemory {
    fn words(&self) -> &[u64];
    fn words_mut(&mut self) -> &mut [u64];
    /// Resizes to at least `words` words, preserving the prefix that fits.
    fn resize(&mut self, words: usize);
    fn heap(&self) -> &PageHeap;
    fn heap_mut(&mut self) -> &mut PageHeap;
}

/// Storage for a page that owns its memory, rather than borrowing it from a shard's allocator.
#[derive(Clone, Debug, Default)]
pub(crate) struct StandalonePage {
    pub(crate) words: Vec<u64>,
    pub(crate) heap: PageHeap,
}

impl StandalonePage {
    pub(crate) fn bytes(&self) -> usize {
        size_of_val(&*self.words) + self.heap.bytes()
    }

    /// Moves a page out of its memory, which must be freed afterwards.
    pub(crate) fn take(memory: &mut impl PageMemory) -> Self {
        // `heap_mut` may allocate a heap, so avoid it for a page that has none.
        let heap = if memory.heap().bytes() > 0 { std::mem::take(memory.heap_mut()) } else { PageHeap::default() };
        Self { words: memory.words().to_vec(), heap }
    }
}

impl PageMemory for StandalonePage {
    fn words(&self) -> &[u64] {
        &self.words
    }

    fn words_mut(&mut self) -> &mut [u64] {
        &mut self.words
    }

    fn resize(&mut self, words: usize) {
        self.words.resize(words, 0);
    }

    fn heap(&self) -> &PageHeap {
        &self.heap
    }

    fn heap_mut(&mut self) -> &mut PageHeap {
        &mut self.heap
    }
}

// The word indexes and masks of the layout above.
const NEWEST_TILED: usize = 0;
/// The word with the numbers of raw rows, key bytes and positions, and with the flags.
pub(super) const COUNTS: usize = 1;
pub(super) const WEIGHT: usize = 2;
/// The word with the magnitude and the end of the tiles.
pub(super) const END: usize = 3;
/// The bits of the word `END` that hold the end of the tiles.
pub(super) const END_BITS: u64 = !(u32::MAX as u64);
/// The first word of the tile counts. Each word has the counts of four levels.
const LEVELS: usize = 4;
pub(super) const POSITION_WORDS: usize = 3;
/// The flag in word 1 that marks wide cells.
pub(super) const WIDE: u64 = 1 << 48;

/// A mutable view of a page.
#[derive(Debug)]
pub(crate) struct EntityPage<'a, M: PageMemory> {
    pub(super) shape: &'a LadderShape,
    pub(super) memory: &'a mut M,
}

/// Words of an empty page with this key.
pub(crate) fn initial_words(shape: &LadderShape, key: &[u8]) -> usize {
    let lifetime = if shape.lifetime { shape.cells.words(CellForm::Narrow) } else { 0 };
    // Room for one position and two rows: most keys of most sources are seen a few times.
    LEVELS + shape.level_words() + key.len().div_ceil(8) + POSITION_WORDS + lifetime + 2 * shape.row_words()
}

/// The length of the key in bytes, in a page whose second word is `counts`.
#[inline]
fn key_len(counts: u64) -> usize {
    usize::from((counts >> 16) as u16)
}

/// Whether the page in `words` has this key.
#[inline]
pub(crate) fn has_key(shape: &LadderShape, words: &[u64], key: &[u8]) -> bool {
    if key_len(words[COUNTS]) != key.len() {
        return false;
    }
    let stored = &words[LEVELS + shape.level_words()..];
    let (chunks, rest) = key.as_chunks::<8>();
    chunks.iter().zip(stored).all(|(chunk, word)| u64::from_le_bytes(*chunk) == *word)
        && (rest.is_empty() || pack(rest) == stored[chunks.len()])
}

/// The key of the page in `words`.
pub(crate) fn key_in(shape: &LadderShape, words: &[u64]) -> Vec<u8> {
    let len = key_len(words[COUNTS]);
    words[LEVELS + shape.level_words()..].iter().flat_map(|word| word.to_le_bytes()).take(len).collect()
}

/// The number of trailing words that hold raw rows, which must stay at the end when the page moves.
#[inline]
pub(crate) fn tail_words(shape: &LadderShape, words: &[u64]) -> usize {
    usize::from(words[COUNTS] as u16) * shape.row_words()
}

/// Index of the first position, in a page whose second word is `counts`.
#[inline]
pub(super) fn positions_at(shape: &LadderShape, counts: u64) -> usize {
    LEVELS + shape.level_words() + key_len(counts).div_ceil(8)
}

/// Raises the position of a partition to an event that was applied.
#[inline]
pub(super) fn advance_position([_, last_place, newest]: &mut [u64; POSITION_WORDS], place: u64, ts: Timestamp) {
    *last_place = place.max(*last_place);
    *newest = ts.0.max(*newest as i64) as u64;
}

/// Up to eight key bytes as a word, zero padded.
#[inline]
fn pack(chunk: &[u8]) -> u64 {
    match (chunk.first_chunk::<4>(), chunk.last_chunk::<4>()) {
        // With at least four bytes, two loads suffice. For example, `abcdef` is `abcd..` OR `..cdef`.
        (Some(first), Some(last)) => {
            u64::from(u32::from_le_bytes(*first)) | u64::from(u32::from_le_bytes(*last)) << (8 * (chunk.len() - 4))
        }
        _ => chunk.iter().rev().fold(0, |word, byte| word << 8 | u64::from(*byte)),
    }
}

impl<'a, M: PageMemory> EntityPage<'a, M> {
    /// Opens the existing page in `memory`.
    pub(crate) fn open(shape: &'a LadderShape, memory: &'a mut M) -> Self {
        Self { shape, memory }
    }

    /// An empty page of `key` in `memory`, which has at least [`initial_words`].
    pub(crate) fn create(shape: &'a LadderShape, memory: &'a mut M, key: &[u8]) -> Self {
        let words = memory.words_mut();
        words[..LEVELS + shape.level_words()].fill(0);
        words[NEWEST_TILED] = Timestamp::MIN.0 as u64;
        words[COUNTS] = (key.len() as u64) << 16;

        let key_at = LEVELS + shape.level_words();
        for (chunk, word) in key.chunks(8).zip(&mut words[key_at..]) {
            *word = pack(chunk);
        }

        let lifetime = key_at + key.len().div_ceil(8);
        let end = lifetime + if shape.lifetime { shape.cells.words(CellForm::Narrow) } else { 0 };
        words[lifetime..end].fill(0);
        words[END] = (end as u64) << 32;
        if shape.lifetime && !shape.collection_specs.is_empty() {
            memory.heap_mut().set_lifetime(shape.empty_collections());
        }
        Self { shape, memory }
    }

    pub(crate) fn key(&self) -> Vec<u8> {
        key_in(self.shape, self.memory.words())
    }

    /// The newest event time, excluding raw rows; [`Timestamp::MIN`] if none.
    pub(crate) fn newest_tiled(&self) -> Timestamp {
        Timestamp(self.word(NEWEST_TILED) as i64)
    }

    /// The newest event time.
    pub(crate) fn newest(&self) -> Timestamp {
        if self.raw_len() == 0 {
            return self.newest_tiled();
        }
        let newest_raw = self.raw(self.raw_len() - 1).ts();
        newest_raw.max(self.newest_tiled())
    }

    /// The newest event time before the evaluation time, which must be after all tiled events; [`Timestamp::MIN`] if
    /// none.
    pub(crate) fn newest_before(&self, evaluation_time: Timestamp) -> Timestamp {
        debug_assert!(self.newest_tiled() < evaluation_time, "tiles do not store event times");
        let raw = (0..self.raw_len()).rev().map(|index| self.raw(index).ts()).find(|ts| *ts < evaluation_time);
        raw.map_or(self.newest_tiled(), |raw| raw.max(self.newest_tiled()))
    }

    /// Whether the page holds no data that a read could observe.
    pub(crate) fn is_empty(&self) -> bool {
        let has_lifetime_rows = self.shape.lifetime && self.shape.cells.n(self.lifetime(), self.form(), 0) > 0;
        // A page whose rows were all retracted (change data capture) is still needed, to override its earlier state in
        // the snapshot. The page counts as empty only when its positions have expired (`docs/internals/protocols.md`,
        // trace U6).
        let was_emptied =
            self.shape.has_retractions && self.positions_len() > 0 && !enabled(Mutation::U6DropsEmptyPage);
        self.raw_len() == 0 && self.tiles_end() == self.tiles_at() && !has_lifetime_rows && !was_emptied
    }

    #[inline]
    pub(super) fn raw_len(&self) -> usize {
        usize::from(self.word(COUNTS) as u16)
    }

    /// Raw row `index`, 0 the oldest.
    #[inline]
    pub(super) fn raw(&self, index: usize) -> RawRow<'_> {
        let words = self.memory.words();
        let row = self.shape.row_words();
        RawRow::new(self.shape, &words[words.len() - (index + 1) * row..][..row])
    }

    /// All raw rows, the newest first.
    #[inline]
    pub(super) fn raw_rows(&self) -> RawRows<'_> {
        RawRows::new(self.shape, &self.memory.words()[self.raw_at()..], self.raw_len())
    }

    #[inline]
    pub(super) fn form(&self) -> CellForm {
        if self.word(COUNTS) & WIDE == 0 { CellForm::Narrow } else { CellForm::Wide }
    }

    #[inline]
    pub(super) fn word(&self, at: usize) -> u64 {
        self.memory.words()[at]
    }

    #[inline]
    pub(super) fn set_word(&mut self, at: usize, word: u64) {
        self.memory.words_mut()[at] = word;
    }

    pub(super) fn set_newest_tiled(&mut self, ts: Timestamp) {
        self.set_word(NEWEST_TILED, ts.0 as u64);
    }

    pub(super) fn set_raw_len(&mut self, len: usize) {
        let counts = self.word(COUNTS);
        self.set_word(COUNTS, (counts & !0xffff) | len as u64);
    }

    pub(super) fn positions_len(&self) -> usize {
        usize::from((self.word(COUNTS) >> 32) as u16)
    }

    fn set_positions_len(&mut self, len: usize) {
        let counts = self.word(COUNTS);
        self.set_word(COUNTS, (counts & !(0xffff << 32)) | ((len as u64) << 32));
    }

    pub(super) fn positions_at(&self) -> usize {
        positions_at(self.shape, self.word(COUNTS))
    }

    pub(super) fn lifetime_at(&self) -> usize {
        self.positions_at() + self.positions_len() * POSITION_WORDS
    }

    fn lifetime_words(&self) -> usize {
        if self.shape.lifetime { self.shape.cells.words(self.form()) } else { 0 }
    }

    /// The lifetime cells; empty unless the ladder keeps them.
    pub(super) fn lifetime(&self) -> &[u64] {
        &self.memory.words()[self.lifetime_at()..][..self.lifetime_words()]
    }

    pub(super) fn lifetime_mut(&mut self) -> &mut [u64] {
        let at = self.lifetime_at();
        let words = self.lifetime_words();
        &mut self.memory.words_mut()[at..][..words]
    }

    /// The number of tiles in `level`.
    #[inline]
    pub(super) fn level_len(&self, level: usize) -> usize {
        usize::from((self.word(LEVELS + level / 4) >> (level % 4 * 16)) as u16)
    }

    pub(super) fn set_level_len(&mut self, level: usize, len: usize) {
        debug_assert!(len <= usize::from(u16::MAX), "a plan has at most TILES_MAX tiles");
        let at = LEVELS + level / 4;
        let shift = level % 4 * 16;
        let word = self.word(at);
        self.set_word(at, (word & !(0xffff << shift)) | ((len as u64) << shift));
    }

    /// Index of the oldest tile of `level`.
    pub(super) fn level_start(&self, level: usize) -> usize {
        (level + 1..self.shape.levels.len()).map(|coarser| self.level_len(coarser)).sum()
    }

    #[inline]
    pub(super) fn tiles_len(&self) -> usize {
        // The multiplication adds a word's four 16-bit counts into its top 16 bits, where the total fits.
        let words = &self.memory.words()[LEVELS..][..self.shape.level_words()];
        words.iter().map(|word| (word.wrapping_mul(0x0001_0001_0001_0001) >> 48) as usize).sum()
    }

    /// The number of tiles that start before `ts`.
    pub(super) fn tiles_before(&self, ts: Timestamp) -> usize {
        self.tiles().first_from(ts, 0..self.tiles_len())
    }

    /// The size of a tile: one word for its start time, and its cells.
    #[inline]
    pub(super) fn tile_words(&self) -> usize {
        1 + self.shape.cells.words(self.form())
    }

    pub(super) fn tiles_at(&self) -> usize {
        self.lifetime_at() + self.lifetime_words()
    }

    /// All tiles, 0 the oldest.
    #[inline]
    pub(super) fn tiles(&self) -> TileSlice<'_> {
        TileSlice::new(&self.memory.words()[self.tiles_at()..self.tiles_end()], self.tile_words())
    }

    /// Start and cells of tile `index`, 0 the oldest.
    pub(super) fn tile(&self, index: usize) -> (Timestamp, &[u64]) {
        let tiles = self.tiles();
        (tiles.start(index), tiles.cells(index))
    }

    /// The cells of tile `index`, without the start time that precedes them.
    pub(super) fn tile_mut(&mut self, index: usize) -> &mut [u64] {
        let at = self.tiles_at();
        let words = self.tile_words();
        &mut self.memory.words_mut()[at + index * words + 1..][..words - 1]
    }

    /// Inserts an empty tile of `level` at `index`.
    pub(super) fn insert_tile(&mut self, level: usize, index: usize, start: Timestamp) {
        let words = self.tile_words();
        self.reserve(words);
        let at = self.tiles_at() + index * words;
        let end = self.tiles_end();
        let all = self.memory.words_mut();
        all.copy_within(at..end, at + words);
        all[at] = start.0 as u64;
        all[at + 1..at + words].fill(0);
        self.set_tiles_end(end + words);
        self.set_level_len(level, self.level_len(level) + 1);

        if !self.shape.collection_specs.is_empty() {
            self.memory.heap_mut().insert_tile(index, self.shape.empty_collections());
        }
        // For exact windows, a tile also stores its individual rows.
        if self.shape.exact {
            self.memory.heap_mut().insert_rows(index);
        }
    }

    #[inline]
    pub(super) fn tiles_end(&self) -> usize {
        (self.word(END) >> 32) as usize
    }

    #[inline]
    pub(super) fn set_tiles_end(&mut self, end: usize) {
        let word = self.word(END);
        self.set_word(END, (word & u64::from(u32::MAX)) | ((end as u64) << 32));
    }

    fn raw_words(&self) -> usize {
        self.raw_len() * self.shape.row_words()
    }

    /// Index of the first word of the newest raw row.
    pub(super) fn raw_at(&self) -> usize {
        self.memory.words().len() - self.raw_words()
    }

    /// Words in use.
    pub(crate) fn used(&self) -> usize {
        self.tiles_end() + self.raw_words()
    }

    /// Makes sure that `words` are free between tiles and raw rows.
    #[inline]
    pub(super) fn reserve(&mut self, words: usize) {
        let capacity = self.memory.words().len();
        let needed = self.used() + words;
        if needed > capacity {
            self.relocate(needed);
        }
    }

    /// Releases memory if at least half is unused.
    pub(super) fn shrink(&mut self) {
        if self.used() * 2 <= self.memory.words().len() {
            self.relocate(self.used() + 2 * self.shape.row_words());
        }
    }

    /// Resizes the page to at least `needed` words, and moves the raw rows to the new end.
    fn relocate(&mut self, needed: usize) {
        let raw_words = self.raw_words();
        let old_len = self.memory.words().len();
        if needed < old_len {
            // Raw rows are at the end, so move them before truncating.
            self.memory.words_mut().copy_within(old_len - raw_words..old_len, needed - raw_words);
            self.memory.resize(needed);
            // `resize` may round up, so move the rows again to the actual end.
            let new_len = self.memory.words().len();
            self.memory.words_mut().copy_within(needed - raw_words..needed, new_len - raw_words);
        } else {
            self.memory.resize(needed);
            let new_len = self.memory.words().len();
            self.memory.words_mut().copy_within(old_len - raw_words..old_len, new_len - raw_words);
        }
    }

    /// Records that the event at `place` of `partition`, with time `ts`, was applied.
    #[inline]
    pub(super) fn record_position(&mut self, partition: u32, place: u64, ts: Timestamp) {
        let at = self.positions_at();
        let len = self.positions_len();
        let list = &mut self.memory.words_mut()[at..at + len * POSITION_WORDS];
        let mut before = 0;
        for entry in list.as_chunks_mut::<POSITION_WORDS>().0 {
            let [entry_partition, ..] = *entry;
            if entry_partition == u64::from(partition) {
                return advance_position(entry, place, ts);
            }
            before += usize::from(entry_partition < u64::from(partition));
        }

        // The partition is new to this page, so insert its position in sorted order.
        self.reserve(POSITION_WORDS);
        let insert_at = at + before * POSITION_WORDS;
        let end = self.tiles_end();
        let words = self.memory.words_mut();
        words.copy_within(insert_at..end, insert_at + POSITION_WORDS);
        words[insert_at..insert_at + POSITION_WORDS].copy_from_slice(&[u64::from(partition), place, ts.0 as u64]);
        self.set_tiles_end(end + POSITION_WORDS);
        self.set_positions_len(len + 1);
    }

    /// Removes the positions whose newest event is before `boundary`.
    pub(super) fn prune_positions(&mut self, boundary: Timestamp) {
        for index in (0..self.positions_len()).rev() {
            let at = self.positions_at() + index * POSITION_WORDS;
            let newest_event = Timestamp(self.word(at + 2) as i64);
            if newest_event < boundary {
                let end = self.tiles_end();
                self.memory.words_mut().copy_within(at + POSITION_WORDS..end, at);
                self.set_tiles_end(end - POSITION_WORDS);
                self.set_positions_len(self.positions_len() - 1);
            }
        }
    }
}
