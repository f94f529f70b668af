//! Open-loop benchmark of read latency: each request has a scheduled time, from which its latency counts. Node, server
//! and clients share one process and its cores.
//!
//! - `freshness`: time from an acknowledged event to a reply that includes it.
//! - `redis`: the baseline, `MGET` of precomputed blobs.

mod freshness;
mod redis;

use std::sync::Arc;
use std::time::{Duration, Instant};

use featuregrid_base::log::EventLog;
use featuregrid_server::disk::{DataDir, WorkFolder};
use featuregrid_server::ingest::embedded::EmbeddedLog;
use featuregrid_server::machine::cores;
use featuregrid_server::node::Node;
use redis::RedisBaseline;
pub use redis::RedisTarget;
use serde_json::{Value, json};

use super::topic::create_empty_topic;
use super::traffic::cases::{CASES, ReadCase, USERS, definitions};
use super::traffic::reads::{BenchClients, ReadRound};
use super::traffic::{past_events, under_load};
use crate::in_process::{catch_up, node_settings};
use crate::load::producer::fill;
use crate::load::workload::HISTORY;
use crate::statistics::{LatencyPercentiles, round};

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
pub async fn read(settings: ReadBenchSettings) -> anyhow::Result<Value> {
    let folder = WorkFolder::open(None)?;
    let data = Arc::new(DataDir::open(folder.path())?);
    let log: Arc<dyn EventLog> = match &settings.brokers {
        None => Arc::new(EmbeddedLog::open(&data.log(), 1)?),
        Some(brokers) => Arc::new(create_empty_topic(brokers).await?.1),
    };
    // Start Redis before the node, to fail early if it is missing.
    let redis = match settings.peer.clone() {
        Some(peer) => Some(RedisBaseline::start(peer, &folder).await?),
        None => None,
    };

    let node = Arc::new(Node::start(node_settings(definitions(), log, data)).await?);
    let (server, readers) = BenchClients::serve(&node).await?;
    let measured = measure(&settings, &node, readers, redis).await;
    server.stop().await;
    node.stop_shared().await;
    measured
}

async fn measure(
    settings: &ReadBenchSettings,
    node: &Node,
    readers: BenchClients,
    mut redis: Option<RedisBaseline>,
) -> anyhow::Result<Value> {
    let ReadBenchSettings { events, rounds, duration, .. } = *settings;
    // The node ingests the events while they are appended.
    let begin = Instant::now();
    fill(Arc::clone(&node.log), past_events(events, USERS)).await?;
    catch_up(node).await?;
    let maximum = events as f64 / begin.elapsed().as_secs_f64();
    eprintln!("{events} events of history; at most {maximum:.0} events/s");

    let mut alone = CaseResults::default();
    for _ in 0..rounds {
        alone.round(&readers, duration).await?;
        if let Some(redis) = &mut redis {
            redis.round(duration).await?;
        }
    }

    // Measure again while events arrive at half of the maximum rate.
    let mut ingesting = CaseResults::default();
    let mut fresh = Vec::new();
    let mut behind = 0;
    let reads = async {
        for _ in 0..rounds {
            ingesting.round(&readers, duration).await?;
        }
        for _ in 0..rounds {
            fresh.push(freshness::round(Arc::clone(&node.log), readers.clone(), duration).await?);
        }
        behind = lag(node).await?;
        Ok(())
    };
    let reached = under_load(Arc::clone(&node.log), maximum / 2.0, USERS, reads).await?;

    Ok(json!({
        "workload": format!("W1's view and one like it of the other events: {} users, {events} events over {HISTORY}, thirty features each", USERS),
        "measured": format!("open loop over gRPC on loopback, node and clients in one process on {} cores; latency from the intended time; median of {rounds} rounds of {} s", cores(), duration.as_secs_f64()),
        "unit": "ms",
        "log": if settings.brokers.is_some() { "kafka" } else { "embedded" },
        "alone": alone.report(),
        "ingesting": ingesting.report(),
        "ingest": {
            "maximum_events_per_s": maximum.round(),
            "asked_events_per_s": (maximum / 2.0).round(),
            "reached_events_per_s": reached.round(),
            "behind_at_the_end_events": behind,
        },
        "event_to_readable": freshness::report(&fresh),
        "redis_mget_1000x10": redis.map(|redis| redis.report()),
    }))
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
    rounds: [Vec<ReadRound>; CASES.len()],
}

impl CaseResults {
    async fn round(&mut self, readers: &BenchClients, duration: Duration) -> anyhow::Result<()> {
        for (case, rounds) in CASES.iter().zip(&mut self.rounds) {
            let round = readers.round(*case, duration).await?;
            eprintln!("{case}: p50 {:.2} ms, p99 {:.2} ms", round.percentiles.p50_ms, round.percentiles.p99_ms);
            rounds.push(round);
        }
        Ok(())
    }

    fn report(&self) -> Value {
        let case = |(case, rounds): (&ReadCase, &Vec<ReadRound>)| {
            let percentiles: Vec<LatencyPercentiles> = rounds.iter().map(|round| round.percentiles).collect();
            let LatencyPercentiles { p50_ms, p99_ms, p999_ms } = LatencyPercentiles::median(&percentiles);
            let present: usize = rounds.iter().map(|round| round.present).sum();
            let reads: usize = rounds.iter().map(|round| round.reads).sum();
            let report = json!({
                "p50_ms": p50_ms, "p99_ms": p99_ms, "p999_ms": p999_ms, "rate": case.rate, "reads": reads,
                "present": round(present as f64 / (reads * case.entities * case.features).max(1) as f64, 3),
            });
            (case.to_string(), report)
        };
        CASES.iter().zip(&self.rounds).map(case).collect::<serde_json::Map<_, _>>().into()
    }
}
