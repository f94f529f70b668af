//! A load test of a running cluster through its client APIs. It appends events and sends reads at fixed rates, reports
//! failures, latency and staleness, and compares replies with the reference implementation.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use featuregrid_base::log::outage::OutagePolicy;
use featuregrid_base::log::{EventLog, NewRecord};
use featuregrid_base::{clock, say};
use featuregrid_protocol::client::ClientTimeouts;
use featuregrid_protocol::ids::SourceId;
use featuregrid_protocol::time::Timestamp;
use featuregrid_protocol::wire::v1::GetFeaturesRequest;
use featuregrid_server::tls::NodeDialer;
use serde::Serialize;
use tokio::task::spawn_blocking;
use tonic::Code;

use super::clients::{ClientSettings, WorkloadClients};
use super::drift::drifting;
use super::producer::{ProducerPace, WorkloadProducer, append_batch, new_record};
use super::workload::{GeneratorSettings, SimulatedWorkload};
use super::{definitions, owners};
use crate::cpu::MachineCpuTimes;
use crate::outcome::CheckOutcome;
use crate::reference::{ValueComparison, read_log};
use crate::statistics::{LatencyPercentiles, round};

const SESSIONS: usize = 64;
/// Size of the sample of replies that is compared with the reference implementation.
const REPLIES_MAX: usize = 1000;

pub struct LoadSettings {
    /// From this time on, the amounts of payments are tripled.
    pub drift_from: Timestamp,
    pub workload: SimulatedWorkload,
    /// The source that gets the records.
    pub source: SourceId,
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
    /// Whether replies are compared with the reference implementation.
    pub verify: bool,
    pub dial: NodeDialer,
    pub timeouts: ClientTimeouts,
    /// The same seed gives the same records and reads.
    pub seed: u64,
}

#[derive(Debug, Serialize)]
struct LoadReport {
    /// Records that were appended.
    events: u64,
    reads: usize,
    /// Reads that failed or timed out.
    failed: usize,
    /// Number of failures per error message.
    failures: BTreeMap<String, u64>,
    /// From a read's scheduled time to its reply.
    latency_ms: LatencyPercentiles,
    /// Duration of the longest outage.
    all_keys_after_ms: f64,
    /// The maximum staleness of any reply.
    staleness_ms: f64,
    /// The age of the oldest acknowledged event that any reply lacked, measured at the start of the read.
    lag_ms: f64,
    /// Ranges that got another owner.
    owner_changes: u64,
    /// See [`MachineCpuTimes::stolen_percent`].
    stolen_percent: f64,
    /// Requests that were hedged because the first node was slow.
    hedged: u64,
    /// Requests that failed over to another node.
    moved_on: u64,
    /// Values compared with the reference implementation; `None` if there were none.
    compared: Option<u64>,
    /// Values that differ; `None` if none were compared.
    differing: Option<u64>,
}

pub struct LoadTest {
    pub(crate) clients: Arc<WorkloadClients>,
    settings: LoadSettings,
    log: Arc<dyn EventLog>,
}

impl LoadTest {
    /// `log` must be the log that the cluster consumes.
    pub fn new(settings: LoadSettings, log: Arc<dyn EventLog>) -> anyhow::Result<Self> {
        let LoadSettings { workload, seed, entities, monotonic, .. } = settings;
        let client = settings.dial.client(&settings.addresses, settings.timeouts)?;
        let clients = ClientSettings {
            workload,
            seed,
            sessions: SESSIONS,
            entities,
            monotonic,
            in_flight_max: usize::MAX,
            replies_max: REPLIES_MAX,
        };
        Ok(Self { clients: WorkloadClients::new(client, clients), settings, log })
    }

    /// Runs the test and prints the first mismatches. If `stop` completes, the load ends early and is still evaluated.
    /// The test passes if no read fails and no value differs.
    ///
    /// # Errors
    /// The log cannot be written or read, or the final reads fail.
    pub async fn run(&self, stop: impl Future<Output = ()>) -> anyhow::Result<CheckOutcome> {
        // Fail early if the cluster rejects the credentials.
        if let Err(status) = self.clients.client.get_features(GetFeaturesRequest::default()).await
            && matches!(status.code(), Code::Unauthenticated | Code::PermissionDenied)
        {
            bail!("{}", status.message());
        }
        if self.settings.verify {
            self.require_events().await?;
        }

        let mut owner_changes = 0;
        let report = tokio::select! {
            report = self.measure(stop) => report?,
            never = owners::count_changes(&self.settings.dial, &self.settings.addresses, &mut owner_changes) => match never {},
        };
        let has_passed = report.failed == 0 && report.differing.unwrap_or(0) == 0;
        Ok(CheckOutcome { report: serde_json::to_value(LoadReport { owner_changes, ..report })?, has_passed })
    }

    /// Rejects a source with a row key. The offsets in its replies are not those of the topic, which the comparison
    /// reads.
    async fn require_events(&self) -> anyhow::Result<()> {
        // The nodes may be down at the start, which the test measures.
        let Ok(history) = definitions::fetch(&self.settings.dial, &self.settings.addresses).await else {
            return Ok(());
        };
        let plan = &history.latest().plan;
        for view in self.settings.workload.request(std::iter::empty()).views {
            if plan.view(&view).is_some_and(|view| plan.sources.has_row_key(view.source)) {
                bail!("the source of `{view}` has `row_key`, and --verify needs events; use `featuregrid chaos`");
            }
        }
        Ok(())
    }

    async fn measure(&self, stop: impl Future<Output = ()>) -> anyhow::Result<LoadReport> {
        let producer = self.start_producer().await?;
        let machine = MachineCpuTimes::now();
        self.clients.run(self.settings.reads, self.settings.duration, stop).await?;
        let stolen_percent = machine.stolen_percent();
        let events = producer.stop().await.appended()?;

        let ValueComparison { compared, differing, mismatches, .. } = self.check_values().await?;
        for mismatch in &mismatches {
            say!("{mismatch}");
        }

        let requests = self.clients.client.stats();
        let mut reads = self.clients.log.lock();
        Ok(LoadReport {
            events,
            reads: reads.samples.len(),
            failed: reads.failed.len(),
            failures: reads.failures.clone(),
            latency_ms: reads.latencies(),
            all_keys_after_ms: round(reads.longest_outage().as_secs_f64() * 1e3, 1),
            staleness_ms: round(reads.staleness_micros as f64 / 1e3, 1),
            lag_ms: round(self.clients.appends.longest_lag.lock().as_secs_f64() * 1e3, 1),
            owner_changes: 0,
            stolen_percent,
            hedged: requests.hedged,
            moved_on: requests.failovers,
            compared: (compared > 0).then_some(compared),
            differing: (compared > 0).then_some(differing),
        })
    }

    async fn start_producer(&self) -> anyhow::Result<WorkloadProducer> {
        let LoadSettings { workload, source, events, seed, duration, drift_from, .. } = self.settings;
        let log = Arc::clone(&self.log);
        let partitions = OutagePolicy::Fail.spawn_request(move || log.partitions()).await?.len() as u32;
        let total = (events as f64 * duration.as_secs_f64()).ceil() as u64;
        let generator = GeneratorSettings::real_time(seed, total.max(1), partitions, clock::wall(), events);
        let records = drifting(workload.records(generator), drift_from);
        let records = records.map(move |record| NewRecord { source, ..new_record(record) });

        let log = Arc::clone(&self.log);
        let clients = Arc::clone(&self.clients);
        Ok(WorkloadProducer::start_with(records, ProducerPace::REAL_TIME, move |batch| {
            clients.appends.record(&append_batch(&*log, batch)?, Instant::now());
            Ok(())
        })?)
    }

    /// Reads all entities at the end of the log, regardless of earlier failures. With `verify`, also compares these
    /// replies and the sampled ones with the reference implementation.
    async fn check_values(&self) -> anyhow::Result<ValueComparison> {
        let log = Arc::clone(&self.log);
        let ends = OutagePolicy::Wait.spawn_request(move || log.ends(&log.partitions()?)).await?;
        let last = self.clients.read_all_entities(&ends).await?;
        let mut comparison = ValueComparison::default();
        if !self.settings.verify {
            return Ok(comparison);
        }

        // The definitions may have changed during the test.
        let history = definitions::fetch(&self.settings.dial, &self.settings.addresses).await?;
        let sampled = std::mem::take(&mut self.clients.log.lock().replies);
        let log = Arc::clone(&self.log);
        let compared = spawn_blocking(move || {
            let mut reference = read_log(&*log, &history, &ends)?;
            for reply in sampled.iter().chain(&last) {
                reply.compare(&mut reference, &mut comparison)?;
            }
            Ok(comparison)
        });
        compared.await.context("the comparison panicked")?
    }
}
