//! Applies the retention settings of the data folder: `node.log_keep` and `node.dead_letters_keep`.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use featuregrid_actors::ports::ObjectKey;
use featuregrid_base::tasks::{self, TaskHandle, TaskKind};
use featuregrid_base::{background, clock};
use featuregrid_object_store::record::get_stored;
use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::history::HistoryBookmark;
use featuregrid_protocol::ids::{Offset, PartitionId, SourceId};
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::time::{Span, Timestamp};

use crate::ingest::dead_letters::file::DeadLetterFile;
use crate::services::NodeServices;
use crate::sinks::NodeSinks;

/// `None` keeps the data forever.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LocalRetention {
    pub log: Option<Span>,
    pub dead_letters: Option<Span>,
}

#[derive(Clone)]
pub(super) struct RetentionTask {
    pub(super) retention: LocalRetention,
    pub(super) services: Arc<NodeServices>,
    pub(super) sinks: Arc<NodeSinks>,
    pub(super) dead_letters: Arc<DeadLetterFile>,
}

impl RetentionTask {
    pub(super) fn start(self) -> TaskHandle {
        tasks::spawn(TaskKind::LocalRetention, self, Self::run)
    }

    async fn run(self) {
        let LocalRetention { log, dead_letters } = self.retention;
        let Some(shortest) = log.into_iter().chain(dead_letters).min() else { return };
        let longest_pause = Duration::from_micros(shortest.0.unsigned_abs() / 10).min(Duration::from_secs(3600));
        // The first passes come sooner, so that a node that restarts often still deletes.
        let mut pause = Duration::from_secs(1);
        loop {
            tokio::time::sleep(pause).await;
            pause = pause.max(longest_pause.min(pause * 4));

            if let Some(keep) = dead_letters
                && let Err(error) = self.delete_dead_letters(clock::wall() - keep).await
            {
                tracing::warn!(%error, "cannot delete old dead letters; retrying later");
            }
            if let Some(keep) = log
                && let Err(error) = self.trim_log(clock::wall() - keep).await
            {
                tracing::warn!(%error, "cannot delete old records of the local log; retrying later");
            }
        }
    }

    async fn delete_dead_letters(&self, cutoff: Timestamp) -> anyhow::Result<()> {
        let file = Arc::clone(&self.dead_letters);
        Ok(background::run_cancellable(move |is_cancelled| file.delete_before(cutoff, is_cancelled)).await??)
    }

    /// Deletes the records before `cutoff` that snapshots, sinks, derived sources and the event history have passed.
    async fn trim_log(&self, cutoff: Timestamp) -> anyhow::Result<()> {
        let plan = self.services.plans.latest();
        if self.services.log.local().is_none() || plan.backfill().is_some() {
            return Ok(());
        }
        self.services.plans.format_level().require(FormatLevel::FIVE, "--log-keep")?;
        let Some(mut durable) = self.services.durable() else { return Ok(()) };
        self.sinks.limit_to_delivered(&mut durable).await;

        for partition in durable.0.keys().copied().filter(|partition| has_only_events(&plan, partition.source())) {
            let mut needed_from = durable.get(partition).min(self.needed_by_history(&plan, partition).await?);
            for derived in plan.loaded_derived().filter(|derived| plan.root_source(*derived) == partition.source()) {
                needed_from = needed_from.min(durable.get(partition.in_source(derived)));
            }

            let services = Arc::clone(&self.services);
            let index = plan.index;
            let trim = move |is_cancelled: &AtomicBool| {
                let Some(log) = services.log.local() else { return anyhow::Ok(()) };
                // New definitions may need older records.
                while services.plans.latest().index == index && !is_cancelled.load(Ordering::Relaxed) {
                    let deleted = log.trim(partition, needed_from, cutoff)?;
                    if deleted == 0 {
                        break;
                    }
                    services.metrics.local_log_deleted.inc_by(deleted);
                }
                Ok(())
            };
            background::run_cancellable(trim).await??;
        }
        Ok(())
    }

    /// The first offset that the event history may still have to write.
    async fn needed_by_history(&self, plan: &Plan, partition: PartitionId) -> anyhow::Result<Offset> {
        if !self.services.has_history && !plan.needs_history(partition.source()) {
            return Ok(Offset::MAX);
        }
        let key = ObjectKey::Bookmark(partition);
        let bookmark: Option<HistoryBookmark> = get_stored(&*self.services.objects, &key).await?;
        Ok(bookmark.map_or(0, |bookmark| bookmark.link.next))
    }
}

/// Whether no table reads the source's topic. A table is compared with its whole topic, so trimming would delete rows.
fn has_only_events(plan: &Plan, source: SourceId) -> bool {
    let Some(source) = plan.source(source) else { return false };
    !source.has_segments() && !plan.sources.iter().any(|other| other.table.is_some() && other.topic == source.topic)
}
