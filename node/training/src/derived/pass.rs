//! One pass over the events of a derived source, which computes and stores their lookups.
//!
//! A *derived source* extends the events of its parent source with values that are looked up in views. The pass
//! collects the records that need lookups in a batch. When the batch is full, a callback computes the values, which are
//! then stored by partition and offset.
//!
//! The pass has two uses:
//!
//! - For a training set, all values are computed.
//! - For a *fill*, the first stage of a cluster's backfill, recorded values are reused where they are still valid.
//!
//! A fill must also respect *erasures*, which remove all records of a key. The key may appear only in a looked-up
//! value, so some records turn out to be erased only after their lookups. An erased record is stored with an empty
//! value.

use std::collections::BTreeMap;
use std::sync::Arc;

use anyhow::Context as _;
use featuregrid_actors::decode::{DecodedField, ParsedRecord, RawRecord, RecordDecoder, RecordOutcome};
use featuregrid_actors::derived::{EventLookups, LookupEvaluator, LostHits, PrematureLookups};
use featuregrid_archive::FilledLookups;
use featuregrid_files::event_files::{FileRecord, InputPiece, RecordVisitor, RowOfBlock, SharedSchemas};
use featuregrid_protocol::derived::{LookupValue, RecordLookups};
use featuregrid_protocol::ids::{Offset, PartitionId, SourceId};
use featuregrid_protocol::plan::{FillPlan, SourcePlan};
use featuregrid_protocol::position::PartitionPosition;
use featuregrid_protocol::time::Timestamp;

use super::answers::PastAnswers;
use super::{LookupSources, PreparedLookups};
use crate::events::{self, FileGroup};

/// A batch may use the memory divided by this. The batch's queries need about as much again, and the rest is for
/// looked-up rows.
const BATCH_SHARE: usize = 4;
/// The minimum batch size. Each batch replays the looked-up rows, so tiny batches would be extremely slow.
pub(super) const BATCH_BYTES_MIN: usize = 4 << 20;
/// The records that are added between two checks of a batch's size.
const RECORDS_PER_CHECK: usize = 256;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BatchEnd {
    /// More batches may follow.
    Full,
    Last,
}

/// Answers the reads of a batch.
type CompleteBatch<'c> = dyn FnMut(&LookupEvaluator, &mut [EventLookups], BatchEnd) -> anyhow::Result<()> + 'c;

pub(crate) struct LookupPass<'a> {
    sources: LookupSources<'a>,
    pub(crate) id: SourceId,
    /// Returns the offset at which to start numbering a partition whose records have no offsets.
    pub(crate) first_offset: &'a dyn Fn(PartitionId) -> Offset,
    source: &'a SourcePlan,
    pub(super) evaluator: LookupEvaluator,
    /// What a fill must recompute. `None` for a training set, which reads the parent's records and computes all values.
    fill: Option<&'a FillPlan>,
    /// The values of the previous fill.
    earlier: FilledLookups,
    /// The output, which starts as a copy of `earlier`. For a fill, its index has the offsets at which the pass ends.
    filled: FilledLookups,
    decoders: BTreeMap<PartitionId, RecordDecoder>,
    /// The records of the current batch.
    records: Vec<BatchRecord>,
    /// The events of `records`, in the same order.
    events: Vec<EventLookups>,
    /// The approximate memory of the current batch, before it is answered.
    bytes: usize,
    /// The memory that the answers are expected to add to an event. It is the worst case until a batch has shown more.
    answer_bytes: usize,
}

struct BatchRecord {
    partition: PartitionId,
    offset: Offset,
    /// The number of events in the record; 0 if the record is erased.
    events: usize,
    /// The record's events, if an erased key may still turn up in their new lookups. Otherwise empty.
    undecided: Vec<UndecidedEvent>,
}

/// An event that may turn out to be erased when its lookups are known.
struct UndecidedEvent {
    log_timestamp: Timestamp,
    event_time: Option<Timestamp>,
    fields: Vec<DecodedField<'static>>,
}

impl UndecidedEvent {
    fn new(&ParsedRecord { log_timestamp, event_time, fields, .. }: &ParsedRecord<'_>) -> Self {
        Self { log_timestamp, event_time, fields: fields.iter().cloned().map(DecodedField::into_owned).collect() }
    }

    /// The approximate memory use.
    fn bytes(&self) -> usize {
        let texts = self.fields.iter().map(|field| if let DecodedField::Text(text) = field { text.len() } else { 0 });
        size_of::<Self>() + size_of_val(&*self.fields) + texts.sum::<usize>()
    }
}

impl BatchRecord {
    /// Whether the record was already found to be erased when it was decoded, or has an erased key in its new
    /// `lookups`.
    fn is_erased(&self, decoder: &mut RecordDecoder, lookups: &RecordLookups) -> bool {
        if self.events == 0 {
            return true;
        }
        self.undecided.iter().zip(&lookups.0).any(|(undecided, values)| {
            let UndecidedEvent { log_timestamp, event_time, ref fields } = *undecided;
            let event = ParsedRecord { offset: self.offset, log_timestamp, admit: true, event_time, fields };
            decoder.erasure_matcher().is_erased_with(&event, values)
        })
    }
}

impl<'a> LookupPass<'a> {
    pub(super) fn new(
        sources: LookupSources<'a>,
        id: SourceId,
        earlier: FilledLookups,
        fill: Option<&'a FillPlan>,
    ) -> anyhow::Result<Self> {
        let evaluator = LookupEvaluator::of_past(sources.plan, id).context("the source is not derived")?;
        Ok(Self {
            answer_bytes: evaluator.answer_bytes_max(),
            sources,
            id,
            first_offset: &|_| 0,
            source: &sources.plan.sources[id],
            evaluator,
            fill,
            filled: earlier.clone(),
            earlier,
            decoders: BTreeMap::new(),
            records: Vec::new(),
            events: Vec::new(),
            bytes: 0,
        })
    }

    pub(super) fn run(self, groups: &[FileGroup], prepared: &mut PreparedLookups) -> anyhow::Result<()> {
        let mut answers = PastAnswers::new(self.sources, self.id);
        // A fill with no times to recompute only repairs approximate values.
        let is_repair = self.fill.is_some_and(|fill| fill.times().is_none());
        let subject = format!("source `{}`", self.source.name);
        let mut lost_hits = LostHits::new(self.sources.plan, self.id);
        let mut premature = PrematureLookups::default();
        self.run_with(groups, prepared, &mut |evaluator, events, end| {
            answers.complete(evaluator, events, end)?;
            lost_hits.add(events);
            premature.add(events);
            Ok(())
        })?;

        prepared.premature = premature;
        for warning in lost_hits.warnings() {
            prepared.warnings.insert(warning, subject.clone());
        }
        // The marked events of a repair are no sample of all events, so their share of misses means nothing.
        if !is_repair {
            answers.warn_of_misses(prepared);
        }
        answers.report(prepared);
        Ok(())
    }

    pub(crate) fn run_with(
        mut self,
        groups: &[FileGroup],
        prepared: &mut PreparedLookups,
        complete: &mut CompleteBatch<'_>,
    ) -> anyhow::Result<()> {
        let LookupSources { plan, inputs, options, progress } = self.sources;
        events::split(plan, inputs, groups, options, &mut |piece| {
            let InputPiece::Records(block) = piece else { return Ok(()) };
            progress.check()?;
            for first in (0..block.row_count()).step_by(RECORDS_PER_CHECK) {
                let rows = first..block.row_count().min(first + RECORDS_PER_CHECK);
                block.read(rows, &mut BlockScan { pass: &mut self, schemas: &block.schemas })?;
                let expected_bytes = self.bytes + self.events.len() * self.answer_bytes;
                if expected_bytes >= (options.memory / BATCH_SHARE).max(BATCH_BYTES_MIN) {
                    self.end_batch(complete, BatchEnd::Full)?;
                }
            }
            progress.records.add(block.row_count() as u64);
            Ok(())
        })?;

        self.end_batch(complete, BatchEnd::Last)?;
        self.filled.flush()?;
        prepared.sources.insert(self.id, self.filled);
        Ok(())
    }

    /// Whether `source` has the same records as the pass's source, as its parent does.
    fn has_records_of(&self, source: SourceId) -> bool {
        self.sources.plan.sources.root_source(source) == self.sources.plan.sources.root_source(self.id)
    }

    fn next_offset(&self, partition: PartitionId) -> Offset {
        self.decoders.get(&partition).map_or_else(|| (self.first_offset)(partition), |decoder| decoder.position().next)
    }

    /// Whether this is a fill, and ends before the record. A fill reads the log only up to the backfill's offsets, but
    /// imports to their end.
    fn is_beyond_fill(&self, partition: PartitionId, offset: Offset) -> bool {
        let end = || self.filled.index.ends.get(&partition.number()).copied().unwrap_or(0);
        self.fill.is_some() && !partition.is_import() && offset >= end()
    }

    /// Adds a record to the batch, unless it already has all its values. `decode` must decode the record, and pass each
    /// of its events to the callback.
    fn add(
        &mut self,
        partition: PartitionId,
        offset: Offset,
        decode: impl FnOnce(&mut RecordDecoder, &mut dyn FnMut(&ParsedRecord<'_>)) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        if self.is_beyond_fill(partition, offset) {
            return Ok(());
        }

        let new_decoder =
            || RecordDecoder::without_views(Arc::clone(self.sources.plan), partition, PartitionPosition::start(0));
        let decoder = self.decoders.entry(partition).or_insert_with(new_decoder);
        // Give the decoder the values that are known for this record: those of the previous fill, or none.
        match self.fill {
            Some(_) => self.earlier.prepare(decoder, offset)?,
            None => decoder.set_filled_lookups(Some(&RecordLookups::default().encode())),
        }

        let first_event = self.events.len();
        // If an erased key can come from a lookup, only `end_batch` can tell whether the record is erased, and needs
        // its fields for that.
        let lookups_may_erase = self.fill.is_some() && decoder.erasure_matcher().erases_by_lookups();
        let mut undecided = Vec::new();
        decode(decoder, &mut |event| {
            self.events.push(self.evaluator.begin(event));
            if lookups_may_erase {
                undecided.push(UndecidedEvent::new(event));
            }
        })?;

        // An erased record yields no events, but the output may have inherited values for it from the previous fill.
        // The record then joins the batch, so that `end_batch` clears them.
        let has_erased_values = self.fill.is_some() && decoder.erased().is_some() && decoder.has_filled_lookups();
        let events = &mut self.events[first_event..];
        if let Some(fill) = self.fill {
            reuse_recorded(fill, partition, &decoder.take_lookups(), events);
        }

        if events.iter().all(EventLookups::is_complete) && !has_erased_values {
            // The record needs no work, and stays out of the batch.
            self.events.truncate(first_event);
        } else {
            self.bytes += size_of::<BatchRecord>() + events.iter().map(EventLookups::bytes).sum::<usize>();
            self.bytes += undecided.iter().map(UndecidedEvent::bytes).sum::<usize>();
            self.records.push(BatchRecord { partition, offset, events: events.len(), undecided });
        }
        Ok(())
    }

    /// Expects twice the mean size of the answered events from now on. Events with a miss would lower it, and are
    /// typical of the oldest times, so they do not count.
    fn estimate_answers(&mut self) {
        let is_found = |event: &&EventLookups| {
            event.is_complete() && !self.evaluator.lookups().any(|lookup| event.has_missed(lookup))
        };
        let found = self.events.iter().filter(is_found);
        let bytes: usize = found.clone().map(EventLookups::answer_bytes).sum();
        if let Some(mean) = bytes.checked_div(found.count()) {
            self.answer_bytes = self.evaluator.answer_bytes_max().min(2 * mean);
        }
    }

    /// Answers the current batch, and stores the values of its records.
    fn end_batch(&mut self, complete: &mut CompleteBatch<'_>, end: BatchEnd) -> anyhow::Result<()> {
        complete(&self.evaluator, &mut self.events, end)?;
        self.estimate_answers();
        let index = &mut self.filled.index;
        index.computed += self.events.iter().map(|event| self.evaluator.count_computed(event)).sum::<u64>();
        index.corrected += self.events.iter().filter(|event| event.is_corrected()).count() as u64;

        let mut events = self.events.drain(..);
        for record in self.records.drain(..) {
            let BatchRecord { partition, offset, events: count, .. } = record;
            let lookups = RecordLookups(events.by_ref().take(count).map(EventLookups::into_values).collect());
            if self.decoders.get_mut(&partition).is_some_and(|decoder| record.is_erased(decoder, &lookups)) {
                self.filled.set(self.source, partition, offset, Vec::new())?;
                continue;
            }
            // A newly computed value needs a repair only if it was premature, or if the view that it was read from does.
            if lookups.0.iter().flatten().any(LookupValue::needs_repair) {
                self.filled.index.has_inherited = true;
            }
            self.filled.set(self.source, partition, offset, lookups.encode())?;
        }
        self.bytes = 0;
        Ok(())
    }
}

/// Hands the events of one record those `recorded` values that are still valid. An event that gets all its values in
/// this way is complete.
fn reuse_recorded(fill: &FillPlan, partition: PartitionId, recorded: &RecordLookups, events: &mut [EventLookups]) {
    // Newly imported rows reuse no values: the same rows may have been imported before, among other events.
    let imported_times = if partition.is_import() { fill.imported.as_ref() } else { None };
    for (row, event) in events.iter_mut().enumerate() {
        let is_newly_imported = imported_times.is_some_and(|times| times.contains(&event.time()));
        if !is_newly_imported {
            event.recall(recorded.of_row(row), fill);
        }
    }
}

/// Adds the records of a block to the pass. Late records are admitted too, because lateness is decided later, when a
/// record is read with its lookups.
struct BlockScan<'s, 'a> {
    pass: &'s mut LookupPass<'a>,
    schemas: &'s SharedSchemas,
}

impl RecordVisitor for BlockScan<'_, '_> {
    /// Adds a record whose payload must be parsed. `default` is its source, unless the record names another.
    fn record(&mut self, default: SourceId, record: &FileRecord<'_>, _: RowOfBlock<'_>) -> anyhow::Result<()> {
        let Self { pass, schemas } = self;
        if !pass.has_records_of(record.source(pass.sources.plan, default)?) {
            return Ok(());
        }

        let (partition, raw) = record.to_raw(pass.sources.plan, pass.id, |partition| pass.next_offset(partition))?;
        pass.add(partition, raw.offset, |decoder, take| {
            schemas.prepare(decoder, record, &raw)?;
            decoder.record_and_inspect(&RawRecord { admit: true, ..raw }, take);
            Ok(())
        })
    }

    /// Adds a record whose fields were already read from the columns of a file.
    fn event(
        &mut self,
        source: SourceId,
        record: &FileRecord<'_>,
        fields: &[DecodedField<'_>],
        _: RowOfBlock<'_>,
    ) -> anyhow::Result<()> {
        let pass = &mut *self.pass;
        if !pass.has_records_of(source) {
            return Ok(());
        }

        let (partition, event) =
            record.to_event(pass.sources.plan, pass.id, fields, |partition| pass.next_offset(partition))?;
        pass.add(partition, event.offset, |decoder, take| {
            let outcome = decoder.event(&ParsedRecord { admit: true, ..event });
            if outcome.is_some_and(RecordOutcome::is_accepted) && decoder.erased().is_none() {
                take(&ParsedRecord { fields: &decoder.all_fields(&event), ..event });
            }
            Ok(())
        })
    }
}
