//! Reads the *tail* of a source: the last records of each partition. If the log has too few, the last rows of the
//! source's import are added.
//!
//! The records come from up to three places, oldest first: the imported files, the event history (only for a derived
//! source whose own log is too young), and the log.

use std::collections::BTreeMap;
use std::ops::{ControlFlow, Range};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use featuregrid_actors::decode::RecordDecoder;
use featuregrid_archive::PastError;
use featuregrid_archive::reader::{HistoryPiece, ScanLength, open_import_from};
use featuregrid_base::log::outage::OutagePolicy;
use featuregrid_base::log::{LogError, LogEvent};
use featuregrid_files::event_files::SharedSchemas;
use featuregrid_protocol::ids::{Offset, PartitionId, SourceId};
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::position::PartitionPosition;
use featuregrid_protocol::time::Timestamp;

use crate::ingest::retrying_consumer::RetryingConsumer;
use crate::past::{PastReader, PastRecord};
use crate::services::NodeServices;

/// Bounds the time in which a cancellation goes unnoticed.
const POLL_WAIT: Duration = Duration::from_millis(50);

pub(super) trait TailCollector: Send + 'static {
    /// How many offsets to read from each partition, given the number of partitions.
    fn depth(&self, partitions: u64) -> u64;

    /// Receives the records of each partition in order, with the decoder of that partition.
    fn take(
        &mut self,
        record: &PastRecord<'_>,
        decoder: &mut RecordDecoder,
        schemas: &SharedSchemas,
    ) -> anyhow::Result<()>;
}

pub(super) struct SourceTail {
    pub(super) plan: Arc<Plan>,
    pub(super) source: SourceId,
}

struct PartitionTail {
    unread: Range<Offset>,
    decoder: RecordDecoder,
}

impl SourceTail {
    /// Passes the tail to `collector`. Blocks until everything is read or the call is cancelled.
    pub(super) fn read(
        &self,
        services: &NodeServices,
        is_cancelled: &AtomicBool,
        collector: &mut dyn TailCollector,
    ) -> Result<(), PastError> {
        let schemas = crate::explain::schemas(services);
        let mut tails = self.partitions(services, collector)?;
        let records_in_log = tails.values().map(|tail| tail.unread.end - tail.unread.start).sum();
        let records_wanted = collector.depth(/* partitions */ 1);
        let lacking = records_wanted.saturating_sub(records_in_log);

        let source = &self.plan.sources[self.source];
        // A derived source adds looked-up fields to its events. For past events, these values are stored apart, in a
        // *fill*, and the decoder needs them before each record. A *pending* source is removed or not served yet, so
        // its fill may have been deleted.
        let mut filled = if source.past.is_pending { None } else { crate::explain::filled_lookups(services, source)? };
        let mut take = |record: &PastRecord<'_>, decoder: &mut RecordDecoder| {
            if let Some(filled) = &mut filled {
                filled.prepare(decoder, record.offset)?;
            }
            collector.take(record, decoder, &schemas)
        };

        if lacking > 0 {
            self.read_imported(services, lacking, is_cancelled, &mut take)?;
        }
        self.read_inherited(services, &mut tails, is_cancelled, &mut take)?;
        read_log(services, tails, is_cancelled, take)
    }

    /// Reads up to `rows` rows from the end of the last imported file, if the source has one.
    fn read_imported(
        &self,
        services: &NodeServices,
        rows: u64,
        is_cancelled: &AtomicBool,
        mut take: impl FnMut(&PastRecord<'_>, &mut RecordDecoder) -> anyhow::Result<()>,
    ) -> Result<(), PastError> {
        let source = &self.plan.sources[self.source];
        // With `Timestamp::MAX`, only the newest interval of the import is opened.
        if let Some(import) = services.runtime.block_on(open_import_from(&*services.objects, source, Timestamp::MAX))?
            && let Some(file) = import.index.files.last()
        {
            let first = file.first_row + file.rows.saturating_sub(rows);
            let mut decoder = self.decoder(PartitionId::import(self.source), first);
            let take_row = &mut |row: &PastRecord<'_>| take(row, &mut decoder).map(ControlFlow::Continue);
            let reader = PastReader::new(&self.plan, services, is_cancelled);
            reader.read_import(self.source, &import, file, first, take_row).map(drop)?;
        }
        Ok(())
    }

    /// Reads the records from before the start of a derived source, which are in the history of its parent.
    fn read_inherited(
        &self,
        services: &NodeServices,
        tails: &mut BTreeMap<PartitionId, PartitionTail>,
        is_cancelled: &AtomicBool,
        mut take: impl FnMut(&PastRecord<'_>, &mut RecordDecoder) -> anyhow::Result<()>,
    ) -> Result<(), PastError> {
        let source = &self.plan.sources[self.source];
        let derived_start = |partition: &PartitionId| source.past.derived.start_of(*partition).next;
        let early: Vec<_> =
            tails.iter_mut().filter(|(partition, tail)| tail.unread.start < derived_start(partition)).collect();
        if early.is_empty() {
            return Ok(());
        }

        let parent = services.runtime.block_on(services.history_of(&self.plan, source.root_name()))?;
        let reader = PastReader::new(&self.plan, services, is_cancelled);
        for (partition, PartitionTail { unread, decoder }) in early {
            let inherited = unread.start..derived_start(partition).min(unread.end);
            let history = parent.partition(partition.number());
            for piece in reader.scan(&history, inherited.clone(), ScanLength::Whole)? {
                // Gaps in the history are skipped, because this is only a sample of recent records.
                let HistoryPiece::File(file) = piece? else { continue };
                let take_inherited = &mut |record: &PastRecord<'_>| match inherited.contains(&record.offset) {
                    true => take(record, decoder).map(ControlFlow::Continue),
                    false => Ok(ControlFlow::Continue(())),
                };
                reader.read_history(self.source, *file, take_inherited).map(drop)?;
            }
            unread.start = inherited.end;
        }
        Ok(())
    }

    /// Returns the offsets to read and a decoder for each partition that has records.
    fn partitions(
        &self,
        services: &NodeServices,
        collector: &dyn TailCollector,
    ) -> Result<BTreeMap<PartitionId, PartitionTail>, PastError> {
        let mut retained = BTreeMap::new();
        for partition in
            services.progress.partitions().into_iter().filter(|partition| partition.source() == self.source)
        {
            let bounds = OutagePolicy::Fail.request(|| services.log.bounds(partition));
            let bounds = bounds.map_err(PastError::LogUnavailable)?;
            retained.insert(partition, bounds.earliest.max(services.progress.start_offset(partition))..bounds.end);
        }
        retained.retain(|_, offsets| !offsets.is_empty());

        let depth = collector.depth(retained.len().max(1) as u64);
        let tails = retained.into_iter().map(|(partition, Range { start, end })| {
            let first = start.max(end.saturating_sub(depth));
            (partition, PartitionTail { unread: first..end, decoder: self.decoder(partition, first).of_log() })
        });
        Ok(tails.collect())
    }

    fn decoder(&self, partition: PartitionId, first: Offset) -> RecordDecoder {
        RecordDecoder::new(Arc::clone(&self.plan), partition, PartitionPosition::start(first)).without_row_view()
    }
}

/// Reads all partitions with one consumer, because a broker delays its answer at the end of each partition.
fn read_log(
    services: &NodeServices,
    mut tails: BTreeMap<PartitionId, PartitionTail>,
    is_cancelled: &AtomicBool,
    mut take: impl FnMut(&PastRecord<'_>, &mut RecordDecoder) -> anyhow::Result<()>,
) -> Result<(), PastError> {
    let mut consumer = RetryingConsumer::new(Arc::clone(&services.log));
    consumer.assign(next_offsets(&tails));
    while tails.values().any(|tail| !tail.unread.is_empty()) {
        if is_cancelled.load(Ordering::Relaxed) {
            return Err(PastError::Cancelled);
        }

        let mut taken = Ok(());
        let polled = consumer.poll(POLL_WAIT, &mut |event| {
            let (LogEvent::Record(partition, _) | LogEvent::End(partition, _)) = event;
            let Some(PartitionTail { unread, decoder }) = tails.get_mut(&partition) else { return };
            let next = match event {
                LogEvent::Record(_, record) => {
                    if taken.is_ok() && unread.contains(&record.offset) {
                        taken = take(&PastRecord::of_log(&record), decoder);
                    }
                    record.offset + 1
                }
                LogEvent::End(_, end) => end,
            };
            unread.start = unread.start.max(next);
        });

        match polled {
            // The known start of the log was outdated, or retention has overtaken the reader.
            Err(
                LogError::Retention { partition, earliest, .. } | LogError::LostSegment { partition, earliest, .. },
            ) if let Some(tail) = tails.get_mut(&partition).filter(|tail| tail.unread.start < earliest) => {
                tail.unread.start = earliest;
                consumer.assign(next_offsets(&tails));
            }
            polled => polled.map_err(PastError::LogUnavailable)?,
        }
        taken.map_err(PastError::of)?;
    }
    Ok(())
}

fn next_offsets(tails: &BTreeMap<PartitionId, PartitionTail>) -> Vec<(PartitionId, Offset)> {
    tails.iter().map(|(partition, tail)| (*partition, tail.unread.start)).collect()
}
