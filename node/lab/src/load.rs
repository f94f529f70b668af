//! Open-loop load test of a running cluster through its client APIs. Appends events and sends reads at fixed rates,
//! reports failures, latency and staleness, and compares replies with the reference implementation.
//!
//! - `clients`: sends the reads and collects their results.
//! - `owners`: counts ownership changes.
//! - `definitions`: fetches the cluster's definitions.

pub mod definitions;
mod owners;
mod readers;

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use anyhow::Context;
use featuregrid_protocol::client::ClientTimeouts;
use featuregrid_protocol::time::Span;
use featuregrid_server::clock;
use featuregrid_server::ingest::EventLog;
use featuregrid_server::tls::NodeDialer;
use serde::Serialize;

use self::owners::Owners;
use self::readers::Readers;
pub use self::readers::Reads;
use crate::bench::cpu::MachineCpuTimes;
use crate::demo::play::{ProducerPace, WorkloadProducer};
use crate::demo::verify::{ValueComparison, read_log};
use crate::demo::workload::{GeneratorSettings, SimulatedWorkload};

#[derive(Clone)]
pub struct Settings {
    pub workload: SimulatedWorkload,
    /// `HOST:PORT` of some nodes.
    pub addresses: Vec<String>,
    /// Records per second.
    pub events: u64,
    /// Reads per second.
    pub reads: u64,
    /// Entities per read.
    pub entities: usize,
    pub lasts: Duration,
    /// Whether each client sends its latest token as `at_least`.
    pub monotonic: bool,
    pub dial: NodeDialer,
    pub patience: ClientTimeouts,
    /// The same seed gives the same records and reads.
    pub seed: u64,
    /// Updated while the test runs.
    pub counts: Arc<Counts>,
}

#[derive(Debug, Default)]
pub struct Counts {
    pub reads: AtomicU64,
    /// Reads that failed or timed out.
    pub failed: AtomicU64,
}

#[derive(Clone, Debug, Serialize)]
pub struct Report {
    /// Records that were appended.
    pub events: u64,
    #[serde(flatten)]
    pub reads: Reads,
    /// Ranges that got another owner.
    pub owner_changes: u64,
    /// See [`MachineCpuTimes::stolen_percent`].
    pub stolen_percent: f64,
    /// Requests that were hedged because the first node was slow.
    pub hedged: u64,
    /// Requests that failed over to another node.
    pub moved_on: u64,
    /// Values compared with the reference implementation; `None` if there were none.
    pub compared: Option<u64>,
    /// Values that differ; `None` if none were compared.
    pub differing: Option<u64>,
}

/// Runs the load test on a cluster that consumes `log`. With `verify`, compares replies with the reference
/// implementation.
///
/// # Errors
/// The log cannot be written or read, or the final reads fail.
pub async fn run(
    settings: Settings,
    log: Arc<dyn EventLog>,
    verify: bool,
) -> anyhow::Result<(Report, ValueComparison)> {
    let asked = Arc::clone(&log);
    let partitions =
        tokio::task::spawn_blocking(move || asked.partitions()).await.context("the broker request panicked")??;
    let Settings { workload, events, seed, ref counts, .. } = settings;
    let total = (events as f64 * settings.lasts.as_secs_f64()).ceil() as u64;
    let play = GeneratorSettings::real_time(seed, total.max(1), partitions.len() as u32, clock::wall(), events);
    let client = settings.dial.client(&settings.addresses, settings.patience)?;
    let owners = Owners::watch(&settings.dial, &settings.addresses);
    let player = WorkloadProducer::start(workload.records(play), ProducerPace::RealTime, Arc::clone(&log))?;
    let readers = Readers::new(client.clone(), &settings);
    let machine = MachineCpuTimes::now();
    let heard = readers.read(settings.reads, settings.lasts, Arc::clone(counts)).await?;
    let stolen_percent = machine.stolen_percent();
    let played = tokio::task::spawn_blocking(move || player.stop()).await.context("the record generator panicked")?;
    played.result.context("appending records")?;

    let ends_of = Arc::clone(&log);
    let ends = tokio::task::spawn_blocking(move || ends_of.ends(&partitions))
        .await
        .context("the broker request panicked")??;
    // Read all entities at the end of the log, regardless of earlier failures.
    let last = readers.read_everybody(&ends).await?;
    let mut comparison = ValueComparison::default();
    if verify {
        // The definitions may have changed during the test.
        let history = definitions::of_grid(&settings.dial, &settings.addresses).await?;
        let heard = heard.replies.clone();
        comparison = tokio::task::spawn_blocking(move || {
            let mut oracle = read_log(&*log, &history, &ends)?;
            let mut comparison = ValueComparison::default();
            heard.iter().chain(&last).try_for_each(|reply| reply.compare(&mut oracle, &mut comparison))?;
            anyhow::Ok(comparison)
        })
        .await
        .context("the comparison panicked")??;
    }
    let asked = client.stats();
    let is_compared = comparison.compared > 0;
    let report = Report {
        events: played.records,
        reads: heard.reads,
        owner_changes: owners.changes(),
        stolen_percent,
        hedged: asked.hedged,
        moved_on: asked.failovers,
        compared: is_compared.then_some(comparison.compared),
        differing: is_compared.then_some(comparison.differing),
    };
    Ok((report, comparison))
}

/// Milliseconds, rounded to one decimal place.
fn millis(span: Span) -> f64 {
    (span.0 as f64 / 100.0).round() / 10.0
}
