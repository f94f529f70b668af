//! Runs each stage of the [`ingest`] benchmark in a process of its own, and compares their costs.

use std::path::PathBuf;
use std::sync::Arc;

use anyhow::{Context, bail};
use clap::ValueEnum as _;
use featuregrid_kafka::{KafkaLog, SourceTopics};
use featuregrid_server::disk::{DataDir, WorkFolder};
use featuregrid_server::node::status::status;
use featuregrid_server::node::{Node, NodeSettings};
use serde_json::{Value, json};

use super::formats::BenchFormat;
use super::ingest::{self, IngestBenchStage, ResourceUsage, UsageMeter};
use super::topic::create_filled_topic;
use crate::in_process::{catch_up, node_settings};
use crate::statistics::round;

pub struct IngestBenchSettings {
    pub brokers: String,
    /// Number of events in a new topic.
    pub events: u64,
    /// The topic of an earlier run, instead of a new one.
    pub topic: Option<String>,
    pub format: BenchFormat,
    pub shards: Option<u16>,
}

/// Runs all stages and returns the report.
pub async fn run(settings: &IngestBenchSettings) -> anyhow::Result<Value> {
    let brokers = &settings.brokers;
    let topic = match &settings.topic {
        Some(topic) => topic.clone(),
        None => create_filled_topic(brokers, settings.events, settings.format).await?,
    };

    let mut used = Vec::new();
    for &stage in IngestBenchStage::value_variants() {
        used.push(spawn_stage(settings, &topic, stage).await?);
    }

    let [limit, poll, decode, feed, node] = used[..] else { bail!("a stage has no result") };
    let value = node.cpu_us_per_event;
    let baseline = limit.cpu_us_per_event;
    let share = |upper: ResourceUsage, lower: f64| round((upper.cpu_us_per_event - lower).max(0.0) / value * 100.0, 1);
    Ok(json!({
        "workload": "W1 from Kafka, thirty features of one view",
        "format": settings.format.name(),
        "events": node.events,
        "value": round(value, 3),
        "unit": "cpu us/event",
        "limit": round(baseline, 3),
        "ratio": round(value / baseline, 2),
        "share_percent": {
            "poll": share(poll, 0.0),
            "decode": share(decode, poll.cpu_us_per_event),
            "feed": share(feed, decode.cpu_us_per_event),
            "dead_letters_and_fold": share(node, feed.cpu_us_per_event),
        },
        "cpu_us_per_event": {
            "limit": round(baseline, 3), "poll": round(poll.cpu_us_per_event, 3),
            "decode": round(decode.cpu_us_per_event, 3),
            "feed": round(feed.cpu_us_per_event, 3), "node": round(value, 3),
        },
        "events_per_second": (node.events as f64 / node.wall_s).round(),
        "limit_events_per_second": (limit.events as f64 / limit.wall_s).round(),
        "topic": topic,
    }))
}

/// Runs one stage in a process of its own.
async fn spawn_stage(
    IngestBenchSettings { brokers, format, shards, .. }: &IngestBenchSettings,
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

/// Runs one stage in this process.
pub async fn run_stage(
    IngestBenchSettings { brokers, format, shards, .. }: &IngestBenchSettings,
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
            let log = Arc::new(KafkaLog::new(brokers, SourceTopics::one(topic))?);
            let definitions = format.definitions().replace("topic: payments", &format!("topic: {topic}"));
            let settings = node_settings(definitions, log, Arc::new(DataDir::open(folder.path())?));
            let node = Node::start(NodeSettings { shards: shards.map(usize::from), ..settings }).await?;
            catch_up(&node).await?;
            let events = status(&node).await.totals.records;
            let used = meter.used(events);
            node.stop().await;
            Ok(used)
        }
    }
}
