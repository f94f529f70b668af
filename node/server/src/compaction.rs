//! Schedules the compaction of the event history on the *coordinator*, the node that owns the first key range. If
//! compaction is off, that node estimates the number of files instead, so that `status` can recommend it.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use featuregrid_actors::ownership::garbage::GarbageSettings;
use featuregrid_archive::PastError;
use featuregrid_archive::compaction::{CompactionScope, HistoryCompactor, estimate_files};
use featuregrid_base::tasks::{self, TaskHandle, TaskKind};
use featuregrid_base::{background, clock};
use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::history::UtcDay;
use featuregrid_protocol::time::{Span, Timestamp};

use crate::costs::ClusterCosts;
use crate::history::HistorySettings;
use crate::past::read_in_background;
use crate::services::NodeServices;

/// The label of compaction in the janitor's metrics.
const KIND: &str = "compaction";
/// The number of history files from which `status` recommends compaction.
const RECOMMENDED_FROM: u64 = 100_000;
/// An estimate lists one day of each source, so it is repeated only after this many intervals: by default, daily.
const INTERVALS_PER_ESTIMATE: u32 = 144;

pub(crate) struct CompactionTask {
    pub(crate) services: Arc<NodeServices>,
    pub(crate) costs: Arc<ClusterCosts>,
    /// `None` if the event history is off.
    pub(crate) history: Option<HistorySettings>,
    pub(crate) garbage: GarbageSettings,
}

impl CompactionTask {
    pub(crate) fn start(self: &Arc<Self>) -> TaskHandle {
        self.services.metrics.janitor.of(KIND);
        tasks::spawn(TaskKind::Janitor, Arc::clone(self), Self::run)
    }

    /// What `status` says about compaction.
    pub(crate) fn warning(&self) -> Option<String> {
        if self.history.and_then(|history| history.compact_after).is_some() {
            let level = self.services.plans.format_level();
            return level.require(FormatLevel::MERGED_HISTORY, "history.compact_after").err().map(|it| it.to_string());
        }
        let files = self.costs.unmerged_history_files();
        (files > 0).then(|| format!(
            "the event history has about {files} files, and many files slow down training sets, erasures and backups; set history.compact_after, for example to 1d, to merge the files of completed days"
        ))
    }

    async fn run(self: Arc<Self>) {
        let interval = self.garbage.every.to_duration();
        let mut estimated: Option<Instant> = None;
        loop {
            tokio::time::sleep(interval).await;
            let Some(history) = self.history.filter(|_| self.services.is_coordinator()) else { continue };
            if let Some(after) = history.compact_after {
                self.compact(after, history.retention).await;
            } else if estimated.is_none_or(|at| at.elapsed() >= interval * INTERVALS_PER_ESTIMATE) {
                let store = &*self.services.objects;
                let Ok(files) = estimate_files(store, clock::wall(), history.interval, RECOMMENDED_FROM).await else {
                    continue;
                };
                // Without files to count, nothing was listed.
                estimated = files.map(|_| Instant::now());
                let many = files.filter(|files| *files >= RECOMMENDED_FROM);
                self.costs.history_files.store(many.unwrap_or(0), Ordering::Relaxed);
            }
        }
    }

    async fn compact(&self, after: Span, retention: Option<Span>) {
        let services = Arc::clone(&self.services);
        if services.plans.format_level() < FormatLevel::MERGED_HISTORY {
            return;
        }

        let now = clock::wall();
        let first_retained = retention.map_or(Timestamp(0), |retention| now - retention);
        let days = UtcDay::of(first_retained)..UtcDay::of(now - after);
        let age_min = self.garbage.age;
        let meters = services.metrics.janitor.of(KIND);
        let deleted = meters.deleted.clone();
        let round = read_in_background(move |is_dropped| {
            let plan = services.plans.latest();
            let compactor = HistoryCompactor {
                store: &services.objects,
                runtime: &background::handle(),
                // A newer plan may have purged a source, or started a derived one.
                is_cancelled: &|| {
                    let is_current = services.is_coordinator() && services.plans.latest().index == plan.index;
                    is_dropped.load(Ordering::Relaxed) || !is_current
                },
                on_deleted: &|files| _ = deleted.inc_by(files as u64),
            };
            compactor.run(&CompactionScope { plan: &plan, days, age_min })
        });
        match round.await {
            Ok(()) => _ = meters.completed.inc(),
            Err(PastError::Cancelled) => {}
            Err(error) => {
                tracing::warn!(%error, "cannot merge history files; trying again later");
                meters.failed.inc();
            }
        }
    }
}
