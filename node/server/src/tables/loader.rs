//! The thread of one table loader, which copies the table's source to the table log at an interval and on request.
//! The *table log* is a series of objects, its *segments*, in the object store.
//!
//! `RunningLoader` is the handle of the thread, and `SharedLoader` the state that both share. The thread drives a
//! `TableLoader`, which does the copying and is replaced after an interruption.
//!
//! A `LoadMode` is ordered by thoroughness. Routine polls and the requests of sinks are `Periodic`, the lowest mode;
//! the requests of users are `Requested` or higher.
//!
//! An erasure can *hold* the loader. The thread then prepares the erasure, reports the end of its log, and loads
//! nothing until the hold ends (`docs/internals/protocols.md`, section X, rule R7).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use featuregrid_actors::tables::{LoadError, LoadMode, TableLoader, TableStaging};
use featuregrid_archive::segments::SegmentLog;
use featuregrid_base::background;
use featuregrid_base::tasks::{self, TaskKind, ThreadHandle};
use featuregrid_protocol::erasure::{ErasureRequest, HeldTable};
use featuregrid_protocol::ids::{ControlIndex, Offset};
use featuregrid_protocol::plan::{Plan, ViewPlan};
use featuregrid_protocol::table_log::SourcePosition;
use featuregrid_protocol::time::Span;
use featuregrid_tables::sources::waiting;
use parking_lot::{Condvar, Mutex};
use tokio::sync::oneshot;

use super::ports::{LoaderGrant, NodePorts};
use crate::routing::{LoaderHold, LoaderHolder, LoaderStatus};
use crate::services::NodeServices;

/// The pause between two segments from a topic, and between two attempts for a request.
const TOPIC_INTERVAL: Duration = Duration::from_secs(1);
/// The pause between two attempts while something is missing, unless `file_interval` is shorter.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// The minimum pause before a load that a sink requests, if the last load wrote a segment. Limits writes to the store.
const PAUSE_AFTER_SEGMENT: Duration = Duration::from_millis(250);
/// The same pause if the last load wrote nothing. Limits requests to the brokers.
const PAUSE_AFTER_CHECK: Duration = Duration::from_millis(25);
/// An erasure that is proposed at the deadline of its call is activated or aborted well within this time.
const HOLD_MARGIN: Duration = Duration::from_secs(30);

/// A requested load, and the channel for its result: the end offset of the table log.
type LoadRequest = (LoadMode, oneshot::Sender<Result<Offset, LoadError>>);

/// A handle to the loader thread, which stops when the handle is dropped.
pub(super) struct RunningLoader {
    shared: Arc<SharedLoader>,
    thread: ThreadHandle,
}

struct SharedLoader {
    table: String,
    /// The interval at which files are checked for changes; zero for a topic.
    file_interval: Duration,
    /// The right to run the loader, which ends when the plan or the responsible node changes.
    grant: LoaderGrant,
    /// Set if the rows are loaded for a backfill, under definitions that are not served yet.
    staging: Option<TableStaging>,
    state: Mutex<LoaderState>,
    woken: Condvar,
}

struct LoaderState {
    requests: Vec<LoadRequest>,
    holds: BTreeMap<LoaderHolder, ActiveHold>,
    /// The result of the last load; `None` until the first has ended.
    outcome: Option<Result<(), LoadError>>,
    /// The start time of the last load that reached the end of the source, or else the start time of the loader.
    at_end: Instant,
}

struct ActiveHold {
    until: Instant,
    /// The work to do for the erasure; `None` after the loader thread has taken it.
    preparation: Option<HoldPreparation>,
}

struct HoldPreparation {
    erasure: ErasureRequest,
    answer: oneshot::Sender<HeldTable>,
}

impl RunningLoader {
    /// Starts the thread. Returns `None` if this node may not run the loader. `index` is the index of the served plan.
    /// With `staging`, `plan` is the plan that a backfill is preparing.
    pub(super) fn start(
        services: &Arc<NodeServices>,
        log: impl FnOnce() -> Arc<SegmentLog>,
        index: ControlIndex,
        plan: &Plan,
        table: &ViewPlan,
        staging: Option<TableStaging>,
    ) -> Option<Self> {
        let source = plan.source_of(table);
        let files = source.files();
        // The view that holds the loaded rows: a staged load fills the backfill's hidden view instead of the served
        // one.
        let rows_view = staging.map_or(table.id, |staging| staging.rows);
        let shared = Arc::new(SharedLoader {
            grant: LoaderGrant::new(services, &source.name, index)?,
            table: source.name.clone(),
            staging,
            file_interval: Duration::from_micros(files.map_or(0, |files| files.check.0.unsigned_abs())),
            state: Mutex::new(LoaderState {
                requests: Vec::new(),
                holds: BTreeMap::new(),
                outcome: None,
                at_end: Instant::now(),
            }),
            woken: Condvar::new(),
        });

        let loader = Arc::clone(&shared);
        let services = Arc::clone(services);
        let log = log();
        let plan = Arc::new(plan.clone());
        let table = table.clone();
        let thread = tasks::spawn_thread(TaskKind::TableLoader, move |_| {
            loader.run(&NodePorts::new(&services, &loader.grant, &log, &plan, table.source, rows_view), &table);
        });
        match thread {
            Ok(thread) => Some(Self { shared, thread }),
            Err(error) => {
                tracing::warn!(%error, "cannot start the loader of a table");
                None
            }
        }
    }

    pub(super) fn continues(&self, services: &NodeServices) -> bool {
        !self.thread.has_ended() && self.shared.grant.check(services).is_ok()
    }

    pub(super) fn staging(&self) -> Option<TableStaging> {
        self.shared.staging
    }

    pub(super) fn status(&self) -> LoaderStatus {
        let SharedLoader { table, file_interval, grant, state, .. } = &*self.shared;
        let state = state.lock();
        // The regular pause between two checks of the files does not count as lag.
        let lag = Span::from(state.at_end.elapsed().saturating_sub(*file_interval));
        let held = (!state.holds.is_empty()).then(|| "an erasure has paused its loader".to_owned());
        // A reason why the thread waits right now is shown in place of the outcome of the last load.
        let paused = grant.waiting_for.lock().clone().or(held).map(|why| Err(LoadError::Waiting(why)));
        LoaderStatus { table: table.clone(), outcome: paused.or_else(|| state.outcome.clone()), lag }
    }

    /// Requests a load. The receiver gets the outcome of a load that begins after this call.
    pub(super) fn request(&self, mode: LoadMode) -> oneshot::Receiver<Result<Offset, LoadError>> {
        let (sender, receiver) = oneshot::channel();
        self.shared.state.lock().requests.push((mode, sender));
        self.shared.woken.notify_one();
        receiver
    }

    /// Holds the loader. Returns `None` if the loader and the holder have different plans. The receiver gets no answer
    /// if the preparation fails.
    pub(super) fn hold(
        &self,
        LoaderHold { holder, erasure, timeout }: LoaderHold,
    ) -> Option<oneshot::Receiver<HeldTable>> {
        if holder.index != self.shared.grant.index {
            return None;
        }

        let (answer, receiver) = oneshot::channel();
        let until = Instant::now() + timeout + HOLD_MARGIN;
        let hold = ActiveHold { until, preparation: Some(HoldPreparation { erasure, answer }) };
        self.shared.state.lock().holds.insert(holder, hold);
        self.shared.woken.notify_one();
        Some(receiver)
    }

    pub(super) fn release(&self, holder: &LoaderHolder) {
        self.shared.state.lock().holds.remove(holder);
        self.shared.woken.notify_one();
    }
}

impl Drop for RunningLoader {
    fn drop(&mut self) {
        self.shared.grant.end();
        self.shared.state.lock().requests.clear();
        self.shared.state.lock().holds.clear();
        self.shared.woken.notify_one();
    }
}

impl SharedLoader {
    /// Records the outcome of a load, and logs it if it differs from the previous one.
    fn note(&self, began: Instant, outcome: Result<(), LoadError>) {
        let mut state = self.state.lock();
        if outcome.is_ok() {
            state.at_end = began;
        }
        let previous = state.outcome.replace(outcome.clone());
        if previous.as_ref() != Some(&outcome) {
            log_change(&self.table, &outcome);
        }
    }

    /// Waits for a request of at least this mode, a hold, or the timeout.
    fn wait_for_request(&self, mode: LoadMode, timeout: Duration) {
        let is_idle = |state: &mut LoaderState| {
            state.requests.iter().all(|(requested, _)| *requested < mode)
                && state.holds.is_empty()
                && !self.grant.has_ended()
        };
        self.woken.wait_while_for(&mut self.state.lock(), is_idle, timeout);
    }

    /// Blocks while the loader is held. Returns the next erasure to prepare, or `None` when no hold is left.
    fn next_preparation(&self) -> Option<HoldPreparation> {
        let mut state = self.state.lock();
        loop {
            state.holds.retain(|_, hold| Instant::now() < hold.until);
            let until = state.holds.values().map(|hold| hold.until).min()?;
            if let Some(next) = state.holds.values_mut().find_map(|hold| hold.preparation.take()) {
                return Some(next);
            }
            self.woken.wait_until(&mut state, until);
        }
    }

    /// Prepares the erasure of each hold, and returns when all holds are released or have expired.
    fn serve_holds(&self, loader: &mut Option<TableLoader>, ports: &NodePorts<'_>, table: &ViewPlan) {
        while let Some(HoldPreparation { erasure, answer }) = self.next_preparation() {
            // The table's previous loader may have written one more segment, which this one would notice only at its
            // next write. Dropping the loader makes `with_loader` start at the real end of the log.
            if loader.as_ref().is_some_and(|loader| loader.head().end < ports.log.end()) {
                *loader = None;
            }
            match with_loader(loader, ports, table, self.staging, |current| current.prepare_erasure(ports, &erasure)) {
                Ok(held) => _ = answer.send(held),
                Err(error) => self.note(Instant::now(), Err(error)),
            }
        }
    }

    fn run(&self, ports: &NodePorts<'_>, table: &ViewPlan) {
        let mut loader = None;
        let mut requests: Vec<LoadRequest> = Vec::new();
        while self.grant.check(ports.services).is_ok() {
            tasks::panic_if_requested(TaskKind::TableLoader);
            requests.retain(|(_, sender)| !sender.is_closed());
            requests.append(&mut self.state.lock().requests);
            let mode = requests.iter().map(|(mode, _)| *mode).max().unwrap_or(LoadMode::Periodic);

            let began = Instant::now();
            let end_before_load = ports.log.end();
            let load = |loader: &mut TableLoader| loader.load(ports, mode).map(|()| loader.head().end);
            let loaded = with_loader(&mut loader, ports, table, self.staging, load);

            // The outcome is recorded before the requests are answered, because their senders then ask for the status.
            self.note(began, loaded.clone().map(drop));
            // A success or a refusal answers the requests. After any other error, they stay for the next attempt.
            let is_final = matches!(loaded, Ok(_) | Err(LoadError::Refused(_)));
            if is_final {
                // Even the highest mode may not satisfy every request: `Prune` does not include `Accept`.
                for (_, sender) in requests.extract_if(.., |(requested, _)| mode.includes(*requested)) {
                    let _ = sender.send(loaded.clone());
                }
            }

            let pause = self.pause_after_load(is_final, &requests);
            let has_written = ports.log.end() != end_before_load;
            self.wait_for_next_load(pause, has_written);
            self.serve_holds(&mut loader, ports, table);
        }
    }

    /// Waits for at most `pause`. A user's request ends the wait immediately, and a sink's only after a minimum.
    fn wait_for_next_load(&self, pause: Duration, has_written: bool) {
        let minimum_pause = pause.min(if has_written { PAUSE_AFTER_SEGMENT } else { PAUSE_AFTER_CHECK });
        self.wait_for_request(LoadMode::Requested, minimum_pause);
        self.wait_for_request(LoadMode::Periodic, pause - minimum_pause);
    }

    /// The time until the next load, unless a new request arrives. `is_final` is false if the load must be retried.
    fn pause_after_load(&self, is_final: bool, unanswered: &[LoadRequest]) -> Duration {
        let is_topic = self.file_interval.is_zero();
        if is_topic || !unanswered.is_empty() {
            TOPIC_INTERVAL
        } else if is_final {
            self.file_interval
        } else {
            self.file_interval.min(RETRY_INTERVAL)
        }
    }
}

/// Runs `work` with the loader. Creates one at the end of the table log if there is none, and drops it if it is
/// interrupted.
fn with_loader<T>(
    loader: &mut Option<TableLoader>,
    ports: &NodePorts<'_>,
    table: &ViewPlan,
    staging: Option<TableStaging>,
    work: impl FnOnce(&mut TableLoader) -> Result<T, LoadError>,
) -> Result<T, LoadError> {
    let current = match loader {
        Some(current) => current,
        None => {
            let mut head = background::handle().block_on(ports.log.refresh()).map_err(waiting)?;
            if may_have_read_other_records(ports, table)? {
                head.cursor.position = SourcePosition::Unknown;
            }
            loader.insert(TableLoader::new(
                Arc::clone(ports.plan),
                table,
                ports.services.router.ranges(),
                head,
                staging,
            ))
        }
    };

    let outcome = work(current);
    if matches!(outcome, Err(LoadError::Interrupted)) {
        *loader = None;
    }
    outcome
}

/// Whether the stored position may refer to other records. In the embedded log, tables of one topic read the partitions
/// of one source, the topic's *holder* (unrelated to erasure holds). The holder can change with the definitions, and a
/// position does not name it.
fn may_have_read_other_records(ports: &NodePorts<'_>, table: &ViewPlan) -> Result<bool, LoadError> {
    if ports.services.log.local().is_none() || ports.plan.source_of(table).files().is_some() {
        return Ok(false);
    }

    let topics = ports.services.table_sources.local_topics(ports.plan).map_err(waiting)?;
    let holder = topics.holder(ports.plan, table.source);
    let history = ports.services.plans.history();
    Ok(history.iter().any(|activation| topics.may_have_had_another_holder(&activation.plan, table.source, holder)))
}

fn log_change(table: &str, outcome: &Result<(), LoadError>) {
    match outcome {
        Ok(()) => tracing::info!(table, "the table is up to date with its source"),
        Err(LoadError::Refused(reason)) => {
            tracing::error!(table, %reason, "the source is refused; the table is unchanged")
        }
        Err(LoadError::Waiting(reason)) => tracing::warn!(table, reason, "the table is waiting for its source"),
        Err(reason) => tracing::info!(table, %reason, "restarting the load"),
    }
}
