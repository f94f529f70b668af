//! Decides where an event is flagged whose `where` cannot be evaluated. See [`crate::expression::FailureTest`].

use super::{ErrorPolicy, SourcePlan};
use crate::expression::Expression;
use crate::format_level::FormatLevel;
use crate::ids::{Offset, PartitionId};
use crate::time::Timestamp;

impl SourcePlan {
    /// Whether an event of this source can leave `filter` undecided.
    #[must_use]
    pub fn may_leave_undecided(&self, filter: &Expression) -> bool {
        let ignores_errors =
            |slot: usize| self.fields.get(slot).is_some_and(|field| field.rules.on_error == ErrorPolicy::Ignore);
        !filter.failure_tests().is_empty() || filter.inputs().into_iter().any(|(slot, _)| ignores_errors(slot))
    }

    /// Whether a record with this timestamp flags the features whose filters it leaves undecided.
    ///
    /// A changing row must be retracted as it was added, so the rows from before the upgrade never do.
    #[must_use]
    pub fn flags_undecided_filters(&self, log_timestamp: Timestamp) -> bool {
        self.level >= FormatLevel::UNDECIDED_FILTERS && self.past.unflagged_until < Some(log_timestamp)
    }

    /// Whether the cluster has read this event before its upgrade. Training sets, and backfills of imported rows, decode
    /// at the newest level, and need this to give the values that were served.
    #[must_use]
    pub fn was_served_unflagged(&self, partition: PartitionId, offset: Offset) -> bool {
        if partition.is_import() {
            return offset < self.past.unflagged_import_rows;
        }
        self.past.unflagged_ends.get(&partition.number()).is_some_and(|end| offset < *end)
    }
}
