//! The last stage of reading events for a training set: adds blocks of records to the `TrainingHistory` in input order,
//! and collects warnings for the user.
//!
//! Most records arrive with a draft, which another thread has decoded in advance. The others are decoded here.
//!
//! A derived source extends the events of its parent, or root source, with looked-up values. If no cluster has recorded
//! these values, the source *repeats* its parent: each record of the parent is decoded a second time for it.

use std::collections::BTreeMap;
use std::sync::Arc;

use anyhow::bail;
use featuregrid_actors::decode::{DecodedField, InputReport, RecordDecoder};
use featuregrid_actors::derived::PrematureLookups;
use featuregrid_actors::training::{
    ClockAdvance, DraftBatch, EventCollector, HistoryFacts, RowBuckets, TrainingHistory,
};
use featuregrid_archive::FilledLookups;
use featuregrid_files::event_files::{
    FileRecord, InputPiece, LeftOutOfFile, LeftOutRecords, RecordBlock, RecordVisitor, RowOfBlock, SharedSchemas,
};
use featuregrid_protocol::ids::{Offset, PartitionId, SourceId};
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::time::Timestamp;
use serde::{Deserialize, Serialize};

use super::left_out;
use crate::progress::TrainingProgress;
use crate::spine::SpineTooLarge;

#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct EventFindings {
    pub(crate) records: InputReport,
    /// Warnings about whole files, each with the first file to which it applies.
    pub(crate) files: BTreeMap<String, String>,
    /// By source, the late records and dead letters that the event history lacks, and that were not replayed.
    pub(crate) left_out: BTreeMap<SourceId, LeftOutRecords>,
}

/// The statistics and warnings of one pass over the events.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct EventTotals {
    pub(crate) facts: HistoryFacts,
    pub(crate) findings: EventFindings,
}

impl EventTotals {
    /// Adds the totals of the files that follow.
    pub(crate) fn append(&mut self, later: Self) {
        self.facts.append(later.facts);
        self.findings.records.append(later.findings.records);
        for (warning, file) in later.findings.files {
            self.findings.files.entry(warning).or_insert(file);
        }
        // Only the passes of a label use these, and they read the same files.
        for (source, records) in later.findings.left_out {
            let known = self.findings.left_out.entry(source).or_default();
            *known = records.max(*known);
        }
    }
}

/// The looked-up values of derived sources, for one pass over the events.
#[derive(Default)]
pub(crate) struct PreparedLookups {
    /// The values for each derived source that the queries of the pass need.
    pub(crate) sources: BTreeMap<SourceId, FilledLookups>,
    /// Records which events are missing from the looked-up sources.
    pub(crate) facts: HistoryFacts,
    /// Maps each warning to the place that it applies to.
    pub(crate) warnings: BTreeMap<String, String>,
    /// The lookups of the last pass for times that the rows do not reach yet.
    pub(crate) premature: PrematureLookups,
}

impl PreparedLookups {
    /// The derived sources that are fed with the records of their parents.
    pub(crate) fn repeating(&self, plan: &Plan) -> impl Iterator<Item = SourceId> {
        self.sources.keys().copied().filter(|source| plan.sources[*source].repeats_parent())
    }
}

/// A callback that receives the records which have raised the maximum event time of a partition.
type TakeAdvances<'a> = dyn FnMut(PartitionId, Vec<ClockAdvance>) -> anyhow::Result<()> + 'a;

pub(crate) struct EventSink<'a> {
    history: TrainingHistory,
    lookups: PreparedLookups,
    progress: &'a TrainingProgress,
    findings: EventFindings,
    /// For each gap in the input, its source and the time of the newest missing event.
    missing: Vec<(SourceId, Timestamp)>,
    left_out: Vec<LeftOutOfFile>,
    take_advances: Box<TakeAdvances<'a>>,
    collected_bytes_max: usize,
}

impl<'a> EventSink<'a> {
    pub(crate) fn new(
        history: TrainingHistory,
        lookups: PreparedLookups,
        progress: &'a TrainingProgress,
        take_advances: impl FnMut(PartitionId, Vec<ClockAdvance>) -> anyhow::Result<()> + 'a,
    ) -> Self {
        Self {
            history,
            lookups,
            progress,
            findings: EventFindings::default(),
            missing: Vec::new(),
            left_out: Vec::new(),
            take_advances: Box::new(take_advances),
            collected_bytes_max: usize::MAX,
        }
    }

    /// The plan for decoding, which may have only some views of the plan that the files are read with.
    pub(super) fn plan(&self) -> &Arc<Plan> {
        self.history.plan()
    }

    /// A draft lacks the fields that the rows of a spine need.
    pub(super) fn wants_drafts(&self) -> bool {
        self.history.collector.is_none()
    }

    /// Makes the events rows of a spine, within `memory` bytes.
    pub(crate) fn collect_rows(&mut self, collector: EventCollector, memory: usize) {
        self.history.collector = Some(collector);
        self.collected_bytes_max = memory;
    }

    pub(crate) fn take_collector(&mut self) -> Option<EventCollector> {
        self.history.collector.take()
    }

    /// A source, and the derived ones that get its records.
    fn receivers(&self, source: SourceId) -> Vec<SourceId> {
        let derived = self.lookups.repeating(self.plan()).filter(|id| self.plan().sources.root_source(*id) == source);
        [source].into_iter().chain(derived).collect()
    }

    /// Adds the next piece of input. If it is a block of records, `drafts` are their drafts.
    pub(super) fn add(&mut self, piece: InputPiece<'_>, drafts: &DraftBatch) -> anyhow::Result<()> {
        match piece {
            InputPiece::Order(order) => self.history.set_order(order)?,
            InputPiece::Partition(partition, start) => {
                for receiver in self.receivers(partition.source()) {
                    let receiver_partition = partition.in_source(receiver);
                    match start {
                        None => self.history.register_partition(receiver_partition)?,
                        Some(start) => self.history.start_partition(receiver_partition, start)?,
                    }
                }
            }
            InputPiece::Missing(source, newest) => {
                self.missing.extend(self.receivers(source).into_iter().map(|receiver| (receiver, newest)))
            }
            InputPiece::LeftOut(file) => self.left_out.push(file),
            InputPiece::Warning { path, text } => {
                self.findings.files.entry(text).or_insert_with(|| path.display().to_string());
            }
            InputPiece::Records(block) => self.add_block(&block, drafts)?,
        }
        Ok(())
    }

    fn add_block(&mut self, block: &RecordBlock<'_>, drafts: &DraftBatch) -> anyhow::Result<()> {
        let plan = &Arc::clone(self.history.plan());
        self.progress.check()?;

        let report = &mut self.findings.records;
        let schemas = &block.schemas;
        let repeating: Vec<SourceId> = self.lookups.repeating(plan).collect();
        let lookups = &mut self.lookups;
        // The callback decodes the ranges of rows that have no usable draft.
        let accepted = self.history.add_batch(drafts, block.row_count(), |history, rows| {
            block.read(rows, &mut OrderedDecoder { plan, history, report, schemas, lookups, derived: None })
        })?;
        for source in repeating {
            let history = &mut self.history;
            let mut decoder = OrderedDecoder { plan, history, report, schemas, lookups, derived: Some(source) };
            block.read(0..block.row_count(), &mut decoder)?;
        }

        // Count the records that were added from drafts. `OrderedDecoder` has reported the others.
        report.add_plain(accepted.routed, accepted.unmatched);
        self.progress.records.add(block.row_count() as u64);
        for (partition, advances) in self.history.take_advances() {
            (self.take_advances)(partition, advances)?;
        }
        if self.history.collector.as_ref().is_some_and(|rows| rows.bytes() > self.collected_bytes_max) {
            let rows = "the rows of --spine-from selected by --from and --until";
            bail!(SpineTooLarge(format!("{rows} need more than {} bytes", self.collected_bytes_max)));
        }
        Ok(self.history.spill_if_full()?)
    }

    pub(crate) fn finish(mut self) -> anyhow::Result<(RowBuckets, EventTotals)> {
        for (source, warning) in self.history.warnings_about_changes() {
            let place = format!("source `{}`", self.plan().sources[source].name);
            self.findings.files.insert(warning, place);
        }

        let late_policy = |source: SourceId| self.history.plan().sources[source].late_policy;
        self.findings.left_out = left_out::unreplayed(&self.left_out, self.history.replayed(), late_policy);

        let (rows, mut facts) = self.history.finish()?;
        for (source, newest) in self.missing {
            facts.add_missing(source, newest);
        }
        facts.add_missing_of(&self.lookups.facts);
        self.findings.files.extend(self.lookups.warnings);
        Ok((rows, EventTotals { facts, findings: self.findings }))
    }
}

/// Decodes the records that have no usable draft.
struct OrderedDecoder<'a> {
    plan: &'a Plan,
    history: &'a mut TrainingHistory,
    report: &'a mut InputReport,
    schemas: &'a SharedSchemas,
    lookups: &'a mut PreparedLookups,
    /// If set, only the records of this derived source's parent are decoded, as records of the derived source.
    derived: Option<SourceId>,
}

impl OrderedDecoder<'_> {
    /// The source for which a record of `source` is decoded, or `None` if the record is skipped.
    fn receiver(&self, source: SourceId) -> Option<SourceId> {
        match self.derived {
            None => Some(source),
            Some(derived) if self.plan.sources.root_source(derived) == source => Some(derived),
            Some(_) => None,
        }
    }

    /// Returns the partition's decoder, after giving it the lookups of the record at `offset`.
    fn decoder(&mut self, partition: PartitionId, offset: Offset) -> anyhow::Result<Option<&mut RecordDecoder>> {
        self.history.register_partition(partition)?;
        let Some(decoder) = self.history.decoder_mut(partition) else { return Ok(None) };
        if let Some(filled) = self.lookups.sources.get_mut(&partition.source()) {
            filled.prepare(decoder, offset)?;
        }
        Ok(Some(decoder))
    }
}

impl RecordVisitor for OrderedDecoder<'_> {
    fn record(&mut self, default: SourceId, record: &FileRecord<'_>, row: RowOfBlock<'_>) -> anyhow::Result<()> {
        let Some(source) = self.receiver(record.source(self.plan, default)?) else { return Ok(()) };
        let (partition, raw) = record.to_raw(self.plan, source, |partition| self.history.next(partition))?;
        let schemas = self.schemas;
        if let Some(decoder) = self.decoder(partition, raw.offset)? {
            schemas.prepare(decoder, record, &raw)?;
        }

        if let Some(arrival) = record.arrival {
            self.history.delay_next(partition, arrival);
        }
        let outcome = self.history.record(partition, &raw, record.applied_at)?;
        if let Some(decoder) = self.history.decoder(partition) {
            self.report.record(decoder, &raw, outcome, || row.at.to_string());
        }
        Ok(())
    }

    fn event(
        &mut self,
        source: SourceId,
        record: &FileRecord<'_>,
        fields: &[DecodedField<'_>],
        row: RowOfBlock<'_>,
    ) -> anyhow::Result<()> {
        let Some(source) = self.receiver(source) else { return Ok(()) };
        let (partition, event) =
            record.to_event(self.plan, source, fields, |partition| self.history.next(partition))?;
        // Called only to register the partition and to supply the lookups.
        self.decoder(partition, event.offset)?;

        if let Some(arrival) = record.arrival {
            self.history.delay_next(partition, arrival);
        }
        let outcome = self.history.event(partition, &event, record.applied_at)?;
        if let Some(decoder) = self.history.decoder(partition) {
            self.report.event(decoder, &event, outcome, || row.at.to_string());
        }
        Ok(())
    }
}
