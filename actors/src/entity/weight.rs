//! Overflow prevention for narrow cells. A page tracks upper bounds of its row count (weight) and of its numbers
//! (magnitude), and widens its cells before an addition can overflow. Neither bound affects values.
//!
//! A page is the state of one entity, as an array of 64-bit words. Narrow cells have 32-bit counts and 64-bit sums, and
//! wide cells double that. These words of the page's header matter:
//!
//! ```text
//! WEIGHT                        the bound on the number of rows
//! END, high half (& END_BITS)   the index of the word at which the tiles end
//! END, low half (as u32)        the bound on the numbers, as a bit length
//! COUNTS, flag WIDE             whether the cells are wide
//! ```
//!
//! For example, 1,000 rows (10 bits) of numbers up to a million (20 bits) have a sum of at most 30 bits.
//!
//! A *cell* holds the statistics of one column in a *tile* (time slice). Column 0 counts all rows.

use super::page::{COUNTS, END, END_BITS, EntityPage, PageMemory, WEIGHT, WIDE};
use crate::aggregate::CellForm;

/// The words [`WEIGHT`] and [`END`] of a page after one more row with numbers up to `magnitude`.
#[inline]
pub(super) fn with_row(words: &[u64], magnitude: u64) -> (u64, u64) {
    let end_with_row_magnitude = (words[END] & END_BITS) | u64::from(bits(magnitude));
    // Both operands of `max` have the same high half, so it selects the larger magnitude.
    (words[WEIGHT] + 1, words[END].max(end_with_row_magnitude))
}

impl<M: PageMemory> EntityPage<'_, M> {
    /// Accounts for one more row with numbers up to `magnitude`. Returns whether narrow cells are still guaranteed to
    /// fit.
    #[inline]
    pub(super) fn add_weight(&mut self, magnitude: u64) -> bool {
        let words = self.memory.words_mut();
        (words[WEIGHT], words[END]) = with_row(words, magnitude);
        fits(words[WEIGHT], words[END] as u32)
    }

    /// Recounts the rows after the bound was exceeded, and widens the cells unless twice as many would fit.
    ///
    /// The weight still includes rows that have expired, so the true count may be much lower. The margin of two
    /// prevents another recount right after this one.
    #[cold]
    pub(super) fn recount_or_widen(&mut self) {
        if self.form() == CellForm::Wide {
            return;
        }

        let count = |cells: &[u64]| self.shape.cells.n(cells, CellForm::Narrow, 0);
        let lifetime_rows = if self.shape.lifetime { count(self.lifetime()) } else { 0 };
        let tiled: u64 = (0..self.tiles_len()).map(|index| count(self.tile(index).1)).sum();
        // Include the rows that are not in a tile yet, and the one being added.
        let weight = lifetime_rows + tiled + self.raw_len() as u64 + 1;

        self.set_word(WEIGHT, weight);
        if !fits(weight.saturating_mul(2), self.word(END) as u32) {
            self.widen();
        }
    }

    /// Initializes the bounds of a decoded page.
    pub(super) fn set_weight(&mut self, weight: u64, magnitude: u64) {
        self.set_word(WEIGHT, weight);
        self.set_word(END, (self.word(END) & END_BITS) | u64::from(bits(magnitude)));
    }

    /// Takes the bounds from a page with the same rows.
    pub(super) fn copy_weight<N: PageMemory>(&mut self, other: &EntityPage<'_, N>) {
        self.set_word(WEIGHT, other.word(WEIGHT));
        self.set_word(END, (self.word(END) & END_BITS) | (other.word(END) & !END_BITS));
    }

    /// Accounts for the rows of another page.
    pub(super) fn add_weight_of<N: PageMemory>(&mut self, other: &EntityPage<'_, N>) {
        self.set_word(WEIGHT, self.word(WEIGHT).saturating_add(other.word(WEIGHT)));
        let with_other_magnitude = (self.word(END) & END_BITS) | (other.word(END) & !END_BITS);
        self.set_word(END, self.word(END).max(with_other_magnitude));
    }

    /// Whether narrow cells are guaranteed to fit.
    pub(super) fn fits_narrow(&self) -> bool {
        fits(self.word(WEIGHT), self.word(END) as u32)
    }

    /// Rewrites every cell in wide form.
    pub(super) fn widen(&mut self) {
        debug_assert_eq!(self.form(), CellForm::Narrow, "a page is widened once");
        let cells = &self.shape.cells;
        // Start with a copy of the header, which is everything before the first cell.
        let mut widened = self.memory.words()[..self.lifetime_at()].to_vec();
        let end = self.tiles_end();
        let widen = |narrow: &[u64], out: &mut Vec<u64>| {
            let at = out.len();
            out.resize(at + cells.words(CellForm::Wide), 0);
            for column in 0..cells.columns() {
                cells.store(&mut out[at..], CellForm::Wide, column, &cells.load(narrow, CellForm::Narrow, column));
            }
        };

        if self.shape.lifetime {
            widen(self.lifetime(), &mut widened);
        }
        for index in 0..self.tiles_len() {
            let (start, narrow) = self.tile(index);
            widened.push(start.0 as u64);
            widen(narrow, &mut widened);
        }

        // Grow the page, update the copied header with the new form and the new end of the tiles, and write it back.
        self.reserve(widened.len() - end);
        widened[COUNTS] |= WIDE;
        widened[END] = (widened[END] & !END_BITS) | ((widened.len() as u64) << 32);
        self.memory.words_mut()[..widened.len()].copy_from_slice(&widened);
    }
}

#[inline]
fn bits(magnitude: u64) -> u32 {
    u64::BITS - magnitude.leading_zeros()
}

/// Whether `weight` rows of this bit length keep counts below 2^32, sums below 2^63 and sums of squares below 2^128.
#[inline]
pub(super) fn fits(weight: u64, magnitude_bits: u32) -> bool {
    weight <= u64::from(u32::MAX) && bits(weight) + magnitude_bits <= 63
}
