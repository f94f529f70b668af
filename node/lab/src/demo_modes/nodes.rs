//! `featuregrid demo --nodes N`: a local cluster of processes on one topic and one bucket, under load from
//! [`crate::load`]. With `--chaos`, nodes join, leave, are killed and freeze as
//! [`crate::chaos::schedule`] schedules.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use anyhow::Context;
use featuregrid_base::say;
use featuregrid_base::terminal::thousands;
use featuregrid_protocol::client::ClientTimeouts;
use featuregrid_protocol::time::Timestamp;
use featuregrid_server::serve::{ConsoleChannel, ConsoleServer};
use featuregrid_server::tls::NodeDialer;
use futures_util::future::OptionFuture;
use serde_json::{Value, json};
use tonic::Status;
use tower::ServiceExt as _;

use super::showcase::{self, DemoShowcase};
use super::verify::percentile;
use super::{DemoResources, DemoSettings};
use crate::chaos::schedule::{ChaosFault, ChaosSchedule};
use crate::demo::session::ENTITIES;
use crate::load::{self, LoadSettings, ReadCounters};
use crate::outcome::CheckOutcome;
use crate::processes::local_cluster::{LocalCluster, LocalClusterSettings, OwnershipSummary};

/// The rates are low because the cluster may share a small machine with its clients.
const EVENTS_PER_SECOND: u64 = 500;
const READS_PER_SECOND: u64 = 100;
const DEFAULT_DURATION: Duration = Duration::from_secs(90);
/// Pause between two faults.
const PAUSE: Duration = Duration::from_secs(2);
/// No fault starts with less than this time left, so that the last one ends before the load does.
const FAULT_DURATION_MAX: Duration = Duration::from_secs(20);
/// Long enough for other nodes to take over the ranges of a frozen node.
const FREEZE_DURATION: Duration = Duration::from_secs(8);

pub(super) async fn run(settings: &DemoSettings, resources: DemoResources, nodes: u16) -> anyhow::Result<CheckOutcome> {
    let common = LocalClusterSettings {
        folder: &resources.data.path("nodes"),
        definitions: &if settings.verify { settings.definitions() } else { showcase::definitions(settings) },
        brokers: settings.brokers.as_deref().unwrap_or_default(),
        store: settings.store_flags.clone(),
        tls: None,
    };
    let mut cluster = LocalCluster::new(common, nodes.into())?;
    for node in 1..=usize::from(nodes) {
        cluster.start(node)?;
    }
    let begun = cluster.settle().await?;
    let showcase =
        OptionFuture::from((!settings.verify).then(|| DemoShowcase::start(settings, any_node(cluster.addresses()))));
    let showcase = showcase.await.transpose()?;
    let counts = Arc::new(ReadCounters::default());
    let timeouts = ClientTimeouts::default();
    let load = LoadSettings {
        workload: settings.workload,
        addresses: cluster.addresses(),
        events: EVENTS_PER_SECOND,
        reads: READS_PER_SECOND,
        entities: ENTITIES,
        duration: settings.lasts.unwrap_or(DEFAULT_DURATION),
        monotonic: false,
        dial: NodeDialer::default(),
        timeouts: ClientTimeouts { deadline: settings.deadline.unwrap_or(timeouts.deadline), ..timeouts },
        seed: settings.seed,
        drift_from: if settings.verify { Timestamp::MAX } else { settings.drift_start() },
        counts: Arc::clone(&counts),
        is_interrupted: Arc::default(),
    };
    let mut chaos = ChaosRun { begin: Instant::now(), counts, fault_counts: BTreeMap::new(), recoveries: Vec::new() };
    chaos.print_event("the cluster is complete", &begun);
    let until = chaos.begin + load.duration;
    let injecting = async {
        if settings.chaos {
            chaos.inject_faults(&mut cluster, ChaosSchedule::new(settings.seed), until).await?;
        }
        Ok(chaos)
    };
    let (loaded, chaos) = tokio::try_join!(load::run(load, resources.log, settings.verify), injecting)?;
    OptionFuture::from(showcase.map(DemoShowcase::stop)).await;
    let (report, comparison) = loaded;
    for it in &comparison.mismatches {
        say!("{it}");
    }
    let has_passed = report.reads.failed == 0 && comparison.differing == 0;
    Ok(CheckOutcome { report: chaos.report(serde_json::to_value(report)?, nodes), has_passed })
}

/// Calls one node, and after a failure the next one.
fn any_node(addresses: Vec<String>) -> ConsoleChannel {
    let dial = NodeDialer::default();
    let nodes: Arc<[_]> =
        addresses.iter().filter_map(|address| ConsoleServer::channel_to(&dial, address).ok()).collect();
    let current = Arc::new(AtomicUsize::new(0));
    ConsoleChannel::new(tower::service_fn(move |request| {
        let at = current.load(Ordering::Relaxed);
        let call = nodes[at % nodes.len()].clone().oneshot(request);
        let current = Arc::clone(&current);
        async move { call.await.inspect_err(|_: &Status| current.store(at + 1, Ordering::Relaxed)) }
    }))
}

/// Injects faults, and records their counts and recovery times.
struct ChaosRun {
    begin: Instant,
    counts: Arc<ReadCounters>,
    fault_counts: BTreeMap<ChaosFault, u64>,
    /// Time from each failure until live nodes owned all ranges.
    recoveries: Vec<Duration>,
}

impl ChaosRun {
    fn print_event(&self, what: &str, summary: &OwnershipSummary) {
        let at = self.begin.elapsed().as_secs_f64();
        let ReadCounters { reads, failed } = &*self.counts;
        let reads = reads.load(Ordering::Relaxed);
        let failed = failed.load(Ordering::Relaxed);
        eprintln!("{at:6.1} s  {what:<42} {summary}; {} reads, {failed} failed", thousands(reads));
    }

    async fn inject_faults(
        &mut self,
        cluster: &mut LocalCluster,
        mut schedule: ChaosSchedule,
        until: Instant,
    ) -> anyhow::Result<()> {
        while Instant::now() + FAULT_DURATION_MAX < until {
            tokio::time::sleep(PAUSE).await;
            let (fault, node) = schedule.next(&cluster.nodes());
            *self.fault_counts.entry(fault).or_default() += 1;
            match fault {
                ChaosFault::Join => cluster.start(node)?,
                ChaosFault::Drain => {
                    cluster.drain(node).await?;
                    cluster.stop(node).await?;
                }
                ChaosFault::Restart => {
                    cluster.stop(node).await?;
                    cluster.start(node)?;
                }
                ChaosFault::Kill => {
                    cluster.kill(node).await?;
                    self.await_takeover(cluster, node, "was killed").await?;
                    cluster.start(node)?;
                }
                ChaosFault::Freeze => {
                    let wakes = Instant::now() + FREEZE_DURATION;
                    cluster.freeze(node).await?;
                    self.await_takeover(cluster, node, "is frozen").await?;
                    tokio::time::sleep_until(wakes.into()).await;
                    cluster.wake(node).await.context("a replaced node must stop")?;
                    cluster.start(node)?;
                }
            }
            let what = match fault {
                ChaosFault::Join => "joined",
                ChaosFault::Drain => "handed over its ranges and left",
                ChaosFault::Restart => "handed over its ranges and restarted",
                ChaosFault::Kill | ChaosFault::Freeze => "is back",
            };
            let summary = cluster.settle().await?;
            self.print_event(&format!("node-{node} {what}"), &summary);
        }
        Ok(())
    }

    /// Waits until the node's ranges have been taken over.
    async fn await_takeover(&mut self, cluster: &LocalCluster, node: usize, how: &str) -> anyhow::Result<()> {
        let since = Instant::now();
        let summary = cluster.wait_for_takeover(node).await?;
        self.recoveries.push(since.elapsed());
        self.print_event(&format!("node-{node} {how}; others took over"), &summary);
        Ok(())
    }

    /// Adds fault counts and recovery times to the load report.
    fn report(mut self, mut report: Value, nodes: u16) -> Value {
        self.recoveries.sort_unstable();
        report["nodes"] = nodes.into();
        let times = |fault| self.fault_counts.get(&fault).copied().unwrap_or(0);
        for (name, fault) in [
            ("joins", ChaosFault::Join),
            ("drains", ChaosFault::Drain),
            ("restarts", ChaosFault::Restart),
            ("kills", ChaosFault::Kill),
            ("freezes", ChaosFault::Freeze),
        ] {
            report[name] = times(fault).into();
        }
        let of = |percent| percentile(&self.recoveries, percent);
        report["recovery_ms"] = json!({ "p50": of(50), "max": of(100) });
        report
    }
}
