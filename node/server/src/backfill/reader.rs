//! The thread that reads past records during a backfill, for the replicas of this node.
//!
//! The reader works in rounds. Each round asks the shards how far they are, and reads the next *stretch* of each
//! partition: an offset interval that comes from an import, the event history or the log. A derived source is read only
//! after its *fill*, which computes the lookups of its past events, has been stored.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use anyhow::Context;
use featuregrid_actors::backfill::{BackfillDecoder, BackfillStretch, NewPathCounts, StretchOrigin};
use featuregrid_actors::ownership::control::ActivationHistory;
use featuregrid_actors::schemas::NeededSchema;
use featuregrid_archive::catalog::SourceHistory;
use featuregrid_archive::reader::ScanLength;
use featuregrid_archive::{FilledLookups, PastError, StoredFills};
use featuregrid_files::event_files::SharedSchemas;
use featuregrid_files::import::StoredImport;
use featuregrid_protocol::ids::SourceId;
use featuregrid_protocol::plan::BackfillPlan;
use featuregrid_protocol::position::{LogCursor, OffsetVector, RangePositions};
use featuregrid_protocol::range::RangeSet;
use featuregrid_protocol::time::Timestamp;

use super::sender::{FrameSender, ReaderState};
use crate::past::{PastReader, PastRecord};
use crate::services::NodeServices;

/// How often the reader looks for completed fills. Each check is a billed request.
const FILL_CHECK_INTERVAL: Duration = Duration::from_millis(500);

struct BackfillReader<'a> {
    services: &'a NodeServices,
    history: &'a ActivationHistory,
    backfill: &'a BackfillPlan,
    sender: FrameSender<'a>,
    schemas: SharedSchemas,
    past: PastReader<'a>,
    /// The cached list of each source's event history files.
    catalogs: BTreeMap<SourceId, SourceHistory>,
    imports: BTreeMap<SourceId, StoredImport>,
    /// The looked-up values of each derived source whose fill is complete.
    fills: BTreeMap<SourceId, FilledLookups>,
    next_fill_check: Instant,
}

/// The key ranges that the node has or is restoring, and the log positions of those that are in its shards.
pub(super) async fn replicas(services: &NodeServices) -> (RangeSet, RangePositions) {
    let ranges = services.router.replicas().view().wanted();
    // The second argument has the offsets to wait for, so with none the shards reply immediately.
    let mut positions = services.router.positions(&ranges, &OffsetVector::default()).await;

    let progress = &services.progress;
    for partition in progress.partitions() {
        // A newly discovered partition is at its start offset until its first frame.
        let start = progress.start_position(partition);
        for range_positions in positions.values_mut() {
            range_positions.entry(partition).or_insert_with(|| start.clone());
        }
    }
    (ranges, positions)
}

/// Reads for the running backfill. `history` lists the activated versions of the definitions. Returns when the reader
/// is stopped, or when records cannot be read.
pub(super) fn run(
    services: &NodeServices,
    history: &ActivationHistory,
    state: &Arc<ReaderState>,
) -> anyhow::Result<()> {
    let backfill = history.latest().plan.backfill().context("no backfill runs")?;
    *state.new_paths.lock() = NewPathCounts::new(&history.latest().plan, &backfill.target);
    let mut reader = BackfillReader {
        services,
        history,
        backfill,
        sender: FrameSender::new(services, state),
        schemas: schemas(services, Arc::clone(state)),
        past: PastReader::new(&backfill.target, services, &state.stop),
        catalogs: BTreeMap::new(),
        imports: BTreeMap::new(),
        fills: BTreeMap::new(),
        next_fill_check: Instant::now(),
    };

    let mut previous_stretches = Vec::new();
    loop {
        let (ranges, positions) = services.runtime.block_on(replicas(services));
        reader.open_fills()?;
        state.is_filled.store(reader.fills.len() == backfill.fills.len(), Ordering::Relaxed);

        let stretches = reader.next_stretches(&positions);
        // A round has no effect if the shards have not activated the backfill yet, so the same stretches come up again.
        let is_stalled = stretches == previous_stretches;
        if stretches.is_empty() || is_stalled {
            // `wait` pauses, and shows what is awaited. A stopped reader gets an error, which ends this loop.
            state.wait("")?;
        }

        reader.sender.begin_round(ranges);
        let result = stretches.iter().try_for_each(|stretch| reader.read(*stretch));
        match result {
            Err(PastError::StoreUnavailable(_)) => state.wait("the object store")?,
            Err(PastError::LogUnavailable(_)) => state.wait("the log")?,
            result => result?,
        }
        previous_stretches = stretches;
    }
}

/// Resolves schemas through the node's catalog, as for live records, and blocks until a missing schema is available.
fn schemas(services: &NodeServices, state: Arc<ReaderState>) -> SharedSchemas {
    let catalog = Arc::clone(&services.schemas);
    SharedSchemas::new(move |needed| {
        // `logged_at` helps the catalog decide that a schema does not exist. An imported record has no log timestamp
        // and uses `Timestamp::MAX` instead, which must not be taken for a real time.
        let needed = NeededSchema { logged_at: needed.logged_at.filter(|at| *at < Timestamp::MAX), ..needed.clone() };
        loop {
            match catalog.get(&needed) {
                Ok(schema) => return Ok(schema),
                Err(pending) => state.wait(format!("schema {}: {}", needed.id, pending.reason()))?,
            }
        }
    })
}

impl BackfillReader<'_> {
    /// The next stretch of each partition that has one, except for sources whose fill is incomplete.
    fn next_stretches(&self, positions: &RangePositions) -> Vec<BackfillStretch> {
        let mut stretches = Vec::new();
        for partition in self.backfill.partitions.keys() {
            let source = partition.source();
            let awaits_fill = self.backfill.fills.contains_key(&source) && !self.fills.contains_key(&source);
            if !awaits_fill && let Some(stretch) = BackfillStretch::next(self.history, *partition, positions) {
                stretches.push(stretch);
            }
        }
        stretches
    }

    /// Opens the fills that have been stored since the last check.
    fn open_fills(&mut self) -> Result<(), PastError> {
        if Instant::now() < self.next_fill_check {
            return Ok(());
        }
        self.next_fill_check = Instant::now() + FILL_CHECK_INTERVAL;

        let NodeServices { runtime, objects, .. } = self.services;
        for id in self.backfill.fills.keys() {
            let Entry::Vacant(unknown) = self.fills.entry(*id) else { continue };
            let source = self.backfill.target.sources[*id].stored_name().to_owned();
            match runtime.block_on(StoredFills::find(&**objects, &source, self.backfill.index)) {
                Ok(Some(index)) => {
                    let blocks = StoredFills { store: Arc::clone(objects), runtime: runtime.clone(), source };
                    unknown.insert(FilledLookups::new(index, Arc::new(blocks)));
                    // The fill caused the event history to be written up to the backfill's entry, so the cached
                    // catalogs are outdated.
                    self.catalogs.clear();
                }
                Ok(None) | Err(PastError::StoreUnavailable(_)) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    fn read(&mut self, stretch: BackfillStretch) -> Result<(), PastError> {
        match stretch.origin {
            StretchOrigin::Import => self.read_import(stretch),
            StretchOrigin::History => self.read_history(stretch),
            StretchOrigin::Log => self.read_log(stretch),
        }
    }

    fn decoder(&self, stretch: BackfillStretch) -> BackfillDecoder {
        stretch.decoder(self.history, self.backfill, self.services.progress.start_offset(stretch.partition))
    }

    fn read_log(&mut self, stretch: BackfillStretch) -> Result<(), PastError> {
        let mut decoder = self.decoder(stretch);
        let offsets = decoder.next_offset()..stretch.until;
        let Self { past, sender, schemas, .. } = self;
        let _ = past.read_log(stretch.partition, offsets, &mut |record| {
            process_record(record, &mut decoder, schemas, sender, None)
        })?;
        decoder.records.advance_to(stretch.until);
        sender.send(&mut decoder).map_err(PastError::of)
    }

    /// Reads one batch of history files. A later round continues with the rest of the stretch.
    fn read_history(&mut self, mut stretch: BackfillStretch) -> Result<(), PastError> {
        let NodeServices { runtime, progress, .. } = self.services;
        let partition = stretch.partition;
        let catalog = match self.catalogs.entry(partition.source()) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(unknown) => {
                let target = &self.backfill.target;
                let source = &target.sources[partition.source()].name;
                unknown.insert(runtime.block_on(self.services.history_of(target, source))?)
            }
        };

        let files = catalog.partition(partition.number());
        for piece in self.past.scan(&files, stretch.first_offset()..stretch.until, ScanLength::OneBatch)? {
            let file = piece?.require_file()?;
            let footer = file.footer;
            let mut decoder = stretch.decoder(self.history, self.backfill, progress.start_offset(partition));
            let on_record = &mut |record: &PastRecord<'_>| {
                process_record(
                    record,
                    &mut decoder,
                    &self.schemas,
                    &mut self.sender,
                    self.fills.get_mut(&stretch.partition.source()),
                )
            };
            let _ = self.past.read_history(partition.source(), file, on_record)?;

            // Move to the end of the file: its next offset, and the maximum event time before that offset.
            decoder.records.skip_to(LogCursor { next: footer.to.next, max: footer.to.max });
            self.sender.send(&mut decoder).map_err(PastError::of)?;
            let Some(rest) = stretch.after(&decoder) else { return Ok(()) };
            stretch = rest;
        }
        Ok(())
    }

    /// Reads the imported file in which the stretch begins. In an import, row numbers serve as offsets.
    fn read_import(&mut self, stretch: BackfillStretch) -> Result<(), PastError> {
        let NodeServices { runtime, objects, .. } = self.services;
        let id = stretch.partition.source();
        let source = &self.backfill.target.sources[id];
        let lacks_rows = || PastError::Unreadable(format!("`{}` has no imported rows", source.name));
        let mut decoder = self.decoder(stretch);

        let import = match self.imports.entry(id) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(unknown) => {
                // Open only the parts of the import that have rows from the backfill's first row on.
                let start = self.backfill.partitions.get(&stretch.partition).map_or(0, |read| read.start.next);
                let intervals = source.past.import.as_ref().ok_or_else(lacks_rows)?.intervals();
                let needed = intervals.filter(|interval| interval.end_row() > start).collect();
                let opened = StoredImport::open_intervals(&**objects, source.import_name(), needed, None);
                unknown.insert(runtime.block_on(opened).map_err(PastError::of)?)
            }
        };

        let first = stretch.first_offset();
        let file = import.index.files.iter().rfind(|file| file.first_row <= first).ok_or_else(lacks_rows)?;
        let on_record = &mut |record: &PastRecord<'_>| {
            process_record(
                record,
                &mut decoder,
                &self.schemas,
                &mut self.sender,
                self.fills.get_mut(&stretch.partition.source()),
            )
        };
        let _ = self.past.read_import(id, import, file, first, on_record)?;
        self.sender.send(&mut decoder).map_err(PastError::of)
    }
}

/// Decodes a record, with the looked-up values of `filled` for a derived source, and sends a frame if one is due.
///
/// Never returns `Break`, so the callers ignore the `ControlFlow` of their reads.
fn process_record(
    record: &PastRecord<'_>,
    decoder: &mut BackfillDecoder,
    schemas: &SharedSchemas,
    sender: &mut FrameSender<'_>,
    filled: Option<&mut FilledLookups>,
) -> anyhow::Result<ControlFlow<()>> {
    if let Some(filled) = filled {
        filled.prepare(&mut decoder.records, record.offset)?;
    }

    // `decode` returns `None` for a record that the decoder has already passed.
    let is_decoded = record.decode(&mut decoder.records, schemas, |_| {})?.is_some();
    if is_decoded {
        sender.after_record(decoder, record.offset)?;
    }
    Ok(ControlFlow::Continue(()))
}
