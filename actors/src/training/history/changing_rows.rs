//! Handles sources with `row_key` in a training set. A change retracts the old version of a row and adds the new one,
//! and this file decides from when both are visible (docs/internals/protocols.md, section U, rule R7).
//!
//! The mode *as known* reproduces what was served, so a change is visible from `applied_at`, when the cluster applied
//! it. The mode *as happened* uses the time of the change itself. The *first load* is the cluster's initial copy of all
//! rows, which ends at the offset `first_load_end`, if that is known.

use featuregrid_protocol::ids::{Offset, PartitionId, SourceId};
use featuregrid_protocol::time::Timestamp;

use super::TrainingHistory;
use crate::tables::TimedRows;
use crate::training::TrainingMode;

impl TrainingHistory {
    /// Stores the rows of the record that was decoded last.
    pub(super) fn retain_change(&mut self, id: PartitionId, offset: Offset, applied_at: Timestamp) {
        let Some(partition) = self.partitions.get_mut(&id) else { return };
        partition.open.clear();
        let (Some(chunk), Some(changed)) = (partition.decoder.cut(), partition.decoder.changed_row()) else { return };
        let source = partition.decoder.source_plan();

        // A record from the cluster's own history includes its retractions. For other input, they are computed here.
        let has_retractions = source.past.first_load_end.is_some() && changed.is_linked;
        let TimedRows { since: changed_at, rows } = if has_retractions {
            TimedRows { since: changed.since, rows: chunk.rows }
        } else {
            self.current_rows.entry(id.source()).or_default().replace(changed, offset, &chunk.rows)
        };

        let visible_from = match (self.known, source.past.first_load_end) {
            (TrainingMode::AsHappened, _) | (TrainingMode::AsKnown, None) => changed_at,
            // No read can have seen only a part of the first load, so all of it is visible by `versions_from`.
            (TrainingMode::AsKnown, Some(end)) if offset < end => applied_at.min(source.past.versions_from),
            (TrainingMode::AsKnown, Some(_)) => applied_at,
        };

        for row in rows.iter() {
            self.retention.add(id, source, &row, visible_from, false);
        }
    }

    /// See [`CurrentRows::warnings`](crate::tables::CurrentRows::warnings).
    pub fn warnings_about_changes(&self) -> impl Iterator<Item = (SourceId, String)> {
        self.current_rows.iter().flat_map(|(source, rows)| rows.warnings().map(|warning| (*source, warning)))
    }
}
