//! Assigns each statistic of each column (aggregated input) to the 64-bit words of a tile (one time slice).
//!
//! The words are grouped into sections by how they are merged. A tile has a narrow or a wide form. Wide sums need one
//! more word, and so belong to the next section:
//!
//! ```text
//! section                narrow form        wide form
//! counts                 half a word each   one word each
//! one-word sums          sums               -
//! pairs (two words)      sums of squares    sums
//! triples (three words)  -                  sums of squares
//! ```
//!
//! Three more sections follow in both forms: decay weights, extremes (minima, maxima, and first or last times), and
//! first or last rows.

use featuregrid_protocol::plan::{AccumulatorSet, ExponentialDecay};

use super::{BadRows, CellForm, CellSpec, ROW_WORDS, WEIGHT_WORDS};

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
    /// See [`BadRows`].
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

/// Allocates consecutive slots of equal size within one section.
struct SlotAllocator {
    /// The offset of the next free slot.
    next: usize,
    slot_size: usize,
}

impl SlotAllocator {
    fn new(start: usize, slot_size: usize) -> Self {
        Self { next: start, slot_size }
    }

    /// Returns the offset of a new slot.
    fn reserve(&mut self) -> usize {
        let at = self.next;
        self.next += self.slot_size;
        at
    }

    fn reserve_if(&mut self, is_tracked: bool) -> Option<usize> {
        is_tracked.then(|| self.reserve())
    }
}

impl CellLayout {
    pub(super) fn new(specs: &[CellSpec], form: CellForm) -> Self {
        // Count the statistics of each kind.
        let columns_with = |statistic: AccumulatorSet| specs.iter().filter(|spec| spec.keeps.has(statistic)).count();
        let counts = specs.len() + specs.iter().filter(|spec| spec.bad != BadRows::Impossible).count();
        let sums = columns_with(AccumulatorSet::SUM);
        let squares = columns_with(AccumulatorSet::SQUARES);
        let weights = columns_with(AccumulatorSet::WEIGHTS)
            + columns_with(AccumulatorSet::WEIGHTED)
            + columns_with(AccumulatorSet::WEIGHTED_SQUARES);
        let extremes = columns_with(AccumulatorSet::MIN)
            + columns_with(AccumulatorSet::MAX)
            + columns_with(AccumulatorSet::FIRST)
            + columns_with(AccumulatorSet::LAST);

        // Find the start of each section.
        let [count_words, sum_words, pair_words, triple_words] = match form {
            CellForm::Narrow => [counts.div_ceil(2), sums, 2 * squares, 0],
            CellForm::Wide => [counts, 0, 2 * sums, 3 * squares],
        };
        let sums_start = count_words;
        let pairs_start = sums_start + sum_words;
        let triples_start = pairs_start + pair_words;
        let weights_start = triples_start + triple_words;
        let extremes_start = weights_start + WEIGHT_WORDS * weights;
        let rows_start = extremes_start + extremes;

        // Assign the slots. Counts are only numbered, and `CountSlot::new` maps a number to its word.
        let mut count_slots = SlotAllocator::new(0, 1);
        let (mut sum_slots, mut square_slots) = match form {
            CellForm::Narrow => (SlotAllocator::new(sums_start, 1), SlotAllocator::new(pairs_start, 2)),
            CellForm::Wide => (SlotAllocator::new(pairs_start, 2), SlotAllocator::new(triples_start, 3)),
        };
        let mut weight_slots = SlotAllocator::new(weights_start, WEIGHT_WORDS);
        let mut extreme_slots = SlotAllocator::new(extremes_start, 1);
        let mut row_slots = SlotAllocator::new(rows_start, ROW_WORDS);

        let mut places = Vec::with_capacity(specs.len());
        for CellSpec { bad, keeps } in specs {
            places.push(ColumnOffsets {
                is_basic: keeps.decay().is_none() && !RARE.into_iter().any(|statistic| keeps.has(statistic)),
                n: CountSlot::new(count_slots.reserve(), form),
                bad: count_slots.reserve_if(*bad != BadRows::Impossible).map(|index| CountSlot::new(index, form)),
                sum: sum_slots.reserve_if(keeps.has(AccumulatorSet::SUM)),
                squares: square_slots.reserve_if(keeps.has(AccumulatorSet::SQUARES)),
                min: extreme_slots.reserve_if(keeps.has(AccumulatorSet::MIN)),
                max: extreme_slots.reserve_if(keeps.has(AccumulatorSet::MAX)),
                first: extreme_slots.reserve_if(keeps.has(AccumulatorSet::FIRST)),
                last: extreme_slots.reserve_if(keeps.has(AccumulatorSet::LAST)),
                first_row: row_slots.reserve_if(keeps.has(AccumulatorSet::FIRST_ROW)),
                last_row: row_slots.reserve_if(keeps.has(AccumulatorSet::LAST_ROW)),
                weights: weight_slots.reserve_if(keeps.has(AccumulatorSet::WEIGHTS)),
                weighted: weight_slots.reserve_if(keeps.has(AccumulatorSet::WEIGHTED)),
                weighted_squares: weight_slots.reserve_if(keeps.has(AccumulatorSet::WEIGHTED_SQUARES)),
                decay: keeps.decay(),
            });
        }

        // The rows are the last section, so their end is the total size.
        let words = row_slots.next;
        Self {
            places,
            pairs: pairs_start,
            triples: triples_start,
            weights: weights_start,
            extremes: extremes_start,
            rows: rows_start,
            words,
        }
    }

    #[inline]
    pub(super) fn words(&self) -> usize {
        self.words
    }
}
