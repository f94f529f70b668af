//! Runs derived sources (PROTOCOLS L). `featuregrid_actors::lookups` has the decisions.
//!
//! Each node has a `loader` for the partitions whose ranges it owns. That takes records from the `parent`, makes the
//! `reads` for them, and writes segments. The owner of the first range runs the `fill` of a backfill, and begins each
//! `repair`. `summary` answers `featuregrid tables`.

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

use featuregrid_actors::decode::{RawRecord, RecordDecoder};
use featuregrid_actors::tables::LoadError;
use featuregrid_archive::segments::TableLog;
use featuregrid_base::clock;
use featuregrid_base::tasks::{self, TaskHandle, TaskKind, ThreadHandle};
use featuregrid_files::schemas::RegistryClient;
use featuregrid_protocol::ids::{Offset, PartitionId, SourceId};
use featuregrid_protocol::key::KeyHash;
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::position::{OffsetVector, PartitionPosition};
use featuregrid_protocol::row::RowBatch;
use featuregrid_protocol::table_log::SegmentHead;
use featuregrid_protocol::time::Span;

use crate::backfill::NodeBackfills;
use crate::routing::LoaderStatus;
use crate::services::NodeServices;
use crate::tables::NodeTables;

/// Bounds the time in which a partition has no loader after a move or a change.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// The part of a node in the derived sources.
pub(crate) struct DerivedSources {
    pub(crate) services: Arc<NodeServices>,
    pub(crate) backfills: Arc<NodeBackfills>,
    pub(crate) tables: Arc<NodeTables>,
    pub(crate) registry: Option<RegistryClient>,
    /// For the records of one loader that wait for their lookups.
    pub(crate) buffer_bytes: usize,
    /// `backfill.repair`
    pub(crate) repair_pause: Option<Span>,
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

    /// Also tells the derived logs when to look for segments.
    async fn run_loaders(self: &Arc<Self>) {
        let NodeServices { plans, progress, table_logs, .. } = &*self.services;
        let mut loaders: BTreeMap<SourceId, ThreadHandle> = BTreeMap::new();
        loop {
            let plan = plans.latest();
            for (removed, _) in loaders.extract_if(.., |source, _| plan.declaring(*source).next().is_none()) {
                self.logs(removed).iter().for_each(|log| log.expected_end.store(0, Ordering::Relaxed));
            }
            for source in plan.loaded_derived() {
                table_logs.set_pause(source, every(&plan, source));
                for log in self.logs(source) {
                    log.expected_end.store(progress.log_end(plan.root_partition(log.partition)), Ordering::Relaxed);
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

    /// Whether this node may write the log of a partition now (PROTOCOLS L R2).
    fn may_load(&self, source: &str, partition: PartitionId) -> bool {
        let replicas = self.services.router.replicas();
        let view = replicas.view();
        let range = view.range_of(KeyHash::of(format!("{source}/{}", partition.number()).as_bytes()));
        view.rights.epoch_if_leased(range).is_some() && replicas.is_leased()
    }

    fn logs(&self, source: SourceId) -> Vec<Arc<TableLog>> {
        self.services
            .progress
            .partitions_of(source)
            .into_iter()
            .map(|it| self.services.table_logs.of_derived(it))
            .collect()
    }

    /// The last segment of each partition, as far as this node knows.
    fn heads(&self, source: SourceId) -> BTreeMap<PartitionId, SegmentHead> {
        self.logs(source).iter().map(|log| (log.partition, log.last())).collect()
    }

    fn log_ends(&self, source: SourceId) -> OffsetVector {
        OffsetVector(self.logs(source).iter().map(|log| (log.partition, log.end())).collect())
    }

    /// Sets or removes what `featuregrid tables` shows of a task of this node.
    fn report(&self, source: &str, task: TaskKind, outcome: Option<Result<(), LoadError>>) {
        let mut statuses = self.tables.derived_statuses.lock();
        let key = (source.to_owned(), task.name());
        match outcome {
            Some(_) => statuses.insert(key, LoaderStatus { table: source.to_owned(), outcome, lag: Span(0) }),
            None => statuses.remove(&key),
        };
    }

    /// Waits for a record of the parent in a derived partition, and returns its rows; `None` at the deadline.
    pub(crate) async fn rows_of(
        &self,
        plan: &Arc<Plan>,
        partition: PartitionId,
        offset: Offset,
        deadline: Instant,
    ) -> Option<RowBatch> {
        let NodeServices { visible, table_logs, schemas, .. } = &*self.services;
        let log = table_logs.of_derived(partition);
        let attempt = async || {
            if log.end() <= offset && (visible.offsets().get(partition) <= offset || log.refresh().await.is_err()) {
                return None;
            }
            let segment = log.segment_with(offset).await.ok()??;
            let mut decoder = RecordDecoder::new(Arc::clone(plan), partition, PartitionPosition::start(0));
            if let Some((place, record)) = segment.records_from(offset).next().filter(|(it, _)| it.offset == offset) {
                let record = RawRecord::at(place, record);
                decoder.load_schemas(&record, |needed| schemas.get(needed)).ok()?;
                decoder.record(&record);
            }
            Some(decoder.cut().map(|chunk| chunk.rows).unwrap_or_default())
        };
        loop {
            if let Some(rows) = tokio::time::timeout_at(deadline.into(), attempt()).await.ok()? {
                return Some(rows);
            }
            tokio::time::timeout_at(deadline.into(), clock::next_tick(CHECK_INTERVAL / 5)).await.ok()?;
        }
    }
}

fn every(plan: &Plan, source: SourceId) -> Duration {
    Duration::from_micros(plan.derived(source).map_or(0, |derived| derived.every.0.unsigned_abs()))
}
