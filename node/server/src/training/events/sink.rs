//! Passes the records of all kinds of input to the decoder, and collects what the user must know about them.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::Context;
use featuregrid_actors::decode::{DecodedField, InputReport, ParsedRecord, RawRecord, RecordHeaders};
use featuregrid_actors::training::{EventOrder, TrainingHistory, TrainingMode};
use featuregrid_protocol::ids::{PartitionId, SourceId};
use featuregrid_protocol::plan::{LatenessClock, Plan};
use featuregrid_protocol::time::Timestamp;

use super::EventFile;
use super::log_record::FileRecord;
use crate::input::RowLocation;
use crate::schemas::OfflineSchemas;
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
    /// `None` selects the default of each file.
    pub(crate) order: Option<EventOrder>,
    pub(crate) progress: &'a TrainingProgress,
    pub(crate) findings: &'a mut EventFindings,
    pub(crate) schemas: OfflineSchemas,
}

impl EventSink<'_> {
    /// Sets and returns the order of the next file. `is_unordered` holds for tables without offsets.
    pub(super) fn begin_file(&mut self, is_unordered: bool) -> anyhow::Result<EventOrder> {
        let by_time = is_unordered && self.history.queries().mode() == TrainingMode::AsHappened;
        let order = self.order.unwrap_or(if by_time { EventOrder::Time } else { EventOrder::Arrival });
        self.history.set_order(order)?;
        Ok(order)
    }

    pub(super) fn warn(&mut self, path: &Path, warning: String) {
        self.findings.files.entry(warning).or_insert_with(|| path.display().to_string());
    }

    /// Adds a record with its payload.
    pub(super) fn record(
        &mut self,
        default: SourceId,
        record: &FileRecord<'_>,
        at: RowLocation<'_>,
    ) -> anyhow::Result<()> {
        let source = record.source.as_deref().map_or(Ok(default), |name| self.source(name))?;
        let (partition, raw) = self.complete(source, record)?;
        if self.plan.source(source).is_some_and(|source| !source.format.is_json()) {
            self.history.register_partition(partition)?;
            if let Some(decoder) = self.history.decoder_mut(partition) {
                decoder.set_json_payloads(record.is_json);
                decoder.load_schemas(&raw, |needed| self.schemas.get(needed.id))?;
            }
        }
        let outcome = self.history.record(partition, &raw, record.applied_at)?;
        if let Some(decoder) = self.history.decoder(partition) {
            self.findings.records.record(decoder, &raw, outcome, || at.to_string());
        }
        Ok(())
    }

    /// Adds a record with a value for each slot of the file's source.
    pub(super) fn event(
        &mut self,
        file: &EventFile<'_>,
        record: &FileRecord<'_>,
        fields: &[DecodedField<'_>],
        at: RowLocation<'_>,
    ) -> anyhow::Result<()> {
        let (partition, RawRecord { offset, log_timestamp, admit, .. }) = self.complete(file.id, record)?;
        let event_time = fields[file.source.fields.len()].event_time(&file.source.event_timestamp.rules);
        let event = ParsedRecord { offset, log_timestamp, admit, event_time, fields };
        let outcome = self.history.event(partition, &event, record.applied_at)?;
        if let Some(decoder) = self.history.decoder(partition) {
            self.findings.records.event(decoder, &event, outcome, || at.to_string());
        }
        Ok(())
    }

    /// Counts a record and supplies the parts that it lacks.
    fn complete<'r>(
        &self,
        source: SourceId,
        record: &'r FileRecord<'_>,
    ) -> anyhow::Result<(PartitionId, RawRecord<'r>)> {
        self.progress.records.increment();
        let number = record.partition;
        let partition = PartitionId::of(source, number).with_context(|| format!("there is no partition {number}"))?;
        let by_append_time = self.plan.source(source).is_some_and(|it| it.lateness_clock == LatenessClock::AppendTime);
        let raw = RawRecord {
            offset: record.offset.unwrap_or_else(|| self.history.next(partition)),
            // Without a log timestamp, a record is neither in the future nor late by append time.
            log_timestamp: record.log_timestamp.unwrap_or(Timestamp::MAX),
            admit: record.admit || record.log_timestamp.is_none() && by_append_time,
            payload: record.payload.as_deref(),
            key: record.key.as_deref(),
            headers: RecordHeaders::new(&record.headers),
        };
        Ok((partition, raw))
    }

    fn source(&self, name: &str) -> anyhow::Result<SourceId> {
        let id = self.plan.source_id(name);
        id.with_context(|| format!("there is no source `{name}`; available: {}", self.plan.source_names()))
    }
}
