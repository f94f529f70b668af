//! `featuregrid bench`: runs benchmarks and prints their results. The larger subcommands are in `cluster`, `durable`,
//! `memory` and `read`.

mod durable;
pub(super) mod cluster;
mod memory;
mod read;

use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use clap::Subcommand;
use featuregrid_base::log::EventLog;
use featuregrid_base::{entropy, say};
use featuregrid_kafka::{KafkaLog, SourceTopics, create_topic};
use featuregrid_lab::bench;
use featuregrid_lab::bench::fold::fold;
use featuregrid_lab::bench::formats::BenchFormat;
use featuregrid_lab::bench::history::{HistoryBenchReport, history};
use featuregrid_lab::bench::ingest::{IngestBenchStage, ResourceUsage, UsageMeter};
use featuregrid_lab::bench::training::training;
use featuregrid_lab::bench::windows::{WindowBenchCase, windows};
use featuregrid_lab::bench::{ingest, round};
use featuregrid_lab::demo::append;
use featuregrid_server::disk::{DataDir, WorkFolder};
use featuregrid_server::ingest::embedded::PARTITIONS;
use featuregrid_server::machine::memory_budget;
use featuregrid_server::node::{Node, NodeSettings};
use featuregrid_simulations::workload::w1::{W1Parameters, W1Workload};
use serde_json::{Value, json};

use super::ReportFormat;

/// `featuregrid bench`
#[derive(Debug, Subcommand)]
pub(super) enum BenchCommand {
    /// Measure the memory of an entity.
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
    /// Measure the CPU time that a sink needs for a JSON record of thirty features.
    ///
    /// Without the client of the destination. The limit is the time of the event itself.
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
    /// The limit is what access to memory takes alone.
    Fold {
        /// Number of entities; one case for each number.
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
    /// The limit is `serde_json` with a struct of just these fields.
    Decode {
        /// Output format.
        #[arg(short = 'o', long, visible_alias = "output", value_enum, default_value = "text")]
        report: ReportFormat,
    },
    /// Measure the CPU time per event from a Kafka topic to features.
    ///
    /// The limit is a loop that only reads the topic.
    Ingest(IngestBenchArguments),
    /// Measure how fast a training set is built on one core.
    ///
    /// Reads and writes Parquet. The limit is decoding the events alone.
    Training {
        /// Number of events, of 100,000 users over two days.
        #[arg(long, default_value_t = 4_000_000, value_parser = clap::value_parser!(u64).range(1..))]
        events: u64,
        /// Number of spine rows, with thirty features each.
        #[arg(long, default_value_t = 400_000, value_parser = clap::value_parser!(u64).range(1..))]
        rows: u64,
        /// Output format.
        #[arg(short = 'o', long, visible_alias = "output", value_enum, default_value = "text")]
        report: ReportFormat,
    },
    /// Measure the CPU time and size of an event in the event history.
    ///
    /// The limit is decoding the event for serving.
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
    /// Reads alone and while the node ingests at half of its maximum rate, compared with MGET of Redis.
    Read(read::ReadBenchArguments),
    /// Measure the cost of snapshots and the time of a recovery.
    ///
    /// Measures ingest and reads with and without snapshots, requests and bytes of the object store, and how soon a
    /// node with an empty --data folder serves again.
    Durable(durable::DurableBenchArguments),
    /// Measure clusters of one, two and three nodes.
    ///
    /// Measures CPU time per event and read, latency, the moves when a node joins, and how soon a lost node is detected
    /// and replaced.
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
    /// Use this topic of an earlier run instead of a new one.
    #[arg(long)]
    topic: Option<String>,
    /// Format of the records.
    #[arg(long, value_enum, default_value = "json")]
    format: BenchFormat,
    /// Number of shards of the node; by default four for each core.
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
    match command {
        BenchCommand::Memory(arguments) => memory::run(arguments)?,
        BenchCommand::Windows { report } => {
            let cases = windows(1_000)?.into_iter().map(|WindowBenchCase { case, workload, value, limit }| {
                json!({
                    "case": case,
                    "workload": workload,
                    "value": round(value, 1),
                    "unit": WindowBenchCase::UNIT,
                    "limit": round(limit, 1),
                    "ratio": round(value / limit.max(f64::MIN_POSITIVE), 2),
                })
            });
            print(report, &json!({ "cases": cases.collect::<Value>() }));
        }
        BenchCommand::Sinks { events, report } => {
            let measured = bench::sinks::sinks(events)?;
            let result = json!({
                "workload": "W1 at 100 events per second of event time, one record for each",
                "unit": "cpu us/record", "records": measured.records, "features": measured.features,
                "value": round(measured.micros_per_record, 2), "limit": round(measured.micros_per_event, 2),
            });
            print(report, &result);
        }
        BenchCommand::Fold { keys, events, report } => {
            let mut cases = Vec::new();
            for entities in keys {
                let measured = fold(bench::plan()?, entities, events);
                cases.push(json!({
                    "workload": format!("W1's view, {entities} entities, uniform"),
                    "keys": entities,
                    "events": measured.events,
                    "value": round(measured.ns_per_event, 1),
                    "unit": "ns/event",
                    "limit": round(measured.limit_ns_per_event, 1),
                    "ratio": round(measured.ns_per_event / measured.limit_ns_per_event, 1),
                }));
            }
            print(report, &json!({ "cases": cases }));
        }
        BenchCommand::Decode { report } => {
            let measured = bench::decode::decode(&bench::plan()?)?;
            let result = json!({
                "workload": format!("four fields of W1's records of {} bytes", measured.bytes_per_record),
                "value": round(measured.decoder, 1),
                "unit": "ns/record",
                "limit": round(measured.fixed_struct, 1),
                "ratio": round(measured.decoder / measured.fixed_struct, 2),
            });
            print(report, &result);
        }
        BenchCommand::Training { events, rows, report } => {
            let mut cases = Vec::new();
            for (known, measured) in training(&Arc::new(bench::plan()?), events, rows)? {
                let seconds = measured.whole.as_secs_f64();
                let value = events as f64 / seconds;
                let limit = events as f64 / measured.decoded.as_secs_f64();
                cases.push(json!({
                    "workload": format!("W1's view from Parquet to Parquet, {events} events, {rows} rows, {known}"),
                    "events": events,
                    "rows": rows,
                    "value": value.round(),
                    "unit": "events/s of CPU",
                    "rows_per_second": (rows as f64 / seconds).round(),
                    "written_s": round(measured.written.as_secs_f64(), 2),
                    "whole_s": round(seconds, 2),
                    "wall_s": round(measured.wall.as_secs_f64(), 2),
                    "limit": limit.round(),
                    "ratio": round(limit / value, 1),
                }));
            }
            print(report, &json!({ "cases": cases }));
        }
        BenchCommand::History { events, report } => {
            let HistoryBenchReport { write_time, decode_time: read, file_bytes, payload_bytes } =
                history(&Arc::new(bench::plan()?), events)?;
            let each = |all: f64| round(all / events as f64, 3);
            let result = json!({
                "workload": "W1 into Parquet files, one partition on one core",
                "events": events,
                "value": each(write_time.as_secs_f64() * 1e6),
                "unit": "cpu us/event",
                "limit": each(read.as_secs_f64() * 1e6),
                "ratio": round(write_time.as_secs_f64() / read.as_secs_f64().max(f64::MIN_POSITIVE), 2),
                "bytes_per_event": each(file_bytes as f64),
                "payload_bytes_per_event": each(payload_bytes as f64),
            });
            print(report, &result);
        }
        BenchCommand::Ingest(arguments) => return ingest(arguments).await,
        BenchCommand::Read(arguments) => return read::run(arguments).await,
        BenchCommand::Durable(arguments) => return durable::run(arguments).await,
        BenchCommand::Cluster(arguments) => return cluster::run(arguments).await,
    }
    Ok(ExitCode::SUCCESS)
}

async fn ingest(arguments: IngestBenchArguments) -> anyhow::Result<ExitCode> {
    let brokers = &arguments.brokers;
    if let (Some(stage), Some(topic)) = (arguments.stage, &arguments.topic) {
        say!("{}", serde_json::to_string(&run_stage(&arguments, topic, stage).await?)?);
        return Ok(ExitCode::SUCCESS);
    }
    let topic = match &arguments.topic {
        Some(topic) => topic.clone(),
        None => create_filled_topic(brokers, arguments.events, arguments.format).await?,
    };
    let mut used = Vec::new();
    for stage in [
        IngestBenchStage::Limit,
        IngestBenchStage::Poll,
        IngestBenchStage::Decode,
        IngestBenchStage::Feed,
        IngestBenchStage::Node,
    ] {
        used.push(spawn_stage(&arguments, &topic, stage).await?);
    }
    let [limit, poll, decode, feed, node] = used[..] else { bail!("a stage has no result") };
    let value = node.cpu_us_per_event;
    let least = limit.cpu_us_per_event;
    let share = |upper: ResourceUsage, lower: f64| round((upper.cpu_us_per_event - lower).max(0.0) / value * 100.0, 1);
    let result = json!({
        "workload": "W1 from Kafka, thirty features of one view",
        "format": arguments.format.name(),
        "events": node.events,
        "value": round(value, 3),
        "unit": "cpu us/event",
        "limit": round(least, 3),
        "ratio": round(value / least, 2),
        "share_percent": {
            "poll": share(poll, 0.0),
            "decode": share(decode, poll.cpu_us_per_event),
            "feed": share(feed, decode.cpu_us_per_event),
            "dead_letters_and_fold": share(node, feed.cpu_us_per_event),
        },
        "cpu_us_per_event": {
            "limit": round(least, 3), "poll": round(poll.cpu_us_per_event, 3), "decode": round(decode.cpu_us_per_event, 3),
            "feed": round(feed.cpu_us_per_event, 3), "node": round(value, 3),
        },
        "events_per_second": (node.events as f64 / node.wall_s).round(),
        "limit_events_per_second": (limit.events as f64 / limit.wall_s).round(),
        "topic": topic,
    });
    print(arguments.report, &result);
    Ok(ExitCode::SUCCESS)
}

/// Creates a topic filled with W1 events and returns its name.
pub(in crate::cli) async fn create_filled_topic(
    brokers: &str,
    events: u64,
    format: BenchFormat,
) -> anyhow::Result<String> {
    let topic = format!("featuregrid-bench-{:016x}", entropy::number());
    create_topic(brokers, &topic, PARTITIONS).await?;
    let log = KafkaLog::new(brokers, SourceTopics::one(&topic))?;
    let begin = Instant::now();
    append(&log, &mut format.encode(W1Workload::new(W1Parameters::new(7, events))))?;
    eprintln!("{events} events are in `{topic}` after {:.0} s", begin.elapsed().as_secs_f64());
    Ok(topic)
}

/// Runs one stage in a process of its own.
async fn spawn_stage(
    IngestBenchArguments { brokers, format, shards, .. }: &IngestBenchArguments,
    topic: &str,
    stage: IngestBenchStage,
) -> anyhow::Result<ResourceUsage> {
    let program: PathBuf = std::env::current_exe().context("cannot find the path of this program")?;
    let name = format!("{stage:?}").to_lowercase();
    let output = tokio::process::Command::new(program)
        .args(["bench", "ingest", "--brokers", brokers, "--topic", topic, "--stage", &name, "--format", format.name()])
        .args(shards.map(|shards| format!("--shards={shards}")))
        .stderr(std::process::Stdio::inherit())
        .output()
        .await
        .with_context(|| format!("running stage {name}"))?;
    let text = String::from_utf8_lossy(&output.stdout);
    let used: ResourceUsage = serde_json::from_str(text.lines().last().unwrap_or_default())
        .with_context(|| format!("stage {name} ended with {}", output.status))?;
    eprintln!("{name}: {:.3} CPU us/event, {:.0} events/s", used.cpu_us_per_event, used.events as f64 / used.wall_s);
    Ok(used)
}

async fn run_stage(
    IngestBenchArguments { brokers, format, shards, .. }: &IngestBenchArguments,
    topic: &str,
    stage: IngestBenchStage,
) -> anyhow::Result<ResourceUsage> {
    match stage {
        IngestBenchStage::Limit => ingest::limit(brokers, topic),
        IngestBenchStage::Poll | IngestBenchStage::Decode | IngestBenchStage::Feed => {
            ingest::read(brokers, topic, stage, *format)
        }
        IngestBenchStage::Node => {
            let folder = WorkFolder::open(None)?;
            let meter = UsageMeter::start();
            let log: Arc<dyn EventLog> = Arc::new(KafkaLog::new(brokers, SourceTopics::one(topic))?);
            let open = Box::new(move |_: &_| Ok(Arc::clone(&log)));
            let data = DataDir::open(folder.path())?;
            let definitions = format.definitions();
            let settings = NodeSettings::new(definitions, "W1", open, Arc::new(data), super::RANGES);
            let shards = shards.map(usize::from);
            let settings = NodeSettings { shards, memory_budget: memory_budget(None), ..settings };
            let node = Node::start(settings).await?;
            let ends = node.log_ends()?;
            if !node.reaches(&ends, Instant::now() + Duration::from_secs(600)).await {
                bail!("the topic was not read to its end within 10 minutes");
            }
            let events = featuregrid_server::node::status::status(&node).await.totals.records;
            let used = meter.used(events);
            node.stop().await;
            Ok(used)
        }
    }
}

fn print(how: ReportFormat, result: &Value) {
    match (how, result) {
        (ReportFormat::Text, Value::Object(fields)) => {
            for (name, value) in fields {
                say!("{name:<28} {value}");
            }
        }
        _ => say!("{result}"),
    }
}
