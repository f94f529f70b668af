//! Collects the problems of the cluster for the Overview page, each with its remedy.

use std::collections::BTreeSet;

use featuregrid_protocol::wire::v1::{ErasureStatus, FeatureHealth, GetStatusResponse, SinkSummary, TableSummary};
use maud::{Markup, html};

use super::NamedStatus;
use crate::view::format;
use crate::view::parts::StatusTone::{self, Bad, Good, Neutral, Warning};
use crate::view::parts::{feature_link, notice, sentence, separated};

/// How many drifted features are named. One change of a producer can make all features of a view drift.
const DRIFTED_NAMED_MAX: usize = 3;
const PROBLEMS_MAX: usize = 100;
/// One day, as in the alert rule of the Helm chart.
const ERASURE_OVERDUE_MICROS: i64 = 86_400_000_000;

#[derive(Default)]
pub(super) struct ProblemList {
    /// The messages, worst first. A problem that several nodes report appears only one time.
    messages: BTreeSet<(StatusTone, String)>,
    drift: Option<Markup>,
}

impl ProblemList {
    fn add(&mut self, tone: StatusTone, message: impl Into<String>) {
        self.messages.insert((tone, message.into()));
    }

    pub(super) fn add_nodes(&mut self, nodes: &[NamedStatus<'_>], may_quote_records: bool) {
        for (name, status) in nodes {
            match status {
                Some(status) => self.add_node(name, status, may_quote_records),
                None => self.add(Warning, format!("{name} does not answer; check its process and its log")),
            }
        }
    }

    fn add_node(&mut self, name: &str, status: &GetStatusResponse, may_quote_records: bool) {
        for obstacle in &status.obstacles {
            let time = format::duration(format::now_micros().saturating_sub(obstacle.since_micros));
            // A sink's obstacle has the form `SINK: ERROR`, and the error may quote a record. A node of release 0.2.0
            // does not hide the error, so it is cut off here.
            let must_redact = obstacle.cause == "sink" && !may_quote_records;
            let redacted = if must_redact { obstacle.waiting_for.split(": ").next() } else { None };
            let help = if obstacle.help.is_empty() { String::new() } else { format!("; {}", obstacle.help) };
            self.add(Bad, format!("{name} has waited {time} for {}{help}", redacted.unwrap_or(&obstacle.waiting_for)));
        }

        for progress in &status.partitions {
            let partition = format!("`{}` {}", progress.source, progress.partition);
            if !progress.halted.is_empty() {
                self.add(Bad, format!("{partition} is halted: {}", progress.halted));
            }
            if progress.behind_transaction > 0 {
                self.add(Warning, format!("{partition} has records behind an open transaction; check its producer"));
            }
        }

        if !status.accounting_holds {
            self.add(Bad, format!("The counters of {name} do not add up; report this as a bug"));
        }
        if status.paused {
            self.add(Bad, format!("{name} has paused consumption; `featuregrid status` shows its memory"));
        }
        if status.durability.is_some_and(|durability| durability.alarm) {
            self.add(Bad, format!("Snapshots are failing on {name}; check the object store"));
        }
        if let Some(history) = status.history.filter(|history| history.missing > 0) {
            let offsets = format::count(history.missing);
            self.add(
                Warning,
                format!("The event history is missing {offsets} offsets; raise the retention of the topic"),
            );
        }
        if let Some(backfill) = status.backfill.as_ref().filter(|backfill| backfill.state == "failed") {
            self.add(Bad, format!("Backfill {} has failed: {}", backfill.control_index, backfill.failure));
        }

        for warning in &status.warnings {
            self.add(Warning, format!("Warning: {warning}"));
        }
        for id in &status.schema_conflicts {
            self.add(
                Warning,
                format!("The registry now has a different schema for id {id}; the stored one stays in force"),
            );
        }
        for source in &status.stopped_sources {
            let remedy = format!("`featuregrid sources resume {source}` reads it again");
            self.add(Bad, format!("Source `{source}` is stopped, and its values are becoming stale; {remedy}"));
        }
        for source in &status.truncated_sources {
            let remedy = format!("`featuregrid import {source} FILES --until TIME` adds their events");
            self.add(Neutral, format!("The topic of `{source}` had already deleted records, or its import begins later than its events; {remedy}"));
        }
        // The format level is the version of the cluster's stored formats. A node that knows only level 1 reports 0.
        if status.format_level >= 1 && status.format_level < status.newest_format_level {
            self.add(Neutral, "When all nodes run this release, `featuregrid upgrade` raises the format level");
        }
    }

    pub(super) fn add_tables(&mut self, tables: &[TableSummary]) {
        for table in tables {
            let kind = if table.derived.is_some() { "Source" } else { "Table" };
            for line in [&table.reason].into_iter().chain(&table.warnings).filter(|line| !line.is_empty()) {
                self.add(
                    if table.state == "refused" { Bad } else { Warning },
                    format!("{kind} `{}`: {line}", table.name),
                );
            }
        }
    }

    pub(super) fn add_sinks(&mut self, sinks: &[SinkSummary]) {
        for sink in sinks {
            let state = match sink.state.as_str() {
                "stopped" => "has stopped",
                "holding_ingest" => "is blocking ingest",
                _ => continue,
            };
            self.add(Bad, format!("Sink `{}` {state}; `featuregrid sinks` shows its last error", sink.name));
        }
    }

    pub(super) fn add_erasures(&mut self, erasures: &[ErasureStatus]) {
        for erasure in erasures.iter().filter(|erasure| !erasure.complete) {
            let age = format::now_micros().saturating_sub(erasure.time_micros);
            let state = format!("has been pending for {}: {}", format::duration(age), erasure.pending.join(", "));
            let tone = if age > ERASURE_OVERDUE_MICROS { Warning } else { Neutral };
            self.add(tone, format!("Erasure {} {state}; `featuregrid erase status` shows why", erasure.control_index));
        }
    }

    pub(super) fn add_drift(&mut self, features: &[FeatureHealth]) {
        let mut drifted: Vec<_> = features.iter().filter(|health| health.has_drifted).collect();
        drifted.sort_by(|a, b| b.psi().total_cmp(&a.psi()));
        let named = drifted.iter().take(DRIFTED_NAMED_MAX);
        let named = named.map(
            |health| html! { (feature_link(&health.view, &health.feature)) (format!(" (PSI {:.2})", health.psi())) },
        );
        self.drift = (!drifted.is_empty()).then(|| {
            html! {
                "Drift in " (separated(named))
                @if drifted.len() > DRIFTED_NAMED_MAX {
                    " and " a href="catalog?drifted=yes" { (drifted.len() - DRIFTED_NAMED_MAX) " more" }
                }
                ". Check whether the producers have changed."
            }
        });
    }

    pub(super) fn into_markup(self) -> Markup {
        // `Bad` and `Warning` sort before `Neutral`.
        let (serious, notes): (Vec<_>, Vec<_>) =
            self.messages.iter().take(PROBLEMS_MAX).partition(|(tone, _)| *tone < Neutral);
        html! {
            @if serious.is_empty() && self.drift.is_none() {
                (notice(Good, "All nodes are responding, and none is waiting for anything."))
            }
            @for (tone, message) in serious { (notice(*tone, sentence(message))) }
            @if let Some(drift) = &self.drift { (notice(Warning, drift)) }
            @for (tone, message) in notes { (notice(*tone, sentence(message))) }
        }
    }
}
