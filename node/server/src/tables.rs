//! Runs the loaders of tables (PROTOCOLS T). `featuregrid_actors::tables` has the decisions.
//!
//! The owner of the range of a table's name runs its `loader`, which works through `ports` and also deletes
//! `old_segments`. `commands` answers `featuregrid tables` for the whole cluster.

mod commands;
mod loader;
mod old_segments;
mod ports;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use featuregrid_actors::tables::LoadError;
use featuregrid_protocol::ids::{Offset, PartitionId, SourceId};
use featuregrid_protocol::position::OffsetVector;
use parking_lot::Mutex;
use tokio::task::JoinHandle;

pub use self::commands::SyncError;
use self::loader::RunningLoader;
use crate::backfill::BackfillContext;
use crate::ingest::table_log::TableLogs;
use crate::routing::{LoaderStatus, TableReply, TableRequest};

const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// The caller asks again, so that no request outlives a replica that has moved.
const REACH_TIMEOUT: Duration = Duration::from_secs(1);

/// The tables of a node.
pub struct NodeTables {
    context: Arc<BackfillContext>,
    logs: Arc<TableLogs>,
    loaders: Mutex<BTreeMap<SourceId, RunningLoader>>,
}

/// Starts and stops loaders until it is dropped.
pub struct TableTask(Arc<NodeTables>, JoinHandle<()>);

impl TableTask {
    #[must_use]
    pub fn start(tables: Arc<NodeTables>) -> Self {
        Self(Arc::clone(&tables), tokio::spawn(async move { tables.supervise().await }))
    }
}

impl Drop for TableTask {
    fn drop(&mut self) {
        self.1.abort();
        self.0.loaders.lock().clear();
    }
}

impl NodeTables {
    #[must_use]
    pub fn new(context: Arc<BackfillContext>, logs: Arc<TableLogs>) -> Arc<Self> {
        let tables = Arc::new(Self { context, logs, loaders: Mutex::default() });
        let weak = Arc::downgrade(&tables);
        tables.context.router.set_table_handler(Box::new(move |request| {
            let tables = weak.upgrade();
            Box::pin(async move {
                let Some(tables) = tables else { return TableReply::Unable };
                tables.answer(request).await
            })
        }));
        tables
    }

    /// Those of the loaders that this node runs.
    pub fn statuses(&self) -> Vec<LoaderStatus> {
        self.loaders.lock().values().map(RunningLoader::status).collect()
    }

    async fn supervise(&self) {
        loop {
            let plan = self.context.ingest.plans.latest();
            let mut refusal = None;
            {
                let mut loaders = self.loaders.lock();
                loaders.retain(|_, loader| loader.continues(&self.context));
                for (definitions, table, rows) in plan.loaded_tables() {
                    if !loaders.contains_key(&table.source) {
                        let log = || self.logs.of(table.source);
                        let started = RunningLoader::start(&self.context, log, plan.index, (definitions, table, rows));
                        loaders.extend(started.map(|loader| (table.source, loader)));
                    }
                    let outcome = loaders.get(&table.source).and_then(|loader| loader.status().outcome);
                    if let (Some(Err(LoadError::Refused(why))), None) = (outcome, plan.view(&table.name)) {
                        refusal = Some(format!("table `{}`: {why}", table.name));
                    }
                }
            }
            // `apply` would wait for ever for the first load of a new table.
            if let Some((backfill, why)) = plan.backfill().zip(refusal) {
                self.context.fail(backfill, why).await;
            }
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    }

    async fn answer(&self, request: TableRequest) -> TableReply {
        match request {
            TableRequest::Statuses => TableReply::Statuses(self.statuses()),
            TableRequest::Load(table, mode) => {
                let Some(loaded) = self.loaders.lock().get(&table).map(|loader| loader.request(mode)) else {
                    return TableReply::Unable;
                };
                loaded.await.map_or(TableReply::Unable, TableReply::Loaded)
            }
            TableRequest::Reach(table, end) => {
                let reached = tokio::time::timeout(REACH_TIMEOUT, self.reach(table, end)).await;
                if reached == Ok(true) { TableReply::Reached } else { TableReply::Unable }
            }
        }
    }

    async fn reach(&self, table: SourceId, end: Offset) -> bool {
        let log = self.logs.of(table);
        if log.last().end < end && !log.refresh().await.is_ok_and(|last| last.end >= end) {
            return false;
        }
        let router = &self.context.router;
        let view = router.replicas().view();
        router.positions(&view.fed(), &OffsetVector([(PartitionId::of_table(table), end)].into())).await;
        view.is_restored()
    }
}
