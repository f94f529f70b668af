//! Open-loop load test of a running cluster through its client APIs. Appends events and sends reads at fixed rates,
//! reports failures, latency and staleness, and compares replies with the reference implementation.
//!
//! - `clients`: sends the reads and collects their results.
//! - `lag`: measures how far replies lag behind the events.
//! - `owners`: counts ownership changes.
//! - `definitions`: fetches the cluster's definitions.

pub mod definitions;
mod lag;
mod owners;
mod clients;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::{Duration, Instant};

use anyhow::Context;
use featuregrid_base::clock;
use featuregrid_base::log::EventLog;
use featuregrid_base::log::backoff::OutagePolicy;
use featuregrid_protocol::client::ClientTimeouts;
use featuregrid_protocol::time::{Span, Timestamp};
use featuregrid_protocol::wire::v1::GetFeaturesRequest;
use featuregrid_server::tls::NodeDialer;
use serde::Serialize;
use tonic::Code;

use self::clients::LoadClients;
pub use self::clients::ReadStatistics;
use self::lag::AppendTimes;
use self::owners::OwnerWatcher;
use crate::cpu::MachineCpuTimes;
use crate::demo::drift::DriftingRecords;
use crate::demo::producer::{ProducerPace, WorkloadProducer};
use crate::demo::verify::{ValueComparison, read_log};
use crate::demo::workload::{GeneratorSettings, SimulatedWorkload};

#[derive(Clone)]
pub struct LoadSettings {
    /// From this time on, the amounts of payments are tripled.
    pub drift_from: Timestamp,
    pub workload: SimulatedWorkload,
    /// `HOST:PORT` of some nodes.
    pub addresses: Vec<String>,
    /// Records per second.
    pub events: u64,
    /// Reads per second.
    pub reads: u64,
    /// Entities per read.
    pub entities: usize,
    pub duration: Duration,
    /// Whether each client sends its latest token as `at_least`.
    pub monotonic: bool,
    pub dial: NodeDialer,
    pub timeouts: ClientTimeouts,
    /// The same seed gives the same records and reads.
    pub seed: u64,
    /// Updated while the test runs.
    pub counts: Arc<ReadCounters>,
    /// Once set, the events and reads end as if `duration` had passed.
    pub is_interrupted: Arc<AtomicBool>,
}

#[derive(Debug, Default)]
pub struct ReadCounters {
    pub reads: AtomicU64,
    /// Reads that failed or timed out.
    pub failed: AtomicU64,
}

#[derive(Clone, Debug, Serialize)]
pub struct LoadReport {
    /// Records that were appended.
    pub events: u64,
    #[serde(flatten)]
    pub reads: ReadStatistics,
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
    settings: LoadSettings,
    log: Arc<dyn EventLog>,
    verify: bool,
) -> anyhow::Result<(LoadReport, ValueComparison)> {
    let asked = Arc::clone(&log);
    let partitions =
        tokio::task::spawn_blocking(move || asked.partitions()).await.context("the broker request panicked")??;
    let LoadSettings { workload, events, seed, .. } = settings;
    let total = (events as f64 * settings.duration.as_secs_f64()).ceil() as u64;
    let generator = GeneratorSettings::real_time(seed, total.max(1), partitions.len() as u32, clock::wall(), events);
    let client = settings.dial.client(&settings.addresses, settings.timeouts)?;
    if let Err(status) = client.get_features(GetFeaturesRequest::default()).await
        && matches!(status.code(), Code::Unauthenticated | Code::PermissionDenied)
    {
        anyhow::bail!("{}", status.message());
    }
    let owners = OwnerWatcher::watch(&settings.dial, &settings.addresses);
    let appends = Arc::new(AppendTimes::default());
    let recorded = Arc::clone(&appends);
    let record = move |ends: &_| recorded.record(ends, Instant::now());
    let producer = WorkloadProducer::start_observed(
        Box::new(DriftingRecords { records: workload.records(generator), from: settings.drift_from }),
        ProducerPace::RealTime,
        Arc::clone(&log),
        record,
    )?;
    let clients = LoadClients::new(client.clone(), &settings);
    let machine = MachineCpuTimes::now();
    let results = clients.read(&settings, appends).await?;
    let stolen_percent = machine.stolen_percent();
    let produced =
        tokio::task::spawn_blocking(move || producer.stop()).await.context("the record generator panicked")?;
    produced.result.context("appending records")?;

    let ends_of = Arc::clone(&log);
    let ends = OutagePolicy::Wait.spawn_request(move || ends_of.ends(&partitions)).await?;
    // Read all entities at the end of the log, regardless of earlier failures.
    let last = clients.read_all_entities(&ends).await?;
    let mut comparison = ValueComparison::default();
    if verify {
        // The definitions may have changed during the test.
        let history = definitions::fetch(&settings.dial, &settings.addresses).await?;
        let results = results.replies.clone();
        comparison = tokio::task::spawn_blocking(move || {
            let mut reference = read_log(&*log, &history, &ends)?;
            let mut comparison = ValueComparison::default();
            results.iter().chain(&last).try_for_each(|reply| reply.compare(&mut reference, &mut comparison))?;
            anyhow::Ok(comparison)
        })
        .await
        .context("the comparison panicked")??;
    }
    let asked = client.stats();
    let is_compared = comparison.compared > 0;
    let report = LoadReport {
        events: produced.records,
        reads: results.reads,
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
