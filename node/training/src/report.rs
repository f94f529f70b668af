//! The report of a training set: record counts, warnings and the summary. Each pass over the events, and each task of a
//! distributed run, yields `TrainingTotals`, which are added up for the report.

use std::collections::BTreeMap;

use anyhow::bail;
use featuregrid_actors::training::{LabelTimeline, PartitionSpan, ReplayCounts, TrainingMode};
use featuregrid_files::event_files::LeftOutRecords;
use featuregrid_protocol::definition;
use featuregrid_protocol::ids::{PartitionId, SourceId};
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::position::PartitionCounters;
use serde::{Deserialize, Serialize};

use crate::events::{EventFindings, EventInput, EventTotals};
use crate::summary::{SummaryBuilder, TrainingSummary};
use crate::warnings;

#[derive(Debug, Default)]
pub struct TrainingReport {
    /// The outcomes of all event records.
    pub counters: PartitionCounters,
    /// Rows of the requested entities, over all views.
    pub applied: usize,
    /// Rows with a duplicate event id.
    pub duplicate: u64,
    /// Records that were skipped for an erasure. Most count as unmatched too.
    pub erased: u64,
    /// The bytes that were written to temporary files for lack of memory.
    pub spilled_bytes: u64,
    /// Why records were not used, and other signs of a mistake in the input.
    pub warnings: Vec<String>,
    pub summary: TrainingSummary,
    /// Each label, with the number of rows in which it is not known yet.
    pub unknown_labels: Vec<(String, usize)>,
    /// The records that were read of each partition.
    pub(crate) partitions: BTreeMap<PartitionId, PartitionSpan>,
    /// For a label, the times of the events that were read of each partition.
    pub(crate) event_times: BTreeMap<PartitionId, LabelTimeline>,
    /// For a label, the times of the events that it counts.
    pub(crate) counted_times: LabelTimeline,
    /// By source, the late records and dead letters that the event history lacks.
    pub(crate) left_out: BTreeMap<SourceId, LeftOutRecords>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct TrainingTotals {
    /// The totals of each pass over the events, by pass number.
    pub(crate) events: BTreeMap<usize, EventTotals>,
    pub(crate) replay: ReplayCounts,
    pub(crate) summary: SummaryBuilder,
    pub(crate) spilled_bytes: u64,
}

impl TrainingTotals {
    pub(crate) fn add(&mut self, other: Self) {
        self.events.extend(other.events);
        self.replay += other.replay;
        self.summary.add(other.summary);
        self.spilled_bytes += other.spilled_bytes;
    }

    /// Builds the report. Fails if the event files are unusable. An event history is never refused, because a cluster
    /// has already served its events.
    pub(crate) fn report(
        self,
        plan: &Plan,
        inputs: &[EventInput],
        known: TrainingMode,
    ) -> anyhow::Result<TrainingReport> {
        let mut all = EventTotals::default();
        // The records of a source are only counted in the first pass that has read them.
        for mut pass in self.events.into_values() {
            pass.facts.uncount(&mut pass.findings.records, &all.facts);
            all.append(pass);
        }
        let EventTotals { facts, findings: EventFindings { records, files, left_out } } = all;
        let counters = facts.counters();

        let mut lines = definition::warnings(plan);
        lines.extend(files.iter().map(|(warning, file)| format!("{file}: {warning}")));
        lines.extend(records.lines());
        lines.extend(facts.rounding_lines(plan));
        let has_files = inputs.iter().any(|events| matches!(events, EventInput::File(_)));
        if has_files && let Some(failure) = records.failure() {
            lines.push(failure);
            bail!(lines.join("\n"));
        }

        lines.extend(warnings::about_counts(&counters));
        lines.extend(warnings::about_erasures(plan, &facts));
        lines.extend_from_slice(&self.summary.warnings);
        let (summary, missing_value_causes) = self.summary.finish(plan, known, &facts, &self.replay);
        // Without any records, the cause of missing values is obvious.
        if counters.records > 0 {
            lines.extend(missing_value_causes);
        }

        Ok(TrainingReport {
            counters,
            applied: self.replay.applied,
            duplicate: self.replay.duplicates,
            erased: facts.erased.values().sum(),
            spilled_bytes: self.spilled_bytes,
            warnings: lines,
            summary,
            unknown_labels: Vec::new(),
            partitions: facts.partitions,
            event_times: facts.event_times,
            counted_times: facts.counted_times,
            left_out,
        })
    }
}
