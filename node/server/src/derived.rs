//! Runs derived sources (`docs/internals/protocols.md`, section L). The decision logic is in
//! `featuregrid_actors::derived`.
//!
//! A derived source consists of the events of another source, its *parent*, enriched with fields that are looked up in
//! tables or views. Each lookup is made once and written to a *derived log* in the object store, so that all replicas
//! see the same values.
//!
//! - `loader`: writes the log's objects, called *segments*, for the partitions assigned to this node.
//! - `parent` and `reads`: supply the loader with the parent's records and with the looked-up values.
//! - `fill`: computes the lookups of past events for a backfill, on the node that owns the first key range.
//! - `repair`: starts a backfill that replaces approximate lookups, on the same node.
//! - `summary`: answers `featuregrid tables`.

mod fill;
mod loader;
mod parent;
mod reads;
mod repair;
mod summary;

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use featuregrid_actors::decode::{ParsedRecord, RawRecord, RecordDecoder};
use featuregrid_actors::tables::LoadError;
use featuregrid_archive::segments::SegmentLog;
use featuregrid_base::clock;
use featuregrid_base::tasks::{self, TaskHandle, TaskKind, ThreadHandle};
use featuregrid_files::schemas::RegistryClient;
use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::ids::{Offset, PartitionId, SourceId};
use featuregrid_protocol::key::KeyHash;
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::position::{OffsetVector, PartitionPosition};
use featuregrid_protocol::row::RowBatch;
use featuregrid_protocol::table_log::SegmentHead;
use featuregrid_protocol::time::Span;

use crate::backfill::NodeBackfills;
use crate::erasure::ErasureService;
use crate::routing::LoaderStatus;
use crate::services::NodeServices;
use crate::tables::NodeTables;

/// Limits how long a partition has no loader after its ownership or the definitions have changed.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// This node's share of the work on derived sources.
pub(crate) struct DerivedSources {
    pub(crate) services: Arc<NodeServices>,
    pub(crate) backfills: Arc<NodeBackfills>,
    pub(crate) tables: Arc<NodeTables>,
    pub(crate) erasures: Arc<ErasureService>,
    pub(crate) registry: Option<RegistryClient>,
    /// The memory limit of one loader for records that wait for their lookups.
    pub(crate) buffer_bytes: usize,
    /// The setting `backfill.repair`; `None` if repairs are off.
    pub(crate) repair_pause: Option<Span>,
    pub(crate) repairs_per_day: u32,
}

impl DerivedSources {
    pub(crate) fn start(self: &Arc<Self>) -> [TaskHandle; 2] {
        [
            tasks::spawn(TaskKind::DerivedSources, Arc::clone(self), |this| async move {
                tokio::join!(this.run_loaders(), this.run_fills());
            }),
            tasks::spawn(TaskKind::Repairs, Arc::clone(self), repair::run),
        ]
    }

    /// Keeps one loader thread running for each derived source. Also tells each derived log the end of its parent, so
    /// that the log polls for new segments while it is behind.
    async fn run_loaders(self: &Arc<Self>) {
        let NodeServices { plans, progress, segment_logs, .. } = &*self.services;
        let mut loaders: BTreeMap<SourceId, ThreadHandle> = BTreeMap::new();
        loop {
            let plan = plans.latest();
            segment_logs.expects_notices.store(plans.format_level() >= FormatLevel::SEGMENT_NOTICES, Ordering::Relaxed);
            // Stop the loader of a source that neither the definitions in force nor a running backfill declares.
            // Dropping the handle stops the thread.
            let obsolete = loaders.extract_if(.., |source, _| plan.derivations().declaring(*source).next().is_none());
            for (removed, _) in obsolete {
                for log in self.logs(removed) {
                    // The log is then never behind, so it stops polling.
                    log.expected_end.store(0, Ordering::Relaxed);
                }
            }

            for source in plan.derivations().loaded_derived() {
                segment_logs.set_pause(source, every(&plan, source));
                for log in self.logs(source) {
                    let parent_partition = plan.sources.root_partition(log.partition);
                    log.expected_end.store(progress.log_end(parent_partition), Ordering::Relaxed);
                }

                let Entry::Vacant(absent) = loaders.entry(source) else { continue };
                let this = Arc::clone(self);
                match tasks::spawn_thread(TaskKind::DerivedLoader, move |until| loader::run(&this, source, until)) {
                    Ok(thread) => _ = absent.insert(thread),
                    Err(error) => tracing::warn!(%error, "cannot start the loader of a derived source"),
                }
            }
            clock::next_tick(CHECK_INTERVAL).await;
        }
    }

    /// Whether this node may write the log of a partition now: it must hold a lease, and own the range to which the
    /// source name and partition number hash (`docs/internals/protocols.md`, section L, rule R2).
    fn may_load(&self, source: &str, partition: PartitionId) -> bool {
        let replicas = self.services.router.replicas();
        let ownership = replicas.view();
        let range = ownership.range_of(KeyHash::of(format!("{source}/{}", partition.number()).as_bytes()));
        let owns_range = ownership.rights.epoch_if_leased(range).is_some();
        owns_range && replicas.is_leased()
    }

    fn logs(&self, source: SourceId) -> Vec<Arc<SegmentLog>> {
        self.services
            .progress
            .partitions_of(source)
            .into_iter()
            .map(|partition| self.services.segment_logs.of_derived(partition))
            .collect()
    }

    /// The last segment of each partition, as far as this node knows.
    fn heads(&self, source: SourceId) -> BTreeMap<PartitionId, SegmentHead> {
        self.logs(source).iter().map(|log| (log.partition, log.last())).collect()
    }

    fn log_ends(&self, source: SourceId) -> OffsetVector {
        OffsetVector(self.logs(source).iter().map(|log| (log.partition, log.end())).collect())
    }

    /// Sets the status that `featuregrid tables` shows for a task of this node, or removes it if `outcome` is `None`.
    fn report(&self, source: &str, task: TaskKind, outcome: Option<Result<(), LoadError>>) {
        let mut statuses = self.tables.derived_statuses.lock();
        let key = (source.to_owned(), task.name());
        match outcome {
            Some(_) => statuses.insert(key, LoaderStatus { table: source.to_owned(), outcome, lag: Span(0) }),
            None => statuses.remove(&key),
        };
    }

    /// Waits until the derived log has passed the parent's record at `offset`, and returns the record's rows. `inspect`
    /// sees its events with their lookups. Returns `None` at the deadline.
    pub(crate) async fn rows_of(
        &self,
        plan: &Arc<Plan>,
        partition: PartitionId,
        offset: Offset,
        mut inspect: impl FnMut(&ParsedRecord<'_>),
        deadline: Instant,
    ) -> Option<RowBatch> {
        let log = self.services.segment_logs.of_derived(partition);
        loop {
            let attempt = self.try_rows_of(plan, &log, partition, offset, &mut inspect);
            if let Some(rows) = tokio::time::timeout_at(deadline.into(), attempt).await.ok()? {
                return Some(rows);
            }
            tokio::time::timeout_at(deadline.into(), clock::next_tick(CHECK_INTERVAL / 5)).await.ok()?;
        }
    }

    /// One attempt of `rows_of`. Returns `None` if the rows are not available yet, or a request has failed.
    async fn try_rows_of(
        &self,
        plan: &Arc<Plan>,
        log: &Arc<SegmentLog>,
        partition: PartitionId,
        offset: Offset,
        inspect: impl FnMut(&ParsedRecord<'_>),
    ) -> Option<RowBatch> {
        let NodeServices { visible, schemas, .. } = &*self.services;
        if log.end() <= offset {
            // The known end of the log may be outdated. Ask the store only if this node has already applied the record.
            if visible.offsets().get(partition) <= offset {
                return None;
            }
            log.refresh().await.ok()?;
        }

        let segment = log.segment_with(offset).await.ok()??;
        // The segment may have no record at this offset, in which case there are no rows.
        let mut decoder = RecordDecoder::new(Arc::clone(plan), partition, PartitionPosition::start(0));
        if let Some((place, stored)) = segment.records_from(offset).next()
            && place.offset == offset
        {
            let record = RawRecord::at(place, stored);
            decoder.schemas().load(&record, |needed| schemas.get(needed)).ok()?;
            decoder.record_and_inspect(&record, inspect);
        }
        // `cut` returns the rows decoded so far.
        Some(decoder.cut().map(|chunk| chunk.rows).unwrap_or_default())
    }
}

/// The source's setting `every`: the interval at which its loader writes segments.
fn every(plan: &Plan, source: SourceId) -> Duration {
    Duration::from_micros(plan.sources.derived(source).map_or(0, |derived| derived.every.0.unsigned_abs()))
}
