//! Measures a cluster with production settings: an object store, the event history, snapshots, two replicas, many
//! partitions and some late events. The CPU time per event includes the cluster's idle usage.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use featuregrid_base::clock;
use featuregrid_protocol::wire::v1::WaitDurableRequest;
use featuregrid_server::client;
use featuregrid_simulations::workload::w1::{W1Parameters, W1Workload};
use serde_json::{Value, json};

use super::ClusterBench;
use crate::bench::topic::create_partitioned_topic;
use crate::load::producer::fill;
use crate::load::workload::SimulatedWorkload;
use crate::processes::local_cluster::LocalCluster;
use crate::statistics::round;

const PARTITIONS: u32 = 24;
const RANGES: u32 = 256;
const DURABLE_TIMEOUT: Duration = Duration::from_secs(600);

/// The CPU time of all nodes.
struct ClusterUsage {
    total: Duration,
    by_thread: BTreeMap<String, Duration>,
}

impl ClusterUsage {
    fn of(cluster: &LocalCluster) -> Self {
        Self { total: cluster.cpu(), by_thread: cluster.cpu_by_thread() }
    }

    /// The CPU seconds used since this sample, multiplied by `factor`. The total includes threads that have ended.
    fn report(&self, cluster: &LocalCluster, factor: f64) -> Value {
        let now = Self::of(cluster);
        let scaled = |now: Duration, then: Duration| round(now.saturating_sub(then).as_secs_f64() * factor, 4);
        let threads = now
            .by_thread
            .iter()
            .map(|(name, time)| (name, scaled(*time, self.by_thread.get(name).copied().unwrap_or_default())));
        let threads: BTreeMap<_, _> = threads.filter(|(_, time)| *time > 0.0).collect();
        json!({ "total": scaled(now.total, self.total), "by_thread": threads })
    }
}

impl ClusterBench<'_> {
    pub(super) async fn measure_production(&self, nodes: usize) -> anyhow::Result<Value> {
        let (topic, log) = create_partitioned_topic(&self.settings.brokers, PARTITIONS).await?;
        let mut cluster = self.prepare_cluster(
            &format!("production-{nodes}"),
            &SimulatedWorkload::Payments.definitions_for_topic(&topic),
            nodes,
        )?;
        cluster.ranges = RANGES;
        cluster.use_default_intervals();
        let injector = self.start_cluster(cluster, nodes).await?;
        let cluster = &injector.cluster;
        tokio::time::sleep(self.settings.duration).await;

        let usage = ClusterUsage::of(cluster);
        let began = Instant::now();
        tokio::time::sleep(self.settings.duration).await;
        let idle = usage.report(cluster, 1.0 / began.elapsed().as_secs_f64() / nodes as f64);

        let standard = W1Parameters::new(7, self.settings.events);
        let start = (clock::wall() - standard.span).floor(standard.disorder);
        let per_event = 1e6 / self.settings.events as f64;
        let usage = ClusterUsage::of(cluster);
        fill(Arc::new(log), W1Workload::new(W1Parameters { partitions: PARTITIONS, start, ..standard })).await?;

        // Wait until the events are in the snapshots, and then until they are in the history.
        for history in [false, true] {
            let mut request = tonic::Request::new(WaitDurableRequest { history });
            request.set_timeout(DURABLE_TIMEOUT);
            client::admin(&cluster.addresses()[0], Duration::ZERO).await?.wait_durable(request).await?;
        }
        Ok(json!({ "idle_cores_per_node": idle, "cpu_us_per_event": usage.report(cluster, per_event) }))
    }
}
