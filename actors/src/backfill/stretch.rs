//! Chooses the next *stretch* of past records that a node reads for a backfill, and decodes it into frames of rows.
//!
//! A *frame* is a batch with all rows of an interval of offsets. Each *range* of keys on the node tracks its own
//! backfill position, and the stretch depends only on those positions. A reader therefore keeps no state, and if a
//! range ignores a frame, the records are simply read again.
//!
//! A partition is read from the event history up to the offset `history_end`, and from the log from `log_start` on. Any
//! records in between are lost. Reading ends at the range's *live offset*, which ordinary ingest has reached, and where
//! live frames take over:
//!
//! ```text
//! |--- history files ---|--- lost, usually empty ---|--- log ---|--- live frames ...
//!                  history_end                  log_start   live offset
//! ```
//!
//! An import (past events from files) is a partition of its own, whose offsets are row numbers.

use std::sync::Arc;

use featuregrid_protocol::frame::{DecodedChunk, Frame};
use featuregrid_protocol::ids::{ControlIndex, Offset, PartitionId};
use featuregrid_protocol::limits::BACKFILL_TURN_OFFSETS_MAX;
use featuregrid_protocol::plan::BackfillPlan;
use featuregrid_protocol::position::{LogCursor, RangePositions};
use featuregrid_protocol::row::RowBatch;

use crate::decode::RecordDecoder;
use crate::ownership::control::ActivationHistory;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StretchOrigin {
    /// The import file that contains the stretch's first row. All rows are admitted, however late.
    Import,
    /// The history file that contains the stretch's first offset. All records are admitted, however late.
    History,
    /// The topic itself.
    Log,
}

/// Consecutive records of one partition that were written under one plan.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BackfillStretch {
    pub partition: PartitionId,
    pub origin: StretchOrigin,
    /// The first offset, and the maximum event time before that offset.
    from: LogCursor,
    /// The exclusive end offset. The file that is being read may end earlier.
    pub until: Offset,
}

impl BackfillStretch {
    /// The next stretch for the ranges that are furthest behind, or `None` if no range can read the partition now.
    #[must_use]
    pub fn next(history: &ActivationHistory, partition: PartitionId, ranges: &RangePositions) -> Option<Self> {
        let backfill = history.latest().plan.backfill()?;
        let bounds = backfill.partitions.get(&partition)?;
        // Pair each range's backfill position (`cursor`) with the offset at which its reading ends: the live offset, or
        // the row count of an import. Two kinds of ranges are left out. A finished range has no cursor. A range has no
        // end while its ingest is before the offset at which the backfill was requested, because live frames cannot
        // take over earlier.
        let unread = ranges.values().filter_map(|at| backfill.cursor(partition, at).zip(backfill.end(partition, at)));
        let (from, end) = unread.min()?;

        let (origin, until) = if partition.is_import() {
            (StretchOrigin::Import, end)
        } else if from.next < bounds.history_end.min(end) {
            (StretchOrigin::History, bounds.history_end)
        } else {
            let first = from.next.max(bounds.log_start);
            let next_plan_change = history.next_switch(partition, first).map_or(Offset::MAX, |(at, _)| at);
            // Stop at the range's live offset, at a change of definitions, or at the size limit of one stretch.
            let limit = end.min(next_plan_change).min(first + BACKFILL_TURN_OFFSETS_MAX);
            (StretchOrigin::Log, limit.max(first))
        };
        Some(Self { partition, origin, from, until })
    }

    #[must_use]
    pub fn first_offset(&self) -> Offset {
        self.from.next
    }

    /// The rest of the stretch after the records that `decoder` has consumed, or `None` if the stretch is finished.
    #[must_use]
    pub fn after(self, decoder: &BackfillDecoder) -> Option<Self> {
        let from = LogCursor { next: decoder.next_offset(), max: decoder.records.position().max };
        (from.next < self.until).then_some(Self { from, ..self })
    }

    /// Creates the decoder for this stretch. The caller must pass it the records from its `next_offset` on. `begin` is
    /// the offset at which the cluster began to read the partition; the log may have older records, which never count.
    #[must_use]
    pub fn decoder(&self, history: &ActivationHistory, backfill: &BackfillPlan, begin: Offset) -> BackfillDecoder {
        let Self { partition, origin, from, .. } = *self;
        // Files hold only accepted events, which go straight to the views being built (the prepared views). Log records
        // are first checked under the plan that was in force at their offset.
        let records = match origin {
            StretchOrigin::Import => {
                RecordDecoder::of_prepared_views(backfill, &backfill.target, partition, from.into())
            }
            StretchOrigin::History => RecordDecoder::of_prepared_views(
                backfill,
                history.plan_at(backfill.target.sources.root_partition(partition), from.next),
                partition,
                from.into(),
            ),
            StretchOrigin::Log => self.log_decoder(history, backfill, begin),
        };
        BackfillDecoder { records, index: backfill.index, rejected_rows: 0 }
    }

    /// A decoder for the log, positioned at the first record of the stretch that can be read.
    fn log_decoder(&self, history: &ActivationHistory, backfill: &BackfillPlan, begin: Offset) -> RecordDecoder {
        let Self { partition, from, until, .. } = *self;
        let log_start = backfill.partitions.get(&partition).map_or(0, |bounds| bounds.log_start);
        // Skip the offsets that the log has deleted, or that precede the cluster's first offset.
        let first = from.next.max(log_start).max(begin.min(until));
        let in_force = Arc::clone(history.plan_at(partition, first));
        let mut records = RecordDecoder::without_views(in_force, partition, from.into()).of_log();
        records.enable_backfill(backfill);

        // The event times of skipped records are unknown, so `from.max` may be too low. `backfill.at` has the
        // offset and the true maximum from when the backfill was requested. If reading starts at or after that
        // offset, use that maximum instead.
        let max = match backfill.at.maxima.get(&partition) {
            Some(recorded_max) if first >= backfill.at.offsets.get(partition) => *recorded_max,
            _ => from.max,
        };
        records.skip_to(LogCursor { next: first, max });
        records
    }
}

#[derive(Debug)]
pub struct BackfillDecoder {
    pub records: RecordDecoder,
    index: ControlIndex,
    /// The number of rows rejected in all frames so far.
    pub rejected_rows: u64,
}

impl BackfillDecoder {
    #[must_use]
    pub fn next_offset(&self) -> Offset {
        self.records.position().next
    }

    /// Builds a frame from the records decoded since the last frame. Even an empty frame is useful: it lets ranges that
    /// have reached their live offset switch to live frames.
    pub fn frame(&mut self) -> Frame {
        self.rejected_rows += self.records.take_rejected_rows();
        // Doubts count the events that an approximate lookup may have assigned to the wrong entity.
        let deltas = self.records.take_past_doubts();
        let decoded = self.records.cut();
        let to = self.next_offset();
        let max_after = self.records.position().max;
        let (from, max_before, rows) = match decoded {
            Some(chunk) => (chunk.from, chunk.max_before, chunk.rows),
            None => (to, max_after, RowBatch::default()),
        };

        let chunk = DecodedChunk {
            index: self.index,
            from,
            to,
            max_before,
            max_after,
            last_before: None,
            last_after: None,
            deltas,
            rows,
        };
        // Backfill frames use a separate partition id, so that they do not move the live positions.
        chunk.into_local_frame(self.records.partition().backfill())
    }
}
