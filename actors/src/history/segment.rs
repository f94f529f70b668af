//! Selects the events of one history file and determines where the file ends. The event history archives accepted
//! events, and a file never spans two days of log time.
//!
//! A `HistoryLink` is the boundary between two files: the next offset, and the latest event time (`max`), log timestamp
//! (`logged`) and time at which an event became visible to reads (`applied`).

use std::sync::Arc;

use featuregrid_protocol::history::{HistoryFileMetadata, HistoryLink, UtcDay};
use featuregrid_protocol::ids::{Offset, PartitionId};
use featuregrid_protocol::import::ReplayedEvents;
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::position::{PartitionCounters, PartitionPosition};
use featuregrid_protocol::time::Timestamp;

use crate::decode::{ParsedRecord, RawRecord, RecordDecoder};

/// The interval of a partition that becomes one history file. A single plan applies to all of it.
#[derive(Debug)]
pub struct HistorySegment {
    plan: Arc<Plan>,
    /// Decides which records are events, and tracks the position. Produces no rows.
    decoder: RecordDecoder,
    from: HistoryLink,
    /// The end of the interval so far. The offset and the maximum event time are taken from `decoder` at the end.
    to: HistoryLink,
    events: u64,
    /// The bounds of the events that were first rejected and later replayed, after a bulk import had already covered
    /// their times. The imported files may lack these events.
    replayed: Option<ReplayedEvents>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SegmentStep {
    /// The record is an event and was passed to the callback.
    Archived,
    /// The record is not an event.
    Skipped,
    /// The record was logged on a later day. It is not consumed, and the file ends before it.
    NextDay,
}

impl HistorySegment {
    /// Starts at the end of the previous file.
    #[must_use]
    pub fn new(plan: Arc<Plan>, partition: PartitionId, from: HistoryLink) -> Self {
        let start = PartitionPosition { max: from.max, ..PartitionPosition::start(from.next) };
        Self {
            // `of_log` applies the source's policy for records without a log timestamp, as ingest does.
            decoder: RecordDecoder::without_views(Arc::clone(&plan), partition, start).of_log(),
            plan,
            from,
            to: from,
            events: 0,
            replayed: None,
        }
    }

    /// Processes the next record, which became visible at `applied_at`. If it is an event, calls `keep` with its fields
    /// and visibility time. If the source expands a record into several rows (`explode`), `keep` is called for each.
    pub fn record(
        &mut self,
        record: &RawRecord<'_>,
        applied_at: Timestamp,
        mut keep: impl FnMut(&ParsedRecord<'_>, Timestamp),
    ) -> SegmentStep {
        // A producer's clock may be years ahead, but a record cannot be logged after it became visible. Log time also
        // never goes back.
        self.to.logged = record.log_timestamp.min(applied_at).max(self.to.logged);
        if UtcDay::of(self.to.logged) > UtcDay::of(self.from.logged) {
            // `to` becomes the next file's `from`, and already has the new day, so that file accepts this record.
            self.decoder.advance_to(record.offset);
            return SegmentStep::NextDay;
        }

        // Records are applied in offset order, so keep this time monotonic even if the clock is set back.
        let applied = applied_at.max(self.to.applied);
        let partition = self.decoder.partition();
        let inspect = |event: &ParsedRecord<'_>| {
            // `admit` marks a rejected record (dead letter) that was replayed.
            if let Some(time) = event.event_time
                && event.admit
                && self.plan.imports().arrives_after_import(partition, event.offset, time)
            {
                self.replayed = Some(ReplayedEvents::one(event.offset, time).with(self.replayed));
            }
            keep(event, applied);
        };

        match self.decoder.record_and_inspect(record, inspect) {
            Some(outcome) if self.decoder.is_archived(outcome) => {
                self.to.applied = applied;
                self.events += 1;
                SegmentStep::Archived
            }
            _ => SegmentStep::Skipped,
        }
    }

    /// The decoder, for loading the schemas of the next record.
    pub fn decoder(&mut self) -> &mut RecordDecoder {
        &mut self.decoder
    }

    /// Skips to `next`: no records remain before it. `later` is the plan in force from there on.
    pub fn advance_towards(&mut self, next: Offset, later: &Plan) {
        self.decoder.advance_towards(next, later);
    }

    /// The visibility time of the last event.
    #[must_use]
    pub fn applied_at(&self) -> Timestamp {
        self.to.applied
    }

    /// The first unprocessed offset.
    #[must_use]
    pub fn next(&self) -> Offset {
        self.decoder.position().next
    }

    /// Ends the file and returns its metadata.
    #[must_use]
    pub fn end(mut self) -> HistoryFileMetadata {
        // The decoder updates its counters only when its current batch is ended.
        self.decoder.cut();
        let partition = self.decoder.partition().number();
        let gaps = self.decoder.source_plan().stream().gaps.iter().filter(|gap| gap.ends.contains_key(&partition));
        let PartitionPosition { next, max, counters, last } = self.decoder.position();
        let PartitionCounters { records, late, dead_lettered, tombstones, .. } = *counters;
        HistoryFileMetadata {
            index: self.plan.index,
            from: self.from,
            to: HistoryLink { next: *next, max: *max, ..self.to },
            records,
            events: self.events,
            late,
            dead_lettered,
            tombstones,
            is_missing: false,
            last: *last,
            replayed: self.replayed,
            newest_lost: gaps.map(|gap| gap.newest).max(),
        }
    }
}
