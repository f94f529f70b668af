//! `featuregrid status`: prints the ingest progress, state size and accounting of a running node.
//!
//! The accounting is a self-check of the node, and "holds" if the counters of all outcomes (late, applied and so on)
//! add up to the numbers of records and rows.

mod costs;
mod definitions;
mod imports;
mod memory;

use std::process::ExitCode;
use std::time::Duration;

use featuregrid_base::{obstacles, say};
use featuregrid_protocol::time::Timestamp;
use featuregrid_protocol::wire::v1::{
    DurabilityStatus, GetStatusRequest, GetStatusResponse, HistoryStatus, Obstacle, RecoveryStatus, StoreStatus,
};
use featuregrid_server::client;
use featuregrid_server::planning::truncation_warning;
use serde_json::json;

use super::backfill;
use super::errors::at;
use super::output::{OutputFormat, table};
use super::tables::derived_notes;

/// `featuregrid status`
#[derive(Debug, clap::Args)]
pub(super) struct StatusArguments {
    /// Address of the node.
    #[arg(long, default_value = super::ADDRESS)]
    address: String,
    /// Output format.
    #[arg(short, long, value_enum, default_value = "table")]
    output: OutputFormat,
}

/// Exit code 0 only if the accounting holds, no partition is halted and no source is stopped.
pub(super) async fn run(arguments: StatusArguments) -> anyhow::Result<ExitCode> {
    let mut client = client::admin(&arguments.address, Duration::ZERO).await?;
    let state = client.get_status(GetStatusRequest {}).await.map_err(at(&arguments.address))?.into_inner();
    match arguments.output {
        OutputFormat::Json => say!("{}", as_json(&state)),
        OutputFormat::Table => show(&state),
    }
    // `halted` is the reason why a partition is no longer read, or empty.
    let is_halted = state.partitions.iter().any(|partition| !partition.halted.is_empty());
    let is_reading = !is_halted && state.stopped_sources.is_empty();
    Ok(if state.accounting_holds && is_reading { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

fn accounting(state: &GetStatusResponse) -> &'static str {
    if state.accounting_holds { "holds" } else { "broken" }
}

fn as_json(state: &GetStatusResponse) -> serde_json::Value {
    let partitions = state.partitions.iter().map(|partition| {
        json!({
            "source": partition.source, "partition": partition.partition, "next": partition.next,
            "log_end": partition.log_end, "lag": partition.log_end.saturating_sub(partition.next),
            "max_event": partition.max_event_micros.map(|at| Timestamp(at).to_string()),
            "records": partition.records, "late": partition.late, "dead_lettered": partition.dead_lettered,
            "tombstones": partition.tombstones, "unmatched": partition.unmatched, "routed": partition.routed,
            "halted": partition.halted, "behind_transaction": partition.behind_transaction,
        })
    });
    let views = state.views.iter().map(|view| {
        json!({
            "name": view.name, "rows": view.rows, "applied": view.applied, "duplicate": view.duplicate,
            "rejected": view.rejected,
        })
    });
    let lifetime_limits = state
        .lifetime_limits
        .iter()
        .map(|limit| json!({ "name": limit.name, "used": limit.used, "limit": limit.limit, "warning": limit.warning }));

    json!({
        "project": state.project, "control_index": state.control_index, "accounting": accounting(state),
        "partitions": partitions.collect::<Vec<_>>(), "views": views.collect::<Vec<_>>(), "ranges": state.ranges,
        "held_ranges": state.held_ranges, "input_problems": state.input_problems, "format_level": definitions::format_level(state),
        "warnings": state.warnings,
        "partial_features": backfill::partial_as_json(&state.partial_features),
        "backfill": state.backfill.as_ref().map(backfill::status_json),
        "truncated_sources": state.truncated_sources, "imports": imports::as_json(&state.imports),
        "sources_needing_upgrade": state.sources_needing_upgrade, "stopped_sources": state.stopped_sources,
        "schema_conflicts": state.schema_conflicts, "derived_sources": state.derived_sources,
        "obstacles": state.obstacles.iter().map(obstacle_as_json).collect::<Vec<_>>(),
        "lifetime_limits": lifetime_limits.collect::<Vec<_>>(),
        "keys": state.keys, "state_bytes": state.state_bytes, "memory_budget_bytes": state.memory_budget_bytes,
        "passivated_keys": state.passivated_keys, "passivated_bytes": state.passivated_bytes,
        "durability": state.durability.as_ref().map(durability_as_json),
        "history": state.history.as_ref().map(history_as_json),
        "recovery": state.recovery.as_ref().map(recovery_as_json),
        "memory": state.memory.as_ref().map(memory::as_json),
        "paused": state.paused, "store": state.store.as_ref().map(store_as_json),
        "freshness_micros": { "p50": state.freshness_micros_p50, "p99": state.freshness_micros_p99 },
    })
}

fn obstacle_as_json(obstacle: &Obstacle) -> serde_json::Value {
    json!({
        "cause": obstacle.cause, "since": Timestamp(obstacle.since_micros).to_string(),
        "waiting_for": obstacle.waiting_for, "help": obstacle.help,
    })
}

fn store_as_json(store: &StoreStatus) -> serde_json::Value {
    let requests =
        store.requests.iter().map(|tally| (format!("{}_{}", tally.request, tally.outcome), json!(tally.count)));
    json!({
        "place": store.place, "seconds": store.seconds, "requests": serde_json::Map::from_iter(requests),
        "requests_per_minute": store.requests_per_minute, "bytes_read": store.bytes_read,
        "bytes_written": store.bytes_written,
        "bytes_per_minute": store.bytes_per_minute,
        "billed": { "writes": store.billed_writes, "reads": store.billed_reads },
        "dollars": store.dollars, "dollars_per_month": store.dollars_per_month,
        "prices": (!store.prices.is_empty()).then_some(&store.prices),
        "cluster": store.cluster.as_ref().map(costs::as_json),
    })
}

fn durability_as_json(durability: &DurabilityStatus) -> serde_json::Value {
    json!({
        "oldest_ms": durability.oldest_micros / 1000, "alarm": durability.alarm, "debt_bytes": durability.debt_bytes,
        "bases": durability.bases, "deltas": durability.deltas, "quiet": durability.quiet, "failed": durability.failed,
        "debt_bytes_max": durability.debt_bytes_max, "bytes": durability.bytes,
        "largest_bytes": durability.largest_bytes, "advised_ranges": durability.advised_ranges,
    })
}

fn history_as_json(history: &HistoryStatus) -> serde_json::Value {
    json!({
        "events": history.events, "files": history.files, "bytes": history.bytes, "missing": history.missing,
        "lag": history.lag,
    })
}

fn history_line(history: &HistoryStatus) -> String {
    let mut line = format!(
        "event history: {} events in {} files, {:.2} MiB; {} offsets not written yet",
        history.events,
        history.files,
        history.bytes as f64 / f64::from(1 << 20),
        history.lag,
    );
    if history.missing > 0 {
        line += &format!("; {} are MISSING, because the topic deleted them first", history.missing);
    }
    line
}

fn recovery_as_json(recovery: &RecoveryStatus) -> serde_json::Value {
    json!({
        "from": recovery.from, "ranges": recovery.ranges, "bytes": recovery.bytes,
        "replayed_records": recovery.replayed_records, "ms": recovery.millis, "done": recovery.done,
    })
}

fn recovery_line(recovery: &RecoveryStatus) -> String {
    let RecoveryStatus { from, ranges, bytes, replayed_records, millis, done } = recovery;
    let restored = match from.as_str() {
        // The node has started from snapshots, which manifests describe.
        "manifest" => format!("{ranges} ranges ({:.2} MiB) and ", *bytes as f64 / f64::from(1 << 20)),
        _ => String::new(),
    };
    let seconds = *millis as f64 / 1000.0;
    let time = if *done { format!("in {seconds:.1} s") } else { format!("so far, for {seconds:.1} s") };
    format!("recovered from {from}: {restored}{replayed_records} records of the log {time}")
}

fn snapshot_line(durability: &DurabilityStatus) -> String {
    let mut line = format!(
        "oldest snapshot {:.1} s ago: {} full, {} incremental, {} unchanged, {} failed; {:.2} MiB",
        durability.oldest_micros as f64 / 1e6,
        durability.bases,
        durability.deltas,
        durability.quiet,
        durability.failed,
        durability.bytes as f64 / f64::from(1 << 20),
    );
    // The debt is the snapshot data that has not been uploaded yet.
    if durability.debt_bytes > 0 {
        let mib = |bytes: u64| bytes as f64 / f64::from(1 << 20);
        let debt = mib(durability.debt_bytes);
        let most = mib(durability.debt_bytes_max);
        line += &format!("; {debt:.2} MiB are waiting for upload, of at most {most:.0}");
    }
    // 0 means that no split is advised.
    if durability.advised_ranges > 0 {
        line += &format!(
            "; a snapshot has {} MiB, so run `featuregrid ranges split --to {}`",
            durability.largest_bytes >> 20,
            durability.advised_ranges
        );
    }
    if durability.alarm {
        line += "; ALARM: snapshots are failing, check the object store";
    }
    line
}

/// The object store's requests, traffic and cost.
fn store_line(store: &StoreStatus) -> String {
    let requests: u64 = store.requests.iter().map(|tally| tally.count).sum();
    let mib = |bytes: f64| bytes / f64::from(1 << 20);
    let mut line = format!(
        "object store {}: {requests} requests ({:.1} per minute), {:.2} MiB read and {:.2} MiB written ({:.3} MiB per minute)",
        store.place,
        store.requests_per_minute,
        mib(store.bytes_read as f64),
        mib(store.bytes_written as f64),
        mib(store.bytes_per_minute),
    );
    if let Some(dollars) = store.dollars {
        line += &format!("; ${dollars:.4} so far");
        if let Some(monthly) = store.dollars_per_month {
            line += &format!(", ${monthly:.2} per month at this rate");
        }
        line += &format!(" for {} writes and {} reads ({})", store.billed_writes, store.billed_reads, store.prices);
    }
    line
}

fn show(state: &GetStatusResponse) {
    show_overview(state);
    show_partitions(state);
    show_views(state);
}

fn show_overview(state: &GetStatusResponse) {
    let of_budget = 100.0 * state.state_bytes as f64 / state.memory_budget_bytes.max(1) as f64;
    say!("project {}, control index {}, accounting {}", state.project, state.control_index, accounting(state));
    say!(
        "{} keys in {}{} ranges, {:.1} MiB of state ({of_budget:.1} % of the budget){}",
        state.keys,
        if state.held_ranges < state.ranges { format!("{} of ", state.held_ranges) } else { String::new() },
        state.ranges,
        state.state_bytes as f64 / f64::from(1 << 20),
        if state.paused { ", consumption paused" } else { "" }
    );
    if let Some(usage) = &state.memory {
        say!("{}", memory::line(usage));
    }

    for obstacle in &state.obstacles {
        say!("{}", obstacles::describe(obstacle));
    }
    for limit in state.lifetime_limits.iter().filter(|limit| !limit.warning.is_empty()) {
        say!("warning: {}", limit.warning);
    }
    for warning in &state.warnings {
        say!("warning: {warning}");
    }
    for problem in &state.input_problems {
        say!("{problem}");
    }
    for id in &state.schema_conflicts {
        say!("schema {id}: CONFLICT, the registry now has another schema for this id; the stored one stays in force");
    }

    if state.passivated_keys > 0 {
        let mib = state.passivated_bytes as f64 / f64::from(1 << 20);
        say!("{} of the keys are evicted to disk, {mib:.1} MiB", state.passivated_keys);
    }
    if let (Some(p50), Some(p99)) = (state.freshness_micros_p50, state.freshness_micros_p99) {
        say!("freshness p50 {:.1} ms, p99 {:.1} ms", p50 as f64 / 1000.0, p99 as f64 / 1000.0);
    }

    say!("{}", definitions::level_line(state));
    if let Some(store) = &state.store {
        say!("{}", store_line(store));
        for line in store.cluster.iter().flat_map(costs::lines) {
            say!("{line}");
        }
    }
    if let Some(durability) = &state.durability {
        say!("{}", snapshot_line(durability));
    }
    if let Some(history) = &state.history {
        say!("{}", history_line(history));
    }
    if let Some(recovery) = &state.recovery {
        say!("{}", recovery_line(recovery));
    }
}

fn show_partitions(state: &GetStatusResponse) {
    say!("");
    let heading =
        ["partition", "next", "lag", "records", "late", "dead", "tombstones", "unmatched", "routed", "newest event"];
    let row = |partition: &featuregrid_protocol::wire::v1::PartitionStatus| {
        let newest = partition.max_event_micros.map_or_else(|| "-".to_owned(), |at| Timestamp(at).to_string());
        let lag = partition.log_end.saturating_sub(partition.next);
        let numbers = [
            partition.next,
            lag,
            partition.records,
            partition.late,
            partition.dead_lettered,
            partition.tombstones,
            partition.unmatched,
            partition.routed,
        ];
        let mut row = vec![format!("{} {}", partition.source, partition.partition)];
        row.extend(numbers.iter().map(u64::to_string));
        row.push(newest);
        row
    };
    table(&heading, &state.partitions.iter().map(row).collect::<Vec<_>>());

    for partition in state.partitions.iter().filter(|partition| !partition.halted.is_empty()) {
        say!("{} {} is halted: {}", partition.source, partition.partition, partition.halted);
    }
    for partition in state.partitions.iter().filter(|partition| partition.behind_transaction > 0) {
        let records = partition.behind_transaction;
        say!("{} {}: {records} records behind an open transaction", partition.source, partition.partition);
    }
}

/// Prints the row counts of the views, followed by notes on derived sources, imports and backfills.
fn show_views(state: &GetStatusResponse) {
    say!("");
    let row = |view: &featuregrid_protocol::wire::v1::ViewStatus| {
        let numbers = [view.rows, view.applied, view.duplicate, view.rejected];
        [view.name.clone()].into_iter().chain(numbers.iter().map(u64::to_string)).collect()
    };
    table(
        &["view", "rows", "applied", "duplicate", "rejected"],
        &state.views.iter().map(row).collect::<Vec<Vec<String>>>(),
    );

    for (name, derived) in &state.derived_sources {
        say!("");
        for line in derived_notes(derived) {
            say!("{name}: {line}");
        }
    }
    imports::show(&state.imports);
    backfill::show_partial(&state.partial_features);
    for source in &state.truncated_sources {
        say!("{}", truncation_warning(source));
    }
    for source in &state.stopped_sources {
        say!(
            "source `{source}` is stopped, and its values grow stale; `featuregrid sources resume {source}` reads it again"
        );
    }
    if !state.sources_needing_upgrade.is_empty() {
        let names = state.sources_needing_upgrade.join("`, `");
        say!(
            "lookups, erasures and change data capture in `{names}` can give wrong values without a flag at this format level; run `featuregrid upgrade`, and follow the upgrade guide"
        );
    }
    if let Some(status) = &state.backfill {
        backfill::show_status(status);
    }
}

#[cfg(test)]
mod tests {
    use featuregrid_protocol::wire::v1::StoreRequests;

    use super::*;

    #[test]
    fn the_object_store_has_a_line_with_its_price() {
        let request =
            |outcome: &str, count| StoreRequests { request: "put".to_owned(), outcome: outcome.to_owned(), count };
        let folder = StoreStatus {
            place: "file:///data/objects".to_owned(),
            seconds: 120.0,
            requests_per_minute: 121.5,
            bytes_per_minute: f64::from(2 << 20),
            requests: vec![request("done", 240), request("lost", 3)],
            bytes_read: 1 << 20,
            bytes_written: 3 << 20,
            ..StoreStatus::default()
        };
        let line = "object store file:///data/objects: 243 requests (121.5 per minute), 1.00 MiB read and 3.00 MiB written (2.000 MiB per minute)";
        assert_eq!(store_line(&folder), line);
        let bucket = StoreStatus {
            billed_writes: 243,
            billed_reads: 5,
            dollars: Some(0.001217),
            dollars_per_month: Some(26.288),
            prices: "S3 Standard, us-east-1".to_owned(),
            ..folder
        };
        let price =
            "; $0.0012 so far, $26.29 per month at this rate for 243 writes and 5 reads (S3 Standard, us-east-1)";
        assert_eq!(store_line(&bucket), format!("{line}{price}"));
        assert_eq!(store_as_json(&bucket)["requests"]["put_done"], 240);
    }

    #[test]
    fn recovery_and_pending_uploads_are_reported() {
        let recovery = RecoveryStatus {
            from: "manifest".to_owned(),
            ranges: 250,
            bytes: 3 << 20,
            replayed_records: 1200,
            millis: 2340,
            done: true,
        };
        let line = "recovered from manifest: 250 ranges (3.00 MiB) and 1200 records of the log in 2.3 s";
        assert_eq!(recovery_line(&recovery), line);
        let log = RecoveryStatus { from: "log".to_owned(), done: false, ..recovery };
        assert_eq!(recovery_line(&log), "recovered from log: 1200 records of the log so far, for 2.3 s");
        let debt = DurabilityStatus { debt_bytes: 1 << 20, debt_bytes_max: 1 << 30, ..DurabilityStatus::default() };
        assert!(
            snapshot_line(&debt).ends_with("0.00 MiB; 1.00 MiB are waiting for upload, of at most 1024"),
            "{}",
            snapshot_line(&debt)
        );
    }
}
