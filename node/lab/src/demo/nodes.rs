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
use featuregrid_protocol::ids::SourceId;
use featuregrid_protocol::time::Timestamp;
use featuregrid_server::serve::{ConsoleChannel, ConsoleServer};
use featuregrid_server::tls::NodeDialer;
use featuregrid_simulations::timeline::FaultSpan;
use tonic::Status;
use tower::ServiceExt as _;

use super::showcase::{self, DemoShowcase};
use super::{DemoResources, DemoSettings, recovery_report};
use crate::chaos::injector::{FaultInjector, fault_title};
use crate::chaos::plan::{ChaosSchedule, DEMO_FAULTS};
use crate::load::run::{LoadSettings, LoadTest};
use crate::load::session::ENTITIES;
use crate::outcome::CheckOutcome;

/// The rates are low because the cluster may share a small machine with its clients.
const EVENTS_PER_SECOND: u64 = 500;
const READS_PER_SECOND: u64 = 100;
const DEFAULT_DURATION: Duration = Duration::from_secs(90);
/// Pause between two faults.
const PAUSE: Duration = Duration::from_secs(2);
/// No fault starts with less than this time left, so that the last one ends before the load does.
const FAULT_DURATION_MAX: Duration = Duration::from_secs(20);

pub(super) async fn run(settings: &DemoSettings, resources: DemoResources, nodes: u16) -> anyhow::Result<CheckOutcome> {
    let folder = resources.data.path("nodes");
    let definitions = if settings.verify { settings.definitions() } else { showcase::definitions(settings) };
    let mut injector = FaultInjector::start_cluster(settings.processes(&folder, &definitions), nodes.into()).await?;
    let addresses = injector.cluster.addresses();
    let showcase =
        if settings.verify { None } else { Some(DemoShowcase::start(settings, any_node(addresses.clone())).await?) };

    let duration = settings.lasts.unwrap_or(DEFAULT_DURATION);
    let load = LoadSettings {
        source: SourceId(0),
        workload: settings.workload,
        addresses,
        events: EVENTS_PER_SECOND,
        reads: READS_PER_SECOND,
        entities: ENTITIES,
        duration,
        monotonic: false,
        verify: settings.verify,
        dial: NodeDialer::default(),
        timeouts: settings.timeouts(ClientTimeouts::default().deadline),
        seed: settings.seed,
        drift_from: if settings.verify { Timestamp::MAX } else { settings.drift_start() },
    };
    let load = LoadTest::new(load, resources.log)?;

    injector.began = Instant::now();
    print_event(&injector, &load, "the cluster is complete");
    let until = injector.began + duration;
    let has_time = |_: &_| settings.chaos && Instant::now() + FAULT_DURATION_MAX < until;
    let faults = async {
        for step in ChaosSchedule::new(settings.seed, nodes.into()).demo_steps().take_while(has_time) {
            tokio::time::sleep(PAUSE).await;
            let FaultSpan { fault, target, effect, .. } = injector.run(step).await?;
            let title = fault_title(fault, target);
            let effect = effect.as_deref().with_context(|| format!("{title} had no effect"))?;
            let what = format!("{title}: {effect}");
            print_event(&injector, &load, &what);
        }
        Ok(())
    };
    let (CheckOutcome { mut report, has_passed }, ()) = tokio::try_join!(load.run(std::future::pending()), faults)?;
    if let Some(showcase) = showcase {
        showcase.stop().await;
    }

    for crash in &injector.crashes {
        say!("{crash}");
    }
    report["nodes"] = nodes.into();
    for fault in DEMO_FAULTS {
        let times = injector.timeline.faults.iter().filter(|span| span.fault == fault.name()).count();
        report[format!("{}s", fault.name())] = times.into();
    }
    report["recovery_ms"] = recovery_report(&mut injector.takeovers);
    Ok(CheckOutcome { report, has_passed: has_passed && injector.crashes.is_empty() })
}

/// A channel that sends all calls to one node, and switches to the next node after a failure.
fn any_node(addresses: Vec<String>) -> ConsoleChannel {
    let dial = NodeDialer::default();
    let nodes: Arc<[_]> =
        addresses.iter().filter_map(|address| ConsoleServer::channel_to(&dial, address).ok()).collect();
    let current = Arc::new(AtomicUsize::new(0));
    ConsoleChannel::new(tower::service_fn(move |request| {
        let at = current.load(Ordering::Relaxed);
        let call = nodes[at % nodes.len()].clone().oneshot(request);
        let current = Arc::clone(&current);
        async move {
            let reply: Result<_, Status> = call.await;
            if reply.is_err() {
                current.store(at + 1, Ordering::Relaxed);
            }
            reply
        }
    }))
}

fn print_event(injector: &FaultInjector, load: &LoadTest, what: &str) {
    let at = injector.began.elapsed().as_secs_f64();
    let log = load.clients.log.lock();
    let reads = thousands(log.samples.len() as u64);
    eprintln!("{at:6.1} s  {what:<68} {}; {reads} reads, {} failed", injector.owners(), log.failed.len());
}
