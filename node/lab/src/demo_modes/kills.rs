//! `featuregrid demo --verify --kills N`: kills a node repeatedly during ingest and reads, then verifies the state of a
//! final incarnation. [`crate::chaos::kills`] schedules the kills.
//!
//! 1. Until all kills are done, the node runs as a child process (`node_process`), while records are appended and
//!    `clients` read.
//! 2. The final incarnation runs in this process. Its state and sampled replies are compared with the reference
//!    implementation.

mod clients;
mod node_process;

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Instant;

use anyhow::{Context, bail};
use featuregrid_base::log::EventLog;
use featuregrid_protocol::position::OffsetVector;
use featuregrid_server::disk::DataDir;
use featuregrid_server::serve::GrpcServer;
use featuregrid_simulations::workload::RecordGenerator;
use serde_json::{Value, json};
use tokio::task::JoinSet;
use tokio::time::interval;

use self::clients::{ClientResults, RetryingClients};
use self::node_process::CrashingNode;
use super::verify::{DemoVerification, EVENTS, bulk, percentile};
use super::{CATCH_UP_TIMEOUT, DemoResources, DemoSettings, start};
use crate::chaos::kills::{KillSchedule, STEP, records_per_step};
use crate::demo::append;
use crate::outcome::CheckOutcome;

pub(super) async fn run(settings: &DemoSettings, resources: DemoResources, kills: u32) -> anyhow::Result<CheckOutcome> {
    let events = settings.events.unwrap_or(EVENTS);
    let workload = settings.workload;
    let records = workload.verification_records(settings.seed, events);
    let mut schedule = KillSchedule::new(settings.seed, kills);
    let process = CrashingNode::new(settings, &resources.data)?;
    let clients = RetryingClients::start(&process.endpoint()?, workload, settings.seed, settings.deadline);

    let pending_kills = Arc::new(AtomicUsize::new(schedule.pending()));
    let mut playing = JoinSet::new();
    playing.spawn(play(Arc::clone(&resources.log), records, bulk(events), Arc::clone(&pending_kills)));
    while let Some(end) = schedule.next_trigger() {
        clients.mark_restart();
        schedule.record_kill(process.run_incarnation(end).await?);
        pending_kills.store(schedule.pending(), Ordering::Relaxed);
        if schedule.is_stuck() {
            let log_path = process.log_file().display();
            bail!(
                "too many processes did not reach the place where they were to be killed; their logs are in {log_path}"
            );
        }
    }
    let records = playing
        .join_next()
        .await
        .context("the record generator has no result")?
        .context("the record generator panicked")??;

    // The final incarnation starts normally and ingests the remaining records.
    let left = bulk(events) - records.expected().records;
    let (ends, records) = append_some(Arc::clone(&resources.log), records, left).await?;
    let begin = Instant::now();
    clients.mark_restart();
    let data = Arc::new(DataDir::open(process.data())?);
    let node = start(settings.definitions(), DemoResources { data, ..resources }).await?;
    let server = GrpcServer::start(Arc::clone(&node), process.address()).await?;
    node.catch_up(&ends, Instant::now() + CATCH_UP_TIMEOUT).await?;
    let speed = left as f64 / begin.elapsed().as_secs_f64();
    let results = clients.end().await?;
    server.stop().await;
    let mut verified = DemoVerification::of(&node, records, settings.deadline).await?;
    for reply in &results.replies {
        reply.compare(&mut verified.reference, &mut verified.comparison)?;
    }
    let mut outcome = verified.outcome(speed);
    add_kill_results(&mut outcome.report, &schedule, &results);
    outcome.has_passed &= results.regressions == 0;
    node.stop_shared().await;
    Ok(outcome)
}

fn add_kill_results(report: &mut Value, schedule: &KillSchedule, results: &ClientResults) {
    let died = schedule.kill_counts();
    report["kills"] = died.values().sum::<u64>().into();
    report["crash_points"] = died.into_iter().collect();
    report["reads"] = results.reads.into();
    report["failed_reads"] = results.failed.into();
    report["token_regressions"] = results.regressions.into();
    report["replies_compared"] = results.replies.len().into();
    report["recovery_ms"] =
        json!({"p50": percentile(&results.recoveries, 50), "max": percentile(&results.recoveries, 100)});
}

/// Appends records while kills are pending, and returns the remaining records.
async fn play(
    log: Arc<dyn EventLog>,
    mut records: Box<dyn RecordGenerator>,
    bulk: u64,
    pending_kills: Arc<AtomicUsize>,
) -> anyhow::Result<Box<dyn RecordGenerator>> {
    let mut steps = interval(STEP);
    loop {
        steps.tick().await;
        let pending = pending_kills.load(Ordering::Relaxed);
        let left = bulk - records.expected().records;
        if pending == 0 || left == 0 {
            return Ok(records);
        }
        (_, records) = append_some(Arc::clone(&log), records, records_per_step(left, pending)).await?;
    }
}

/// Appends the next `count` records. Returns the new end offsets of the affected partitions and the remaining records.
async fn append_some(
    log: Arc<dyn EventLog>,
    mut records: Box<dyn RecordGenerator>,
    count: u64,
) -> anyhow::Result<(OffsetVector, Box<dyn RecordGenerator>)> {
    let appending = tokio::task::spawn_blocking(move || {
        let ends = append(&*log, &mut records.by_ref().take(count as usize))?;
        anyhow::Ok((ends, records))
    });
    appending.await.context("cannot append records")?
}
