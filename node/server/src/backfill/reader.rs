//! The thread that reads past records for the replicas of this node. In each round, it reads one stretch of each
//! partition.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;

use anyhow::{Context, ensure};
use featuregrid_actors::backfill::{BackfillDecoder, BackfillStretch, StretchOrigin};
use featuregrid_actors::decode::{DecodedField, RawRecord};
use featuregrid_actors::ownership::control::ActivationHistory;
use featuregrid_actors::replicas::ReplicaState;
use featuregrid_actors::schemas::NeededSchema;
use featuregrid_base::memory;
use featuregrid_object_store::read::StoreTimeoutError;
use featuregrid_protocol::ids::SourceId;
use featuregrid_protocol::plan::{BackfillPlan, Plan};
use featuregrid_protocol::position::{LogCursor, OffsetVector, RangePositions};
use featuregrid_protocol::range::RangeSet;
use featuregrid_protocol::time::Timestamp;
use futures_util::future::join_all;

use super::context::BackfillContext;
use super::records::{read_history_file, read_log};
use super::sender::{FrameSender, ReaderState};
use crate::event_files::{FileRecord, RecordVisitor, RowOfBlock, SharedSchemas};
use crate::history::stored::{HistoryListing, list_history};
use crate::import::StoredImport;
use crate::ingest::retrying_consumer::RetryingConsumer;

/// The files of the event history that are fetched at a time, and the size after which no further one is.
const FETCH_FILES_MAX: usize = 16;
const FETCH_BYTES_MAX: usize = 16 << 20;

struct BackfillReader<'a> {
    context: &'a BackfillContext,
    state: &'a ReaderState,
    history: &'a ActivationHistory,
    backfill: &'a BackfillPlan,
    sender: FrameSender<'a>,
    schemas: SharedSchemas,
    consumer: RetryingConsumer,
    files: Option<HistoryListing>,
    imports: BTreeMap<SourceId, StoredImport>,
}

/// The ranges that the node has or is restoring, and the positions of those that are in its shards.
pub(super) async fn replicas(context: &BackfillContext) -> (RangeSet, RangePositions) {
    let view = context.router.replicas().view();
    let ranges = view.ranges_where(|state| !matches!(state, ReplicaState::Absent | ReplicaState::Draining));
    let mut positions = context.router.positions(&ranges, &OffsetVector::default()).await;
    let progress = &context.ingest.progress;
    for partition in progress.partitions() {
        // A newly discovered partition is at its start offset until its first frame.
        let start = progress.start_position(partition);
        positions.values_mut().for_each(|at| _ = at.entry(partition).or_insert_with(|| start.clone()));
    }
    (ranges, positions)
}

/// Reads for the backfill of the latest activation. Returns when it is stopped, or when records cannot be read.
pub(super) fn run(
    context: &BackfillContext,
    history: &ActivationHistory,
    state: &Arc<ReaderState>,
) -> anyhow::Result<()> {
    let mut reader = BackfillReader {
        context,
        state,
        history,
        backfill: history.latest().plan.backfill().context("no backfill runs")?,
        sender: FrameSender::new(context, state),
        schemas: schemas(context, Arc::clone(state)),
        consumer: RetryingConsumer::new(Arc::clone(&context.ingest.log)),
        files: None,
        imports: BTreeMap::new(),
    };
    let mut earlier = Vec::new();
    loop {
        let (ranges, positions) = context.ingest.runtime.block_on(replicas(context));
        let partitions = reader.backfill.partitions.keys();
        let stretches: Vec<_> = partitions.filter_map(|it| BackfillStretch::next(history, *it, &positions)).collect();
        // Nothing is left, or the shards have not activated the backfill yet.
        if stretches.is_empty() || stretches == earlier {
            state.wait("")?;
        }
        reader.sender.begin_round(ranges);
        match stretches.iter().try_for_each(|stretch| reader.read(*stretch)) {
            Err(error) if error.is::<StoreTimeoutError>() => state.wait("the object store")?,
            result => result?,
        }
        earlier = stretches;
    }
}

/// The node's schemas, as for live records. The reader waits for one that is missing.
fn schemas(context: &BackfillContext, state: Arc<ReaderState>) -> SharedSchemas {
    let catalog = Arc::clone(&context.ingest.schemas);
    SharedSchemas::new(move |needed| {
        // An imported record has no place in the log, and so cannot prove that a schema is unknown.
        let needed = NeededSchema { logged_at: needed.logged_at.filter(|at| *at < Timestamp::MAX), ..needed.clone() };
        loop {
            match catalog.get(&needed) {
                Ok(schema) => return Ok(schema),
                Err(pending) => state.wait(format!("schema {}: {}", needed.id, pending.reason()))?,
            }
        }
    })
}

impl<'a> BackfillReader<'a> {
    fn read(&mut self, stretch: BackfillStretch) -> anyhow::Result<()> {
        match stretch.origin {
            StretchOrigin::Import => self.read_import(stretch),
            StretchOrigin::History => self.read_history(stretch),
            StretchOrigin::Log => self.read_log(stretch),
        }
    }

    fn decoder(&self, stretch: BackfillStretch) -> BackfillDecoder {
        stretch.decoder(self.history, self.backfill, self.context.ingest.progress.start_offset(stretch.partition))
    }

    fn read_log(&mut self, stretch: BackfillStretch) -> anyhow::Result<()> {
        let mut decoder = self.decoder(stretch);
        let offsets = (stretch.partition, decoder.next_offset()..stretch.until);
        let Self { consumer, state, sender, schemas, backfill, .. } = self;
        let mut sink = RecordSink { plan: &backfill.target, decoder: &mut decoder, sender, schemas };
        read_log(consumer, offsets, || state.check(), &mut |record| sink.take(record))?;
        decoder.records.advance_to(stretch.until);
        sender.send(&mut decoder)
    }

    fn read_history(&mut self, mut stretch: BackfillStretch) -> anyhow::Result<()> {
        let BackfillContext { ingest, objects, .. } = self.context;
        let plan = &self.backfill.target;
        if self.files.is_none() {
            self.files = Some(ingest.runtime.block_on(list_history(&**objects, plan))?);
        }
        let files = self.files.iter().filter_map(|files| files.get(&stretch.partition)).flatten();
        let before = files.clone().take_while(|file| file.name.from <= stretch.first_offset()).count();
        let mut bytes = 0;
        let due = files.skip(before.saturating_sub(1)).take(FETCH_FILES_MAX).take_while(|file| {
            let is_due = bytes < memory::share(128, FETCH_BYTES_MAX) as u64 && file.name.from < stretch.until;
            bytes += file.bytes;
            is_due
        });
        let due: Vec<_> = due.cloned().collect();
        let lost = |stretch: BackfillStretch| {
            format!(
                "the file of the event history with offset {} of {} is gone",
                stretch.first_offset(),
                stretch.partition
            )
        };
        ensure!(!due.is_empty(), lost(stretch));
        for (file, read) in due.iter().zip(ingest.runtime.block_on(join_all(due.iter().map(|it| it.read(&**objects)))))
        {
            let (content, footer) = read?;
            ensure!((footer.from.next..footer.to.next).contains(&stretch.first_offset()), lost(stretch));
            let mut decoder = self.decoder(stretch);
            if footer.events > 0 {
                let mut sink =
                    RecordSink { plan, decoder: &mut decoder, sender: &mut self.sender, schemas: &self.schemas };
                let file = (file.location(&**objects), content);
                read_history_file(plan, stretch.partition.source(), file, &mut |record| sink.take(record))?;
            }
            decoder.records.skip_to(LogCursor { next: footer.to.next, max: footer.to.max });
            self.sender.send(&mut decoder)?;
            let Some(rest) = stretch.after(&decoder) else { break };
            stretch = rest;
        }
        Ok(())
    }

    fn read_import(&mut self, stretch: BackfillStretch) -> anyhow::Result<()> {
        let BackfillContext { ingest, objects, .. } = self.context;
        let plan: &'a Plan = &self.backfill.target;
        let id = stretch.partition.source();
        let mut decoder = self.decoder(stretch);
        let import = match self.imports.entry(id) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(unknown) => {
                let source = plan.source(id).and_then(|source| Some((&source.name, source.past.import?)));
                let (name, import) = source.context("the source has no import")?;
                unknown.insert(ingest.runtime.block_on(StoredImport::open(&**objects, name, import.id))?)
            }
        };
        let file = import.index.files.iter().rfind(|file| file.first_row <= stretch.first_offset());
        let file = file.context("the import has no files")?;
        let block = import.block(plan, id, file, &ingest.runtime.block_on(import.read(&**objects, file))?)?;
        let sink = &mut RecordSink { plan, decoder: &mut decoder, sender: &mut self.sender, schemas: &self.schemas };
        block.read((stretch.first_offset() - file.first_row) as usize..block.len(), sink)?;
        self.sender.send(&mut decoder)
    }
}

/// Decodes records, and sends the frames that they fill.
struct RecordSink<'s, 'a> {
    plan: &'s Plan,
    decoder: &'s mut BackfillDecoder,
    sender: &'s mut FrameSender<'a>,
    schemas: &'s SharedSchemas,
}

impl RecordSink<'_, '_> {
    fn take(&mut self, record: &RawRecord<'_>) -> anyhow::Result<()> {
        self.schemas.load(&mut self.decoder.records, record)?;
        self.decoder.records.record(record).map_or(Ok(()), |_| self.sender.after_record(self.decoder))
    }
}

impl RecordVisitor for RecordSink<'_, '_> {
    fn record(&mut self, source: SourceId, record: &FileRecord<'_>, _: RowOfBlock<'_>) -> anyhow::Result<()> {
        let (_, raw) = record.to_raw(self.plan, source, |_| 0)?;
        self.schemas.prepare(&mut self.decoder.records, record, &raw)?;
        self.take(&raw)
    }

    fn event(
        &mut self,
        source: SourceId,
        record: &FileRecord<'_>,
        fields: &[DecodedField<'_>],
        _: RowOfBlock<'_>,
    ) -> anyhow::Result<()> {
        self.decoder.records.event(&record.to_event(self.plan, source, fields, |_| 0)?.1);
        self.sender.after_record(self.decoder)
    }
}
