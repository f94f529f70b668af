//! The fast read path for basic operators: count, sum, mean, min, max, any and all.
//!
//! A *cell* is the statistics of one aggregated input (a column), packed into 64-bit words. A sum takes one word in the
//! narrow form and two in the wide form. A basic operator needs the row counts and at most one other statistic. The
//! word offsets are computed once per plan, so a read does not have to unpack the whole cell.

use featuregrid_protocol::plan::Operator;

use super::layout::CountSlot;
use super::{CellForm, CellShape, unbias, unmirror};
use crate::aggregate::BasicStatistics;

/// The word offsets that one feature reads, indexed by `CellForm`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct BasicSlots([FormSlots; 2]);

#[derive(Clone, Copy, Debug)]
struct FormSlots {
    /// The count of valid rows.
    n: CountSlot,
    /// The count of rows whose number is out of range.
    bad: CountSlot,
    /// The offset of the sum, the minimum or the maximum. A count ignores this word.
    value: usize,
    is_wide_sum: bool,
}

impl CellShape {
    /// Locates the statistics of `column` in set number `cell_set` of a buffer with several consecutive sets of cells.
    /// Returns `None` if the operator is not basic or the column does not track what it needs.
    pub(crate) fn basic_slots(&self, cell_set: usize, column: usize, operator: Operator) -> Option<BasicSlots> {
        let of_form = |form| {
            let place = &self.layout(form).places[column];
            let set_start = cell_set * self.words(form);
            let (value, is_sum) = match operator {
                Operator::Count => (0, false),
                Operator::Sum | Operator::Mean => (place.sum?, true),
                Operator::Min | Operator::All => (place.min?, false),
                Operator::Max | Operator::Any => (place.max?, false),
                _ => return None,
            };
            Some(FormSlots {
                n: place.n.after(set_start),
                bad: place.bad.map_or(CountSlot::ZERO, |bad| bad.after(set_start)),
                value: set_start + value,
                is_wide_sum: is_sum && form == CellForm::Wide,
            })
        };

        Some(BasicSlots([of_form(CellForm::Narrow)?, of_form(CellForm::Wide)?]))
    }
}

impl BasicSlots {
    /// Loads the statistics. `sum`, `min` and `max` are decoded from the same word, so only the one that the operator
    /// uses is meaningful.
    #[inline(always)]
    pub(crate) fn load(&self, words: &[u64], form: CellForm) -> BasicStatistics {
        let FormSlots { n, bad, value, is_wide_sum } = &self.0[form as usize];
        let word = words[*value];
        let sum = if *is_wide_sum {
            i128::from(words[value + 1] as i64) << 64 | i128::from(word)
        } else {
            (word as i64).into()
        };
        // `unmirror` and `unbias` undo the unsigned encodings in which minima and maxima are stored.
        BasicStatistics { n: n.read(words), bad: bad.read(words), sum, min: unmirror(word), max: unbias(word) }
    }
}
