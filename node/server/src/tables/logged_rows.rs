//! Reads a table log for its loader: from its segments, and from the event history where those are deleted.

use std::ops::{ControlFlow, Range};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use featuregrid_actors::decode::{RawRecord, RecordDecoder, RecordOutcome};
use featuregrid_actors::tables::LoadError;
use featuregrid_base::background;
use featuregrid_files::past::{HistoryListing, PastError};
use featuregrid_protocol::ids::{Offset, PartitionId};
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::position::PartitionPosition;
use featuregrid_protocol::table_log::{TableRecord, TableSegment};
use featuregrid_tables::log::TableLog;
use featuregrid_tables::sources::waiting;

use crate::past::PastReader;
use crate::services::NodeServices;

pub(super) struct LoggedRows<'a> {
    pub(super) services: &'a NodeServices,
    pub(super) plan: &'a Plan,
    pub(super) log: &'a TableLog,
    pub(super) partition: PartitionId,
    pub(super) is_cancelled: &'a AtomicBool,
    pub(super) take: &'a mut dyn FnMut(TableRecord) -> Result<(), LoadError>,
    /// With the plan of the loader, which has all erasures.
    pub(super) erasures: RecordDecoder,
    /// Describes the first records that are lost.
    pub(super) gap: Option<String>,
}

impl LoggedRows<'_> {
    /// The bounds are those of segments.
    pub(super) fn read(&mut self, Range { mut start, end }: Range<Offset>) -> Result<(), LoadError> {
        while start < end {
            start = match background::handle().block_on(self.log.segment_with(start)).map_err(waiting)? {
                Some(segment) => self.read_segment(segment)?,
                None => {
                    let until = self.log.segment_after(start).min(end);
                    self.read_history(start..until).map(|()| until).map_err(waiting)?
                }
            };
        }
        Ok(())
    }

    /// Like the history and backfills, it skips records without a usable time under the plan in force at their offset.
    /// Returns the end of the segment.
    fn read_segment(&mut self, TableSegment { head, records, .. }: TableSegment) -> Result<Offset, LoadError> {
        let history = self.services.plans.history();
        let mut decoder: Option<RecordDecoder> = None;
        for (offset, record) in (head.first..).zip(records) {
            let then = history.plan_at(self.partition, offset);
            decoder.take_if(|decoder| decoder.plan().index != then.index);
            let new = || RecordDecoder::without_views(Arc::clone(then), self.partition, PartitionPosition::start(0));
            let raw = RawRecord { offset, log_timestamp: head.load_time, ..(&record).into() };
            if !is_erased(&mut self.erasures, &raw)
                && decoder.get_or_insert_with(new).record(&raw).is_some_and(RecordOutcome::is_accepted)
            {
                (self.take)(record)?;
            }
        }
        Ok(head.end)
    }

    fn read_history(&mut self, offsets: Range<Offset>) -> Result<(), PastError> {
        let NodeServices { runtime, objects, .. } = self.services;
        let source = self.partition.source();
        let name = &self.plan.sources[usize::from(source.0)].name;
        let listing = runtime.block_on(HistoryListing::read(&**objects, None))?;
        let files = listing.of_partition(name, self.partition).map_or(&[][..], |history| &history.files);
        let first = files.partition_point(|file| file.name.from <= offsets.start).saturating_sub(1);
        let reader = PastReader::new(self.plan, self.services, self.is_cancelled);
        let mut next = offsets.start;
        for file in files[first..].iter().take_while(|file| file.name.from < offsets.end) {
            let file = match reader.fetch(file) {
                Err(PastError::Damaged(_)) => continue,
                file => file?,
            };
            if file.footer.from.next <= next && !file.footer.is_missing {
                next = next.max(file.footer.to.next);
            }
            let _ = reader.read_history(source, file, &mut |record| {
                if let Some(raw) = record.raw().filter(|raw| offsets.contains(&raw.offset))
                    && !is_erased(&mut self.erasures, raw)
                {
                    let payload = raw.payload.map(<[u8]>::to_vec);
                    (self.take)(TableRecord { key: None, payload, headers: raw.headers.to_vec() })?;
                }
                Ok(ControlFlow::Continue(()))
            })?;
        }
        if next < offsets.end {
            self.gap.get_or_insert(format!("the file of the history with offset {next} is lost or damaged"));
        }
        Ok(())
    }
}

/// Equally before and after the rewriting of its file.
fn is_erased(erasures: &mut RecordDecoder, record: &RawRecord<'_>) -> bool {
    record.is_erased() || erasures.remains(record).is_some()
}
