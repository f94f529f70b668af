//! Handles sources with `row_key` in a training set. A change retracts the old version of a row and adds the new one,
//! and this file decides from when both are visible (PROTOCOLS U R7).

use featuregrid_protocol::ids::{Offset, PartitionId, SourceId};
use featuregrid_protocol::time::Timestamp;

use super::TrainingHistory;
use crate::tables::TimedRows;
use crate::training::TrainingMode;

impl TrainingHistory {
    /// Retains the rows of the record that was decoded last. In the mode as happened, they are visible from the time of
    /// the change instead of from `applied_at`.
    pub(super) fn retain_change(&mut self, id: PartitionId, offset: Offset, applied_at: Timestamp) {
        let Some(partition) = self.partitions.get_mut(&id) else { return };
        partition.open.clear();
        let (Some(chunk), Some(changed)) = (partition.decoder.cut(), partition.decoder.changed_row()) else { return };
        let source = partition.decoder.source_plan();

        // A record from the cluster's own history includes its retractions. For other input, they are computed here.
        let TimedRows { since, rows } = match source.past.first_load_end.filter(|_| changed.is_linked) {
            Some(_) => TimedRows { since: changed.since, rows: chunk.rows },
            None => self.current_rows.entry(id.source()).or_default().replace(changed, offset, &chunk.rows),
        };

        let visible_from = match source.past.first_load_end.filter(|_| self.known == TrainingMode::AsKnown) {
            None => since,
            // No read can have seen only a part of the first load.
            Some(end) if offset < end => applied_at.min(source.past.versions_from),
            Some(_) => applied_at,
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
