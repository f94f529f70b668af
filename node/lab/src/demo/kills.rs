//! `featuregrid demo --verify --kills N`: kills a node repeatedly during ingest and reads, then verifies the state of a
//! final incarnation.
//!
//! 1. Until all kills of [`crate::chaos::kills`] are done, the node runs as a child process, under load.
//! 2. The final incarnation runs in this process. Its state and sampled replies are compared with the reference
//!    implementation.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use featuregrid_server::disk::DataDir;
use featuregrid_server::serve::GrpcServer;
use featuregrid_server::tls::NodeDialer;
use tokio::sync::Notify;

use super::verify::{DemoVerification, EVENTS, bulk};
use super::{DemoResources, DemoSettings, recovery_report, start};
use crate::chaos::injector::FaultInjector;
use crate::chaos::kills::{KillSchedule, STEP, records_per_step};
use crate::in_process::catch_up;
use crate::load::clients::{ClientSettings, WorkloadClients};
use crate::load::pace::schedule;
use crate::load::producer::{ProducerPace, WorkloadProducer, fill};
use crate::load::session::ENTITIES;
use crate::outcome::CheckOutcome;
use crate::processes::local_cluster::{LocalCluster, SINGLE_NODE};

/// Short enough that every incarnation (one run of the node's process) passes the crash points of a snapshot commit.
const SNAPSHOT_INTERVAL: &str = "1s";
/// A low rate, which leaves most of the CPU to the node.
const READS_PER_SECOND: u64 = 300;
/// The number of client sessions. Also limits the reads in flight, so that they do not pile up at a recovering node.
const SESSIONS: usize = 4;
const READ_TIMEOUT: Duration = Duration::from_secs(1);
/// Size of the sample of replies that is compared with the reference implementation.
const REPLIES_MAX: usize = 2000;

pub(super) async fn run(settings: &DemoSettings, resources: DemoResources, kills: u32) -> anyhow::Result<CheckOutcome> {
    let DemoSettings { workload, seed, .. } = *settings;
    let events = settings.events.unwrap_or(EVENTS);
    let mut cluster = LocalCluster::single(settings.processes(resources.data.folder(), &settings.definitions()))?;
    cluster.flags.push(("--snapshot-interval", SNAPSHOT_INTERVAL.into()));
    let address = cluster.address(SINGLE_NODE)?;
    let mut injector = FaultInjector::new(cluster, 1);
    let mut plan = KillSchedule::new(seed, kills);

    let clients = connect(settings, &address)?;
    let mark_restart = || clients.log.lock().restarted_at = Some(Instant::now());
    let records = || workload.verification_records(seed, events);
    let ended = Notify::new();

    let incarnations = async {
        let pending_kills = Arc::new(AtomicUsize::new(plan.pending()));
        let during_kills = records().take(bulk(events) as usize);
        let pace = spread(bulk(events), Arc::clone(&pending_kills));
        let producer = WorkloadProducer::start(during_kills, pace, Arc::clone(&resources.log))?;
        let on_start = |pending| {
            pending_kills.store(pending, Ordering::Relaxed);
            mark_restart();
        };
        injector.run_kills(&mut plan, on_start).await?;
        let appended = producer.stop().await.appended()?;

        // The final incarnation starts normally and ingests the remaining records.
        fill(Arc::clone(&resources.log), records().take(bulk(events) as usize).skip(appended as usize)).await?;
        let begin = Instant::now();
        mark_restart();
        let data = Arc::new(DataDir::open(&injector.cluster.data_folder(SINGLE_NODE))?);
        let last = DemoResources { data, log: Arc::clone(&resources.log), objects: resources.objects.clone() };
        let node = start(settings.definitions(), last).await?;
        let server = GrpcServer::start(Arc::clone(&node), &address).await?;
        catch_up(&node).await?;
        ended.notify_one();
        let records_per_second = (bulk(events) - appended) as f64 / begin.elapsed().as_secs_f64();
        Ok((node, server, records_per_second))
    };

    let reads = clients.run(READS_PER_SECOND, Duration::MAX, ended.notified());
    let ((node, server, speed), ()) = tokio::try_join!(incarnations, reads)?;
    clients.read_in_each_session().await?;
    server.stop().await;

    // Skip the records that were appended in bulk. The verification appends the rest one by one.
    let mut last_records = records();
    last_records.by_ref().take(bulk(events) as usize).for_each(drop);
    let verified = DemoVerification::of(&node, last_records, settings.deadline).await?;
    node.stop_shared().await;
    judge(verified, speed, &plan, &clients)
}

/// Creates the reading clients. The node does not have to be running yet.
fn connect(settings: &DemoSettings, address: &str) -> anyhow::Result<Arc<WorkloadClients>> {
    let client = NodeDialer::default().client(&[address.to_owned()], settings.timeouts(READ_TIMEOUT))?;
    let clients = ClientSettings {
        workload: settings.workload,
        seed: settings.seed,
        sessions: SESSIONS,
        entities: ENTITIES,
        monotonic: true,
        in_flight_max: SESSIONS,
        replies_max: REPLIES_MAX,
    };
    Ok(WorkloadClients::new(client, clients))
}

/// Spreads the records over the incarnations.
fn spread(records: u64, pending_kills: Arc<AtomicUsize>) -> ProducerPace {
    let counts = schedule(1.0 / STEP.as_secs_f64(), Duration::MAX).scan(0, move |due, _| {
        *due += records_per_step(records.saturating_sub(*due), pending_kills.load(Ordering::Relaxed));
        Some(*due)
    });
    ProducerPace::Counts(Box::new(counts))
}

/// Adds the replies and the kills to the verification of the final state.
fn judge(
    mut verified: DemoVerification,
    speed: f64,
    plan: &KillSchedule,
    clients: &WorkloadClients,
) -> anyhow::Result<CheckOutcome> {
    let mut reads = clients.log.lock();
    for reply in &reads.replies {
        reply.compare(&mut verified.reference, &mut verified.comparison)?;
    }

    let CheckOutcome { mut report, has_passed } = verified.outcome(speed);
    report["kills"] = plan.kill_counts().values().sum::<u64>().into();
    report["crash_points"] = plan.kill_counts().into_iter().collect();
    report["reads"] = (reads.samples.len() - reads.failed.len()).into();
    report["failed_reads"] = reads.failed.len().into();
    report["token_regressions"] = reads.regressions.into();
    report["replies_compared"] = reads.replies.len().into();
    report["recovery_ms"] = recovery_report(&mut reads.recoveries);
    Ok(CheckOutcome { report, has_passed: has_passed && reads.regressions == 0 })
}
