//! Follows the control log: runs the reader of each backfill, publishes its progress, and proposes its end.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use featuregrid_actors::backfill::{BackfillProgress, may_switch};
use featuregrid_actors::ownership::control::ActivationHistory;
use featuregrid_actors::tables::TableStaging;
use featuregrid_base::background;
use featuregrid_base::crash::{self, CrashPoint};
use featuregrid_protocol::backfill::BackfillEnd;
use featuregrid_protocol::format_level::FormatLevel;

use featuregrid_protocol::ids::ControlIndex;
use featuregrid_protocol::ids::{Offset, PartitionId};
use featuregrid_protocol::plan::BackfillPlan;
use featuregrid_protocol::plan::ViewPlan;

use super::context::{BackfillContext, ChangeError, RETRY_INTERVAL};
use super::reader;
use super::sender::{PAUSE, ReaderState};
use crate::import::ImportCleaner;

const CLEANUP_INTERVAL: Duration = Duration::from_secs(3600);

pub(super) async fn run(context: Arc<BackfillContext>) {
    let plans = &context.ingest.plans;
    let mut cleaner = ImportCleaner::default();
    loop {
        let history = plans.history();
        let plan = &history.latest().plan;
        let work = async {
            if let Some(backfill) = plan.backfill() {
                return supervise(&context, &history, backfill).await;
            }
            loop {
                tokio::time::sleep(CLEANUP_INTERVAL).await;
                if is_coordinator(&context) {
                    cleaner.delete_unused(&*context.objects, plan, Instant::now()).await;
                }
            }
        };
        tokio::select! {
            () = work => {}
            later = plans.wait_for(ControlIndex(plan.index.0 + 1)) => {
                if later.latest().plan.backfills.switched.contains(&plan.index) {
                    tracing::info!(index = %plan.index, "the backfill is complete; the new definitions answer");
                    crash::at(CrashPoint::AfterSwitch);
                }
            }
        }
    }
}

/// Any node could be. One is enough, and the others would only pause ingest again.
fn is_coordinator(context: &BackfillContext) -> bool {
    context.ownership.is_leased() && context.router.replicas().view().owned.iter().any(|range| range.index() == 0)
}

/// Stops the reader on drop.
struct ReaderGuard(Arc<ReaderState>);

impl Drop for ReaderGuard {
    fn drop(&mut self) {
        self.0.stop.store(true, Ordering::Relaxed);
    }
}

/// Runs until it is dropped.
async fn supervise(context: &Arc<BackfillContext>, history: &Arc<ActivationHistory>, backfill: &BackfillPlan) {
    context.ingest.progress.rebuild.begun().await;
    tracing::info!(index = %backfill.index, views = backfill.views.len(), "reading past events for a backfill");
    let guard = ReaderGuard(Arc::default());
    let inputs = (Arc::clone(context), Arc::clone(history), Arc::clone(&guard.0));
    let fail = async {
        let read = background::run(move || reader::run(&inputs.0, &inputs.1, &inputs.2)).await;
        let why =
            read.unwrap_or_else(|panic| Err(panic.into())).err().map(|error| format!("{error:#}")).unwrap_or_default();
        tracing::error!(index = %backfill.index, error = why, "the backfill has failed; the definitions stay as they are");
        loop {
            context.fail(backfill, why.clone()).await;
        }
    };
    let switch = async {
        loop {
            tokio::time::sleep(PAUSE).await;
            if is_coordinator(context) && context.progress.lock().is_complete {
                let members: Vec<_> = context.progress_of_all().await.into_iter().map(|(_, it)| it).collect();
                if may_switch(backfill.index, &members, context.router.ranges() as usize) {
                    crash::at(CrashPoint::BeforeSwitch);
                    match context.check_addition(&history.latest().plan, backfill).await {
                        Ok(()) => context.propose_end(backfill, BackfillEnd::Switched).await,
                        Err(ChangeError::Refused(why)) => context.fail(backfill, why).await,
                        Err(error) => {
                            tracing::warn!(%error, "cannot compare the import with the topic; trying again");
                            tokio::time::sleep(RETRY_INTERVAL).await;
                        }
                    }
                }
            }
        }
    };
    tokio::join!(fail, switch, publish_progress(context, backfill, &guard.0));
}

/// Also requests the snapshots that the switch needs.
async fn publish_progress(context: &BackfillContext, backfill: &BackfillPlan, state: &ReaderState) {
    let ingest = &context.ingest.progress;
    let mut first = None;
    let mut requested: Option<Instant> = None;
    loop {
        let (ranges, positions) = reader::replicas(context).await;
        let owned = context.ownership.owned().all();
        let manifests = owned.values().map(|manifest| &**manifest);
        let mut progress = BackfillProgress::measure(backfill, (&ranges, &positions), manifests, &ingest.log_ends());
        if progress.is_complete {
            *context.has_read.lock() = Some(backfill.index);
        }
        let served = context.ingest.plans.latest();
        let lacks_load = |table: &&ViewPlan| {
            let end = staged_end(context, backfill, table).unwrap_or(Offset::MAX);
            positions.values().any(|at| at.get(&PartitionId::of_table(table.source)).is_none_or(|it| it.next < end))
        };
        let loading =
            backfill.target.tables().filter(|table| TableStaging::of(&served, &table.name).is_some()).find(lacks_load);
        progress.is_complete &= loading.is_none();
        let is_durable = progress.durable.len() == owned.len();
        if progress.is_complete && !is_durable && requested.is_none_or(|at| at.elapsed() >= RETRY_INTERVAL) {
            requested = Some(Instant::now());
            context.ownership.request_snapshots();
        }
        let halted =
            ingest.partitions().into_iter().find(|it| backfill.reads(it.source()) && ingest.halted(*it).is_some());
        progress.is_complete &= halted.is_none() && context.router.replicas().view().has_started;
        progress.waiting_for = match halted {
            Some(partition) => format!("{}, which is halted", served.partition_name(partition)),
            None if let Some(table) = loading.filter(|_| *context.has_read.lock() == Some(backfill.index)) => {
                format!("the load of `{}`; see `featuregrid tables`", table.name)
            }
            None if progress.is_complete && is_durable => "the switch".to_owned(),
            None if progress.is_complete => "snapshots".to_owned(),
            None if positions.len() < ranges.len() => "replicas to be restored".to_owned(),
            None => state.waiting_for.lock().clone(),
        };
        progress.rejected_rows = state.rejected_rows.load(Ordering::Relaxed);
        if !positions.is_empty() {
            let (since, done) = *first.get_or_insert((Instant::now(), progress.done));
            let millis = since.elapsed().as_millis() * u128::from(progress.left);
            progress.seconds_left =
                millis.checked_div(progress.done.saturating_sub(done).into()).map(|it| (it / 1000) as u64);
        }
        *context.progress.lock() = progress;
        tokio::time::sleep(PAUSE).await;
    }
}

/// The offset after the load of a table for this backfill; `None` until it has ended.
fn staged_end(context: &BackfillContext, backfill: &BackfillPlan, table: &ViewPlan) -> Option<Offset> {
    if backfill.target.source_of(table).level < FormatLevel::FOUR {
        return context.ingest.progress.first_loads.read().get(&table.source).copied();
    }
    context.table_logs.of(table.source).stage(backfill.index)?.end
}
