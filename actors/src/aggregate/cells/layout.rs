//! Assigns each statistic of each column (aggregated input) to the 64-bit words of a tile (one time slice).
//!
//! In the narrow form, a count takes half a word, a sum one word and a sum of squares two. In the wide form they take
//! one, two and three words.
//!
//! The words are grouped into sections by how they are merged: counts, one-word sums, two-word sums (pairs), three-word
//! sums (triples), decay weights, extremes, and first or last rows.

use featuregrid_protocol::plan::{AccumulatorSet, ExponentialDecay};

use super::{CellForm, CellSpec, ROW_WORDS, WEIGHT_WORDS};

/// The statistics that are updated outside the fast path, in addition to the decay weights.
const RARE: [AccumulatorSet; 5] = [
    AccumulatorSet::SQUARES,
    AccumulatorSet::FIRST,
    AccumulatorSet::LAST,
    AccumulatorSet::FIRST_ROW,
    AccumulatorSet::LAST_ROW,
];

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct CellLayout {
    /// The word offsets of each column.
    pub(super) places: Vec<ColumnOffsets>,
    /// First word of the pairs. Counts and sums precede it.
    pub(super) pairs: usize,
    /// First word of the triples.
    pub(super) triples: usize,
    /// First word of the sums of weights.
    pub(super) weights: usize,
    /// First word of the extremes.
    pub(super) extremes: usize,
    /// First word of the rows.
    pub(super) rows: usize,
    words: usize,
}

/// The offset, in words, of each accumulator of one column; `None` if the column does not track it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ColumnOffsets {
    /// The count of valid rows.
    pub(super) n: CountSlot,
    /// The count of rows whose number is out of range. Only a column with an input value has this count.
    pub(super) bad: Option<CountSlot>,
    pub(super) sum: Option<usize>,
    pub(super) squares: Option<usize>,
    pub(super) min: Option<usize>,
    pub(super) max: Option<usize>,
    /// `first` and `last` hold only an event time, while `first_row` and `last_row` also hold the row's number.
    pub(super) first: Option<usize>,
    pub(super) last: Option<usize>,
    pub(super) first_row: Option<usize>,
    pub(super) last_row: Option<usize>,
    pub(super) weights: Option<usize>,
    pub(super) weighted: Option<usize>,
    pub(super) weighted_squares: Option<usize>,
    pub(super) decay: Option<ExponentialDecay>,
    /// Whether the column tracks only counts, sum, min and max.
    pub(super) is_basic: bool,
}

/// The location of a count: half a word, or a whole one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct CountSlot {
    word: usize,
    shift: u32,
    mask: u64,
}

impl CountSlot {
    /// Reads as 0 from any cells.
    pub(super) const ZERO: Self = Self { word: 0, shift: 0, mask: 0 };

    /// The same slot in cells that begin after this many words.
    pub(super) fn after(self, words: usize) -> Self {
        Self { word: self.word + words, ..self }
    }

    fn new(index: usize, form: CellForm) -> Self {
        match form {
            CellForm::Narrow => {
                Self { word: index / 2, shift: if index.is_multiple_of(2) { 0 } else { 32 }, mask: u32::MAX.into() }
            }
            CellForm::Wide => Self { word: index, shift: 0, mask: u64::MAX },
        }
    }

    #[inline]
    pub(super) fn read(self, cells: &[u64]) -> u64 {
        (cells[self.word] >> self.shift) & self.mask
    }

    #[inline]
    pub(super) fn write(self, cells: &mut [u64], count: u64) {
        debug_assert!(count <= self.mask, "narrow counts fit");
        let word = &mut cells[self.word];
        *word = (*word & !(self.mask << self.shift)) | (count << self.shift);
    }

    #[inline]
    pub(super) fn add(self, cells: &mut [u64], count: u64) {
        cells[self.word] += count << self.shift;
    }
}

impl CellLayout {
    pub(super) fn new(spec: &[CellSpec], form: CellForm) -> Self {
        let columns_with = |what: AccumulatorSet| spec.iter().filter(|spec| spec.keeps.has(what)).count();
        let counts = spec.len() + spec.iter().filter(|spec| spec.has_value).count();
        let sums = columns_with(AccumulatorSet::SUM);
        let squares = columns_with(AccumulatorSet::SQUARES);

        // Section sizes, in layout order.
        let [count_words, sum_words, pair_words, triple_words] = match form {
            CellForm::Narrow => [counts.div_ceil(2), sums, 2 * squares, 0],
            CellForm::Wide => [counts, 0, 2 * sums, 3 * squares],
        };
        let first_sum = count_words;
        let first_pair = first_sum + sum_words;
        let first_triple = first_pair + pair_words;
        let first_weight = first_triple + triple_words;
        let weight_count = [AccumulatorSet::WEIGHTS, AccumulatorSet::WEIGHTED, AccumulatorSet::WEIGHTED_SQUARES]
            .into_iter()
            .map(columns_with)
            .sum::<usize>();
        let extremes = first_weight + WEIGHT_WORDS * weight_count;

        // The mutable variables hold the next free position in each section.
        let [mut sum, mut square] = match form {
            CellForm::Narrow => [first_sum, first_pair],
            CellForm::Wide => [first_pair, first_triple],
        };
        let [sum_step, square_step] = match form {
            CellForm::Narrow => [1, 2],
            CellForm::Wide => [2, 3],
        };
        let rows = extremes
            + [AccumulatorSet::MIN, AccumulatorSet::MAX, AccumulatorSet::FIRST, AccumulatorSet::LAST]
                .into_iter()
                .map(columns_with)
                .sum::<usize>();
        let mut count = 0;
        let mut weight = first_weight;
        let mut extreme = extremes;
        let mut row = rows;
        let mut places = Vec::with_capacity(spec.len());

        // Reserves `step` positions at `next` if the column tracks the statistic.
        let reserve = |next: &mut usize, step: usize, is_tracked: bool| {
            let at = *next;
            *next += if is_tracked { step } else { 0 };
            is_tracked.then_some(at)
        };
        for CellSpec { has_value, keeps } in spec {
            let n = CountSlot::new(count, form);
            count += 1;
            let bad = reserve(&mut count, 1, *has_value).map(|index| CountSlot::new(index, form));
            places.push(ColumnOffsets {
                is_basic: keeps.decay().is_none() && !RARE.into_iter().any(|what| keeps.has(what)),
                n,
                bad,
                sum: reserve(&mut sum, sum_step, keeps.has(AccumulatorSet::SUM)),
                squares: reserve(&mut square, square_step, keeps.has(AccumulatorSet::SQUARES)),
                min: reserve(&mut extreme, 1, keeps.has(AccumulatorSet::MIN)),
                max: reserve(&mut extreme, 1, keeps.has(AccumulatorSet::MAX)),
                first: reserve(&mut extreme, 1, keeps.has(AccumulatorSet::FIRST)),
                last: reserve(&mut extreme, 1, keeps.has(AccumulatorSet::LAST)),
                first_row: reserve(&mut row, ROW_WORDS, keeps.has(AccumulatorSet::FIRST_ROW)),
                last_row: reserve(&mut row, ROW_WORDS, keeps.has(AccumulatorSet::LAST_ROW)),
                weights: reserve(&mut weight, WEIGHT_WORDS, keeps.has(AccumulatorSet::WEIGHTS)),
                weighted: reserve(&mut weight, WEIGHT_WORDS, keeps.has(AccumulatorSet::WEIGHTED)),
                weighted_squares: reserve(&mut weight, WEIGHT_WORDS, keeps.has(AccumulatorSet::WEIGHTED_SQUARES)),
                decay: keeps.decay(),
            });
        }

        // The rows are the last section, so their end is the total size.
        Self { places, pairs: first_pair, triples: first_triple, weights: first_weight, extremes, rows, words: row }
    }

    #[inline]
    pub(super) fn words(&self) -> usize {
        self.words
    }
}
