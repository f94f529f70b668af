//! Benchmark of the CPU cost and latency of clusters, and of how fast they detect and replace a failed node. Nodes,
//! clients and load share this machine.

mod production;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use featuregrid_base::clock;
use featuregrid_base::log::EventLog;
use featuregrid_kafka::{KafkaLog, SourceTopics};
use featuregrid_protocol::client::{Client, ClientTimeouts};
use featuregrid_protocol::key::{self, KeyHash};
use featuregrid_protocol::range::RangeId;
use featuregrid_protocol::wire::v1::feature_grid_client::FeatureGridClient;
use featuregrid_protocol::wire::v1::{GetFeaturesRequest, Range};
use featuregrid_server::client::{self, all_ranges};
use featuregrid_server::config::FlagValue;
use featuregrid_server::disk::WorkFolder;
use featuregrid_server::ingest::embedded::PARTITIONS;
use serde_json::{Value, json};

use super::formats::BenchFormat;
use super::topic::create_filled_topic;
use crate::chaos::injector::FaultInjector;
use crate::load::producer::{ProducerPace, WorkloadProducer};
use crate::load::workload::{GeneratorSettings, SimulatedWorkload, UNLIMITED_RECORDS};
use crate::processes::local_cluster::{LocalCluster, LocalClusterSettings, OwnershipSummary, RANGES, name};
use crate::statistics::{LatencyPercentiles, round};

/// Number of events in the topic before a cluster starts.
const HISTORY: u64 = 200_000;
/// Size of the largest cluster.
const NODES: usize = 3;
/// The resolution of the times of a join and a takeover.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

pub struct ClusterBenchSettings {
    pub brokers: String,
    /// The flags of the object store, for the nodes.
    pub store: Vec<FlagValue>,
    /// Events per second while their cost is measured.
    pub rate: u64,
    /// Duration of each measurement.
    pub duration: Duration,
    /// Deadline of a read.
    pub deadline: Duration,
    /// The sizes of the clusters with the settings of production.
    pub production_nodes: BTreeSet<usize>,
    /// The number of events that each production cluster ingests.
    pub events: u64,
}

impl ClusterBenchSettings {
    fn timeouts(&self) -> ClientTimeouts {
        ClientTimeouts { deadline: self.deadline, ..ClientTimeouts::default() }
    }
}

/// Runs the benchmark and returns its report. After an error, the folder with the logs of the nodes stays.
pub async fn measure(settings: &ClusterBenchSettings) -> anyhow::Result<Value> {
    let folder = WorkFolder::open(None)?;
    let measured = measure_in(settings, folder.path()).await;
    folder.keep_on_error(measured)
}

async fn measure_in(settings: &ClusterBenchSettings, folder: &Path) -> anyhow::Result<Value> {
    let topic = create_filled_topic(&settings.brokers, HISTORY, BenchFormat::Json).await?;
    let definitions = SimulatedWorkload::Payments.definitions_for_topic(&topic);
    let bench =
        ClusterBench { log: Arc::new(KafkaLog::new(&settings.brokers, SourceTopics::one(&topic))?), folder, settings };

    let mut report = json!({
        "workload": format!("W1, {} events/s, reads of 1 x 30 features, {RANGES} ranges, 2 copies", settings.rate),
    });
    for nodes in 1..=NODES {
        let mut injector =
            bench.start_cluster(bench.prepare_cluster(&nodes.to_string(), &definitions, nodes)?, nodes).await?;
        let cluster = &injector.cluster;
        let events = bench.cpu_per_event(cluster).await?;
        let client = Client::connect(&cluster.addresses(), settings.timeouts())?;
        let reads = cpu_per_read(cluster, &client, settings.duration).await?;
        report[format!("nodes_{nodes}")] =
            json!({ "cpu_us_per_event": round(events, 2), "cpu_us_per_read": round(reads, 1) });

        if nodes == NODES {
            report["read_ms"] = bench.read_latencies(cluster).await?;
            report["large_read_ms"] = bench.large_read_latencies(cluster).await?;
            report["join"] = join(&mut injector).await?;
            let (detection, takeover) = kill_node(&mut injector).await?;
            report["detection_ms"] = round(detection.as_secs_f64() * 1e3, 0).into();
            report["takeover_ms"] = round(takeover.as_secs_f64() * 1e3, 0).into();
        }
        ensure!(injector.fenced == 0, "a node has lost its lease; measure on a machine that is less busy");
    }

    for &nodes in &settings.production_nodes {
        report[format!("production_{nodes}")] = bench.measure_production(nodes).await?;
    }
    Ok(report)
}

struct ClusterBench<'a> {
    log: Arc<dyn EventLog>,
    folder: &'a Path,
    settings: &'a ClusterBenchSettings,
}

impl ClusterBench<'_> {
    /// Configures a cluster whose data folder and store prefix are named `name`.
    fn prepare_cluster(&self, name: &str, definitions: &str, nodes: usize) -> anyhow::Result<LocalCluster> {
        let below = |given: FlagValue| match given.name {
            "store.url" => FlagValue { value: format!("{}/{name}", given.value), ..given },
            _ => given,
        };
        let common = LocalClusterSettings {
            folder: &self.folder.join(name),
            definitions,
            brokers: &self.settings.brokers,
            store: self.settings.store.iter().cloned().map(below).collect(),
            tls: None,
        };
        LocalCluster::new(common, nodes)
    }

    /// Starts a cluster and waits until it has caught up.
    async fn start_cluster(&self, cluster: LocalCluster, nodes: usize) -> anyhow::Result<FaultInjector> {
        let mut injector = FaultInjector::new(cluster, nodes);
        injector.start_nodes(1..=nodes).await?;
        injector.poll_interval = POLL_INTERVAL;
        injector.require(FaultInjector::is_balanced, "ranges are still moving").await?;
        // Wait for the initial snapshots, which cost more than later ones.
        tokio::time::sleep(self.settings.duration).await;
        Ok(injector)
    }

    /// CPU microseconds of all nodes per event, minus their idle usage.
    async fn cpu_per_event(&self, cluster: &LocalCluster) -> anyhow::Result<f64> {
        let idle = idle(cluster, self.settings.duration).await;
        let generator = GeneratorSettings::real_time(
            cluster.nodes().len() as u64,
            UNLIMITED_RECORDS,
            PARTITIONS,
            clock::wall(),
            self.settings.rate,
        );

        let before = cluster.cpu();
        let producer = WorkloadProducer::start(
            SimulatedWorkload::Payments.records(generator),
            ProducerPace::REAL_TIME,
            Arc::clone(&self.log),
        )?;
        tokio::time::sleep(self.settings.duration).await;
        let appended = producer.stop().await.appended()?;
        let used = (cluster.cpu() - before).saturating_sub(idle);
        Ok(used.as_secs_f64() * 1e6 / appended.max(1) as f64)
    }

    /// Read latency at a node with a replica of the key, at a node that forwards the read, and with the routing client.
    async fn read_latencies(&self, cluster: &LocalCluster) -> anyhow::Result<Value> {
        let addresses = cluster.addresses();
        let placed = ranges(&addresses[0]).await?;
        let mut node: FeatureGridClient<_> = client::connect(&addresses[0], Duration::ZERO).await?;
        let smart = Client::connect(&addresses, self.settings.timeouts())?;

        let mut held = Vec::new();
        let mut forwarded = Vec::new();
        let mut routed = Vec::new();
        let begin = Instant::now();
        for number in 0.. {
            if begin.elapsed() >= self.settings.duration {
                break;
            }
            let request = read_request(number);
            let of_range = placed.get(&range_of(&request)).context("a range has no owner")?;
            let sent = Instant::now();
            node.get_features(request.clone()).await?;
            let latencies = if of_range.placed.contains(&name(1)) { &mut held } else { &mut forwarded };
            latencies.push(sent.elapsed());

            let sent = Instant::now();
            smart.get_features(request).await?;
            routed.push(sent.elapsed());
        }

        let [held, forwarded, routed] = [held, forwarded, routed].map(LatencyPercentiles::of);
        Ok(json!({ "at_a_holder": held, "one_hop": forwarded, "smart_client": routed }))
    }

    /// The latency of reading 1000 entities x 10 features at a node that has a replica of each key, or of none.
    async fn large_read_latencies(&self, cluster: &LocalCluster) -> anyhow::Result<Value> {
        let address = cluster.addresses().swap_remove(0);
        let placed = ranges(&address).await?;
        let mut node: FeatureGridClient<_> = client::connect(&address, Duration::ZERO).await?;
        let all = node.get_features(read_request(0)).await?.into_inner().features;
        let features: Vec<String> =
            all.iter().take(10).map(|column| format!("{}:{}", column.view, column.feature)).collect();
        let is_held = |request: &GetFeaturesRequest| {
            placed.get(&range_of(request)).is_some_and(|range| range.placed.contains(&name(1)))
        };

        let mut latencies = [Vec::new(), Vec::new()];
        let mut requests = (0..).map(read_request);
        let begin = Instant::now();
        while begin.elapsed() < self.settings.duration {
            for (wanted, latencies) in [true, false].into_iter().zip(&mut latencies) {
                let matching = requests.by_ref().take(100_000).filter(|request| is_held(request) == wanted).take(1000);
                let entities = matching.flat_map(|request| request.entities).collect();
                let request = GetFeaturesRequest { entities, features: features.clone(), ..Default::default() };
                let sent = Instant::now();
                node.get_features(request).await?;
                latencies.push(sent.elapsed());
            }
        }
        let [held, forwarded] = latencies.map(LatencyPercentiles::of);
        Ok(json!({ "at_a_holder": held, "one_hop": forwarded }))
    }
}

/// The CPU time that all nodes use during `duration` without load.
async fn idle(cluster: &LocalCluster, duration: Duration) -> Duration {
    let before = cluster.cpu();
    tokio::time::sleep(duration).await;
    cluster.cpu() - before
}

/// CPU microseconds of all nodes per single-entity read, minus their idle usage.
pub(crate) async fn cpu_per_read(cluster: &LocalCluster, client: &Client, duration: Duration) -> anyhow::Result<f64> {
    let idle = idle(cluster, duration).await;
    let before = cluster.cpu();
    let begin = Instant::now();
    let mut reads = 0_u64;
    while begin.elapsed() < duration {
        client.get_features(read_request(reads)).await?;
        reads += 1;
    }
    let used = (cluster.cpu() - before).saturating_sub(idle);
    Ok(used.as_secs_f64() * 1e6 / reads.max(1) as f64)
}

/// A read request for one of W1's users.
pub(crate) fn read_request(number: u64) -> GetFeaturesRequest {
    let workload = SimulatedWorkload::Payments;
    workload.request([1 + (number.wrapping_mul(0x9e37_79b9) % u64::from(workload.keys())) as u32])
}

fn range_of(request: &GetFeaturesRequest) -> String {
    let mut bytes = Vec::new();
    key::encode(request.entities.iter().flat_map(|entity| entity.parts.iter().map(String::as_str)), &mut bytes);
    RangeId::of(KeyHash::of(&bytes), RANGES.ilog2() as u8).to_string()
}

async fn ranges(address: &str) -> anyhow::Result<BTreeMap<String, Range>> {
    let ranges = all_ranges(&mut client::admin(address, Duration::ZERO).await?, false).await?;
    Ok(ranges.into_iter().map(|range| (range.range.clone(), range)).collect())
}

/// Adds a node, and compares the number of moved ranges with the minimum.
async fn join(injector: &mut FaultInjector) -> anyhow::Result<Value> {
    let address = injector.cluster.addresses().swap_remove(0);
    let before = ranges(&address).await?;
    let begin = Instant::now();
    injector.start_nodes([NODES + 1]).await?;
    injector.require(FaultInjector::is_balanced, "ranges are still moving").await?;
    let took = begin.elapsed();

    let after = ranges(&address).await?;
    let moved =
        after.values().filter(|range| before.get(&range.range).is_none_or(|was| was.owner != range.owner)).count();
    let least = f64::from(RANGES) / (NODES + 1) as f64;
    Ok(json!({
        "ranges_moved": moved, "limit": least, "ratio": round(moved as f64 / least, 2), "seconds": round(took.as_secs_f64(), 1),
    }))
}

/// Kills a node with SIGKILL. Returns the times until the failure is detected and until all its ranges are taken over.
async fn kill_node(injector: &mut FaultInjector) -> anyhow::Result<(Duration, Duration)> {
    let is_missed = |view: &OwnershipSummary| view.owned_by(2).is_none();
    let is_replaced = |view: &OwnershipSummary| is_missed(view) && view.is_owned();
    let begin = Instant::now();
    injector.cluster.kill(2).await?;
    injector.require(|state| state.views.values().any(is_missed), "the lost node is not detected").await?;
    let noticed = begin.elapsed();
    injector.require(|state| state.views.values().any(is_replaced), "no node takes over the ranges").await?;
    Ok((noticed, begin.elapsed()))
}
