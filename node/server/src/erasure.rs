//! Completes erasures in the background, and reports on them (PROTOCOLS X).
//!
//! `task` polls the stored progress (`records`) while an erasure is incomplete. After each poll, every node takes its
//! `node_steps`, and the owner of the first range the `store_steps`. `local` changes and searches this node,
//! and `objects` the object store. `status` and `verify` answer the commands.

pub(crate) mod local;
mod node_steps;
mod objects;
mod records;
mod status;
mod store_steps;
mod task;
mod verify;

use std::sync::Arc;

use featuregrid_protocol::ids::ControlIndex;
use parking_lot::Mutex;
use tokio::sync::Semaphore;

use self::local::LocalData;
use self::status::SettledErasures;
use crate::services::NodeServices;
use crate::tables::NodeTables;

pub(crate) struct ErasureService {
    services: Arc<NodeServices>,
    tables: Arc<NodeTables>,
    pub(crate) local: LocalData,
    /// The latest erasure that was seen complete; `None` before the first poll.
    complete: Mutex<Option<ControlIndex>>,
    settled: Mutex<SettledErasures>,
    /// One at a time, so that none releases the loaders that another holds.
    pub(crate) proposals: Semaphore,
    /// One at a time, because each has whole files in memory.
    searches: Semaphore,
}

impl ErasureService {
    pub(crate) fn new(services: Arc<NodeServices>, tables: Arc<NodeTables>, local: LocalData) -> Arc<Self> {
        let [proposals, searches] = [1; 2].map(Semaphore::new);
        Arc::new(Self {
            services,
            tables,
            local,
            complete: Mutex::default(),
            settled: Mutex::default(),
            proposals,
            searches,
        })
    }
}
