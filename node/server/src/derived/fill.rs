//! Runs the fills of a backfill on the owner of the first range (PROTOCOLS L R12). Its readers wait for their indexes.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use featuregrid_actors::ports::{MonotonicTime, ObjectKey};
use featuregrid_actors::tables::TableStaging;
use featuregrid_archive::{HistoryReader, PastError, StoredFills};
use featuregrid_base::background::{self, CancelOnDrop};
use featuregrid_base::crash::{self, CrashPoint};
use featuregrid_base::error::{ClassifiedError, ErrorKind};
use featuregrid_base::{clock, memory};
use featuregrid_object_store::record::get_stored;
use featuregrid_protocol::history::HistoryCoverage;
use featuregrid_protocol::ids::{ControlIndex, PartitionId, SourceId};
use featuregrid_protocol::plan::{BackfillPlan, Plan, ViewPlan};
use featuregrid_protocol::position::OffsetVector;
use featuregrid_protocol::time::{Span, Timestamp};
use featuregrid_training::lookups::FillJob;
use featuregrid_training::progress::TrainingProgress;

use super::{CHECK_INTERVAL, DerivedSources};
use crate::machine::cores;
use crate::services::NodeServices;

/// The pause between two requests to the store while a fill waits.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

struct RunningFill<'a> {
    node: &'a DerivedSources,
    services: &'a NodeServices,
    served: &'a Arc<Plan>,
    backfill: &'a Arc<BackfillPlan>,
    source: SourceId,
    name: &'a str,
    /// All events before the backfill's entry had arrived by then.
    began: MonotonicTime,
}

impl DerivedSources {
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

    async fn fill_all(&self, served: &Arc<Plan>, backfill: &Arc<BackfillPlan>) {
        let began = clock::monotonic();
        for source in backfill.target.derived_sources().into_iter().filter(|it| backfill.fills.contains_key(it)) {
            let name = &backfill.target.sources[usize::from(source.0)].name;
            let fill = RunningFill { node: self, services: &self.services, served, backfill, source, name, began };
            while let Err(error) = fill.run().await {
                if error.kind() == ErrorKind::Unavailable {
                    fill.show(&error.to_string());
                    tokio::time::sleep(RETRY_INTERVAL).await;
                    continue;
                }
                tracing::error!(source = name, %error, "the fill has failed; the definitions stay as they are");
                loop {
                    self.backfills.fail(backfill, format!("the lookups of `{name}`: {error}").into()).await;
                }
            }
        }
    }
}

impl RunningFill<'_> {
    fn show(&self, state: &str) {
        *self.node.backfills.fill_state.lock() = Some(format!("the lookups of `{}` ({state})", self.name));
    }

    /// A node that loses the first range continues its fill, because it is ahead. The first stored index counts.
    async fn run(&self) -> Result<(), ClassifiedError> {
        while !self.services.is_coordinator() {
            clock::next_tick(CHECK_INTERVAL).await;
        }
        if StoredFills::find(&*self.services.objects, self.name, self.backfill.index).await?.is_some() {
            return Ok(());
        }
        self.await_second_reads().await;
        let target = &self.backfill.target;
        let mut needed = self.backfill.at.offsets.clone();
        needed.0.retain(|partition, _| [self.source, target.root_source(self.source)].contains(&partition.source()));
        for view in target.looked_up(self.source) {
            needed.raise(&self.ends_of(view).await.map_err(ClassifiedError::unavailable)?);
        }
        self.await_history(needed).await;
        self.compute().await
    }

    /// Waits until the `wait` of the newest events has passed.
    async fn await_second_reads(&self) {
        let target = &self.backfill.target;
        let age = clock::wall() - self.backfill.at.max_event_time(self.source).unwrap_or(Timestamp::MAX);
        let waits = target.derived(self.source).into_iter().flat_map(|it| &it.lookups).map(|lookup| lookup.wait);
        let wait = waits.filter(|wait| age < *wait).max().unwrap_or(Span(0));
        self.show("their `wait`");
        while clock::monotonic() - self.began < wait {
            clock::next_tick(CHECK_INTERVAL).await;
        }
    }

    /// The offsets up to which a looked-up view needs its history. The error says what it waits for.
    async fn ends_of(&self, view: &ViewPlan) -> Result<OffsetVector, String> {
        if !self.backfill.stages(view) {
            let mut ends = self.backfill.request.ends.clone();
            ends.0.retain(|partition, _| partition.source() == view.source);
            ends.raise(&self.node.ends_after(clock::monotonic(), &self.backfill.target, view, false).await?);
            let is_loaded = !self.served.is_table(view.source)
                || self.services.progress.first_loads.read().contains_key(&view.source);
            return is_loaded.then_some(ends).ok_or_else(|| format!("the first load of `{}`", view.name));
        }
        let log = self.services.table_logs.of(view.source);
        let table = self.backfill.target.table_of(view.source);
        let end = match table.and_then(|it| TableStaging::of(self.served, &it.name)) {
            Some(staging) => log.stage(staging.index).and_then(|stage| stage.end),
            None => Some(log.end()),
        };
        let end = end.ok_or_else(|| format!("the load of `{}`; see `featuregrid tables`", view.name))?;
        Ok(OffsetVector([(PartitionId::of_table(view.source), end)].into()))
    }

    async fn await_history(&self, needed: OffsetVector) {
        let NodeServices { objects, visible, progress, history_flush, .. } = self.services;
        let target = &self.backfill.target;
        let name = |source: SourceId| &target.sources[usize::from(source.0)].name;
        for (partition, end) in &needed.0 {
            self.show(&format!("{}; see `featuregrid tables`", target.partition_name(*partition)));
            while visible.offsets().get(*partition).max(progress.start_offset(*partition)) < *end {
                clock::next_tick(CHECK_INTERVAL).await;
            }
        }
        self.show("the event history");
        loop {
            let coverage: HistoryCoverage =
                get_stored(&**objects, &ObjectKey::HistoryCoverage).await.ok().flatten().unwrap_or_default();
            let has = |it: &PartitionId, end| {
                coverage.sources.get(name(it.source())).is_some_and(|known| known.end(it.number()) >= end)
            };
            // A source without events must be listed too.
            let are_listed = target.looked_up(self.source).all(|view| coverage.sources.contains_key(name(view.source)));
            if are_listed && needed.0.iter().all(|(partition, end)| has(partition, *end)) {
                return;
            }
            history_flush.store(true, Ordering::Relaxed);
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    async fn compute(&self) -> Result<(), ClassifiedError> {
        let stop = CancelOnDrop::default();
        let progress = Arc::new(TrainingProgress { is_cancelled: stop.flag(), ..TrainingProgress::default() });
        let reader = HistoryReader::under(
            Arc::new(self.backfill.target.clone()),
            Arc::clone(&self.services.objects),
            self.services.runtime.clone(),
            // Where events are gone, a recorded value stays and has a flag.
            self.backfill.request.fill.allow_gap || self.backfill.is_repair(),
        );
        let fills = reader.fills(self.name);
        let history = self.services.plans.history();
        let backfill = Arc::clone(self.backfill);
        let source = self.source;
        let registry = self.node.registry.clone();
        let counted = Arc::clone(&progress);
        let mut work = std::pin::pin!(background::run(move || {
            let memory = memory::share(8, 4 << 30);
            let job =
                FillJob { history: &history, backfill: &backfill, source, reader, registry, memory, threads: cores() };
            let index = job.run(&counted).map_err(PastError::of)?;
            if backfill.is_addition() && index.corrected > 0 {
                return Err(ClassifiedError::refused(
                    "events have arrived whose lookups see the new rows; repeat the import",
                ));
            }
            crash::at(CrashPoint::InFill);
            tracing::info!(source = fills.source, lookups = index.computed, "the fill is complete");
            Ok(fills.publish(backfill.index, &index)?)
        }));
        loop {
            self.show(&format!("{} records read", progress.records.get()));
            if let Ok(outcome) = tokio::time::timeout(CHECK_INTERVAL, &mut work).await {
                return outcome.map_err(ClassifiedError::internal)?;
            }
        }
    }
}
