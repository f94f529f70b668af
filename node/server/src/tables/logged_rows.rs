//! Reads a *table log*, the records that a loader has copied from a table's source. Recent records are in *segments* in
//! the object store. Where those have been deleted, the records come from the event history.

use std::ops::{ControlFlow, Range};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use featuregrid_actors::decode::{RawRecord, RecordDecoder, RecordOutcome};
use featuregrid_actors::tables::LoadError;
use featuregrid_archive::PastError;
use featuregrid_archive::reader::{HistoryPiece, ScanLength};
use featuregrid_archive::segments::SegmentLog;
use featuregrid_base::background;
use featuregrid_protocol::derived::RecordPlace;
use featuregrid_protocol::ids::{Offset, PartitionId};
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::position::PartitionPosition;
use featuregrid_protocol::table_log::{TableRecord, TableSegment};
use featuregrid_tables::sources::waiting;

use crate::past::PastReader;
use crate::services::NodeServices;

pub(super) struct LoggedRows<'a> {
    pub(super) services: &'a NodeServices,
    pub(super) plan: &'a Plan,
    pub(super) log: &'a SegmentLog,
    pub(super) partition: PartitionId,
    pub(super) is_cancelled: &'a AtomicBool,
    /// Receives each record.
    pub(super) take: &'a mut dyn FnMut(RecordPlace, TableRecord) -> Result<(), LoadError>,
    /// A decoder that only recognizes erased records, under the loader's plan, which has all erasures.
    pub(super) erasures: RecordDecoder,
    /// Describes the first records that are lost.
    pub(super) gap: Option<String>,
}

impl LoggedRows<'_> {
    /// Passes the records at these offsets to `take`. Among the stored segments, the bounds must be those of segments.
    pub(super) fn read(&mut self, Range { mut start, end }: Range<Offset>) -> Result<(), LoadError> {
        while start < end {
            let segments = background::handle().block_on(self.log.segments_from(start)).map_err(waiting)?;
            if segments.is_empty() {
                // The segment at `start` is deleted, so the history supplies the records up to the next segment.
                let until = self.log.segment_after(start).min(end);
                self.read_history(start..until).map_err(waiting)?;
                start = until;
            }
            for segment in segments.into_iter().take_while(|segment| segment.head.first < end) {
                start = self.read_segment(segment)?;
            }
        }
        Ok(())
    }

    /// Passes on the records of a segment, and returns its end. Like the history and backfills, this skips records
    /// without a usable time under the plan in force at their offset.
    fn read_segment(&mut self, TableSegment { head, records, .. }: TableSegment) -> Result<Offset, LoadError> {
        let plans = self.services.plans.history();
        // Unlike `self.erasures`, this decoder follows the plan of each offset, and is rebuilt when that changes.
        let mut decoder: Option<RecordDecoder> = None;
        for (offset, record) in (head.first..).zip(records) {
            let plan = plans.plan_at(self.partition, offset);
            if decoder.as_ref().is_some_and(|decoder| decoder.plan().index != plan.index) {
                decoder = None;
            }

            let new_decoder =
                || RecordDecoder::without_views(Arc::clone(plan), self.partition, PartitionPosition::start(0));
            let raw = RawRecord { offset, log_timestamp: head.load_time, ..(&record).into() };
            if is_erased(&mut self.erasures, &raw) {
                continue;
            }

            let outcome = decoder.get_or_insert_with(new_decoder).record(&raw);
            if outcome.is_some_and(RecordOutcome::is_accepted) {
                (self.take)(RecordPlace { offset, log_timestamp: head.load_time, admit: false }, record)?;
            }
        }
        Ok(head.end)
    }

    fn read_history(&mut self, offsets: Range<Offset>) -> Result<(), PastError> {
        let source = self.partition.source();
        let name = &self.plan.sources[source].name;
        let history = self.services.runtime.block_on(self.services.history_of(self.plan, name))?;
        let history = history.partition(self.partition.number());
        let reader = PastReader::new(self.plan, self.services, self.is_cancelled);

        for piece in reader.scan(&history, offsets.clone(), ScanLength::Whole)? {
            let file = match piece? {
                HistoryPiece::File(file) => *file,
                HistoryPiece::Gap(first, _) => {
                    self.note_gap(first);
                    continue;
                }
            };
            // Such a file stands for records that were deleted before they reached the history.
            if file.footer.is_missing {
                self.note_gap(file.footer.from.next.max(offsets.start));
            }

            let _ = reader.read_history(source, file, &mut |record| {
                if let Some(raw) = record.raw().filter(|raw| offsets.contains(&raw.offset))
                    && !is_erased(&mut self.erasures, raw)
                {
                    let payload = raw.payload.map(<[u8]>::to_vec);
                    let place = RecordPlace { offset: raw.offset, log_timestamp: raw.log_timestamp, admit: false };
                    (self.take)(place, TableRecord { key: None, payload, headers: raw.headers.to_vec() })?;
                }
                Ok(ControlFlow::Continue(()))
            })?;
        }
        Ok(())
    }

    fn note_gap(&mut self, first: Offset) {
        self.gap.get_or_insert(format!("the history file with offset {first} is lost or damaged"));
    }
}

/// Whether a record is erased, whether or not its file has been rewritten yet.
fn is_erased(erasures: &mut RecordDecoder, record: &RawRecord<'_>) -> bool {
    if record.is_erased() {
        return true;
    }
    // The matcher returns the stub that replaces an erased record, and `None` for any other record.
    let replacement = erasures.erasure_matcher().remains(record);
    replacement.is_some()
}
