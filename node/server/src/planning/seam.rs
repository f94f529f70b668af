//! Scans a topic's events to check the *seam* of an import: the time at which the imported events end and the topic's
//! events take over. No event may fall between the two. The decision logic is in [`ImportSeam`].
//!
//! An import supplies past events from files, and takes effect through a backfill. `served` is the plan in force. A
//! scan reads the topic's older events from the event history. If a history file is missing or damaged, the scan fails,
//! or with `allow_gap` begins after that file.

use std::ops::{ControlFlow, Range};

use featuregrid_actors::backfill::{ImportProposal, ImportSeam, SeamPass};
use featuregrid_archive::PastError;
use featuregrid_base::error::ClassifiedError;
use featuregrid_files::import::require_stored;
use featuregrid_protocol::ids::SourceId;
use featuregrid_protocol::import::ImportedPast;
use featuregrid_protocol::plan::{BackfillPlan, Plan, SourcePlan};
use featuregrid_protocol::position::OffsetVector;
use featuregrid_protocol::time::Timestamp;

use super::ChangePlanner;
use super::event_times::{TopicEvent, TopicEventVisitor};
use super::past::PastEvents;

impl ChangePlanner {
    /// Compares the proposed import with the topic's events. The pass `Beginning` looks for an event before the files
    /// of a first import, and the pass `End` reads the events that lead up to the seam.
    pub(super) async fn examine_seam(
        &self,
        served: &Plan,
        past: &PastEvents<'_>,
        id: SourceId,
        proposal: ImportProposal,
        allow_gap: bool,
    ) -> Result<ImportSeam, ClassifiedError> {
        let source = &served.sources[id];
        // Find the newest event that can no longer be read. This step only measures what is missing, so it tolerates a
        // gap whatever the caller allows.
        let readable_by_partition = past.find(id, source, proposal.from, /* allow_gap */ true).await?;
        let newest_missing = readable_by_partition
            .values()
            .map(|partition| partition.newest_missing)
            .fold(source.past.newest_deleted, Timestamp::max);

        let mut seam = ImportSeam::new(proposal, source.past.import.as_ref(), newest_missing);
        for pass in [SeamPass::Beginning, SeamPass::End] {
            // Skip a pass that is not needed, or that would start after the topic's newest event, if that is known.
            let newest = past.reached.max_event_time(id).unwrap_or(Timestamp::MAX);
            let Some(from) = seam.start_of(pass).filter(|from| *from <= newest) else { continue };
            let scan = SeamScan { seam, pass };
            seam = self.scan_event_times(served, id, from, allow_gap, scan).await?.seam;
        }
        Ok(seam)
    }

    /// Counts the dead letters with an event time in `times` that were replayed after that time had been imported. Such
    /// events count on top of the imported rows.
    pub async fn count_replayed(
        &self,
        served: &Plan,
        id: SourceId,
        times: Range<Timestamp>,
    ) -> Result<u64, ClassifiedError> {
        let source = &served.sources[id];
        let imported_until = source.past.import.as_ref().map_or(Timestamp::MIN, ImportedPast::until);
        if times.start >= imported_until {
            return Ok(0);
        }

        let from = source.log_needed_from(times.start);
        let count = ReplayCount { source: source.clone(), times, events: 0 };
        Ok(self.scan_event_times(served, id, from, /* allow_gap */ true, count).await?.events)
    }

    /// Runs the last checks before a backfill with an import takes effect. The files must still exist: an upload skips
    /// the files of an earlier attempt, which the janitor may have deleted before the backfill began.
    pub(crate) async fn check_import(&self, served: &Plan, backfill: &BackfillPlan) -> Result<(), ClassifiedError> {
        if let Some(import) = backfill.request.import.as_ref().filter(|import| import.rows > 0) {
            let source = &backfill.target.sources[import.source];
            let stored = require_stored(&*self.services.objects, source.stored_name(), import.id).await;
            stored.map_err(PastError::of)?;
        }
        self.check_addition(served, backfill).await
    }

    /// Refuses an addition (an import that assumes that the topic has no event in its interval) if such an event
    /// arrived between the planning and the backfill's control entry (trace G16 in `docs/internals/protocols.md`).
    async fn check_addition(&self, served: &Plan, backfill: &BackfillPlan) -> Result<(), ClassifiedError> {
        let Some(import) = &backfill.request.import else { return Ok(()) };
        if !backfill.is_addition() {
            return Ok(());
        }

        // The added interval begins where the earlier import ends.
        let from = served.sources[import.source].past.import.as_ref().map_or(Timestamp::MIN, ImportedPast::until);
        // `backfill.at` is the position in the log at which the backfill began. If all events before that position are
        // older than the interval, no scan is needed.
        if backfill.at.max_event_time(import.source).is_some_and(|newest| newest < from) {
            return Ok(());
        }

        // The scan ends at the positions of this node's replicas, so these must first reach the entry's offsets.
        // `positions` waits for that, and its result is not needed. `fed` lists the ranges that follow the log.
        let router = &self.services.router;
        router.positions(&router.replicas().view().fed(), &backfill.at.offsets).await;

        let search = IntervalSearch { times: from..import.until, before: backfill.at.offsets.clone(), found: None };
        match self.scan_event_times(served, import.source, from, /* allow_gap */ false, search).await?.found {
            None => Ok(()),
            Some(time) => Err(ClassifiedError::refused(format!(
                "the topic received an event dated {time} while the import of that time range was starting; repeat the import"
            ))),
        }
    }
}

struct SeamScan {
    seam: ImportSeam,
    pass: SeamPass,
}

impl TopicEventVisitor for SeamScan {
    fn visit(&mut self, event: TopicEvent) -> ControlFlow<()> {
        self.seam.observe(self.pass, event.time)
    }
}

struct ReplayCount {
    source: SourcePlan,
    times: Range<Timestamp>,
    events: u64,
}

impl TopicEventVisitor for ReplayCount {
    fn visit(&mut self, TopicEvent { partition, offset, time }: TopicEvent) -> ControlFlow<()> {
        if self.times.contains(&time) && self.source.arrives_after_import(partition, offset, time) {
            self.events += 1;
        }
        ControlFlow::Continue(())
    }
}

/// Searches for an event whose time is within `times` and whose offset is below `before`.
struct IntervalSearch {
    times: Range<Timestamp>,
    before: OffsetVector,
    found: Option<Timestamp>,
}

impl TopicEventVisitor for IntervalSearch {
    fn visit(&mut self, event: TopicEvent) -> ControlFlow<()> {
        // `Break` skips only the rest of this partition, so the other partitions check `found` too.
        if self.found.is_some() || event.offset >= self.before.get(event.partition) {
            return ControlFlow::Break(());
        }
        self.found = self.times.contains(&event.time).then_some(event.time);
        ControlFlow::Continue(())
    }
}
