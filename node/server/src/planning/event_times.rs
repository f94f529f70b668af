//! Scans the event times of a source's past records, in the event history and the log, so that an import can be
//! compared with them.

use std::ops::ControlFlow;
use std::sync::Arc;

use featuregrid_actors::decode::RecordDecoder;
use featuregrid_actors::ownership::control::ActivationHistory;
use featuregrid_archive::PastError;
use featuregrid_archive::reader::ScanLength;
use featuregrid_base::error::ClassifiedError;
use featuregrid_files::event_files::SharedSchemas;
use featuregrid_files::schemas::OfflineSchemas;
use featuregrid_protocol::ids::{Offset, PartitionId, SourceId};
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::position::LogCursor;
use featuregrid_protocol::time::Timestamp;

use super::ChangePlanner;
use super::past::{FoundPartition, PastEvents};
use crate::past::{PastReader, PastRecord, read_in_background};

/// An event of the topic that has passed the time checks. It may be a duplicate, or replaced by an import.
#[derive(Clone, Copy, Debug)]
pub(super) struct TopicEvent {
    pub(super) partition: PartitionId,
    pub(super) offset: Offset,
    pub(super) time: Timestamp,
}

pub(super) trait TopicEventVisitor: Send + 'static {
    /// Receives the events of a partition in offset order. `Break` skips the rest of that partition.
    fn visit(&mut self, event: TopicEvent) -> ControlFlow<()>;
}

impl ChangePlanner {
    /// Visits all events of a source from the time `from` on, and possibly some earlier ones. Reads the event history
    /// first, and then the log as far as this node has consumed it. The scan runs at low priority, and stops if the
    /// future is dropped.
    ///
    /// # Errors
    /// The store or the log is unavailable, or a history file is damaged or missing. With `allow_gap`, the scan begins
    /// after such a file instead.
    pub(super) async fn scan_event_times<V: TopicEventVisitor>(
        &self,
        served: &Plan,
        source: SourceId,
        from: Timestamp,
        allow_gap: bool,
        mut visitor: V,
    ) -> Result<V, ClassifiedError> {
        let past = PastEvents::list(&self.services, served).await?;
        let partitions = past.find_files(source, &served.sources[source], from, allow_gap).await?;
        let consumed_offsets = past.reached.offsets;

        let services = Arc::clone(&self.services);
        let scanned = read_in_background(move |is_cancelled| {
            let plans = services.plans.history();
            let schemas = SharedSchemas::offline(OfflineSchemas::new(Some(Arc::clone(&services.objects)), None));
            let mut reader = PastReader::new(&plans.latest().plan, &services, is_cancelled);
            for (partition, found) in partitions {
                let decoder = decoder_at(&plans, partition, found.past.read.start);
                let mut scan = PartitionScan { plans: &plans, schemas: &schemas, decoder, visitor: &mut visitor };
                scan.read(&mut reader, &found, consumed_offsets.get(partition))?;
            }
            Ok(visitor)
        });
        Ok(scanned.await?)
    }
}

/// A decoder for the definitions that were in force at `start`, which also skips the records of later erasures.
fn decoder_at(plans: &ActivationHistory, partition: PartitionId, start: LogCursor) -> RecordDecoder {
    let plan = plans.plan_at(partition, start.next).with_erasures_of(&plans.latest().plan);
    // Only the times are needed, so the decoder builds no rows for views.
    RecordDecoder::without_views(plan, partition, start.into()).of_log()
}

struct PartitionScan<'a, V> {
    plans: &'a ActivationHistory,
    schemas: &'a SharedSchemas,
    decoder: RecordDecoder,
    visitor: &'a mut V,
}

impl<V: TopicEventVisitor> PartitionScan<'_, V> {
    /// Reads the partition's history files, and then its log up to the offset `end`.
    fn read(&mut self, reader: &mut PastReader<'_>, found: &FoundPartition, end: Offset) -> Result<(), PastError> {
        let partition = self.decoder.partition();
        // The history supplies the offsets from `start` to `history_end`, and the log those from `log_start` on.
        let offsets = &found.past.read;
        let archived = offsets.start.next..offsets.history_end;
        for piece in reader.scan(&found.history, archived, ScanLength::Whole)? {
            let flow = reader
                .read_history(partition.source(), piece?.require_file()?, &mut |record| self.visit_record(record))?;
            if flow.is_break() {
                return Ok(());
            }
        }

        reader.read_log(partition, offsets.log_start..end, &mut |record| self.visit_record(record)).map(drop)
    }

    fn visit_record(&mut self, record: &PastRecord<'_>) -> anyhow::Result<ControlFlow<()>> {
        let partition = self.decoder.partition();
        let offset = record.offset;
        // Switch decoders where the definitions have changed.
        if self.plans.index_at(partition, offset) != self.decoder.plan().index {
            self.decoder =
                decoder_at(self.plans, partition, LogCursor { next: offset, max: self.decoder.position().max });
        }

        // A rejected record yields no event, and a record of a source with `explode` may yield several.
        let mut times = Vec::new();
        record.decode(&mut self.decoder, self.schemas, |event| times.extend(event.event_time))?;
        Ok(times.into_iter().try_for_each(|time| self.visitor.visit(TopicEvent { partition, offset, time })))
    }
}
