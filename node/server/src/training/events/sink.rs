//! Adds blocks of records to the history in order, and collects what the user must know about them.

use std::collections::BTreeMap;

use anyhow::Context;
use featuregrid_actors::decode::{DecodedField, InputReport};
use featuregrid_actors::training::{DraftBatch, TrainingHistory};
use featuregrid_protocol::ids::SourceId;
use featuregrid_protocol::plan::Plan;

use crate::event_files::{FileRecord, InputPiece, RecordBlock, RecordVisitor, RowOfBlock, SharedSchemas};
use crate::training::progress::TrainingProgress;

#[derive(Default)]
pub(crate) struct EventFindings {
    pub(crate) records: InputReport,
    /// Warnings about whole files, each with the first file to which it applies.
    pub(crate) files: BTreeMap<String, String>,
}

pub(crate) struct EventSink<'a> {
    pub(crate) plan: &'a Plan,
    pub(crate) history: &'a mut TrainingHistory,
    pub(crate) progress: &'a TrainingProgress,
    pub(crate) findings: &'a mut EventFindings,
}

impl EventSink<'_> {
    /// `drafts` are those of the piece's records.
    pub(super) fn add(&mut self, piece: InputPiece<'_>, drafts: &DraftBatch) -> anyhow::Result<()> {
        match piece {
            InputPiece::Order(order) => self.history.set_order(order)?,
            InputPiece::Partition(partition) => self.history.register_partition(partition)?,
            InputPiece::Warning { path, text } => {
                self.findings.files.entry(text).or_insert_with(|| path.display().to_string());
            }
            InputPiece::Records(block) => self.add_block(&block, drafts)?,
        }
        Ok(())
    }

    fn add_block(&mut self, block: &RecordBlock<'_>, drafts: &DraftBatch) -> anyhow::Result<()> {
        let plan = self.plan;
        let report = &mut self.findings.records;
        let accepted = self.history.add_batch(drafts, block.len(), |history, rows| {
            block.read(rows, &mut OrderedDecoder { plan, history, report, schemas: &block.schemas })
        })?;
        report.add_plain(accepted.routed, accepted.unmatched);
        self.progress.records.add(block.len() as u64);
        self.history.check_budget().with_context(|| block.path().display().to_string())
    }
}

/// Decodes the records that have no usable draft.
struct OrderedDecoder<'a> {
    plan: &'a Plan,
    history: &'a mut TrainingHistory,
    report: &'a mut InputReport,
    schemas: &'a SharedSchemas,
}

impl RecordVisitor for OrderedDecoder<'_> {
    fn record(&mut self, default: SourceId, record: &FileRecord<'_>, row: RowOfBlock<'_>) -> anyhow::Result<()> {
        let source = record.source(self.plan, default)?;
        let (partition, raw) = record.to_raw(self.plan, source, |partition| self.history.next(partition))?;
        self.history.register_partition(partition)?;
        if let Some(decoder) = self.history.decoder_mut(partition) {
            self.schemas.prepare(decoder, record, &raw)?;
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
        let (partition, event) =
            record.to_event(self.plan, source, fields, |partition| self.history.next(partition))?;
        let outcome = self.history.event(partition, &event, record.applied_at)?;
        if let Some(decoder) = self.history.decoder(partition) {
            self.report.event(decoder, &event, outcome, || row.at.to_string());
        }
        Ok(())
    }
}
