//! `featuregrid bench`: the flags of the benchmarks in [`featuregrid_lab::bench`]. The larger subcommands are in
//! `cluster`, `durable`, `memory`, `operators`, `read` and `scale`.

mod durable;
mod cluster;
mod memory;
mod operators;
mod read;
mod scale;

use std::process::ExitCode;

use clap::Subcommand;
use featuregrid_base::say;
use featuregrid_lab::bench::formats::BenchFormat;
use featuregrid_lab::bench::ingest::IngestBenchStage;
use featuregrid_lab::bench::stages::{self, IngestBenchSettings};
use featuregrid_lab::bench::{decode, fold, history, sinks, training, windows};
use serde_json::Value;

use super::{INTERRUPTED, ReportFormat, shutdown_signal, warn_if_unoptimized};

/// `featuregrid bench`
#[derive(Debug, Subcommand)]
pub(super) enum BenchCommand {
    /// Measure the memory used per entity.
    ///
    /// Uses the features of the payments workload, or with --zipf two sets of features over six windows.
    Memory(memory::MemoryBenchArguments),
    /// Measure the CPU time of window reads, aggregates and expressions.
    ///
    /// Each is compared with a loop that does only the necessary work.
    Windows {
        /// Output format.
        #[arg(short = 'o', long, visible_alias = "output", value_enum, default_value = "text")]
        report: ReportFormat,
    },
    /// Measure the time per row and per read for each operator and window type.
    ///
    /// A quiet key has one event a day, a busy key 960. Each cost is compared with that of a sum. The exit code is 1 if
    /// a value differs from the reference implementation.
    Operators(operators::OperatorsBenchArguments),
    /// Benchmark a node whose entities do not fit in memory.
    ///
    /// Measures the CPU time per event, the latency of reads and the resident memory, with Zipf-distributed keys,
    /// snapshots and a restart. Needs about 400 bytes for each entity in the temporary folder. The exit code is 1 if a
    /// value is wrong, or if the process exceeds its memory limit.
    Scale(scale::ScaleBenchArguments),
    /// Measure the CPU time that a sink needs to produce a JSON record with thirty features.
    ///
    /// Excludes the destination's client. The baseline (`limit`) is the time to process the event itself.
    Sinks {
        /// Number of events.
        #[arg(long, default_value_t = 500_000, value_parser = clap::value_parser!(u64).range(1000..=100_000_000))]
        events: u64,
        /// Output format.
        #[arg(short = 'o', long, visible_alias = "output", value_enum, default_value = "text")]
        report: ReportFormat,
    },
    /// Measure the time to apply one event to an entity.
    ///
    /// The baseline (`limit`) is the time of the memory accesses alone.
    Fold {
        /// Entity counts, comma-separated. The benchmark runs once for each count.
        #[arg(long, value_delimiter = ',', default_value = "10000,1000000", value_parser = clap::value_parser!(u64).range(1..))]
        keys: Vec<u64>,
        /// Number of events.
        #[arg(long, default_value_t = 2_000_000, value_parser = clap::value_parser!(u64).range(1..))]
        events: u64,
        /// Output format.
        #[arg(short = 'o', long, visible_alias = "output", value_enum, default_value = "text")]
        report: ReportFormat,
    },
    /// Measure the time to extract the fields of a JSON record.
    ///
    /// The baseline (`limit`) is `serde_json` with a struct of just these fields.
    Decode {
        /// Output format.
        #[arg(short = 'o', long, visible_alias = "output", value_enum, default_value = "text")]
        report: ReportFormat,
    },
    /// Measure the CPU time needed to read an event from a Kafka topic and update the features.
    ///
    /// The baseline (`limit`) is a loop that only reads the topic.
    Ingest(IngestBenchArguments),
    /// Measure how fast a training set is built on one core.
    ///
    /// Reads and writes Parquet. The baseline (`limit`) is decoding the events alone.
    Training {
        /// Number of events, spread across 100,000 users over two days.
        #[arg(long, default_value_t = 4_000_000, value_parser = clap::value_parser!(u64).range(1..))]
        events: u64,
        /// Number of spine rows, with thirty features each.
        #[arg(long, default_value_t = 400_000, value_parser = clap::value_parser!(u64).range(1..))]
        rows: u64,
        /// Output format.
        #[arg(short = 'o', long, visible_alias = "output", value_enum, default_value = "text")]
        report: ReportFormat,
    },
    /// Measure the CPU time and storage space needed to write an event to the event history.
    ///
    /// The baseline (`limit`) is decoding the event for serving.
    History {
        /// Number of events.
        #[arg(long, default_value_t = 1_000_000, value_parser = clap::value_parser!(u64).range(1..))]
        events: u64,
        /// Output format.
        #[arg(short = 'o', long, visible_alias = "output", value_enum, default_value = "text")]
        report: ReportFormat,
    },
    /// Measure the latency of gRPC reads.
    ///
    /// Reads run on an idle node and during ingest at half the maximum rate, and are compared with Redis MGET.
    Read(read::ReadBenchArguments),
    /// Measure recovery time and the cost of snapshots.
    ///
    /// Measures ingest and reads with and without snapshots, object store requests and bytes, and how soon a node with
    /// an empty --data folder serves again.
    Durable(durable::DurableBenchArguments),
    /// Benchmark clusters of one, two and three nodes.
    ///
    /// Measures CPU time per event and read, latency, the moves when a node joins, and how soon a lost node is detected
    /// and replaced. Clusters with production settings then report their CPU time by thread, idle and per event.
    #[command(name = "grid")]
    Cluster(cluster::ClusterBenchArguments),
}

#[derive(Debug, clap::Args)]
pub(super) struct IngestBenchArguments {
    /// Kafka bootstrap servers.
    #[arg(long)]
    brokers: String,
    /// Number of events written to a new topic.
    #[arg(long, default_value_t = 5_000_000)]
    events: u64,
    /// Use this topic from an earlier run instead of a new one.
    #[arg(long)]
    topic: Option<String>,
    /// Format of the records.
    #[arg(long, value_enum, default_value = "json")]
    format: BenchFormat,
    /// Number of shards on the node; defaults to four per core.
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..))]
    shards: Option<u16>,
    /// Run one stage in this process.
    #[arg(long, value_enum, requires = "topic", hide = true)]
    stage: Option<IngestBenchStage>,
    /// Output format.
    #[arg(short = 'o', long, visible_alias = "output", value_enum, default_value = "text")]
    report: ReportFormat,
}

pub(super) async fn run(command: BenchCommand) -> anyhow::Result<ExitCode> {
    // A single stage is the child process of a benchmark that has warned already.
    if !matches!(command, BenchCommand::Ingest(IngestBenchArguments { stage: Some(_), .. })) {
        warn_if_unoptimized();
    }

    match command {
        BenchCommand::Memory(arguments) => memory::run(arguments)?,
        BenchCommand::Operators(arguments) => return operators::run(arguments),
        BenchCommand::Scale(arguments) => return scale::run(arguments).await,
        BenchCommand::Windows { report } => print(report, &windows::run()?),
        BenchCommand::Sinks { events, report } => print(report, &sinks::run(events)?),
        BenchCommand::Fold { keys, events, report } => print(report, &fold::run(keys, events)?),
        BenchCommand::Decode { report } => print(report, &decode::run()?),
        BenchCommand::Training { events, rows, report } => print(report, &training::run(events, rows)?),
        BenchCommand::History { events, report } => print(report, &history::run(events)?),
        BenchCommand::Ingest(arguments) => return ingest(arguments).await,
        BenchCommand::Read(arguments) => return read::run(arguments).await,
        BenchCommand::Durable(arguments) => return durable::run(arguments).await,
        BenchCommand::Cluster(arguments) => return cluster::run(arguments).await,
    }
    Ok(ExitCode::SUCCESS)
}

async fn ingest(arguments: IngestBenchArguments) -> anyhow::Result<ExitCode> {
    let IngestBenchArguments { brokers, events, topic, format, shards, stage, report } = arguments;
    let settings = IngestBenchSettings { brokers, events, topic, format, shards };
    match (stage, &settings.topic) {
        (Some(stage), Some(topic)) => {
            say!("{}", serde_json::to_string(&stages::run_stage(&settings, topic, stage).await?)?)
        }
        _ => print(report, &stages::run(&settings).await?),
    }
    Ok(ExitCode::SUCCESS)
}

/// Awaits a benchmark and prints its result. Ctrl-C or SIGTERM drops the benchmark, which stops its processes and
/// removes its folders.
async fn print_or_stop(
    format: ReportFormat,
    result: impl Future<Output = anyhow::Result<Value>>,
) -> anyhow::Result<ExitCode> {
    tokio::select! {
        result = result => print(format, &result?),
        () = shutdown_signal() => return Ok(INTERRUPTED.into()),
    }
    Ok(ExitCode::SUCCESS)
}

fn print(format: ReportFormat, result: &Value) {
    match (format, result) {
        (ReportFormat::Text, Value::Object(fields)) => {
            for (name, value) in fields {
                say!("{name:<28} {value}");
            }
        }
        _ => say!("{result}"),
    }
}
