//! Decodes records for *prepared views*, the hidden views that a backfill builds (`docs/internals/protocols.md`,
//! section G, rule R3).
//!
//! The definitions that were in force at a record decide whether it is an event. A second decoder, in the field
//! `prepared`, then *projects* the event: it makes the rows of the prepared views. So these views affect no counter,
//! dead letter or sink. There are three arrangements:
//!
//! ```text
//! records              set up by            outer decoder                        `prepared`
//! log                  enable_backfill      classifies; rows of its own views    rows of prepared views
//! log, for `explain`   project_with         only classifies                      rows of the explanation
//! history or import    of_prepared_views    rows of prepared views               none; all records are events
//! ```
//!
//! A decoder collects rows and counters in an open *chunk*, until `cut` ends it.
//!
//! A *doubt* is an event that an approximate lookup may have assigned to the wrong entity. Until the cut, the chunk's
//! map `deltas.views` counts only doubts. `cut` then adds the row counts of the views to the same map.

use std::sync::Arc;

use featuregrid_protocol::ids::PartitionId;
use featuregrid_protocol::plan::{BackfillPlan, Plan};
use featuregrid_protocol::position::{LogCursor, PartitionCounters, PartitionPosition};
use featuregrid_protocol::time::Timestamp;

use super::RecordDecoder;
use super::kind_state::KindState;
use crate::decode::absence::AbsenceTally;
use crate::decode::record::{DeadReason, RawRecord, RecordOutcome};

impl RecordDecoder {
    /// A decoder of the prepared views alone, for records that are known to be events. `in_force` is the plan under
    /// which the records were written.
    pub(crate) fn of_prepared_views(
        backfill: &BackfillPlan,
        in_force: &Plan,
        partition: PartitionId,
        start: PartitionPosition,
    ) -> Self {
        let mut decoder = Self::new(Arc::new(backfill.decoding_plan(in_force)), partition, start);

        // The indexes of prepared views follow those of the served views.
        let first_view = backfill.first_view as u16;
        for projector in &mut decoder.chunk.projectors {
            projector.index += first_view;
        }
        // A change data capture source also has a hidden view of its raw records.
        if let KindState::ChangingRows(row_key) = &mut decoder.kind
            && let Some(row_view) = &mut row_key.row_view
        {
            *row_view += first_view;
        }
        decoder
    }

    /// Adds the rows of the prepared views to the chunks, up to the next [`Self::switch`].
    pub(crate) fn enable_backfill(&mut self, backfill: &BackfillPlan) {
        let decoder =
            || Self::of_prepared_views(backfill, &self.reader.plan, self.reader.partition, PartitionPosition::start(0));
        // An *addition* is a backfill that reads only imported files, so it needs no rows from the log.
        let takes_rows = backfill.reads(self.reader.partition.source()) && !backfill.is_addition();
        self.prepared = takes_rows.then(|| Box::new(decoder()));
    }

    /// Lets another decoder make the rows of the records that this one accepts.
    pub(crate) fn project_with(&mut self, decoder: Self) {
        self.prepared = Some(Box::new(decoder));
    }

    /// Passes a record that this decoder has classified on to the decoder of the prepared views.
    pub(super) fn prepare(&mut self, record: &RawRecord<'_>, outcome: RecordOutcome, max_before: Timestamp) {
        // The size of the rows depends on the views, so a record that is too large here may fit the prepared views.
        let is_event = self.is_archived(outcome) || outcome == RecordOutcome::Dead(DeadReason::TooLarge);
        if !is_event {
            return;
        }
        let Some(prepared) = &mut self.prepared else { return };

        // The other decoder sees only some records, so it cannot track the partition's maximum event time itself.
        prepared.chunk.position.max = max_before;

        // Lend the open batch to the other decoder, so that the rows of both end up in one chunk.
        std::mem::swap(&mut prepared.chunk.open.rows, &mut self.chunk.open.rows);
        // `admit` skips the lateness check, which this decoder has already made.
        prepared.record(&RawRecord { admit: true, ..*record });
        std::mem::swap(&mut prepared.chunk.open.rows, &mut self.chunk.open.rows);

        // The other decoder is never cut, so its doubts must be reported with this chunk.
        for (id, doubts) in std::mem::take(&mut prepared.chunk.open.deltas.views) {
            self.chunk.open.deltas.views.entry(id).or_default().rows += doubts.rows;
        }
    }

    /// Skips records that cannot be read, and of which only the maximum event time is known.
    pub fn skip_to(&mut self, cursor: LogCursor) {
        self.advance_to(cursor.next);
        self.chunk.position.max = self.chunk.position.max.max(cursor.max);
    }

    /// Takes the doubts about records from before the backfill began. A derived source has such records only in its
    /// history and its imports, while changing rows also come from the log. Call this before `cut`.
    pub(crate) fn take_past_doubts(&mut self) -> PartitionCounters {
        let mut doubts = PartitionCounters::default();
        if self.prepared.is_none() || self.source_plan().has_row_key() {
            doubts.views = std::mem::take(&mut self.chunk.open.deltas.views);
        }
        doubts
    }

    /// The paths that events have lacked under the definitions of the prepared views.
    pub(crate) fn prepared_absence(&mut self) -> &mut AbsenceTally {
        match &mut self.prepared {
            Some(prepared) => &mut prepared.chunk.absence,
            None => &mut self.chunk.absence,
        }
    }

    /// The number of rows that prepared views have rejected since the last call. Call this before `cut`.
    pub(crate) fn take_rejected_rows(&mut self) -> u64 {
        let views = match &mut self.prepared {
            Some(prepared) => &mut prepared.chunk.open.views,
            // This decoder has only prepared views.
            None => &mut self.chunk.open.views,
        };
        let rejected = views.iter().map(|counters| counters.rejected).sum();
        views.fill(Default::default());
        rejected
    }
}
