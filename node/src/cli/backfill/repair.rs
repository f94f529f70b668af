//! Waits for the repairs that complete a change of definitions.
//!
//! A *derived source* extends each event with values that it looks up in feature views. While a backfill is computing
//! such a view, the lookups are approximate. After the switch to the new definitions, an automatic second backfill, the
//! *repair*, replaces the approximate values.

use std::time::{Duration, Instant};

use featuregrid_base::terminal::escaped;
use featuregrid_protocol::wire::v1::{ListTablesRequest, TableSummary};
use featuregrid_server::client;

use super::SILENCE_MAX;
use crate::cli::output::print_warnings;
use crate::cli::progress::ProgressLine;

/// Each poll asks all nodes and the object store.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Debug, Default)]
pub(super) struct RepairOutcome {
    /// Whether a repair was still running when the wait ended.
    pub(super) is_running: bool,
    pub(super) warnings: Vec<String>,
}

/// Polls until the repairs have ended or `wait` expires. `backfill` is the sequence number (control index) of the
/// change. The change is already active, so failures here are not errors.
pub(super) async fn follow(address: &str, backfill: u64, wait: Option<Duration>) -> RepairOutcome {
    let began = Instant::now();
    let Ok(mut client) = client::tables(address, Duration::ZERO).await else { return RepairOutcome::default() };

    let mut answered = began;
    let mut line = ProgressLine::default();
    let mut has_warned = false;
    // The list stays empty if the node runs an earlier release, or if the caller may not list tables.
    let mut sources = Vec::new();
    loop {
        if let Ok(reply) = client.list_tables(ListTablesRequest {}).await {
            sources = reply.into_inner().tables;
            // Derived sources are listed among the tables. `fill_index` is the change that last recomputed a source's
            // past lookups, so a lower one means that this change does not concern the source.
            sources.retain(|source| source.derived.as_ref().is_some_and(|derived| derived.fill_index >= backfill));
            answered = Instant::now();
        }

        let is_node_silent = answered.elapsed() >= SILENCE_MAX;
        if is_node_silent || wait.is_some_and(|limit| began.elapsed() >= limit) {
            return outcome(&sources);
        }
        let Some(source) = sources.iter().find(|source| is_completing(source)) else { return outcome(&sources) };

        if !has_warned && let Some(warning) = obstacle(source) {
            // End the progress line before the warning is printed.
            line = ProgressLine::default();
            print_warnings(&[warning]);
            has_warned = true;
        }
        line.show(|| {
            let usual = || format!("`{}` is repairing the lookups of events that arrived in the meantime", source.name);
            format!("the change is active; {}", obstacle(source).unwrap_or_else(usual))
        });
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Whether the source is working on a repair that the change needs.
fn is_completing(source: &TableSummary) -> bool {
    source.state != "halted" && source.derived.as_ref().is_some_and(|derived| derived.completes_change)
}

/// Describes what holds up the source, if anything does.
fn obstacle(TableSummary { name, state, reason, .. }: &TableSummary) -> Option<String> {
    (!reason.is_empty()).then(|| format!("source `{name}` is {state}: {}", escaped(reason)))
}

fn outcome(sources: &[TableSummary]) -> RepairOutcome {
    let mut warnings = Vec::new();
    for source in sources {
        let about_source = |warning: &str| format!("source `{}`: {warning}", source.name);
        for warning in &source.warnings {
            warnings.push(about_source(warning));
        }
        if is_completing(source) {
            warnings.push(about_source("its repair continues; `featuregrid status` shows the progress"));
        }
        warnings.extend(obstacle(source));
    }
    RepairOutcome { is_running: sources.iter().any(is_completing), warnings }
}

#[cfg(test)]
mod tests {
    use featuregrid_protocol::wire::v1::DerivedSummary;

    use super::*;

    fn source(state: &str, reason: &str, completes_change: bool) -> TableSummary {
        let derived = Some(DerivedSummary { needs_repair: true, completes_change, ..Default::default() });
        TableSummary { name: "d".into(), state: state.into(), reason: reason.into(), derived, ..Default::default() }
    }

    #[test]
    fn only_a_repair_that_completes_the_change_is_awaited() {
        assert!(is_completing(&source("ready", "", true)) && is_completing(&source("waiting", "no store", true)));
        assert!(!is_completing(&source("ready", "", false)));
    }

    #[test]
    fn halted_source_and_refused_repair_end_the_wait_with_a_warning() {
        let refused = TableSummary { warnings: vec!["no history".into()], ..source("ready", "", false) };
        let ended = outcome(&[source("halted", "a gap", true), refused]);
        assert!(!ended.is_running);
        assert_eq!(ended.warnings, ["source `d` is halted: a gap", "source `d`: no history"]);
    }
}
