//! Selects the rows that add to a label. A gap among their times may be a loss of events.

use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::row::Row;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CountedMeasure {
    pub view: usize,
    pub measure: usize,
    /// A bit for each measure of the view that has a value.
    value_measures: u64,
}

impl CountedMeasure {
    #[must_use]
    pub fn new(plan: &Plan, view: usize, measure: usize) -> Self {
        Self { view, measure, value_measures: plan.views[view].value_measures() }
    }

    /// Whether the row has a valid value other than 0 and false, or is just counted. So `any: CONDITION` selects the
    /// same rows as a count with that `where`.
    pub(super) fn counts(&self, row: &Row<'_>) -> bool {
        let valid = row.head.present & !row.head.bad;
        let bit = 1 << self.measure;
        if usize::from(row.head.view) != self.view || valid & bit == 0 {
            return false;
        }
        let earlier_numbers = (valid & self.value_measures & (bit - 1)).count_ones() as usize;
        self.value_measures & bit == 0 || row.numbers[earlier_numbers] != 0
    }
}
