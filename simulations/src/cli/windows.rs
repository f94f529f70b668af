//! `featuregrid sim windows`: runs the differential test of random definitions and prints its report.

use clap::builder::RangedU64ValueParser;

use super::{CliError, Format, enable_mutation, find_mutation, parse_number};
use crate::windows::case::{CaseDifference, WindowsCase};
use crate::windows::{WindowsReport, compare, compare_until, run_case};

/// Maximum number of differences printed per case; all are counted.
const SHOWN_MAX: usize = 5;
/// Number of values compared before a mutation counts as undetected.
const MUTATION_VALUES: u64 = 300_000;

#[derive(Debug, clap::Args)]
pub struct WindowsArguments {
    /// Minimum number of values to compare.
    ///
    /// Values of keys without events, and those out of range, are compared but not counted.
    #[arg(long, default_value_t = 1_000_000, value_parser = RangedU64ValueParser::<u64>::new().range(1..))]
    compare: u64,
    /// Random seed; a given seed produces the same run and the same trace hash in every build.
    #[arg(long, value_parser = parse_number, default_value = "0")]
    seed: u64,
    /// Run only the test case with this number, using the given seed; the case number is printed when a mismatch is
    /// found.
    #[arg(long, conflicts_with = "compare")]
    case: Option<u64>,
    /// Enable a known bug; needs a build with `--features plants`.
    #[arg(long = "plant")]
    mutation: Option<String>,
    /// Output format.
    #[arg(short = 'o', long, visible_alias = "output", value_enum, default_value = "text")]
    report: Format,
}

pub(super) fn run(arguments: &WindowsArguments) -> Result<bool, CliError> {
    let &WindowsArguments { seed, case, report: format, ref mutation, .. } = arguments;
    enable_mutation(mutation.as_deref().map(find_mutation).transpose()?)?;
    let report = match case {
        Some(number) => run_case(WindowsCase { seed, number }),
        None => compare(seed, arguments.compare),
    };
    enable_mutation(None)?;
    show(&report.differences, mutation.as_deref());
    if format == Format::Text {
        println!("{}", tables(&report));
    }
    println!("{}", serde_json::to_string(&report)?);
    Ok(report.differing == 0)
}

/// Describes the first case that detects the enabled mutation.
pub(super) fn caught(seed: u64) -> Option<String> {
    let report = compare_until(seed, MUTATION_VALUES, 1);
    let first = report.differences.first()?;
    Some(format!("windows seed {seed} case {}", first.case.number))
}

/// Prints the differences of each case after the command that reproduces it.
fn show(differences: &[CaseDifference], mutation: Option<&str>) {
    let mutation = mutation.map(|name| format!(" --plant {name}")).unwrap_or_default();
    for of_case in differences.chunk_by(|a, b| a.case == b.case) {
        let WindowsCase { seed, number } = of_case[0].case;
        eprintln!("featuregrid sim windows --seed {seed} --case {number}{mutation}");
        eprintln!("  view key feature as_of want got");
        of_case.iter().take(SHOWN_MAX).for_each(|CaseDifference { line, .. }| eprintln!("  {line}"));
        if of_case.len() > SHOWN_MAX {
            eprintln!("  and {} more", of_case.len() - SHOWN_MAX);
        }
    }
}

/// Formats the coverage histograms as tables.
fn tables(report: &WindowsReport) -> String {
    let mut lines = Vec::new();
    for (name, histogram) in report.drawn.histograms() {
        lines.push(name.replace('_', " "));
        let most = histogram.values().copied().max().unwrap_or(0).max(1);
        for (what, times) in histogram {
            let bar = "#".repeat((times * 30).div_ceil(most) as usize);
            lines.push(format!("  {what:<40} {times:>12}  {bar}"));
        }
    }
    lines.push(format!(
        "seed {}: {} values compared in {} cases ({} more that are not there), {} differ, trace {}",
        report.seed, report.compared, report.cases, report.absent, report.differing, report.trace_hash
    ));
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_histogram_is_a_table() {
        let text = tables(&compare(1, 1_000));
        for name in ["operators", "window lengths", "statuses", "lateness", "fates", "count of rows"] {
            assert!(text.contains(name), "{name}: {text}");
        }
        assert!(text.lines().last().is_some_and(|last| last.contains(" 0 differ")), "{text}");
    }
}
