//! Follows the table logs that this node reads.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use featuregrid_base::tasks::{self, TaskKind};
use featuregrid_object_store::object::ObjectStore;
use featuregrid_protocol::ids::SourceId;
use featuregrid_tables::log::{FirstLoads, TableLog};
use parking_lot::Mutex;

/// Each poll is a billed request, and the time between two adds to the age of a new row.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The table logs of a cluster. Each is followed while it is in use.
#[derive(Debug)]
pub struct TableLogs {
    store: Arc<dyn ObjectStore>,
    pub first_loads: Arc<FirstLoads>,
    open: Mutex<BTreeMap<SourceId, Weak<TableLog>>>,
}

impl TableLogs {
    #[must_use]
    pub fn new(store: Arc<dyn ObjectStore>) -> Arc<Self> {
        Arc::new(Self { store, first_loads: Arc::default(), open: Mutex::default() })
    }

    pub fn of(&self, source: SourceId) -> Arc<TableLog> {
        let mut open = self.open.lock();
        open.get(&source).and_then(Weak::upgrade).unwrap_or_else(|| {
            let log = Arc::new(TableLog::new(Arc::clone(&self.store), source).noting(Arc::clone(&self.first_loads)));
            open.insert(source, Arc::downgrade(&log));
            tasks::spawn(TaskKind::TableLog, Arc::downgrade(&log), follow).detach();
            log
        })
    }
}

async fn follow(log: Weak<TableLog>) {
    while let Some(log) = log.upgrade() {
        log.poll().await;
        drop(log);
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
