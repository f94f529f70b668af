//! `featuregrid sim model`: checks the models of ownership and of sinks, and prints a trace that violates an invariant.

use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::time::Span;
use serde_json::json;

use super::{CliError, Format, enable_mutation, find_mutation};
use crate::model::{ModelBounds, explore};

/// Bounds of the model.
#[derive(Debug, clap::Args)]
pub struct ModelArguments {
    /// Number of faults. A fault is a pause, a disconnection, a false alarm, or a lost or late request, reply or
    /// message.
    #[arg(long, default_value_t = 1)]
    troubles: u8,
    /// Number of planned moves.
    #[arg(long, default_value_t = 1)]
    moves: u8,
    /// Number of attempts to split the range.
    #[arg(long, default_value_t = 0, value_parser = clap::value_parser!(u8).range(0..=1))]
    splits: u8,
    /// Number of times that the range's owner commits a new snapshot.
    #[arg(long, default_value_t = 0)]
    news: u8,
    /// Total number of processes. Each node starts with one process; any additional process restarts a node whose
    /// process has exited.
    #[arg(long, default_value_t = 2, value_parser = clap::value_parser!(u8).range(2..=8))]
    processes: u8,
    /// Time step, in milliseconds.
    #[arg(long, default_value_t = 700, value_parser = clap::value_parser!(u16).range(1..))]
    tick_ms: u16,
    /// Format level of the cluster; below level 3, nodes renew their leases by writing to the object store.
    #[arg(long, default_value_t = FormatLevel::NEWEST.0, value_parser = clap::value_parser!(u32).range(1..=i64::from(FormatLevel::NEWEST.0)))]
    level: u32,
    /// Stop after this many states; each state uses about 2 KB of memory until it is visited.
    #[arg(long, default_value_t = 10_000_000)]
    states_max: usize,
    /// Enable a known bug; needs a build with `--features plants`.
    #[arg(long = "plant")]
    mutation: Option<String>,
    /// Output format.
    #[arg(short = 'o', long, visible_alias = "output", value_enum, default_value = "text")]
    report: Format,
}

pub(super) fn run(arguments: &ModelArguments) -> Result<bool, CliError> {
    let ModelArguments {
        troubles,
        moves,
        splits,
        news,
        processes,
        tick_ms,
        level,
        states_max,
        mutation,
        report: format,
    } = arguments;
    enable_mutation(mutation.as_deref().map(find_mutation).transpose()?)?;
    let tick = Span::millis(i64::from(*tick_ms));
    let size = ModelBounds {
        faults: *troubles,
        moves: *moves,
        splits: *splits,
        commits: *news,
        processes: usize::from(*processes),
        tick,
        level: FormatLevel(*level),
    };
    let report = explore(size, *states_max);
    let handovers = crate::sinks::handover::explore().inspect_err(|found| println!("VIOLATED sinks_deliver: {found}"));
    enable_mutation(None)?;
    if let Some(violation) = &report.violation {
        println!("VIOLATED {}, after:\n  {}", violation.found, violation.trace.join("\n  "));
    }
    if *format == Format::Text {
        let whole = if report.is_complete { "every state" } else { "not every state" };
        println!("{whole} was visited: {} states, {} ways between them", report.states, report.steps);
    }
    println!(
        "{}",
        json!({
            "states": report.states, "steps": report.steps, "is_complete": report.is_complete, "marks": report.marks,
            "violations": u8::from(report.violation.is_some() || handovers.is_err()), "sink_handovers": handovers.as_ref().ok(),
        })
    );
    Ok(report.is_complete && report.violation.is_none() && handovers.is_ok())
}
