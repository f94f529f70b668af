//! Starts erasures, completes them in the background, and reports on them (`docs/internals/protocols.md`, section X).
//! An erasure is a control log entry that removes the entities of some keys immediately. Afterwards their data must
//! also be purged from the snapshots, the other stored objects and each node's data folder.
//!
//! - `request`: carries out a request, after the `checks` and a search for `unknown_keys`.
//! - `proposal`: proposes and activates the control entry.
//! - `task`: polls the stored progress (`records`) while an erasure is incomplete.
//! - `node_steps`: what every node does after each poll. `local` cleans and searches this node.
//! - `store_steps`: what the owner of the first range does. `objects` cleans and searches the object store.
//! - `status` and `verify`: answer the commands of those names.

pub(crate) mod local;
mod checks;
mod node_steps;
mod objects;
mod proposal;
mod records;
mod request;
mod status;
mod store_steps;
mod task;
mod unknown_keys;
mod unread;
mod verify;

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use featuregrid_protocol::ids::ControlIndex;
use parking_lot::Mutex;
use tokio::sync::Semaphore;

use self::local::LocalData;
use self::status::SettledErasures;
use crate::services::NodeServices;
use crate::sinks::NodeSinks;
use crate::tables::NodeTables;

pub(crate) struct ErasureService {
    services: Arc<NodeServices>,
    tables: Arc<NodeTables>,
    sinks: Arc<NodeSinks>,
    pub(crate) local: LocalData,
    /// The latest erasure that was seen complete; `None` before the first poll.
    complete: Mutex<Option<ControlIndex>>,
    /// Whether the last poll has found an erasure for which the stored objects are ready to be rewritten.
    needs_rewrite: AtomicBool,
    /// The cached status, while all erasures are complete.
    settled: Mutex<SettledErasures>,
    /// Allows one erasure request at a time, so that one does not resume the table loaders that another has paused.
    proposals: Semaphore,
    /// Allows one search at a time, because each holds whole files in memory.
    searches: Semaphore,
}

impl ErasureService {
    pub(crate) fn new(
        services: Arc<NodeServices>,
        tables: Arc<NodeTables>,
        sinks: Arc<NodeSinks>,
        local: LocalData,
    ) -> Arc<Self> {
        Arc::new(Self {
            services,
            tables,
            sinks,
            local,
            complete: Mutex::default(),
            needs_rewrite: AtomicBool::default(),
            settled: Mutex::default(),
            proposals: Semaphore::new(1),
            searches: Semaphore::new(1),
        })
    }
}
