//! Open-loop benchmark of read latency: each request has a scheduled time, from which its latency counts. Node, server
//! and clients share one process and its cores.
//!
//! - `freshness`: time from an acknowledged event to a reply that includes it.
//! - `redis`: the baseline, `MGET` of precomputed blobs.

mod freshness;
mod redis;

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Context;
use featuregrid_base::clock;
use featuregrid_base::log::{EventLog, OpenLog};
use featuregrid_protocol::time::Span;
use featuregrid_server::config::RANGES;
use featuregrid_server::disk::{DataDir, WorkFolder};
use featuregrid_server::ingest::embedded::EmbeddedLog;
use featuregrid_server::machine::{cores, memory_budget};
use featuregrid_server::node::{Node, NodeSettings};
use featuregrid_server::serve::GrpcServer;
use featuregrid_simulations::workload::w1::{W1Parameters, W1Workload};
use redis::RedisBaseline;
pub use redis::RedisTarget;
use serde_json::{Value, json};
use tokio::task::spawn_blocking;

use super::topic::create_empty_topic;
use super::traffic::cases::{CASES, ReadCase, USERS, definitions};
use super::traffic::clients;
use super::traffic::clients::BenchClients;
use super::traffic::latency::{LatencyPercentiles, median};
use super::traffic::load::BackgroundLoad;
use crate::demo::append;

/// Time span of the events that are in the log when reads start.
const HISTORY: Span = Span::seconds(48 * 3600);
/// How long the node may take to catch up with the log.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(600);

pub struct ReadBenchSettings {
    /// Without brokers, the log is a local file.
    pub brokers: Option<String>,
    /// Number of events appended before reads start.
    pub events: u64,
    /// Measurements per case; results are medians.
    pub rounds: usize,
    /// Duration of each measurement.
    pub duration: Duration,
    /// The Redis server to compare with.
    pub peer: Option<RedisTarget>,
}

/// Runs the benchmark and returns its report.
///
/// # Errors
/// A component does not respond, or lags so far that the latencies would be meaningless.
pub async fn read(plan: ReadBenchSettings) -> anyhow::Result<Value> {
    let ReadBenchSettings { brokers, events, rounds, duration, peer } = plan;
    let folder = WorkFolder::open(None)?;
    let data = Arc::new(DataDir::open(folder.path())?);
    let (log, log_name): (Box<OpenLog>, _) = match &brokers {
        None => (EmbeddedLog::open(&data.log(), 1)?.for_plans(), "embedded"),
        Some(brokers) => {
            let log: Arc<dyn EventLog> = Arc::new(create_empty_topic(brokers).await?.1);
            (Box::new(move |_| Ok(Arc::clone(&log))), "kafka")
        }
    };
    // Start Redis before the node, to fail early if it is missing.
    let mut redis = match peer {
        Some(peer) => Some(RedisBaseline::start(peer, &folder).await?),
        None => None,
    };
    let settings = NodeSettings::new(definitions(), "definitions of the benchmark", log, data, RANGES);
    let settings = NodeSettings { memory_budget: memory_budget(None), ..settings };
    let node = Arc::new(Node::start(settings).await?);
    let server = GrpcServer::start(Arc::clone(&node), "127.0.0.1:0").await?;
    let measured = measure(&node, &server, redis.as_mut(), log_name, events, rounds, duration).await;
    server.stop().await;
    node.stop_shared().await;
    measured
}

async fn measure(
    node: &Arc<Node>,
    server: &GrpcServer,
    mut redis: Option<&mut RedisBaseline>,
    log_name: &str,
    events: u64,
    rounds: usize,
    duration: Duration,
) -> anyhow::Result<Value> {
    let maximum = fill(node, events).await?;
    eprintln!("{events} events of history; at most {maximum:.0} events/s");
    server.set_serving().await;
    let readers = Arc::new(BenchClients::connect(server.address()).await?);

    let mut alone = CaseResults::default();
    let mut mget = Vec::new();
    for _ in 0..rounds {
        alone.round(&readers, duration).await?;
        if let Some(redis) = redis.as_deref_mut() {
            mget.push(redis.round(CASES[2].rate, duration).await?);
        }
    }
    let load = BackgroundLoad::start(Arc::clone(&node.log), maximum / 2.0, USERS)?;
    let mut ingesting = CaseResults::default();
    for _ in 0..rounds {
        ingesting.round(&readers, duration).await?;
    }
    let mut fresh = Vec::new();
    for _ in 0..rounds {
        fresh.push(freshness::round(&node.log, &readers, duration).await?);
    }
    let lag = lag(node).await?;
    let reached = load.stop().await?;

    Ok(json!({
        "workload": format!("W1's view and one like it of the other events: {} users, {events} events over {HISTORY}, thirty features each", USERS),
        "measured": format!("open loop over gRPC on loopback, node and clients in one process on {} cores; latency from the intended time; median of {rounds} rounds of {} s", cores(), duration.as_secs_f64()),
        "unit": "ms",
        "log": log_name,
        "alone": alone.report(),
        "ingesting": ingesting.report(),
        "ingest": {
            "maximum_events_per_s": maximum.round(),
            "asked_events_per_s": (maximum / 2.0).round(),
            "reached_events_per_s": reached.round(),
            "behind_at_the_end_events": lag,
        },
        "event_to_readable": freshness::report(&fresh),
        "redis_mget_1000x10": redis.map(|redis| redis.report(&mget)),
    }))
}

/// Appends the initial events at full speed while the node ingests them. Returns the events per second until all are
/// visible.
async fn fill(node: &Arc<Node>, events: u64) -> anyhow::Result<f64> {
    let now = clock::wall();
    let start = (now - HISTORY).floor(Span::millis(1));
    let parameters = W1Parameters { users: USERS, start, span: HISTORY, ..W1Parameters::new(7, events) };
    let log: Arc<dyn EventLog> = Arc::clone(&node.log);
    let begin = Instant::now();
    let ends = spawn_blocking(move || append(&*log, &mut W1Workload::new(parameters))).await.context("appending")??;
    node.catch_up(&ends, Instant::now() + CATCH_UP_TIMEOUT).await?;
    Ok(events as f64 / begin.elapsed().as_secs_f64())
}

/// Number of records that at least one range has not applied yet.
async fn lag(node: &Node) -> anyhow::Result<u64> {
    let ends = node.log_ends()?;
    let statuses = node.router.statuses().await;
    let next = |partition| {
        let positions = statuses.iter().flat_map(|status| status.ranges.values());
        positions.map(|positions| positions.get(partition).map_or(0, |position| position.next)).min().unwrap_or(0)
    };
    Ok(ends.0.iter().map(|(partition, end)| end.saturating_sub(next(partition))).sum())
}

/// The rounds of every case.
#[derive(Default)]
struct CaseResults {
    rounds: [Vec<clients::ReadRound>; CASES.len()],
}

impl CaseResults {
    async fn round(&mut self, readers: &Arc<BenchClients>, duration: Duration) -> anyhow::Result<()> {
        for (case, rounds) in CASES.iter().zip(&mut self.rounds) {
            let readers = Arc::clone(readers);
            let handle = tokio::runtime::Handle::current();
            let round = spawn_blocking(move || readers.round(&handle, case, duration)).await.context("reading")??;
            eprintln!("{case}: p50 {:.2} ms, p99 {:.2} ms", round.percentiles.p50_ms, round.percentiles.p99_ms);
            rounds.push(round);
        }
        Ok(())
    }

    fn report(&self) -> Value {
        let case = |(case, rounds): (&ReadCase, &Vec<clients::ReadRound>)| {
            let percentiles: Vec<LatencyPercentiles> = rounds.iter().map(|round| round.percentiles).collect();
            let LatencyPercentiles { p50_ms, p99_ms, p999_ms } = median(&percentiles);
            let (values, present) =
                rounds.iter().fold((0, 0), |sum, round| (sum.0 + round.values, sum.1 + round.present));
            let reads: usize = rounds.iter().map(|round| round.reads).sum();
            let report = json!({
                "p50_ms": p50_ms, "p99_ms": p99_ms, "p999_ms": p999_ms, "rate": case.rate, "reads": reads,
                "present": (present as f64 / values.max(1) as f64 * 1000.0).round() / 1000.0,
            });
            (case.to_string(), report)
        };
        CASES.iter().zip(&self.rounds).map(case).collect::<serde_json::Map<_, _>>().into()
    }
}
