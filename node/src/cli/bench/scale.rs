//! `featuregrid bench scale`: a node whose entities do not fit its memory.

use std::process::ExitCode;

use featuregrid_base::memory::{self, parse_size};
use featuregrid_base::remark;
use featuregrid_lab::bench::scale::{ScaleBenchReport, ScaleBenchSettings, scale};
use featuregrid_lab::statistics::round;
use serde_json::json;

use super::{ReportFormat, print};
use crate::cli::huge_pages::HugePages;
use crate::cli::{INTERRUPTED, shutdown_signal};

/// `featuregrid bench scale`
#[derive(Debug, clap::Args)]
pub(in crate::cli) struct ScaleBenchArguments {
    /// Entity counts, comma-separated. The benchmark runs once for each count, and reports ratios that compare the last
    /// run with the first.
    #[arg(long, value_delimiter = ',', default_value = "2000000,20000000", value_parser = clap::value_parser!(u64).range(1..=1 << 32))]
    entities: Vec<u64>,
    /// Number of events to measure. Before the measurement starts, each entity receives one initial event.
    #[arg(long, default_value_t = 10_000_000, value_parser = clap::value_parser!(u64).range(1..))]
    events: u64,
    /// Memory for the entities; those that do not fit are evicted to disk.
    #[arg(long, value_name = "SIZE", default_value = "2GiB", value_parser = parse_size)]
    memory_budget: usize,
    /// Memory for the whole process; by default twice --memory-budget, and at least 256MiB.
    #[arg(long, value_name = "SIZE", value_parser = parse_size)]
    memory_limit: Option<usize>,
    /// Output format.
    #[arg(short = 'o', long, visible_alias = "output", value_enum, default_value = "text")]
    report: ReportFormat,
}

pub(super) async fn run(arguments: ScaleBenchArguments) -> anyhow::Result<ExitCode> {
    let ScaleBenchArguments { entities: entity_counts, events, memory_budget, memory_limit, report } = arguments;
    memory::set_limit(memory_limit.unwrap_or(memory_budget.saturating_mul(2).max(memory::LIMIT_MIN)));
    // As in `serve`, because huge pages would take much of a small limit.
    HugePages::defer().enable_when_process_is_large();

    let mut cases = Vec::new();
    for entities in entity_counts {
        let case = tokio::select! {
            case = scale(ScaleBenchSettings { entities, events, memory_budget }) => case?,
            () = shutdown_signal() => return Ok(INTERRUPTED.into()),
        };
        remark!("{entities} entities, {} on disk: {} CPU us per event", case.evicted, case.cpu_us_per_event);
        cases.push(case);
    }

    let ratio =
        |measure: fn(&ScaleBenchReport) -> f64| Some(round(measure(cases.last()?) / measure(cases.first()?), 2));
    let differing: usize = cases.iter().map(|case| case.differing).sum();
    print(
        report,
        &json!({
            "cases": cases,
            "cpu_ratio": ratio(|case| case.cpu_us_per_event),
            "read_p99_ratio": ratio(|case| case.read_p99_ms),
            "differing": differing,
        }),
    );

    let is_within_limit = cases.iter().all(|case| case.memory_to_limit <= 1.0);
    if !is_within_limit {
        remark!("the process has exceeded its memory limit of {}MiB", memory::limit() >> 20);
    }
    Ok(if differing == 0 && is_within_limit { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}
