//! The words of the one statistic that a basic feature reads, located once for its plan.

use featuregrid_protocol::plan::Operator;

use super::layout::CountSlot;
use super::{CellForm, CellShape, unbias, unmirror};
use crate::aggregate::BasicStatistics;

/// By form of the cells.
#[derive(Clone, Copy, Debug)]
pub(crate) struct BasicSlots([FormSlots; 2]);

#[derive(Clone, Copy, Debug)]
struct FormSlots {
    n: CountSlot,
    bad: CountSlot,
    /// The sum, the minimum or the maximum. For a count, it is any word.
    value: usize,
    is_wide_sum: bool,
}

impl CellShape {
    /// The slots in a list of cells, for the one at index `row`. `None` if the column lacks what the operator needs.
    pub(crate) fn basic_slots(&self, row: usize, column: usize, operator: Operator) -> Option<BasicSlots> {
        let of_form = |form| {
            let place = &self.layout(form).places[column];
            let first = row * self.words(form);
            let (value, is_sum) = match operator {
                Operator::Count => (0, false),
                Operator::Sum | Operator::Mean => (place.sum?, true),
                Operator::Min | Operator::All => (place.min?, false),
                Operator::Max | Operator::Any => (place.max?, false),
                _ => return None,
            };
            Some(FormSlots {
                n: place.n.after(first),
                bad: place.bad.map_or(CountSlot::ZERO, |bad| bad.after(first)),
                value: first + value,
                is_wide_sum: is_sum && form == CellForm::Wide,
            })
        };
        Some(BasicSlots([of_form(CellForm::Narrow)?, of_form(CellForm::Wide)?]))
    }
}

impl BasicSlots {
    /// Of `sum`, `min` and `max`, only that of the operator has a meaning.
    #[inline(always)]
    pub(crate) fn load(&self, words: &[u64], form: CellForm) -> BasicStatistics {
        let FormSlots { n, bad, value, is_wide_sum } = &self.0[form as usize];
        let word = words[*value];
        let sum = if *is_wide_sum {
            i128::from(words[value + 1] as i64) << 64 | i128::from(word)
        } else {
            (word as i64).into()
        };
        BasicStatistics { n: n.read(words), bad: bad.read(words), sum, min: unmirror(word), max: unbias(word) }
    }
}
