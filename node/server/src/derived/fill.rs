//! Runs the fills of a backfill (`docs/internals/protocols.md`, section L, rule R12). A *fill* computes the lookups of
//! a derived source's past events from the event history, and stores the values. The last object that it stores is the
//! *fill index*, for which the backfill's readers wait. By contrast, the `index` of a plan or a backfill is the number
//! of its entry in the control log.
//!
//! Only the coordinator, the owner of the first range, starts a fill. The fill first waits until the history contains
//! everything that the lookups depend on.
//!
//! A *derived source* consists of the events of a parent source, with fields that are looked up in tables or views. The
//! backfill begins with an entry in the control log. `served` is the plan (the compiled definitions) in force, and the
//! backfill's `target` is the plan that replaces it.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use featuregrid_actors::derived::PrematureLookups;
use featuregrid_actors::ports::ObjectKey;
use featuregrid_actors::tables::TableStaging;
use featuregrid_archive::{HistoryReader, PastError, StoredFills};
use featuregrid_base::background::{self, CancelOnDrop};
use featuregrid_base::crash::{self, CrashPoint};
use featuregrid_base::error::{ClassifiedError, ErrorKind};
use featuregrid_base::{clock, memory};
use featuregrid_object_store::record::get_stored;
use featuregrid_protocol::derived::FillIndex;
use featuregrid_protocol::history::HistoryCoverage;
use featuregrid_protocol::ids::{ControlIndex, PartitionId, SourceId};
use featuregrid_protocol::plan::{BackfillPlan, Plan, ViewPlan};
use featuregrid_protocol::position::OffsetVector;
use featuregrid_protocol::time::Timestamp;
use featuregrid_training::derived::{FillJob, FillOutcome};
use featuregrid_training::progress::TrainingProgress;
use thiserror::Error;

use super::{CHECK_INTERVAL, DerivedSources};
use crate::machine::cores;
use crate::services::NodeServices;

/// The pause between two requests to the store while a fill waits.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug, Error)]
enum FillError {
    /// A looked-up source is not ready.
    #[error(transparent)]
    Input(ClassifiedError),
    /// Reading the history, computing the lookups or storing them has failed.
    #[error(transparent)]
    Job(ClassifiedError),
}

impl FillError {
    fn is_retried(&self) -> bool {
        match self {
            // An operator can repair a halted source or a refused table while the backfill waits.
            Self::Input(_) => true,
            Self::Job(error) => error.kind() == ErrorKind::Unavailable,
        }
    }
}

struct RunningFill<'a> {
    node: &'a DerivedSources,
    services: &'a NodeServices,
    served: &'a Arc<Plan>,
    backfill: &'a Arc<BackfillPlan>,
    /// The derived source that is filled.
    source: SourceId,
    name: &'a str,
    /// When this node began the fills. All events before the backfill's control entry had arrived by then.
    began: Timestamp,
}

impl DerivedSources {
    /// Runs the fills of each backfill, and cancels them when the next control entry is activated.
    pub(super) async fn run_fills(&self) {
        let plans = &self.services.plans;
        loop {
            let served = plans.latest();
            let work = async {
                if let Some(backfill) = &served.backfills.running {
                    self.fill_all(&served, backfill).await;
                }
                std::future::pending::<()>().await;
            };
            tokio::select! {
                () = work => {}
                _ = plans.wait_for(ControlIndex(served.index.0 + 1)) => *self.backfills.fill_state.lock() = None,
            }
        }
    }

    /// Fills the sources one after the other. An error that is not retried fails the backfill.
    async fn fill_all(&self, served: &Arc<Plan>, backfill: &Arc<BackfillPlan>) {
        let began = clock::wall();
        let derived_sources = backfill.target.derivations().derived_sources();
        for source in derived_sources.into_iter().filter(|source| backfill.fills.contains_key(source)) {
            let name = &backfill.target.sources[source].name;
            let fill = RunningFill { node: self, services: &self.services, served, backfill, source, name, began };
            while let Err(error) = fill.run().await {
                if error.is_retried() {
                    fill.show(&error.to_string());
                    tokio::time::sleep(RETRY_INTERVAL).await;
                    continue;
                }

                tracing::error!(source = name, %error, "the fill has failed; the definitions are unchanged");
                // Repeat until the entry that ends the backfill is activated, at which point `run_fills` drops this
                // future.
                loop {
                    self.backfills.fail(backfill, format!("the lookups of `{name}`: {error}").into()).await;
                }
            }
        }
    }
}

impl RunningFill<'_> {
    /// Publishes what the fill is doing or waiting for, as part of the backfill's progress.
    fn show(&self, state: &str) {
        *self.node.backfills.fill_state.lock() = Some(format!("the lookups of `{}` ({state})", self.name));
    }

    /// Runs the fill unless its index already exists. A node that stops being the coordinator continues, because it is
    /// ahead of its successor. The first index that is stored wins.
    async fn run(&self) -> Result<(), FillError> {
        while !self.services.is_coordinator() {
            clock::next_tick(CHECK_INTERVAL).await;
        }
        if self.is_stored().await.map_err(FillError::Job)? {
            return Ok(());
        }

        // This wait usually makes the repetition unnecessary. It cannot know the Kafka timestamps of the events.
        if let Some(time) = self.time_of_last_read() {
            self.await_time(time).await;
        }

        let mut outcome = self.attempt().await?;
        if let Some(time) = outcome.repeat_at {
            self.await_time(time).await;
            outcome = self.attempt().await?;
        }
        self.publish(outcome.index).await.map_err(FillError::Job)
    }

    /// Computes the lookups with all rows that exist now.
    async fn attempt(&self) -> Result<FillOutcome, FillError> {
        let loaded_until = clock::wall();
        let needed = self.needed_offsets().await.map_err(FillError::Input)?;
        self.await_applied(&needed).await;
        self.await_history(needed).await;
        self.compute(loaded_until).await.map_err(FillError::Job)
    }

    /// When the last row arrives that a live lookup would still find. After a miss, a lookup with `wait` reads again
    /// that much later.
    fn time_of_last_read(&self) -> Option<Timestamp> {
        let target = &self.backfill.target;
        let newest_event = self.backfill.at.max_event_time(self.source);
        let now = clock::wall();

        // Unless even the newest event is older than a `wait`, that `wait` counts from the arrival of the events.
        let lookups = &target.sources.derived(self.source)?.lookups;
        let waits = lookups.iter().map(|lookup| lookup.wait);
        let pending = waits.filter(|wait| newest_event.is_none_or(|newest| now < newest + *wait));
        let after_arrival = pending.max().map(|wait| self.began + wait);

        // The rows of a topic are read at the event's time, which may lie ahead.
        let reads_topic = |view: &str| target.view(view).is_some_and(|view| target.source_of(view).has_row_topic());
        let topic_wait = lookups.iter().filter(|lookup| reads_topic(&lookup.view)).map(|lookup| lookup.wait).max();
        let after_event = newest_event.zip(topic_wait).map(|(newest, wait)| newest + wait);
        after_arrival.max(after_event.filter(|time| *time <= now + PrematureLookups::WAIT_MAX))
    }

    async fn await_time(&self, time: Timestamp) {
        while clock::wall() <= time {
            self.show(&format!("their `wait`, or events that are dated in the future, until {time}"));
            clock::next_tick(CHECK_INTERVAL).await;
        }
    }

    /// How far the history must reach: to the beginning of the backfill for this source and its parent, and to the
    /// current end for each looked-up source.
    async fn needed_offsets(&self) -> Result<OffsetVector, ClassifiedError> {
        let target = &self.backfill.target;
        let mut needed = self.backfill.at.offsets.clone();
        needed.0.retain(|partition, _| {
            [self.source, target.sources.root_source(self.source)].contains(&partition.source())
        });
        for view in target.derivations().looked_up(self.source) {
            needed.raise(&self.ends_of(view).await?);
        }
        Ok(needed)
    }

    async fn is_stored(&self) -> Result<bool, ClassifiedError> {
        let name = self.backfill.target.sources[self.source].stored_name();
        Ok(StoredFills::find(&*self.services.objects, name, self.backfill.index).await?.is_some())
    }

    /// The offsets up to which the history of a looked-up view is needed. An error describes what is not ready yet.
    async fn ends_of(&self, view: &ViewPlan) -> Result<OffsetVector, ClassifiedError> {
        let is_reloaded_by_backfill = self.backfill.stages(view);
        if is_reloaded_by_backfill { self.end_of_reload(view) } else { self.current_ends(view).await }
    }

    /// The current end offsets of the view's source, or the ends that the backfill has recorded for it if those are
    /// higher.
    async fn current_ends(&self, view: &ViewPlan) -> Result<OffsetVector, ClassifiedError> {
        let mut ends = self.backfill.request.ends.clone();
        ends.0.retain(|partition, _| partition.source() == view.source);
        let loads_files = false;
        ends.raise(&self.node.ends_after(clock::monotonic(), &self.backfill.target, view, loads_files).await?);

        let awaits_first_load = self.served.sources.has_table_log(view.source)
            && !self.services.progress.first_loads.read().contains_key(&view.source);
        if awaits_first_load {
            return Err(ClassifiedError::unavailable(format!("the first load of `{}`", view.name)));
        }
        Ok(ends)
    }

    /// The offset in a table's log at which the backfill's own load of that table (its *stage*) ends.
    fn end_of_reload(&self, view: &ViewPlan) -> Result<OffsetVector, ClassifiedError> {
        let log = self.services.segment_logs.of(view.source);
        let table = self.backfill.target.table_of(view.source);
        let end = match table.and_then(|table_view| TableStaging::of(self.served, &table_view.name)) {
            Some(staging) => log.stage(staging.index).and_then(|stage| stage.end),
            // The table is not loaded separately before the switch, so its log is needed as far as it reaches now.
            None => Some(log.end()),
        };
        let end = end.ok_or_else(|| {
            ClassifiedError::unavailable(format!("the load of `{}`; see `featuregrid tables`", view.name))
        })?;
        Ok(OffsetVector([(PartitionId::of_table(view.source), end)].into()))
    }

    /// Waits until this node has applied the `needed` offsets.
    async fn await_applied(&self, needed: &OffsetVector) {
        let NodeServices { visible, progress, .. } = self.services;
        let target = &self.backfill.target;
        for (partition, end) in &needed.0 {
            self.show(&format!("{}; see `featuregrid tables`", target.sources.partition_name(*partition)));
            while visible.offsets().get(*partition).max(progress.start_offset(*partition)) < *end {
                clock::next_tick(CHECK_INTERVAL).await;
            }
        }
    }

    /// Waits until the event history covers the `needed` offsets, and meanwhile asks its writer to flush.
    async fn await_history(&self, needed: OffsetVector) {
        let NodeServices { objects, history_flush, .. } = self.services;
        let target = &self.backfill.target;
        let name = |source: SourceId| target.sources[source].stored_name();
        self.show("the event history");
        loop {
            let coverage: HistoryCoverage =
                get_stored(&**objects, &ObjectKey::HistoryCoverage).await.ok().flatten().unwrap_or_default();
            let is_covered = |partition: &PartitionId, end| {
                coverage.sources.get(name(partition.source())).is_some_and(|known| known.end(partition.number()) >= end)
            };
            // A source without events must be listed too.
            let are_listed = target
                .derivations()
                .looked_up(self.source)
                .all(|view| coverage.sources.contains_key(name(view.source)));
            if are_listed && needed.0.iter().all(|(partition, end)| is_covered(partition, *end)) {
                return;
            }
            history_flush.store(true, Ordering::Relaxed);
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    fn history_reader(&self) -> HistoryReader {
        HistoryReader::under(
            Arc::new(self.backfill.target.clone()),
            Arc::clone(&self.services.objects),
            self.services.runtime.clone(),
            // Whether gaps in the history are tolerated. Where events are missing, the recorded value stays and is
            // flagged.
            self.backfill.request.fill.allow_gap || self.backfill.is_repair(),
        )
    }

    /// Computes the lookups and stores their blocks on a background thread, while showing the progress.
    async fn compute(&self, loaded_until: Timestamp) -> Result<FillOutcome, ClassifiedError> {
        let stop = CancelOnDrop::default();
        let progress = Arc::new(TrainingProgress { is_cancelled: stop.flag(), ..TrainingProgress::default() });
        let reader = self.history_reader();
        let history = self.services.plans.history();
        let backfill = Arc::clone(self.backfill);
        let source = self.source;
        let registry = self.node.registry.clone();
        let job_progress = Arc::clone(&progress);
        let mut work = std::pin::pin!(background::run(move || {
            // An eighth of the memory limit, up to 4 GiB.
            let memory = memory::share(8, 4 << 30);
            let threads = cores();
            let job = FillJob {
                history: &history,
                backfill: &backfill,
                source,
                reader,
                registry,
                memory,
                threads,
                loaded_until,
            };
            Ok(job.run(&job_progress).map_err(PastError::of)?)
        }));

        loop {
            self.show(&format!("{} records read", progress.records.get()));
            if let Ok(outcome) = tokio::time::timeout(CHECK_INTERVAL, &mut work).await {
                return outcome.map_err(ClassifiedError::internal)?;
            }
        }
    }

    /// Stores the index, which completes the fill.
    async fn publish(&self, fill_index: FillIndex) -> Result<(), ClassifiedError> {
        // An *addition* is a backfill that only adds imported rows to the served views. An addition cannot update the
        // events that those views already contain, so it fails if the fill has `corrected` any of their lookups.
        if self.backfill.is_addition() && fill_index.corrected > 0 {
            return Err(ClassifiedError::refused(
                "events have arrived whose lookups see the new rows; repeat the import",
            ));
        }

        crash::at(CrashPoint::InFill);
        tracing::info!(source = self.name, lookups = fill_index.computed, "the fill is complete");
        // `featuregrid tables` shows the warnings only until the next fill.
        for warning in &fill_index.warnings {
            tracing::warn!(source = self.name, "{warning}");
        }

        let fills = self.history_reader().fills(&self.backfill.target.sources[self.source]);
        let entry = self.backfill.index;
        let stored = background::run(move || fills.publish(entry, &fill_index)).await;
        Ok(stored.map_err(ClassifiedError::internal)??)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn damaged_input_delays_the_fill_and_damaged_history_fails_it() {
        for error in
            [ClassifiedError::damaged("why"), ClassifiedError::refused("why"), ClassifiedError::internal("why")]
        {
            assert!(FillError::Input(error.clone()).is_retried());
            assert!(!FillError::Job(error).is_retried());
        }
        assert!(FillError::Job(ClassifiedError::unavailable("why")).is_retried());
    }
}
