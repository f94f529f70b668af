//! Applies the retention settings of the data folder: `node.log_keep` and `node.dead_letters_keep`.

mod tables;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use featuregrid_actors::ports::ObjectKey;
use featuregrid_base::tasks::{self, TaskHandle, TaskKind};
use featuregrid_base::{background, clock};
use featuregrid_object_store::record::get_stored;
use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::history::HistoryBookmark;
use featuregrid_protocol::ids::{Offset, PartitionId, SourceId};
use featuregrid_protocol::plan::{Plan, SourcePlan};
use featuregrid_protocol::time::{Span, Timestamp};

use crate::ingest::dead_letters::DeadLetterStore;
use crate::ingest::dead_letters::file::DeadLetterFile;
use crate::services::NodeServices;
use crate::sinks::NodeSinks;

/// How often unused *replay marks*, which record that a dead letter was replayed, are deleted. The interval is long,
/// because the search may read a whole dead-letter topic.
const MARKS_INTERVAL: Duration = Duration::from_secs(24 * 3600);

/// How long the embedded log and the dead letters are retained. `None` keeps the data forever.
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
    /// The dead-letter store in use: the file or a topic.
    pub(super) dead_letters: Arc<dyn DeadLetterStore>,
    pub(super) dead_letter_file: Arc<DeadLetterFile>,
}

impl RetentionTask {
    pub(super) fn start(self) -> TaskHandle {
        tasks::spawn(TaskKind::LocalRetention, self, Self::run)
    }

    async fn run(self) {
        let LocalRetention { log, dead_letters } = self.retention;
        let Some(shortest) = log.into_iter().chain(dead_letters).min() else { return };
        // Run ten passes per retention period, and at least one per hour.
        let longest_pause = Duration::from_micros(shortest.0.unsigned_abs() / 10).min(Duration::from_secs(3600));

        // The first passes come sooner, so that a node that restarts often still deletes.
        let mut pause = Duration::from_secs(1);
        let mut marks_due = Instant::now();
        loop {
            tokio::time::sleep(pause).await;
            if pause < longest_pause {
                pause = (pause * 4).min(longest_pause);
            }

            if let Some(keep) = dead_letters
                && let Err(error) = self.delete_dead_letters(keep).await
            {
                tracing::warn!(%error, "cannot delete old dead letters; retrying later");
            }

            if dead_letters.is_some() && marks_due <= Instant::now() {
                match self.delete_replay_marks().await {
                    Ok(()) => marks_due = Instant::now() + MARKS_INTERVAL,
                    Err(error) => tracing::warn!(%error, "cannot delete unused replay marks; retrying later"),
                }
            }

            if let Some(keep) = log
                && let Err(error) = self.clean_log(keep).await
            {
                tracing::warn!(%error, "cannot delete old records of the local log; retrying later");
            }
        }
    }

    async fn delete_dead_letters(&self, keep: Span) -> anyhow::Result<()> {
        let file = Arc::clone(&self.dead_letter_file);
        Ok(background::run_cancellable(move |is_cancelled| file.expire(clock::wall(), keep, is_cancelled)).await??)
    }

    async fn delete_replay_marks(&self) -> anyhow::Result<()> {
        let Self { services, dead_letters, dead_letter_file, .. } = self.clone();
        let delete = move |is_cancelled: &AtomicBool| {
            let mut earliest = BTreeMap::new();
            for partition in services.progress.readable_partitions() {
                earliest.insert(partition, services.log.bounds(partition)?.earliest);
            }
            dead_letter_file.delete_unused_marks(earliest, &*dead_letters, is_cancelled)
        };
        Ok(background::run_cancellable(delete).await??)
    }

    /// Trims the event partitions of the embedded log, and compacts the partitions that tables read.
    async fn clean_log(&self, keep: Span) -> anyhow::Result<()> {
        let plan = self.services.plans.latest();
        // With Kafka there is no embedded log, and a running backfill may still need old records.
        if self.services.log.local().is_none() || plan.backfill().is_some() {
            return Ok(());
        }
        self.services.plans.format_level().require(FormatLevel::LOCAL_LOG_RETENTION, "--log-keep")?;

        // The tables that read the embedded log, grouped by their *holder*: the source that stores their records.
        let readers = self.services.table_sources.local_topics(&plan)?.readers(&plan);
        // A source with segments has its log in the object store.
        let has_rows = |source| readers.contains_key(&plan.sources.log_origin(source));
        // Sources that have replaced each other share their records, which only the one in force may delete.
        let sharing = |source| plan.sources.sharing_log(source).map(|id| (id, &plan.sources[id]));
        let has_other_reader = |source| sharing(source).any(|(id, other)| id != source && !other.has_ended());
        let has_only_events = |source| {
            plan.source(source).is_some_and(|source_plan| !source_plan.has_segments())
                && !has_rows(source)
                && !has_other_reader(source)
        };
        self.trim_events(&plan, has_only_events, clock::wall() - keep).await?;

        let is_purged = |source| {
            plan.source(source).is_some_and(SourcePlan::is_purged)
                && !has_rows(source)
                && sharing(source).all(|(_, other)| other.is_purged())
        };
        for partition in self.services.log.partitions()?.into_iter().filter(|partition| is_purged(partition.source())) {
            self.trim_partition(&plan, partition, Offset::MAX, Timestamp::MAX).await?;
        }

        for (holder, tables) in readers {
            // A holder without a table log is an event source, which needs the records that compaction would delete.
            if !plan.sources.has_table_log(holder) {
                let topic = plan.source(holder).map(|source| source.topic.as_str());
                tracing::warn!(
                    topic,
                    "--log-keep deletes nothing from a topic while it is read both as events and as rows"
                );
                continue;
            }

            let services = Arc::clone(&self.services);
            let plan = Arc::clone(&plan);
            let compact =
                move |is_cancelled: &AtomicBool| tables::compact(&services, &plan, holder, &tables, keep, is_cancelled);
            background::run_cancellable(compact).await??;
        }
        Ok(())
    }

    /// Deletes the events before `cutoff` that snapshots, sinks, derived sources and the event history have passed.
    async fn trim_events(
        &self,
        plan: &Plan,
        has_only_events: impl Fn(SourceId) -> bool,
        cutoff: Timestamp,
    ) -> anyhow::Result<()> {
        // Start from the offsets up to which all ranges are snapshotted, which are unknown while a range has no owner.
        // Then lower them to what the sinks have delivered.
        let Some(mut processed) = self.services.durable() else { return Ok(()) };
        self.sinks.limit_to_delivered(&mut processed).await;

        for partition in processed.0.keys().copied().filter(|partition| has_only_events(partition.source())) {
            let mut needed_from = processed.get(partition).min(self.needed_by_history(plan, partition).await?);
            // A derived source reads the events of its parent, with the same partition numbers and offsets.
            for derived in plan
                .derivations()
                .loaded_derived()
                .filter(|derived| plan.sources.root_source(*derived) == partition.source())
            {
                needed_from = needed_from.min(processed.get(partition.in_source(derived)));
            }

            self.trim_partition(plan, partition, needed_from, cutoff).await?;
        }
        Ok(())
    }

    /// Deletes the events that are before both `needed_from` and `cutoff`. Stops if `plan` is replaced, because the new
    /// definitions may need older records.
    async fn trim_partition(
        &self,
        plan: &Plan,
        partition: PartitionId,
        needed_from: Offset,
        cutoff: Timestamp,
    ) -> anyhow::Result<()> {
        let services = Arc::clone(&self.services);
        let index = plan.index;
        let trim = move |is_cancelled: &AtomicBool| {
            let Some(log) = services.log.local() else { return anyhow::Ok(()) };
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
        Ok(())
    }

    /// The first offset that the event history may still have to write, or `Offset::MAX` if the source has no history.
    /// The *bookmark* records how far the history is written.
    async fn needed_by_history(&self, plan: &Plan, partition: PartitionId) -> anyhow::Result<Offset> {
        if !self.services.has_history && !plan.derivations().needs_history(partition.source()) {
            return Ok(Offset::MAX);
        }
        let key = ObjectKey::Bookmark(partition);
        let bookmark: Option<HistoryBookmark> = get_stored(&*self.services.objects, &key).await?;
        Ok(bookmark.map_or(0, |bookmark| bookmark.link.next))
    }
}
