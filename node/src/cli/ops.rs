//! `featuregrid ops`: prints the reference of operators and windows, or verifies all their combinations.

use std::process::ExitCode;

use featuregrid_base::{remark, say};
use featuregrid_lab::operators::{WINDOW_TYPES, combinations, markdown, verify};
use featuregrid_protocol::plan::Operator;
use serde_json::Value as Json;

use super::output::OutputFormat;

/// `featuregrid ops`
#[derive(Debug, clap::Args)]
pub(super) struct OpsArguments {
    /// Print the reference in Markdown; this is the default.
    #[arg(long, conflicts_with = "verify")]
    markdown: bool,
    /// Start a node, and check every combination of operator and window type against the reference implementation.
    #[arg(long)]
    verify: bool,
    /// Number of events for --verify.
    #[arg(long, default_value_t = 20_000, requires = "verify")]
    events: u64,
    /// Random seed for the events that --verify generates.
    #[arg(long, default_value_t = 7, requires = "verify")]
    seed: u64,
    /// Output format for --verify.
    #[arg(short, long, visible_alias = "report", value_enum, default_value = "table")]
    output: OutputFormat,
}

pub(super) async fn run(arguments: OpsArguments) -> anyhow::Result<ExitCode> {
    if !arguments.verify {
        say!("{}", markdown().trim_end());
        return Ok(ExitCode::SUCCESS);
    }

    let verified = verify(arguments.seed, arguments.events).await?;
    for mismatch in &verified.values.mismatches {
        remark!("{mismatch}");
    }

    // A cell is one combination of an operator and a window type.
    let cells = combinations().count();
    let summary = [
        ("ops", Operator::ALL.len() as u64),
        ("windows", WINDOW_TYPES.len() as u64),
        ("cells", cells as u64),
        ("tested", verified.tested as u64),
        ("compared", verified.values.compared),
        ("differing", verified.values.differing),
        ("late", verified.late),
        ("restarts", verified.restarts),
    ];
    match arguments.output {
        OutputFormat::Json => say!("{}", Json::from_iter(summary)),
        OutputFormat::Table => say!("{}", summary.map(|(name, count)| format!("{name}={count}")).join(" ")),
    }

    // The run must also have exercised late events.
    let passed = verified.tested == cells && verified.values.differing == 0 && verified.late > 0;
    Ok(if passed { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}
