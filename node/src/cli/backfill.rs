//! Backfill support shared by `plan`, `apply`, `import` and `status`: the flags, and the output of changes, progress
//! and results.
//!
//! A backfill computes new features from past events, and ends with the switch to the new definitions. A control index
//! is the number of a change of definitions, and a backfill is identified by the index that began it.
//!
//! Events that arrive during a backfill may look up approximate values in the unfinished views. After the switch, a
//! second, automatic backfill replaces these values; the module `repair` waits for it.

mod repair;

use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::bail;
use featuregrid_base::say;
use featuregrid_base::terminal::{escaped, thousands};
use featuregrid_files::definition_file::LoadedDefinitions;
use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::time::{Span, Timestamp};
use featuregrid_protocol::wire::v1::admin_client::AdminClient;
use featuregrid_protocol::wire::v1::{
    ActivationOffset, ApplyRequest, ApplyResponse, BackfillStatus, DefinitionsChange, GetBackfillRequest, NodeBackfill,
    PartialFeature,
};
use featuregrid_server::client::NodeChannel;
use featuregrid_server::services::ACTIVATION_TIMEOUT;
use serde_json::{Value, json};

use self::repair::RepairOutcome;
use super::output::{OutputFormat, print_warnings, table};
use super::progress::ProgressLine;

/// The exit code if `--wait` expires while the backfill, or the repair that completes it, is still running.
const STILL_RUNNING: u8 = 3;
/// The progress line is drawn at this pace. Each poll asks all nodes.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// How long polls may fail before the command stops waiting. Long enough for the node to restart.
const SILENCE_MAX: Duration = Duration::from_secs(120);
const BAR_WIDTH: u64 = 24;

#[derive(Debug, Default, clap::Args)]
pub(super) struct ChangeArguments {
    /// Skip the backfill: new features start empty.
    #[arg(long, conflicts_with_all = ["rebuild", "refill", "allow_gap", "replace"])]
    pub(super) from_now: bool,
    /// Views to recompute from past events, comma-separated.
    #[arg(long, value_name = "VIEW", value_delimiter = ',')]
    pub(super) rebuild: Vec<String>,
    /// Recompute the lookups of these derived sources (comma-separated) for all past events.
    #[arg(long, value_name = "SOURCE", value_delimiter = ',')]
    refill: Vec<String>,
    /// Continue even if event history files are missing, or if a feature that now has all the events for its window
    /// would lose some of them (partial coverage).
    #[arg(long)]
    allow_gap: bool,
    /// Event sources to remove, comma-separated. You must also delete these sources and their views from the
    /// definitions.
    #[arg(long, value_name = "SOURCE", value_delimiter = ',')]
    pub(super) remove_source: Vec<String>,
    /// Event sources to reread from their topics, comma-separated. This flag lets you change any setting of these
    /// sources, such as `event_timestamp`.
    #[arg(long, value_name = "SOURCE", value_delimiter = ',')]
    pub(super) replace: Vec<String>,
}

impl ChangeArguments {
    /// Builds the request, or fails if it needs more than the cluster's format `level`, which tells what all nodes
    /// support. Below `BACKFILLS`, no backfill is requested, because some nodes might ignore these fields.
    pub(super) fn request(&self, definitions: &LoadedDefinitions, level: FormatLevel) -> anyhow::Result<ApplyRequest> {
        if definitions.set.owner().is_some() {
            level.require(FormatLevel::DEFINITION_FOLDERS, "--only")?;
        }
        if !self.rebuild.is_empty() {
            level.require(FormatLevel::BACKFILLS, "--rebuild")?;
        }
        if !self.refill.is_empty() {
            level.require(FormatLevel::DERIVED_SOURCES, "--refill")?;
        }

        if !self.remove_source.is_empty() {
            level.require(FormatLevel::SOURCE_CHANGES, "--remove-source")?;
        }
        if !self.replace.is_empty() {
            level.require(FormatLevel::SOURCE_CHANGES, "--replace")?;
        }

        let request = ApplyRequest {
            remove_sources: self.remove_source.clone(),
            replace_sources: self.replace.clone(),
            ..definitions.request()
        };
        // Compile locally, because a node of an earlier release would report errors with line numbers of the merged
        // text.
        if level < FormatLevel::DEFINITION_FOLDERS && !request.files.is_empty() {
            definitions.set.plan_at(level)?;
        }

        let backfill = level >= FormatLevel::BACKFILLS && !self.from_now;
        let allow_gap = backfill && self.allow_gap;
        Ok(ApplyRequest { backfill, rebuild: self.rebuild.clone(), refill: self.refill.clone(), allow_gap, ..request })
    }
}

#[derive(Clone, Copy, Debug, clap::Args)]
pub(super) struct WaitArguments {
    /// How long to wait for the change to take effect [default: until the backfill finishes].
    #[arg(long, value_parser = super::duration)]
    pub(super) wait: Option<Duration>,
    /// Exit as soon as the backfill has begun [env: FEATUREGRID_DETACH=true].
    #[arg(long)]
    detach: bool,
}

impl WaitArguments {
    /// How long the node keeps trying to begin the change. A short --wait still lets a backfill begin.
    pub(super) fn stall_timeout_millis(&self) -> u64 {
        self.wait.unwrap_or_default().max(ACTIVATION_TIMEOUT).as_millis() as u64
    }

    /// Waits for the backfill of the change that the node has `applied`, if it needs one, and prints the result. JSON
    /// output extends the object `report`.
    pub(super) async fn finish(
        &self,
        client: &mut AdminClient<NodeChannel>,
        address: &str,
        mut applied: ApplyResponse,
        output: OutputFormat,
        mut report: Value,
    ) -> anyhow::Result<ExitCode> {
        let detaches = self.detach || std::env::var("FEATUREGRID_DETACH").is_ok_and(|value| value == "true");
        let mut backfill = None;
        let mut repair = RepairOutcome::default();
        if applied.backfills {
            let wait = if detaches { Some(Duration::ZERO) } else { self.wait };
            let waiting_since = Instant::now();
            let status = follow(client, applied.control_index, wait).await?;
            apply_backfill_outcome(&status, &mut applied)?;
            print_warnings(&status.warnings);
            applied.warnings.extend_from_slice(&status.warnings);

            if status.state == "switched" && !detaches {
                let remaining_wait = wait.map(|wait| wait.saturating_sub(waiting_since.elapsed()));
                repair = repair::follow(address, status.control_index, remaining_wait).await;
                print_warnings(&repair.warnings);
            }
            backfill = Some(status);
        }

        let is_running = backfill.as_ref().is_some_and(|status| status.state == "running");
        let ApplyResponse { control_index, at, paused_micros, changes, partial_features, warnings, usage, .. } =
            applied;
        let paused_ms = paused_micros as f64 / 1000.0;
        if output == OutputFormat::Json {
            report["control_index"] = control_index.into();
            report["paused_ms"] = paused_ms.into();
            report["at"] = offsets_json(&at);
            report["changes"] = changes_json(&changes);
            report["partial_features"] = partial_as_json(&partial_features);
            report["usage"] = super::usage::as_json(&usage);
            report["warnings"] = [warnings, repair.warnings].concat().into();
            report["backfill"] = backfill.as_ref().map(status_json).into();
            say!("{report}");
        } else if is_running {
            say!("backfill {control_index} continues; `featuregrid status` shows its progress");
        } else {
            if let Some(line) = backfill.as_ref().and_then(summary) {
                say!("{line}");
            }
            show_activation(control_index, paused_ms, &at);
        }

        let has_timed_out = !detaches && (is_running || repair.is_running);
        Ok(if has_timed_out { ExitCode::from(STILL_RUNNING) } else { ExitCode::SUCCESS })
    }
}

/// Fails if the backfill has ended without a switch.
///
/// `applied` describes the change that began the backfill. The definitions become active with a later change, the
/// switch. So after the switch, `applied` gets the index and the offsets of that change.
fn apply_backfill_outcome(status: &BackfillStatus, applied: &mut ApplyResponse) -> anyhow::Result<()> {
    match status.state.as_str() {
        "running" => {}
        "switched" => {
            applied.control_index = status.end_index;
            applied.at.clone_from(&status.at);
        }
        "failed" => bail!("the backfill has failed, and nothing has changed: {}", status.failure),
        _ => bail!(
            "the backfill was cancelled, or replaced by other definitions; a loss of records that `featuregrid tables` reports cancels it too"
        ),
    }
    Ok(())
}

/// Prints the version of the definitions that is now active, and the offsets from which it applies.
fn show_activation(control_index: u64, paused_ms: f64, offsets: &[ActivationOffset]) {
    // The pause is 0 if the command was repeated, because only the call that began a change has measured it.
    let pause = if paused_ms > 0.0 { format!("; ingest was paused for {paused_ms} ms") } else { String::new() };
    say!("definitions {control_index} are active{pause}");
    let row = |at: &ActivationOffset| vec![at.source.clone(), at.partition.to_string(), at.offset.to_string()];
    table(&["source", "partition", "from offset"], &offsets.iter().map(row).collect::<Vec<_>>());
}

/// Polls a backfill and shows its progress until it ends or `wait` expires. Returns the last status.
async fn follow(
    client: &mut AdminClient<NodeChannel>,
    index: u64,
    wait: Option<Duration>,
) -> anyhow::Result<BackfillStatus> {
    let began = Instant::now();
    let mut answered = began;
    let mut line = ProgressLine::default();
    let mut last = BackfillStatus { control_index: index, state: "running".to_owned(), ..BackfillStatus::default() };
    loop {
        match client.get_backfill(GetBackfillRequest { control_index: Some(index) }).await {
            Ok(reply) => {
                last = reply.into_inner();
                answered = Instant::now();
            }
            Err(_) if answered.elapsed() < SILENCE_MAX => {}
            Err(status) => {
                // Drop the status code, which would suggest that the change itself was refused.
                bail!("{}; the backfill continues, and the same command waits for it again", status.message())
            }
        }

        if last.state != "running" || wait.is_some_and(|wait| began.elapsed() >= wait) {
            return Ok(last);
        }
        if let Some(slowest) = slowest(&last.nodes) {
            line.show(|| progress(slowest));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// The node that holds up the backfill. If a node runs a fill (the lookups of past events), all others wait for it.
fn slowest(nodes: &[NodeBackfill]) -> Option<&NodeBackfill> {
    if let Some(filling) = nodes.iter().find(|node| node.waiting_for.starts_with("the lookups of")) {
        return Some(filling);
    }
    // Take the node with the most records left. In a tie, prefer one that is not ready for the switch.
    nodes.iter().max_by_key(|node| (node.records_left, node.waiting_for != "the switch"))
}

fn time_left(node: &NodeBackfill) -> Option<Span> {
    // The estimate is rough, so round it up: to whole hours from 3 hours on, and to whole minutes from 3 minutes on.
    let seconds = node.seconds_left.filter(|seconds| *seconds > 0)?;
    let unit = [3600, 60].into_iter().find(|unit| seconds >= 3 * unit).unwrap_or(1);
    Some(Span::seconds(seconds.next_multiple_of(unit) as i64))
}

fn progress(node: &NodeBackfill) -> String {
    let all = node.records_done + node.records_left;
    let filled = (node.records_done * BAR_WIDTH).checked_div(all).unwrap_or(0) as usize;
    let bar = format!("{:<1$}", "#".repeat(filled), BAR_WIDTH as usize);

    let mut line = format!("[{bar}] {} of {} records", thousands(node.records_done), thousands(all));
    if let Some(left) = time_left(node) {
        line += &format!(", {left} left");
    }
    if !node.waiting_for.is_empty() {
        line += &format!("; {} waits for {}", node.name, node.waiting_for);
    }
    line
}

fn summary(status: &BackfillStatus) -> Option<String> {
    let records = status.nodes.iter().map(|node| node.records_done).max()?;
    let rejected_rows = status.nodes.iter().map(|node| node.rejected_rows).max().filter(|rows| *rows > 0);
    let suffix = rejected_rows.map(|rows| {
        format!("; the new views rejected {} rows, for a null or unknown key, or a wrong type", thousands(rows))
    });
    Some(format!("the backfill has read {} records{}", thousands(records), suffix.unwrap_or_default()))
}

/// Prints a backfill that is running or has failed.
pub(super) fn show_status(status: &BackfillStatus) {
    say!("");
    let noun = if status.is_repair { "repair" } else { "backfill" };
    if status.state != "running" {
        return say!("{noun} {} has FAILED: {}", status.control_index, escaped(&status.failure));
    }

    let row = |node: &NodeBackfill| {
        let left = time_left(node).map_or_else(|| "-".to_owned(), |left| left.to_string());
        vec![
            node.name.clone(),
            node.records_done.to_string(),
            node.records_left.to_string(),
            left,
            escaped(&node.waiting_for),
        ]
    };
    if !status.imported_source.is_empty() {
        say!("an import of `{}` is running", status.imported_source);
    }
    if status.is_repair {
        say!("a repair is replacing approximate lookups");
    }
    let heading = [&*format!("{noun} {}", status.control_index), "records done", "left", "time left", "waiting for"];
    table(&heading, &status.nodes.iter().map(row).collect::<Vec<_>>());
}

pub(super) fn status_json(status: &BackfillStatus) -> Value {
    let node = |node: &NodeBackfill| {
        json!({
            "name": node.name, "records_done": node.records_done, "records_left": node.records_left,
            "seconds_left": node.seconds_left, "waiting_for": node.waiting_for, "rejected_rows": node.rejected_rows,
        })
    };
    let nodes: Value = status.nodes.iter().map(node).collect();
    json!({
        "control_index": status.control_index, "state": status.state, "failure": status.failure, "nodes": nodes,
        "imported_source": (!status.imported_source.is_empty()).then_some(&status.imported_source),
        "repair": status.is_repair,
    })
}

pub(super) fn offsets_json(at: &[ActivationOffset]) -> Value {
    at.iter().map(|at| json!({ "source": at.source, "partition": at.partition, "offset": at.offset })).collect()
}

pub(super) fn changes_json(changes: &[DefinitionsChange]) -> Value {
    let as_json = |change: &DefinitionsChange| {
        let mut object = json!({ "change": change.change, "subject": change.subject, "effect": change.effect });
        if change.effect == "backfill" {
            object["from"] = change.from_micros.map(|from| Timestamp(from).to_string()).into();
        }
        object
    };
    changes.iter().map(as_json).collect()
}

/// Prints the changes, the features that will be partial, the last reads, and the warnings.
pub(super) fn show_changes(planned: &ApplyResponse) {
    let row =
        |change: &DefinitionsChange| vec![change.change.clone(), change.subject.clone(), change.description.clone()];
    if !planned.changes.is_empty() {
        table(&["change", "what", "effect"], &planned.changes.iter().map(row).collect::<Vec<_>>());
    } else if planned.backfills {
        say!("no feature is recomputed");
    } else {
        say!("no changes");
    }

    show_partial(&planned.partial_features);
    if !planned.usage.is_empty() {
        say!("");
        super::usage::show("removed or redefined", &planned.usage);
    }
    print_warnings(&planned.warnings);
    say!("");
}

/// The time from which a partially covered feature will be complete, or `None` if it stays partial.
fn whole_from(partial: &PartialFeature) -> Option<String> {
    partial.whole_from_micros.map(|at| Timestamp(at).to_string())
}

pub(super) fn partial_as_json(features: &[PartialFeature]) -> Value {
    features
        .iter()
        .map(|partial| json!({ "view": partial.view, "feature": partial.feature, "whole_from": whole_from(partial) }))
        .collect()
}

pub(super) fn show_partial(features: &[PartialFeature]) {
    if features.is_empty() {
        return;
    }
    let row = |partial: &PartialFeature| {
        vec![
            format!("{}:{}", partial.view, partial.feature),
            whole_from(partial).unwrap_or_else(|| "the flag stays".to_owned()),
        ]
    };
    say!("");
    table(&["partial coverage", "whole from"], &features.iter().map(row).collect::<Vec<_>>());
}
