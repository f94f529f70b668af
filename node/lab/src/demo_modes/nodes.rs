//! `featuregrid demo --nodes N`: a local cluster of processes on one topic and one bucket, under load from
//! [`crate::load`]. With `--chaos`, nodes join, leave, are killed and freeze as in
//! [`crate::chaos`].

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
use featuregrid_simulations::timeline::FaultSpan;
use futures_util::future::OptionFuture;
use serde_json::{Value, json};
use tonic::Status;
use tower::ServiceExt as _;

use super::showcase::{self, DemoShowcase};
use super::verify::percentile;
use super::{DemoResources, DemoSettings};
use crate::chaos::injector::FaultInjector;
use crate::chaos::plan::{ChaosFault, ChaosSchedule};
use crate::demo::session::ENTITIES;
use crate::load::{self, LoadSettings, ReadCounters};
use crate::outcome::CheckOutcome;
use crate::processes::local_cluster::{LocalCluster, LocalClusterSettings};

/// The rates are low because the cluster may share a small machine with its clients.
const EVENTS_PER_SECOND: u64 = 500;
const READS_PER_SECOND: u64 = 100;
const DEFAULT_DURATION: Duration = Duration::from_secs(90);
/// Pause between two faults.
const PAUSE: Duration = Duration::from_secs(2);
/// No fault starts with less than this time left, so that the last one ends before the load does.
const FAULT_DURATION_MAX: Duration = Duration::from_secs(20);

pub(super) async fn run(settings: &DemoSettings, resources: DemoResources, nodes: u16) -> anyhow::Result<CheckOutcome> {
    let common = LocalClusterSettings {
        folder: &resources.data.path("nodes"),
        definitions: &if settings.verify { settings.definitions() } else { showcase::definitions(settings) },
        brokers: settings.brokers.as_deref().unwrap_or_default(),
        store: settings.store_flags.clone(),
        tls: None,
    };
    let mut injector = FaultInjector::new(LocalCluster::new(common, nodes.into())?, nodes.into());
    (1..=usize::from(nodes)).try_for_each(|node| injector.start(node))?;
    injector.await_recovery().await?;
    let addresses = injector.cluster.addresses();
    let showcase =
        OptionFuture::from((!settings.verify).then(|| DemoShowcase::start(settings, any_node(addresses.clone()))));
    let showcase = showcase.await.transpose()?;
    let counts = Arc::new(ReadCounters::default());
    let timeouts = ClientTimeouts::default();
    let load = LoadSettings {
        workload: settings.workload,
        addresses,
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
    injector.began = Instant::now();
    print_event(&injector, &counts, "the cluster is complete");
    let until = injector.began + load.duration;
    let injecting = async {
        if settings.chaos {
            inject_faults(&mut injector, ChaosSchedule::new(settings.seed, nodes.into()), &counts, until).await?;
        }
        Ok(())
    };
    let (loaded, ()) = tokio::try_join!(load::run(load, resources.log, settings.verify), injecting)?;
    OptionFuture::from(showcase.map(DemoShowcase::stop)).await;
    let (report, comparison) = loaded;
    for it in &comparison.mismatches {
        say!("{it}");
    }
    injector.crashes.iter().for_each(|crash| say!("{crash}"));
    let has_passed = report.reads.failed == 0 && comparison.differing == 0 && injector.crashes.is_empty();
    Ok(CheckOutcome { report: add_faults(injector, serde_json::to_value(report)?, nodes), has_passed })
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

fn print_event(injector: &FaultInjector, ReadCounters { reads, failed }: &ReadCounters, what: &str) {
    let at = injector.began.elapsed().as_secs_f64();
    let reads = reads.load(Ordering::Relaxed);
    let failed = failed.load(Ordering::Relaxed);
    eprintln!("{at:6.1} s  {what:<68} {}; {} reads, {failed} failed", injector.owners(), thousands(reads));
}

async fn inject_faults(
    injector: &mut FaultInjector,
    mut schedule: ChaosSchedule,
    counts: &ReadCounters,
    until: Instant,
) -> anyhow::Result<()> {
    loop {
        // A join first, so that the cluster never shrinks below its initial size.
        let mut round = schedule.round(&[ChaosFault::Join]);
        round.extend(schedule.round(&[ChaosFault::Drain, ChaosFault::Restart, ChaosFault::Kill, ChaosFault::Freeze]));
        for step in round {
            if Instant::now() + FAULT_DURATION_MAX >= until {
                return Ok(());
            }
            tokio::time::sleep(PAUSE).await;
            let FaultSpan { fault, target, effect, .. } = injector.run(step).await?;
            let what = format!("{fault} of {target}: {}", effect.as_deref().context("a fault had no effect")?);
            print_event(injector, counts, &what);
        }
    }
}

/// Adds fault counts and recovery times to the load report.
fn add_faults(mut injector: FaultInjector, mut report: Value, nodes: u16) -> Value {
    injector.takeovers.sort_unstable();
    report["nodes"] = nodes.into();
    for fault in [ChaosFault::Join, ChaosFault::Drain, ChaosFault::Restart, ChaosFault::Kill, ChaosFault::Freeze] {
        let times = injector.timeline.faults.iter().filter(|it| it.fault == fault.name()).count();
        report[format!("{}s", fault.name())] = times.into();
    }
    let of = |percent| percentile(&injector.takeovers, percent);
    report["recovery_ms"] = json!({ "p50": of(50), "max": of(100) });
    report
}
