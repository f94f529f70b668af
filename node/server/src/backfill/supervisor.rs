//! Supervises each backfill that appears in the control log: runs its reader, publishes its progress, and proposes its
//! end. When all nodes are complete, the coordinator proposes the *switch*, which puts the new definitions in force.
//!
//! The *control log* is the numbered sequence of definition changes. The *coordinator* is the node that owns the first
//! key range. A *fill* computes the looked-up fields of a derived source's past events, which are read only afterwards.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use featuregrid_actors::backfill::{BackfillEnvironment, BackfillTracker, may_switch};
use featuregrid_actors::ownership::control::ActivationHistory;
use featuregrid_base::background::{self, CancelOnDrop};
use featuregrid_base::clock;
use featuregrid_base::crash::{self, CrashPoint};
use featuregrid_base::error::ErrorKind;
use featuregrid_base::log::SourceFaultKind;
use featuregrid_protocol::backfill::BackfillEnd;
use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::ids::{ControlIndex, Offset};
use featuregrid_protocol::plan::{BackfillPlan, ViewPlan};

use super::sender::{PAUSE, ReaderState};
use super::{NodeBackfills, RETRY_INTERVAL, reader};
use crate::planning::ChangePlanner;
use crate::services::NodeServices;

/// Supervises the backfill of the latest control entry, if it has one, and starts over with each new entry.
pub(super) async fn run(backfills: Arc<NodeBackfills>) {
    let services = &backfills.services;
    let plans = &services.plans;
    loop {
        let history = plans.history();
        let plan = &history.latest().plan;
        let work = async {
            match plan.backfill() {
                Some(backfill) => supervise(&backfills, &history, backfill).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            () = work => {}
            later = plans.wait_for(ControlIndex(plan.index.0 + 1)) => {
                if later.latest().plan.backfills.has_switched(plan.index) {
                    tracing::info!(index = %plan.index, "the backfill is complete; the new definitions are being served");
                    crash::at(CrashPoint::AfterSwitch);
                }
            }
        }
    }
}

/// Runs one backfill. Never returns: the caller drops the future when the next control entry is activated.
async fn supervise(backfills: &NodeBackfills, history: &Arc<ActivationHistory>, backfill: &BackfillPlan) {
    let services = &backfills.services;
    // A starting node may read no record until the log has answered and the ids of its topics are checked.
    services.progress.rebuild.begun().await;
    tracing::info!(index = %backfill.index, views = backfill.views.len(), "reading past events for a backfill");

    let stop = CancelOnDrop::default();
    let state = Arc::new(ReaderState { rate: backfills.rate, stop: stop.flag(), ..ReaderState::default() });
    let read = {
        let services = Arc::clone(services);
        let history = Arc::clone(history);
        let state = Arc::clone(&state);
        move || reader::run(&services, &history, &state)
    };

    let fail = async {
        let why = tokio::select! {
            // The reader returns only after an error.
            result = background::run(read) => {
                let result = result.unwrap_or_else(|panic| Err(panic.into()));
                result.err().map(|error| format!("{error:#}")).unwrap_or_default()
            }
            why = lost_source(services, backfill) => why,
        };
        tracing::error!(index = %backfill.index, error = why, "the backfill has failed; the definitions are unchanged");
        // Each call proposes the failure and then pauses. The entry that ends the backfill also ends this loop.
        loop {
            backfills.fail(backfill, why.as_str().into()).await;
        }
    };

    let switch = async {
        loop {
            tokio::time::sleep(PAUSE).await;
            switch_if_complete(backfills, history, backfill, &state).await;
        }
    };

    tokio::join!(fail, switch, publish_progress(backfills, backfill, &state));
}

/// Resolves when the backfill needs a halted partition or a deleted topic. It could not end then, and would keep all
/// other changes waiting.
async fn lost_source(services: &NodeServices, backfill: &BackfillPlan) -> String {
    let NodeServices { progress, .. } = services;
    let sources = &backfill.target.sources;
    let read = sources.ids().filter(|source| backfill.reads(*source));
    // Until the switch, lookups of a replaced source's views wait for the ends of its topic.
    let replaced = read.clone().filter(|id| sources[*id].awaits_takeover()).filter_map(|id| sources[id].predecessor());
    let needed = Vec::from_iter(read.chain(replaced));
    loop {
        for &source in &needed {
            let halted = progress.partitions_of(source).into_iter().find_map(|partition| progress.halted(partition));
            let fault = progress.faults.of(sources.root_source(source));
            let deleted = fault.filter(|fault| fault.kind == SourceFaultKind::MissingTopic).map(|fault| fault.why);
            if let Some(why) = halted.or(deleted) {
                return format!("`{}` cannot be read: {why}", sources[source].name);
            }
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// Proposes the switch if this node is the coordinator and all nodes are complete.
async fn switch_if_complete(
    backfills: &NodeBackfills,
    history: &ActivationHistory,
    backfill: &BackfillPlan,
    state: &ReaderState,
) {
    let services = &backfills.services;
    if !services.is_coordinator() {
        return;
    }
    let is_locally_complete = backfills.progress.lock().is_complete && state.is_filled.load(Ordering::Relaxed);
    if !is_locally_complete {
        return;
    }
    let members: Vec<_> = backfills.progress_of_all().await.into_iter().map(|(_, progress)| progress).collect();
    if !may_switch(backfill.index, &members, services.router.ranges() as usize) {
        return;
    }

    crash::at(CrashPoint::BeforeSwitch);
    // If the backfill imports files, check them a last time. Only an outage is retried.
    match ChangePlanner::new(services).check_import(&history.latest().plan, backfill).await {
        Ok(()) => backfills.propose_end(backfill, BackfillEnd::Switched).await,
        Err(error) if error.kind() == ErrorKind::Unavailable => {
            tracing::warn!(%error, "cannot compare the import with the topic; trying again");
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
        Err(error) => backfills.fail(backfill, error.to_string().into()).await,
    }
}

/// Updates this node's progress periodically, and requests the snapshots that the switch needs.
async fn publish_progress(backfills: &NodeBackfills, backfill: &BackfillPlan, state: &ReaderState) {
    let services = &backfills.services;
    let ingest = &services.progress;
    let mut tracker = BackfillTracker::default();
    loop {
        let (replicas, positions) = reader::replicas(services).await;
        let owned = services.ownership.owned().all();
        let reader_waits_for = state.waiting_for.lock().clone();
        let mut tick = tracker.tick(
            backfill,
            BackfillEnvironment {
                now: clock::monotonic(),
                served: &services.plans.latest(),
                has_started: services.router.replicas().view().has_started,
                replicas: &replicas,
                positions: &positions,
                owned: owned.values().map(|manifest| &**manifest).collect(),
                log_ends: &ingest.log_ends(),
                halted: ingest
                    .partitions()
                    .into_iter()
                    .filter(|partition| ingest.halted(*partition).is_some())
                    .collect(),
                load_end: &|table| staged_end(services, backfill, table),
                reader_waits_for,
                rejected_rows: state.rejected_rows.load(Ordering::Relaxed),
            },
        );

        if !backfill.is_repair() {
            let warnings = state.new_paths.lock().warnings(&backfill.target);
            *backfills.warnings.lock() = (backfill.index, warnings);
        }

        // Announce that this node has read the past events, which the reloads of served tables wait for.
        if tick.has_read {
            *backfills.last_read.lock() = Some(backfill.index);
        }
        if tick.wants_snapshots {
            services.ownership.request_snapshots();
        }

        if !backfill.fills.is_empty() && !state.is_filled.load(Ordering::Relaxed) {
            let fill_state = backfills.fill_state.lock().clone();
            tick.progress.waiting_for = fill_state.unwrap_or_else(|| "the node that computes the lookups".to_owned());
        }
        *backfills.progress.lock() = tick.progress;
        tokio::time::sleep(PAUSE).await;
    }
}

/// The end offset of the table's *staged* load, which reads the table for the backfill's new definitions. `None` until
/// that load has finished.
fn staged_end(services: &NodeServices, backfill: &BackfillPlan, table: &ViewPlan) -> Option<Offset> {
    // Older versions of the storage format have no staged loads, so the table's first load is used.
    if backfill.target.source_of(table).level < FormatLevel::STAGED_TABLES {
        return services.progress.first_loads.read().get(&table.source).copied();
    }
    services.segment_logs.of(table.source).stage(backfill.index)?.end
}
