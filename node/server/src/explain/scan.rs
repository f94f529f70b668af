//! Reads past records and passes them to the replay that explains a feature value. The input is a list of *stretches*:
//! runs of consecutive records in an import file, a history file or the log. All functions here do blocking I/O.
//!
//! A `LogCursor` is an offset (`next`) with the maximum event time before it (`max`). Decoded rows accumulate in a
//! decoder until `replay.take` applies them.
//!
//! A *derived source* has the events of a parent source, with looked-up fields added. The *gap* of a report is the
//! reason why the replay may lack events.

use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant};

use featuregrid_actors::decode::{RawRecord, RecordDecoder};
use featuregrid_actors::explain::EntityReplay;
use featuregrid_actors::schemas::NeededSchema;
use featuregrid_archive::{FilledLookups, PastError, StoredFills};
use featuregrid_base::log::outage::OutagePolicy;
use featuregrid_files::event_files::SharedSchemas;
use featuregrid_files::schemas::OfflineSchemas;
use featuregrid_protocol::ids::Offset;
use featuregrid_protocol::plan::SourcePlan;
use featuregrid_protocol::position::LogCursor;
use featuregrid_protocol::time::Timestamp;

use super::stretches::{ScanStretch, StretchContent, limit_reason};
use super::{ScanBounds, ScanReport};
use crate::past::{FetchedFiles, PastReader, PastRecord};
use crate::services::NodeServices;

const SEGMENT_WAIT_MAX: Duration = Duration::from_secs(3);
const SEGMENT_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Reads all stretches. Damaged or missing data is recorded as the report's gap instead of failing the scan.
pub(super) fn read(
    services: &NodeServices,
    bounds: &ScanBounds,
    stretches: Vec<ScanStretch>,
    is_cancelled: &AtomicBool,
    replay: &mut EntityReplay,
    report: &mut ScanReport,
) -> Result<(), PastError> {
    let schemas = schemas(services);
    let mut past = PastReader::new(&bounds.plan, services, is_cancelled);
    let filled = &mut match filled_lookups(services, bounds.source()) {
        Ok(filled) => filled,
        Err(error) => return report.add_gap(error),
    };

    for of_partition in stretches.chunk_by(|one, other| one.partition == other.partition) {
        let mut files = past.fetch(of_partition.iter().filter_map(ScanStretch::history_file).collect());
        for stretch in of_partition {
            // An import is read with this decoder. The history and the log replace it in `start_decoder`, because their
            // records need the definitions of their time.
            let decoder = replay.decoder_of_events(&bounds.plan, stretch.partition, stretch.cursors.start);
            let mut reader =
                StretchReader { services, bounds, stretch, schemas: &schemas, filled, replay, report, decoder };
            let result = reader.read(&mut past, &mut files);
            let StretchReader { mut decoder, .. } = reader;
            replay.take(&mut decoder);
            match result {
                Ok(ControlFlow::Continue(())) => {}
                Ok(ControlFlow::Break(())) => break,
                Err(error) => report.add_gap(error)?,
            }
        }
    }
    Ok(())
}

/// Resolves schemas from the node's catalog, or from the object store for those that the node has not seen since its
/// start.
pub(crate) fn schemas(services: &NodeServices) -> SharedSchemas {
    let catalog = Arc::clone(&services.schemas);
    let mut stored = OfflineSchemas::new(Some(Arc::clone(&services.objects)), None);
    SharedSchemas::new(move |needed| {
        // `Timestamp::MAX` means that the record has no log timestamp.
        let needed = NeededSchema { logged_at: needed.logged_at.filter(|at| *at < Timestamp::MAX), ..needed.clone() };
        catalog.get(&needed).or_else(|_| stored.get(&needed))
    })
}

/// Opens the recomputed lookups (the last fill) of a derived source, which replace those in its past records. Returns
/// `None` if the source has had no fill.
pub(crate) fn filled_lookups(services: &NodeServices, source: &SourcePlan) -> Result<Option<FilledLookups>, PastError> {
    let store = Arc::clone(&services.objects);
    let fills = StoredFills { store, runtime: services.runtime.clone(), source: source.stored_name().to_owned() };
    source.past.derived.fill.map(|entry| fills.open(Some(entry))).transpose()
}

/// Where the records for a decoder come from.
#[derive(Clone, Copy)]
enum DecoderInput {
    /// The log also has late and invalid records, which the decoder must reject.
    Log,
    /// The event history has only accepted events.
    History,
}

struct StretchReader<'a> {
    services: &'a NodeServices,
    bounds: &'a ScanBounds,
    stretch: &'a ScanStretch,
    schemas: &'a SharedSchemas,
    filled: &'a mut Option<FilledLookups>,
    replay: &'a mut EntityReplay,
    report: &'a mut ScanReport,
    decoder: RecordDecoder,
}

impl StretchReader<'_> {
    /// Reads the stretch. Returns `Break` if the rest of the partition is not needed.
    fn read(&mut self, past: &mut PastReader<'_>, files: &mut FetchedFiles<'_>) -> Result<ControlFlow<()>, PastError> {
        let source = self.bounds.source;
        match &self.stretch.content {
            StretchContent::Import(import, file) => {
                past.read_import(source, import, file, file.first_row, &mut |record| self.decode_record(record))
            }
            StretchContent::History(_) => {
                let file = files.next().unwrap_or_else(|| unreachable!("each such stretch has a file"))?;
                self.start_decoder(self.stretch.cursors.start, DecoderInput::History);
                past.read_history(source, file, &mut |record| self.decode_record(record))
            }
            StretchContent::Log { first } => self.read_log(past, *first),
        }
    }

    /// Starts a decoder for the definitions in force at `start`. Returns the offset at which the next definitions take
    /// effect, or `Offset::MAX` if there are none.
    fn start_decoder(&mut self, start: LogCursor, origin: DecoderInput) -> Offset {
        let history = self.services.plans.history();
        let partition = self.stretch.partition;
        // A derived source uses the offsets of its parent's partition. Any other partition is its own root.
        let root = self.bounds.plan.sources.root_partition(partition);
        let in_force = history.plan_at(root, start.next);
        if in_force.index != self.bounds.plan.index {
            self.report.has_other_plans = true;
        }

        self.replay.take(&mut self.decoder);
        self.decoder = match origin {
            DecoderInput::Log => {
                self.replay.decoder_of_log(&in_force.with_erasures_of(&history.latest().plan), partition, start)
            }
            DecoderInput::History => self.replay.decoder_of_events(in_force, partition, start),
        };
        history.next_switch(root, start.next).map_or(Offset::MAX, |(at, _)| at)
    }

    /// Reads a stretch of the log. The oldest records are skipped if they exceed the scan's record limit, or if the log
    /// no longer has them.
    ///
    /// For example, take the stretch 0..1000. If the limit allows only the offsets from 400 and the log begins at 100,
    /// reading starts at 400, and a gap is blamed on the limit. If the log begins at 600, reading starts there, and a
    /// gap is blamed on the deletion.
    fn read_log(
        &mut self,
        past: &mut PastReader<'_>,
        first_within_limit: Offset,
    ) -> Result<ControlFlow<()>, PastError> {
        let log = &self.services.log;
        let ScanStretch { partition, ref cursors, .. } = *self.stretch;
        let name = self.bounds.plan.sources.partition_name(partition);
        let end = cursors.end.next;
        let bounds = || OutagePolicy::Fail.request(|| log.bounds(partition)).map_err(PastError::LogUnavailable);
        let mut retained = bounds()?;
        // The value may come from a node that has already seen a newer segment than this one.
        let began = Instant::now();
        while end > retained.end && self.bounds.source().has_segments() && began.elapsed() < SEGMENT_WAIT_MAX {
            std::thread::park_timeout(SEGMENT_POLL_INTERVAL);
            retained = bounds()?;
        }
        if end > retained.end {
            let why = format!(
                "{name} ends at offset {}, before the offset {end} that the value was computed at",
                retained.end
            );
            return Err(PastError::Unreadable(why));
        }

        // The log of a derived source begins at the offset at which that source was added.
        let first_in_log = retained.earliest.max(self.bounds.source().past.derived.start_of(partition).next);
        let start = first_within_limit.max(first_in_log).min(end);
        let mut next_switch_at = self.start_decoder(LogCursor { next: start, ..cursors.start }, DecoderInput::Log);

        // The records before `start` are skipped, and `newest_skipped` bounds their event times. All of them were
        // logged before the first record that is read, and an event time is at most `max_skew` ahead of its log
        // timestamp. So that first record tightens the bound.
        let mut newest_skipped = cursors.end.max;
        let mut is_first = true;
        let result = past.read_log(partition, start..end, &mut |record| {
            if is_first && let Some(logged) = record.visible_at {
                newest_skipped = newest_skipped.min(logged + self.bounds.source().max_skew);
            }
            is_first = false;

            if record.offset >= next_switch_at {
                next_switch_at = self.start_decoder(
                    LogCursor { next: record.offset, max: self.decoder.position().max },
                    DecoderInput::Log,
                );
            }
            self.decode_log_record(record)
        });

        // Events before the time `skip_before` cannot affect the value. Report a gap if a newer one may have been
        // skipped.
        let has_skipped = start > cursors.start.next;
        if has_skipped && newest_skipped >= self.bounds.skip_before() {
            let is_cut_by_limit = first_within_limit > first_in_log;
            self.report.gap = Some(match is_cut_by_limit {
                true => limit_reason(self.bounds),
                false => format!(
                    "the offsets {} to {} in {name} were deleted from the log, and are not in the event history",
                    cursors.start.next,
                    start - 1
                ),
            });
        }
        result
    }

    fn decode_log_record(&mut self, record: &PastRecord<'_>) -> anyhow::Result<ControlFlow<()>> {
        match record.raw() {
            // The parent has already accepted each record of a derived source, so `admit` skips the time checks.
            Some(raw) if self.bounds.source().is_derived() => {
                self.decode_record(&PastRecord::of_log(&RawRecord { admit: true, ..*raw }))
            }
            _ => self.decode_record(record),
        }
    }

    /// Whether the scan of the partition ends before `record`. There are three reasons:
    ///
    /// 1. The record is past the end of the stretch.
    /// 2. The record became visible only after the read that is being explained.
    /// 3. The partition's time has advanced so far that any further event for the value would be late.
    fn ends_before(&self, record: &PastRecord<'_>) -> bool {
        record.offset >= self.stretch.cursors.end.next
            || record.visible_at.is_some_and(|time| time > self.bounds.known_at)
            || self.decoder.position().max >= self.bounds.stop_after()
    }

    /// Decodes one record for the replay, or returns `Break` if the scan ends before it.
    fn decode_record(&mut self, record: &PastRecord<'_>) -> anyhow::Result<ControlFlow<()>> {
        if self.ends_before(record) {
            return Ok(ControlFlow::Break(()));
        }

        if self.replay.must_take(&self.decoder) {
            self.replay.take(&mut self.decoder);
        }
        if let Some(filled) = self.filled {
            filled.prepare(&mut self.decoder, record.offset)?;
        }
        if let Some(outcome) = record.decode(&mut self.decoder, self.schemas, |_| {})? {
            self.report.records += 1;
            self.report.erased += u64::from(outcome.is_accepted() && self.decoder.erased().is_some());
        }
        Ok(ControlFlow::Continue(()))
    }
}
