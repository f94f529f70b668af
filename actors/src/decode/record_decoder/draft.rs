//! Splits the decoding of a record in two, so that the costly part can run on any thread.
//!
//! Only three things depend on earlier records: lateness, the maximum event time in an [`EventId`], and which paths no
//! event has had. One decoder drafts a record as if it were the first, and the decoder of its partition accepts the
//! draft in order.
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
        std::mem::swap(&mut self.chunk.open.rows, rows);
        let outcome = decode(self);
        std::mem::swap(&mut self.chunk.open.rows, rows);

        self.chunk.position.next = 0;
        // After a single record, these two fields hold its oldest and newest event time.
        let oldest = std::mem::replace(&mut self.chunk.last_event_time, Timestamp::MIN);
        let newest = std::mem::replace(&mut self.chunk.position.max, Timestamp::MIN);

        // Tables cannot be drafted, because their maximum time is not one of the times of their rows.
        let is_used = !self.kind.has_table_log()
            && self.erased().is_none()
            && matches!(outcome, Some(RecordOutcome::Routed(_) | RecordOutcome::Unmatched));
        let is_plausible = [oldest, newest].into_iter().all(|time| epoch::implausibility(time).is_none());
        // Faults and the first use of a schema are left to the partition's decoder, which reports them.
        let has_nothing_to_report = is_plausible && self.chunk.faults.list.is_empty();
        (is_used && has_nothing_to_report && self.new_schema().is_none()).then_some(DraftTimes { oldest, newest })
    }

    /// Whether a draft needs the offset of its record, for a field or for an erasure.
    pub(crate) fn reads_offset(&self) -> bool {
        // Erasures compare offsets only if the records come from the cluster's log rather than from files.
        self.reader.extractor.reads_offset()
            || (self.has_erasures() && self.reader.source_plan().past.keys.log.is_some())
    }

    /// Counts a drafted record with these rows, which stay with the caller, and returns the maximum event time before
    /// it. A late record is left unprocessed.
    #[inline]
    pub(crate) fn accept_draft(
        &mut self,
        record: &ParsedRecord<'_>,
        DraftTimes { oldest, newest }: DraftTimes,
        rows: &[RowHead],
    ) -> Option<Timestamp> {
        let max_before = self.chunk.accept_times(record, oldest, newest).ok()?;
        for row in rows {
            if let Some(at) = self.chunk.projectors.iter().position(|projector| projector.index == row.view) {
                self.chunk.open.views[at].rows += 1;
            }
        }

        let outcome = if rows.is_empty() { RecordOutcome::Unmatched } else { RecordOutcome::Routed(rows.len()) };
        self.process(record.offset, |_| outcome).map(|_| max_before)
    }
}
