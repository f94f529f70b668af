//! `featuregrid bench grid`: the CPU cost and latency of clusters, and how fast they replace a failed node.

use std::process::ExitCode;
use std::time::Duration;

use featuregrid_lab::bench::cluster::{ClusterBenchSettings, measure};

use super::{ReportFormat, print_or_stop};
use crate::cli::millis;
use crate::cli::store::StoreArguments;

/// `featuregrid bench grid`
#[derive(Debug, clap::Args)]
pub(in crate::cli) struct ClusterBenchArguments {
    /// Kafka bootstrap servers.
    #[arg(long)]
    brokers: String,
    #[command(flatten)]
    store: StoreArguments,
    /// Events per second to send while measuring the cost per event.
    #[arg(long, default_value_t = 5_000, value_parser = clap::value_parser!(u64).range(1..))]
    rate: u64,
    /// Length of each measurement, in seconds.
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u64).range(1..))]
    seconds: u64,
    /// Cluster sizes to measure with production settings, comma-separated. These runs use the event history, 256
    /// ranges, 24 partitions and 1% late events.
    #[arg(long, value_delimiter = ',', default_value = "3", value_parser = clap::value_parser!(u8).range(1..=32))]
    nodes: Vec<u8>,
    /// Number of events to send at full speed for each cluster size in --nodes [default: 20 * --rate * --seconds].
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..=1_000_000_000))]
    events: Option<u64>,
    /// Deadline for each read.
    #[arg(long, value_name = "TIME", value_parser = millis, default_value = "250ms")]
    deadline: Duration,
    /// Output format.
    #[arg(short = 'o', long, visible_alias = "output", value_enum, default_value = "text")]
    report: ReportFormat,
}

pub(super) async fn run(arguments: ClusterBenchArguments) -> anyhow::Result<ExitCode> {
    let settings = ClusterBenchSettings {
        brokers: arguments.brokers,
        store: arguments.store.overrides(),
        rate: arguments.rate,
        production_nodes: arguments.nodes.into_iter().map(usize::from).collect(),
        events: arguments.events.unwrap_or(arguments.rate.saturating_mul(arguments.seconds).saturating_mul(20)),
        deadline: arguments.deadline,
        duration: Duration::from_secs(arguments.seconds),
    };
    print_or_stop(arguments.report, measure(&settings)).await
}
