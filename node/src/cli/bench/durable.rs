//! `featuregrid bench durable`: the cost of snapshots and the recovery time.

use std::process::ExitCode;
use std::time::Duration;

use featuregrid_lab::bench::durable::{DurableBenchSettings, durable};
use featuregrid_protocol::time::Span;

use super::{ReportFormat, print_or_stop};
use crate::cli::store::StoreArguments;

/// `featuregrid bench durable`
#[derive(Debug, clap::Args)]
pub(in crate::cli) struct DurableBenchArguments {
    #[command(flatten)]
    store: StoreArguments,
    /// Number of entities on the node during the read and recovery measurements.
    #[arg(long, default_value_t = 1_000_000, value_parser = clap::value_parser!(u32).range(1..))]
    entities: u32,
    /// Number of events to ingest when comparing ingest with and without snapshots.
    #[arg(long, default_value_t = 3_000_000, value_parser = clap::value_parser!(u64).range(1..))]
    events: u64,
    /// Interval between snapshots of a range.
    #[arg(long, default_value = "60s", value_parser = super::memory::span)]
    interval: Span,
    /// Events per second to ingest during the read measurements, and during the minute before the recovery measurement.
    #[arg(long, default_value_t = 5_000, value_parser = clap::value_parser!(u32).range(1..))]
    rate: u32,
    /// Number of times to repeat the measurement. The median is reported.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    /// Length of each read measurement, in seconds.
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u64).range(1..))]
    seconds: u64,
    /// Output format.
    #[arg(short = 'o', long, visible_alias = "output", value_enum, default_value = "text")]
    report: ReportFormat,
}

pub(super) async fn run(arguments: DurableBenchArguments) -> anyhow::Result<ExitCode> {
    let settings = DurableBenchSettings {
        store: arguments.store.settings()?,
        entities: arguments.entities,
        events: arguments.events,
        interval: arguments.interval,
        rate: arguments.rate,
        rounds: arguments.rounds as usize,
        duration: Duration::from_secs(arguments.seconds),
    };
    print_or_stop(arguments.report, durable(&settings)).await
}
