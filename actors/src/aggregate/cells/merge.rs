//! Merges the cells of consecutive tiles. Each small group of words gets its own pass over the tiles, so that the
//! running result stays in registers.
//!
//! A *tile* aggregates one time slice, and its *cells* are its statistics, packed into 64-bit words. The fields of
//! `CellLayout` divide these words into sections:
//!
//! ```text
//! 0        .. pairs      counts and one-word sums   added
//! pairs    .. triples    two-word sums              added
//! triples  .. weights    three-word sums            added
//! weights  .. extremes   decay weights              added
//! extremes .. rows       minima and maxima          the larger wins
//! rows     ..            first and last rows        the larger wins
//! ```
//!
//! Minima and first rows are encoded in reverse order, so the larger encoding wins for them too.

use std::ops::Range;

use super::layout::CellLayout;
use super::{ROW_WORDS, WEIGHT_WORDS, add_words, keep_later};

/// Chunk size, chosen so that a chunk stays in the L1 cache across the passes.
const CHUNK_WORDS: usize = 2048;

impl CellLayout {
    /// Merges `tiles` into `cells`. A tile has `stride` words and ends with its cells.
    pub(super) fn merge(&self, cells: &mut [u64], stride: usize, tiles: &[u64]) {
        let first = stride - self.words();
        // A chunk must hold whole tiles. Input that fits into one chunk needs no rounding.
        let chunk_words = if tiles.len() <= CHUNK_WORDS { CHUNK_WORDS } else { (CHUNK_WORDS / stride).max(1) * stride };
        for words in tiles.chunks(chunk_words) {
            self.merge_chunk(cells, TileChunk { words, stride, first });
        }
    }

    fn merge_chunk(&self, cells: &mut [u64], tiles: TileChunk<'_>) {
        // Two 32-bit counts may share a word. One addition covers both, because neither half can overflow.
        tiles.add_up(cells, 0..self.pairs);
        for at in (self.pairs..self.triples).step_by(2) {
            tiles.merge(cells, at, |sum, other| add_words::<2>(sum, other));
        }
        for at in (self.triples..self.weights).step_by(3) {
            tiles.merge(cells, at, |sum, other| add_words::<3>(sum, other));
        }
        for at in (self.weights..self.extremes).step_by(WEIGHT_WORDS) {
            tiles.merge(cells, at, |sum, other| add_words::<WEIGHT_WORDS>(sum, other));
        }
        tiles.take_larger(cells, self.extremes..self.rows);
        for at in (self.rows..self.words()).step_by(ROW_WORDS) {
            tiles.merge(cells, at, |row, other| keep_later(row, other));
        }
    }
}

/// Consecutive tiles.
#[derive(Clone, Copy, Debug)]
struct TileChunk<'a> {
    words: &'a [u64],
    /// Words per tile.
    stride: usize,
    /// Offset of the cells within a tile.
    first: usize,
}

impl TileChunk<'_> {
    /// Merges the `N` words at offset `at` of every tile into the same words of `cells`.
    #[inline]
    fn merge<const N: usize>(self, cells: &mut [u64], at: usize, combine: impl Fn(&mut [u64; N], &[u64; N])) {
        let Some(merged) = cells[at..].first_chunk_mut() else { return };
        let mut running = *merged;
        for tile in self.words.chunks_exact(self.stride) {
            if let Some(words) = tile[self.first + at..].first_chunk() {
                combine(&mut running, words);
            }
        }
        *merged = running;
    }

    /// Sums the given words, up to four per pass.
    fn add_up(self, cells: &mut [u64], words: Range<usize>) {
        for at in words.clone().step_by(4) {
            match words.end - at {
                1 => self.merge(cells, at, add_each::<1>),
                2 => self.merge(cells, at, add_each::<2>),
                3 => self.merge(cells, at, add_each::<3>),
                _ => self.merge(cells, at, add_each::<4>),
            }
        }
    }

    /// Takes the maximum of the given words, up to four per pass.
    fn take_larger(self, cells: &mut [u64], words: Range<usize>) {
        for at in words.clone().step_by(4) {
            match words.end - at {
                1 => self.merge(cells, at, larger_of_each::<1>),
                2 => self.merge(cells, at, larger_of_each::<2>),
                3 => self.merge(cells, at, larger_of_each::<3>),
                _ => self.merge(cells, at, larger_of_each::<4>),
            }
        }
    }
}

/// Element-wise addition.
#[inline]
fn add_each<const N: usize>(words: &mut [u64; N], others: &[u64; N]) {
    for (word, other) in words.iter_mut().zip(others) {
        *word = word.wrapping_add(*other);
    }
}

/// Element-wise maximum. Extremes rarely change, so one well-predicted branch is cheaper than a maximum per word, for
/// which the baseline CPU has no vector instruction.
#[inline]
fn larger_of_each<const N: usize>(words: &mut [u64; N], others: &[u64; N]) {
    if words.iter().zip(others).any(|(word, other)| other > word) {
        for (word, other) in words.iter_mut().zip(others) {
            *word = (*word).max(*other);
        }
    }
}
