//! `featuregrid bench memory`: the memory of entities and of event ids.

use featuregrid_lab::bench::ids;
use featuregrid_lab::bench::memory::{measure_six_windows, measure_w1};
use featuregrid_protocol::time::Span;

use super::print;
use crate::cli::ReportFormat;

/// `featuregrid bench memory`
#[derive(Debug, clap::Args)]
pub(in crate::cli) struct MemoryBenchArguments {
    /// Number of entities.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..))]
    keys: u64,
    /// Measure the memory used by this many event ids, instead of the memory used by entities.
    ///
    /// The events belong to 100,000 entities and one day.
    #[arg(long, conflicts_with_all = ["keys", "events", "span", "zipf"])]
    ids: Option<u64>,
    /// Spread the events across entities according to a Zipf distribution with this exponent.
    ///
    /// The k-th most active entity gets 1 / k^ZIPF as many events as the most active one. Six windows from 1m to 30d
    /// are measured twice: with count and sum, and with five statistics.
    #[arg(long, value_parser = exponent)]
    zipf: Option<f64>,
    /// Number of events.
    #[arg(long, default_value_t = 10_000_000, value_parser = clap::value_parser!(u64).range(1..))]
    events: u64,
    /// Time span of the events.
    #[arg(long, default_value = "30d", value_parser = span)]
    span: Span,
    /// Output format.
    #[arg(short = 'o', long, visible_alias = "output", value_enum, default_value = "text")]
    report: ReportFormat,
}

pub(super) fn span(text: &str) -> Result<Span, String> {
    Span::parse(text).map_err(|error| error.to_string())
}

fn exponent(text: &str) -> Result<f64, String> {
    let parsed = text.parse().ok().filter(|exponent: &f64| (0.0..=10.0).contains(exponent));
    parsed.ok_or_else(|| format!("`{text}` is not an exponent; write a number from 0 to 10, for example 1.0"))
}

pub(super) fn run(arguments: MemoryBenchArguments) -> anyhow::Result<()> {
    let MemoryBenchArguments { keys, ids, zipf, events, span, report } = arguments;
    let result = match (ids, zipf) {
        (Some(count), _) => ids::run(count)?,
        (None, Some(exponent)) => measure_six_windows(keys, events, span, exponent)?,
        // W1 is the payments workload.
        (None, None) => measure_w1(keys, events, span)?,
    };
    print(report, &result);
    Ok(())
}
