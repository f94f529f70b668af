//! Reads the stretches of a scan. Everything here blocks.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::ensure;
use featuregrid_actors::decode::{DecodedField, RawRecord, RecordDecoder};
use featuregrid_actors::explain::EntityReplay;
use featuregrid_actors::schemas::NeededSchema;
use featuregrid_base::log::backoff::OutagePolicy;
use featuregrid_object_store::read::StoreTimeoutError;
use featuregrid_protocol::ids::{Offset, SourceId};
use featuregrid_protocol::position::LogCursor;
use featuregrid_protocol::time::Timestamp;
use thiserror::Error;

use super::stretches::{ScanStretch, StretchContent, limit_reason};
use super::{ScanBounds, ScanReport};
use crate::backfill::BackfillContext;
use crate::backfill::records::{read_log, visit_history_file};
use crate::event_files::{FileRecord, RecordVisitor, RowOfBlock, SharedSchemas};
use crate::ingest::retrying_consumer::RetryingConsumer;
use crate::schemas::OfflineSchemas;

#[derive(Debug, Error)]
#[error("the rest of the partition is not needed")]
struct PartitionEnd;

pub(super) fn read(
    context: &BackfillContext,
    bounds: &ScanBounds,
    stretches: Vec<ScanStretch>,
    has_left: &AtomicBool,
    (replay, report): (&mut EntityReplay, &mut ScanReport),
) -> anyhow::Result<()> {
    let schemas = schemas(context);
    let mut ended = BTreeSet::new();
    for stretch in stretches {
        if ended.contains(&stretch.partition) {
            continue;
        }
        let decoder = replay.decoder_of_events(&bounds.plan, stretch.partition, stretch.cursors.start);
        let mut reader = StretchReader {
            context,
            bounds,
            stretch: &stretch,
            has_left,
            schemas: &schemas,
            replay,
            report,
            decoder,
            has_ended: false,
        };
        let result = reader.read();
        let StretchReader { mut decoder, has_ended, .. } = reader;
        replay.take(&mut decoder);
        match result {
            _ if has_ended => drop(ended.insert(stretch.partition)),
            Err(error) if error.is::<StoreTimeoutError>() || has_left.load(Ordering::Relaxed) => return Err(error),
            Err(error) => report.gap = Some(format!("{error:#}")),
            Ok(()) => {}
        }
    }
    Ok(())
}

/// The node's schemas; or those of the object store, for records that it has not seen since its start.
fn schemas(context: &BackfillContext) -> SharedSchemas {
    let catalog = Arc::clone(&context.ingest.schemas);
    let mut stored = OfflineSchemas::new(Some(Arc::clone(&context.objects)), None);
    SharedSchemas::new(move |needed| {
        let needed = NeededSchema { logged_at: needed.logged_at.filter(|at| *at < Timestamp::MAX), ..needed.clone() };
        catalog.get(&needed).or_else(|_| stored.get(&needed))
    })
}

struct StretchReader<'a> {
    context: &'a BackfillContext,
    bounds: &'a ScanBounds,
    stretch: &'a ScanStretch,
    has_left: &'a AtomicBool,
    schemas: &'a SharedSchemas,
    replay: &'a mut EntityReplay,
    report: &'a mut ScanReport,
    decoder: RecordDecoder,
    /// Whether the rest of the partition is not needed.
    has_ended: bool,
}

impl StretchReader<'_> {
    fn read(&mut self) -> anyhow::Result<()> {
        let BackfillContext { ingest, objects, .. } = self.context;
        let ScanBounds { plan, source, .. } = self.bounds;
        match &self.stretch.content {
            StretchContent::Import(import, file) => {
                let block =
                    import.block(plan, *source, file, &ingest.runtime.block_on(import.read(&**objects, file))?)?;
                block.read(0..block.len(), self)
            }
            StretchContent::History(file) => {
                let (content, footer) = ingest.runtime.block_on(file.read(&**objects))?;
                self.start_decoder(self.stretch.cursors.start, false);
                if footer.events == 0 {
                    return Ok(());
                }
                visit_history_file(plan, *source, (file.location(&**objects), content), self)
            }
            StretchContent::Log { first } => self.read_log(*first),
        }
    }

    /// Returns the offset from which other definitions are in force.
    fn start_decoder(&mut self, start: LogCursor, is_log: bool) -> Offset {
        let history = self.context.ingest.plans.history();
        let partition = self.stretch.partition;
        let in_force = history.plan_at(partition, start.next);
        self.report.has_other_plans |= in_force.index != self.bounds.plan.index;
        self.replay.take(&mut self.decoder);
        self.decoder = match is_log {
            true => self.replay.decoder_of_log(in_force, partition, start),
            false => self.replay.decoder_of_events(in_force, partition, start),
        };
        history.next_switch(partition, start.next).map_or(Offset::MAX, |(at, _)| at)
    }

    fn read_log(&mut self, first: Offset) -> anyhow::Result<()> {
        let log = &self.context.ingest.log;
        let ScanStretch { partition, ref cursors, .. } = *self.stretch;
        let retained = OutagePolicy::Fail.request(|| log.bounds(partition))?;
        let end = cursors.end.next;
        ensure!(
            end <= retained.end,
            "{partition} ends at offset {}, before the offset {end} of the value",
            retained.end
        );
        let start = first.max(retained.earliest).min(end);
        let mut switch = self.start_decoder(LogCursor { next: start, ..cursors.start }, true);
        // No event before `start` is newer. Those are at most `max_skew` ahead of the timestamp of the first record.
        let mut newest_skipped = cursors.end.max;
        let mut is_first = true;
        let has_left = self.has_left;
        let mut consumer = RetryingConsumer::new(Arc::clone(log));
        let result = read_log(&mut consumer, (partition, start..end), || check(has_left), &mut |record| {
            if std::mem::take(&mut is_first) {
                newest_skipped = newest_skipped.min(record.log_timestamp + self.bounds.source().max_skew);
            }
            if record.offset >= switch {
                switch = self.start_decoder(LogCursor { next: record.offset, max: self.decoder.position().max }, true);
            }
            self.take(record, Some(record.log_timestamp).filter(|time| *time < Timestamp::MAX))
        });
        if start > cursors.start.next && newest_skipped >= self.bounds.skip_before() {
            self.report.gap = Some(match first > retained.earliest {
                true => limit_reason(self.bounds),
                false => format!(
                    "the offsets {} to {} of {partition} are deleted from the log, and are not in the event history",
                    cursors.start.next,
                    start - 1
                ),
            });
        }
        result
    }

    /// Fails if the record is not needed.
    fn begin_record(&mut self, offset: Offset, visible_at: Option<Timestamp>) -> anyhow::Result<()> {
        self.has_ended = offset >= self.stretch.cursors.end.next
            || visible_at.is_some_and(|time| time > self.bounds.known_at)
            || self.decoder.position().max >= self.bounds.stop_after();
        ensure!(!self.has_ended, PartitionEnd);
        if self.decoder.is_full() {
            check(self.has_left)?;
            self.replay.take(&mut self.decoder);
        }
        self.report.records += u64::from(offset >= self.decoder.position().next);
        Ok(())
    }

    fn take(&mut self, record: &RawRecord<'_>, visible_at: Option<Timestamp>) -> anyhow::Result<()> {
        self.begin_record(record.offset, visible_at)?;
        self.schemas.load(&mut self.decoder, record)?;
        self.decoder.record(record);
        Ok(())
    }
}

fn check(has_left: &AtomicBool) -> anyhow::Result<()> {
    ensure!(!has_left.load(Ordering::Relaxed), "the caller has left");
    Ok(())
}

impl RecordVisitor for StretchReader<'_> {
    fn record(&mut self, source: SourceId, record: &FileRecord<'_>, _: RowOfBlock<'_>) -> anyhow::Result<()> {
        let (_, raw) = record.to_raw(&self.bounds.plan, source, |_| 0)?;
        self.schemas.prepare(&mut self.decoder, record, &raw)?;
        self.take(&RawRecord { admit: true, ..raw }, record.applied_at)
    }

    fn event(
        &mut self,
        source: SourceId,
        record: &FileRecord<'_>,
        fields: &[DecodedField<'_>],
        _: RowOfBlock<'_>,
    ) -> anyhow::Result<()> {
        let (_, event) = record.to_event(&self.bounds.plan, source, fields, |_| 0)?;
        self.begin_record(event.offset, record.applied_at)?;
        self.decoder.event(&event);
        Ok(())
    }
}
