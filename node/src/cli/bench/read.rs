//! `featuregrid bench read`: read latency with and without ingest, compared with Redis.

use std::process::ExitCode;
use std::time::Duration;

use featuregrid_lab::bench::read::{ReadBenchSettings, RedisTarget, read};

use super::{ReportFormat, print_or_stop};

/// `featuregrid bench read`
#[derive(Debug, clap::Args)]
pub(in crate::cli) struct ReadBenchArguments {
    /// Kafka bootstrap servers; without them, the log is a local file.
    #[arg(long)]
    brokers: Option<String>,
    /// Number of events to ingest before the measurement starts.
    #[arg(long, default_value_t = 1_000_000)]
    events: u64,
    /// Number of times to measure each case. The median is reported.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    /// Length of each measurement, in seconds.
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u64).range(1..))]
    seconds: u64,
    /// Address of a running Redis server to compare with; without it, `redis-server` is started.
    #[arg(long)]
    redis: Option<String>,
    /// Do not compare with Redis.
    #[arg(long, conflicts_with = "redis")]
    no_redis: bool,
    /// Output format.
    #[arg(short = 'o', long, visible_alias = "output", value_enum, default_value = "text")]
    report: ReportFormat,
}

pub(super) async fn run(arguments: ReadBenchArguments) -> anyhow::Result<ExitCode> {
    let settings = ReadBenchSettings {
        brokers: arguments.brokers,
        events: arguments.events,
        rounds: arguments.rounds as usize,
        duration: Duration::from_secs(arguments.seconds),
        peer: match (arguments.no_redis, arguments.redis) {
            (true, _) => None,
            (false, Some(address)) => Some(RedisTarget::Address(address)),
            (false, None) => Some(RedisTarget::Spawned),
        },
    };
    print_or_stop(arguments.report, read(settings)).await
}
