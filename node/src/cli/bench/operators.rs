//! `featuregrid bench operators`: the cost of each operator and window type.

use std::process::ExitCode;

use featuregrid_base::say;
use featuregrid_lab::bench::operators::{OperatorCase, OperatorCost, operators};
use serde_json::json;

use crate::cli::ReportFormat;

/// `featuregrid bench operators`
#[derive(Debug, clap::Args)]
pub(in crate::cli) struct OperatorsBenchArguments {
    /// Number of reads per feature. Quiet keys and busy keys are measured separately. Three events are applied before
    /// each read.
    #[arg(long, default_value_t = 20_000, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    reads: u32,
    /// Measure only the features whose definition contains this text. The `sum` feature that serves as the baseline is
    /// always measured.
    #[arg(long, value_name = "TEXT")]
    only: Option<String>,
    /// Output format.
    #[arg(short = 'o', long, visible_alias = "output", value_enum, default_value = "text")]
    report: ReportFormat,
}

pub(super) fn run(
    OperatorsBenchArguments { reads, only, report }: OperatorsBenchArguments,
) -> anyhow::Result<ExitCode> {
    let mut cases = Vec::new();
    operators(reads as usize, &only.unwrap_or_default(), |case| {
        if matches!(report, ReportFormat::Text) {
            print_line(&case, cases.is_empty());
        }
        cases.push(case);
    })?;

    let costs = || cases.iter().flat_map(|case| [case.quiet, case.busy]);
    let compared: usize = costs().map(|cost| cost.compared).sum();
    let differing: usize = costs().map(|cost| cost.differing).sum();
    match report {
        ReportFormat::Text => say!("{compared} reads compared with the reference implementation, {differing} differ"),
        _ => say!("{}", json!({ "cases": cases, "compared": compared, "differing": differing })),
    }
    Ok(if differing == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

fn print_line(OperatorCase { feature, quiet, busy }: &OperatorCase, is_first: bool) {
    if is_first {
        say!("{:<56}{:>27}{:>27}", "", "quiet keys", "busy keys");
        say!("{:<56}{}", "feature", "   row ns  read ns    x sum".repeat(2));
    }
    let cells =
        |OperatorCost { row_ns, read_ns, ratio, .. }: &OperatorCost| format!("{row_ns:>9}{read_ns:>9}{ratio:>9.1}");
    say!("{feature:<56}{}{}", cells(quiet), cells(busy));
}
