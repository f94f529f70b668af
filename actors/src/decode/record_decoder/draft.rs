//! Splits the decoding of a record in two, so that the costly part can run on any thread.
//!
//! First, any decoder *drafts* the record: it produces the rows as if the record were the first of its partition. Then
//! the partition's own decoder accepts the drafts in offset order. This works because only three things depend on
//! earlier records: lateness, the maximum event time in an [`EventId`], and which declared paths have not occurred yet.
//!
//! [`EventId`]: featuregrid_protocol::row::EventId

use featuregrid_protocol::row::{RowBatch, RowHead};
use featuregrid_protocol::time::{Timestamp, epoch};

use super::RecordDecoder;
use crate::decode::record::{ParsedRecord, RecordOutcome};

/// The oldest and newest event time of a record that was drafted without any problem.
#[derive(Clone, Copy, Debug)]
pub(crate) struct DraftTimes {
    pub(crate) oldest: Timestamp,
    pub(crate) newest: Timestamp,
}

impl RecordDecoder {
    /// Appends the rows that `decode` produces to `rows`, and resets the decoder to the start of the partition. Returns
    /// `None` if the record or one of its values is refused or suspicious. The appended rows are then meaningless.
    #[inline]
    pub(crate) fn draft(
        &mut self,
        rows: &mut RowBatch,
        decode: impl FnOnce(&mut Self) -> Option<RecordOutcome>,
    ) -> Option<DraftTimes> {
        // The decoder appends to its own batch, so put the caller's batch in its place for this one record.
        std::mem::swap(&mut self.chunk.open.rows, rows);
        let outcome = decode(self);
        std::mem::swap(&mut self.chunk.open.rows, rows);

        // Reset the offset and the times, so that the next record also counts as the first of its partition.
        self.chunk.position.next = 0;
        // After a single record, these two fields hold its oldest and newest event time.
        let oldest = std::mem::replace(&mut self.chunk.last_event_time, Timestamp::MIN);
        let newest = std::mem::replace(&mut self.chunk.position.max, Timestamp::MIN);

        // Tables cannot be drafted, because their maximum time is not one of the times of their rows.
        if self.kind.has_table_log() || self.erased().is_some() {
            return None;
        }
        if !matches!(outcome, Some(RecordOutcome::Routed(_) | RecordOutcome::Unmatched)) {
            return None;
        }

        // Implausible times, faults and the first use of a schema are left to the partition's decoder, which reports
        // them.
        let is_implausible = [oldest, newest].into_iter().any(|time| epoch::implausibility(time).is_some());
        if is_implausible || !self.chunk.faults.list.is_empty() || self.new_schema().is_some() {
            return None;
        }
        Some(DraftTimes { oldest, newest })
    }

    /// Whether a draft needs the offset of its record, for a field or for an erasure.
    pub(crate) fn reads_offset(&self) -> bool {
        // Erasures compare offsets only if the records come from the cluster's log rather than from files.
        self.reader.extractor.reads_offset()
            || (self.has_erasures() && self.reader.source_plan().past.keys.log.is_some())
    }

    /// Advances past a drafted record and counts its `rows`, without storing them. Returns the maximum event time
    /// before the record. A record that fails the time checks is left unprocessed, and yields `None`.
    #[inline]
    pub(crate) fn accept_draft(
        &mut self,
        record: &ParsedRecord<'_>,
        DraftTimes { oldest, newest }: DraftTimes,
        rows: &[RowHead],
    ) -> Option<Timestamp> {
        let max_before = self.chunk.accept_times(record, oldest, newest).ok()?;
        // Each view of the source has a projector, and its counters are at the same index.
        for row in rows {
            if let Some(at) = self.chunk.projectors.iter().position(|projector| projector.index == row.view) {
                self.chunk.open.views[at].rows += 1;
            }
        }

        let outcome = if rows.is_empty() { RecordOutcome::Unmatched } else { RecordOutcome::Routed(rows.len()) };
        // Advance the offset and count the outcome, as for a record that this decoder has classified itself.
        self.process(record.offset, |_| outcome)?;
        Some(max_before)
    }
}
