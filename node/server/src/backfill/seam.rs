//! Compares the end of an import with the events of the topic, so that none falls between the two.

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{bail, ensure};
use featuregrid_actors::backfill::PartitionPast;
use featuregrid_actors::decode::{RawRecord, RecordDecoder};
use featuregrid_protocol::ids::{Offset, PartitionId, SourceId};
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::position::PartitionPosition;
use featuregrid_protocol::time::{Span, Timestamp};

use super::context::{BackfillContext, ChangeError};
use super::past::PastEvents;
use super::records::{read_history_file, read_log};
use crate::event_files::SharedSchemas;
use crate::ingest::retrying_consumer::RetryingConsumer;
use crate::schemas::OfflineSchemas;

const HOUR: Span = Span::seconds(3600);
/// How long the topic may deliver no record.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, Debug)]
pub struct ImportSeam {
    pub until: Timestamp,
    /// The time of the newest row in the files, also from `until` on.
    pub newest_row: Timestamp,
    /// No event that the topic and the event history lack is newer.
    pub newest_missing: Timestamp,
    /// Whether the topic has an event after the newest row and before `until`.
    pub files_end_early: bool,
    /// Events of the topic in the hour before `until`. Incomplete if the files end early.
    pub last_hour_events: u64,
}

impl ImportSeam {
    /// The latest `until` that is certain to be safe, if there is such a bound.
    #[must_use]
    pub fn safe_until(&self) -> Option<Timestamp> {
        self.files_end_early.then(|| self.newest_row + Span::TICK)
    }

    /// The interval in which events would be missing, and what to do.
    #[must_use]
    pub fn refusal(&self) -> Option<String> {
        let Self { until, newest_row, newest_missing, .. } = *self;
        let advice = "or add --allow-gap";
        match self.safe_until() {
            _ if until <= newest_missing => Some(format!(
                "events from {until} to {newest_missing} may be missing, because the topic has deleted them; export files that reach further, and set --until after {newest_missing}, {advice}"
            )),
            Some(safe) if safe > newest_missing => Some(format!(
                "events from {newest_row} to {until} would be missing, because the files end there and the topic has more; set --until to {safe}, {advice}"
            )),
            Some(_) => Some(format!(
                "events from {newest_row} to {until} would be missing, because the files end there and the topic has more; export files that reach beyond {newest_missing}, {advice}"
            )),
            None => None,
        }
    }
}

impl BackfillContext {
    /// Reads the events of a source from shortly before the end of the files until none can be before `until`.
    pub async fn examine_seam(
        &self,
        served: &Plan,
        id: SourceId,
        until: Timestamp,
        newest_row: Timestamp,
    ) -> Result<ImportSeam, ChangeError> {
        let source = &served.sources[usize::from(id.0)];
        let past = PastEvents::list(self, served).await?;
        let all = past.find((id, source), Timestamp::MIN, true).await?;
        let newest_missing = all.values().map(|it| it.newest_missing).fold(source.past.newest_deleted, Timestamp::max);
        let mut seam = ImportSeam { until, newest_row, newest_missing, files_end_early: false, last_hour_events: 0 };
        let recent = past.find((id, source), newest_row.min(until - HOUR), true).await?;
        let mut scan = SeamScan {
            context: self,
            past: &past,
            seam: &mut seam,
            schemas: SharedSchemas::offline(OfflineSchemas::new(Some(Arc::clone(&self.objects)), None)),
            is_done: false,
        };
        tokio::task::block_in_place(|| {
            recent.into_iter().try_for_each(|(partition, found)| scan.partition(partition, found))
        })?;
        Ok(seam)
    }
}

struct SeamScan<'a> {
    context: &'a BackfillContext,
    past: &'a PastEvents<'a>,
    seam: &'a mut ImportSeam,
    schemas: SharedSchemas,
    /// The rest of the partition cannot change the result.
    is_done: bool,
}

impl SeamScan<'_> {
    fn partition(&mut self, partition: PartitionId, found: PartitionPast) -> anyhow::Result<()> {
        self.is_done = false;
        let result = self.read(partition, found);
        if self.is_done { Ok(()) } else { result }
    }

    fn read(&mut self, partition: PartitionId, PartitionPast { read, .. }: PartitionPast) -> anyhow::Result<()> {
        let BackfillContext { ingest, objects, .. } = self.context;
        let past = self.past;
        let history = ingest.plans.history();
        let decoder_at = |offset: Offset, max| {
            let start = PartitionPosition { max, ..PartitionPosition::start(offset) };
            RecordDecoder::without_views(Arc::clone(history.plan_at(partition, offset)), partition, start)
        };
        let mut decoder = decoder_at(read.start.next, read.start.max);
        let last_record = std::cell::Cell::new(Instant::now());
        let take = &mut |record: &RawRecord<'_>| {
            last_record.set(Instant::now());
            if history.index_at(partition, record.offset) != decoder.plan().index {
                decoder = decoder_at(record.offset, decoder.position().max);
            }
            self.add(&mut decoder, record)
        };
        let files = past.files.get(&partition).into_iter().flatten();
        for file in files.filter(|file| (read.start.next..read.history_end).contains(&file.name.from)) {
            let (content, _) = ingest.runtime.block_on(file.read(&**objects))?;
            read_history_file(&history.latest().plan, partition.source(), (file.location(&**objects), content), take)?;
        }
        last_record.set(Instant::now());
        let check = || {
            ensure!(last_record.get().elapsed() < STALL_TIMEOUT, "{partition} delivers no records; check the brokers");
            Ok(())
        };
        let offsets = read.log_start..past.reached.offsets.get(partition);
        read_log(&mut RetryingConsumer::new(Arc::clone(&ingest.log)), (partition, offsets), check, take)
    }

    fn add(&mut self, decoder: &mut RecordDecoder, record: &RawRecord<'_>) -> anyhow::Result<()> {
        let seam = &mut *self.seam;
        self.schemas.load(decoder, record)?;
        decoder.record_and_inspect(record, |event| {
            if let Some(time) = event.event_time.filter(|time| *time < seam.until) {
                seam.files_end_early |= time > seam.newest_row;
                seam.last_hour_events += u64::from(time >= seam.until - HOUR);
            }
        });
        self.is_done =
            seam.files_end_early || decoder.position().max - decoder.source_plan().lateness_horizon() >= seam.until;
        if self.is_done {
            bail!("the scan is complete");
        }
        Ok(())
    }
}
