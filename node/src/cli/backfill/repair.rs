//! Waits for the repairs that complete a change. Events that arrive while a backfill computes what they look up get
//! their exact values only after its switch.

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
    /// Whether the wait has ended first.
    pub(super) is_running: bool,
    pub(super) warnings: Vec<String>,
}

/// `backfill` is the entry that began the change. That is in force, so nothing here is an error.
pub(super) async fn follow(address: &str, backfill: u64, wait: Option<Duration>) -> RepairOutcome {
    let began = Instant::now();
    let Ok(mut client) = client::tables(address, Duration::ZERO).await else { return RepairOutcome::default() };
    let mut answered = began;
    let mut line = ProgressLine::default();
    let mut has_warned = false;
    // It stays empty with a node of an earlier release, and for a caller without the right.
    let mut sources = Vec::new();
    loop {
        if let Ok(reply) = client.list_tables(ListTablesRequest {}).await {
            sources = reply.into_inner().tables;
            sources.retain(|source| source.derived.as_ref().is_some_and(|it| it.fill_index >= backfill));
            answered = Instant::now();
        }
        let is_patient = answered.elapsed() < SILENCE_MAX && wait.is_none_or(|wait| began.elapsed() < wait);
        let Some(source) = sources.iter().find(|source| is_patient && is_completing(source)) else {
            return outcome(&sources);
        };
        if !has_warned && let Some(warning) = obstacle(source) {
            line = ProgressLine::default();
            print_warnings(&[warning]);
            has_warned = true;
        }
        line.show(|| {
            let usual = || format!("`{}` repairs the lookups of the events that came meanwhile", source.name);
            format!("the change is active; {}", obstacle(source).unwrap_or_else(usual))
        });
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn is_completing(source: &TableSummary) -> bool {
    source.state != "halted" && source.derived.as_ref().is_some_and(|derived| derived.completes_change)
}

fn obstacle(TableSummary { name, state, reason, .. }: &TableSummary) -> Option<String> {
    (!reason.is_empty()).then(|| format!("source `{name}` is {state}: {}", escaped(reason)))
}

fn outcome(sources: &[TableSummary]) -> RepairOutcome {
    let mut warnings = Vec::new();
    for source in sources {
        let running = is_completing(source).then_some("its repair continues; `featuregrid status` shows the progress");
        let own = source.warnings.iter().map(String::as_str).chain(running);
        warnings.extend(own.map(|warning| format!("source `{}`: {warning}", source.name)).chain(obstacle(source)));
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
