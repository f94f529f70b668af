//! Sources with `row_key`, whose records replace rows (docs/internals/protocols.md, section U).
//!
//! Such a source is planned as a table without timestamps. The view of that table, its *row view*, holds the newest
//! record of each row. Only the loader, the task that copies records from the topic, reads the row view. The feature
//! views of the source aggregate the current rows.

use super::{JoinKey, Operator, Plan, ViewPlan};
use crate::expression::Expression;
use crate::ids::ColumnId;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RowKeyPlan {
    /// The parts of the key that identifies a row, each with its name.
    pub parts: Vec<(String, JoinKey)>,
    /// The condition under which a record deletes its row.
    pub delete_if: Option<Expression>,
    /// A hash of `parts` and `delete_if`, including the definitions of the fields that they use.
    pub id: ColumnId,
}

impl ViewPlan {
    /// A row view stores whole records, so it is the only kind of table without fields.
    #[must_use]
    pub fn is_row_view(&self) -> bool {
        self.table.as_ref().is_some_and(|row| row.fields.is_empty())
    }
}

impl Plan {
    /// [`Self::views`], and then [`Self::row_views`].
    pub fn served_views(&self) -> impl Iterator<Item = &ViewPlan> + Clone {
        self.views.iter().chain(&self.row_views)
    }
}

impl Operator {
    /// Whether a row can be subtracted from its accumulators (docs/internals/protocols.md, section U, rule R5).
    #[must_use]
    pub fn is_retractable(self) -> bool {
        use Operator::*;
        matches!(self, Count | Rate | Sum | Mean | Variance(_) | Stddev(_))
            || matches!(self, DecayedCount | DecayedSum | DecayedMean | DecayedVariance | DecayedStddev)
    }
}
