//! What the building of a training set finds, apart from the values. The totals of rounds and of tasks add up.

use std::collections::BTreeMap;

use anyhow::bail;
use featuregrid_actors::training::{ReplayCounts, TrainingMode};
use featuregrid_protocol::definition;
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
    /// What was written to temporary files for lack of memory.
    pub spilled_bytes: u64,
    /// Why records did not count, and what else suggests a mistake in the input.
    pub warnings: Vec<String>,
    pub summary: TrainingSummary,
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct TrainingTotals {
    /// By the number of the reading.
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

    /// Fails if the files are unusable. An event history is never refused: it was served.
    pub(crate) fn report(
        self,
        plan: &Plan,
        inputs: &[EventInput],
        known: TrainingMode,
    ) -> anyhow::Result<TrainingReport> {
        let mut all = EventTotals::default();
        // A source counts in the first round that has read it.
        for mut round in self.events.into_values() {
            round.facts.uncount(&mut round.findings.records, &all.facts);
            all.append(round);
        }
        let EventTotals { facts, findings: EventFindings { records, files } } = all;
        let counters = facts.counters();
        let mut lines = definition::warnings(plan);
        lines.extend(files.iter().map(|(warning, file)| format!("{file}: {warning}")));
        lines.extend(records.lines());
        lines.extend(facts.rounding_lines(plan));
        let has_files = inputs.iter().any(|events| matches!(events, EventInput::File(_)));
        if let Some(failure) = records.failure().filter(|_| has_files) {
            lines.push(failure);
            bail!(lines.join("\n"));
        }
        lines.extend(warnings::about_counts(&counters));
        lines.extend(warnings::about_erasures(plan, &facts));
        lines.extend_from_slice(&self.summary.warnings);
        let (summary, causes) = self.summary.finish(plan, known, &facts, &self.replay);
        lines.extend(causes.into_iter().filter(|_| counters.records > 0));
        Ok(TrainingReport {
            counters,
            applied: self.replay.applied,
            duplicate: self.replay.duplicates,
            erased: facts.erased.values().sum(),
            spilled_bytes: self.spilled_bytes,
            warnings: lines,
            summary,
        })
    }
}
