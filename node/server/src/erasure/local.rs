//! Removes erased records from this node's data folder (`docs/internals/protocols.md`, section X, rule R6): from the
//! eviction files, the dead-letter file, the embedded log and the snapshot cache. A marker file records the last
//! erasure that was completed here.
//!
//! An *erasure* deletes all data of some keys up to certain log offsets, and is identified by its index in the control
//! log. A component has *passed* an erasure when it has processed all records before those offsets.
//!
//! `log` applies the erasures to the embedded log, and `search` looks for keys in all of the node's data.

mod log;
mod search;

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use featuregrid_base::background;
use featuregrid_base::error::ClassifiedError;
use featuregrid_base::retry::RetryPolicy;
use featuregrid_protocol::erasure::Erasure;
use featuregrid_protocol::ids::ControlIndex;
use featuregrid_protocol::plan::Plan;

use self::log::LogEraser;
use crate::disk::DataDir;
use crate::ingest::dead_letters::erasure::{DeadLetterEraser, ErasingLetters};
use crate::ingest::dead_letters::file::DeadLetterFile;
use crate::services::NodeServices;

/// How long to wait for a shard that has not activated the erasure yet, or is taking a snapshot, before failing.
const SHARD_WAIT: Duration = Duration::from_secs(60);

#[derive(Clone)]
pub(crate) struct LocalData {
    pub(crate) services: Arc<NodeServices>,
    pub(crate) data: Arc<DataDir>,
    pub(crate) dead_letters: Arc<ErasingLetters>,
    /// The local dead-letter file. Even with a dead-letter topic, the file may contain records from earlier starts.
    pub(crate) dead_letter_file: Arc<DeadLetterFile>,
}

impl LocalData {
    /// Removes the records of the erasures up to this one. The local replicas, all manifests and the history must
    /// have passed it, because other entities need these records until then.
    pub(crate) async fn clean(&self, erasure: ControlIndex) -> Result<(), ClassifiedError> {
        let history = self.services.plans.wait_for(erasure).await;
        let stored_marker = std::fs::read_to_string(self.data.last_erasure()).unwrap_or_default();
        // Nothing is left to do if the marker names this erasure or a later one.
        let known = history.latest().plan.erasures.all();
        if known.iter().any(|other| other.index >= erasure && marker(other) == stored_marker) {
            return Ok(());
        }

        let plan = history.plan(erasure).cloned();
        let plan = plan.ok_or_else(|| ClassifiedError::internal(format!("erasure {erasure} was not activated")))?;
        self.clean_shards(erasure).await?;

        let this = self.clone();
        let cleaned = background::run_cancellable(move |is_cancelled| this.clean_files(&plan, is_cancelled));
        cleaned.await.map_err(ClassifiedError::internal)?
    }

    /// Cleans the shards' eviction files one at a time, because each needs disk space for a copy.
    async fn clean_shards(&self, erasure: ControlIndex) -> Result<(), ClassifiedError> {
        for shard in self.services.router.handles() {
            let mut backoff = RetryPolicy::TRANSITION.backoff();
            // The wait begins when the shard first answers that it is not ready.
            let mut deadline = None;
            while !shard.clean(erasure).await.map_err(ClassifiedError::unavailable)? {
                let until = *deadline.get_or_insert_with(|| Instant::now() + SHARD_WAIT);
                let can_retry = backoff.pause_before(until).await;
                if !can_retry {
                    let why = "a shard has not reached the erasure, or is taking snapshots; see `featuregrid status`";
                    return Err(ClassifiedError::unavailable(why));
                }
            }
        }
        Ok(())
    }

    fn clean_files(&self, plan: &Plan, is_cancelled: &AtomicBool) -> Result<(), ClassifiedError> {
        let NodeServices { plans, objects, log, .. } = &*self.services;
        let Some(erasure) = plan.erasures.all().last() else { return Ok(()) };

        // A write that began before the erasure was known may still add dead letters of the erased keys.
        self.dead_letters.await_write();
        let mut eraser = DeadLetterEraser::new(plan, &plans.history(), objects);
        self.dead_letter_file.rewrite(|dead_letter| {
            check(is_cancelled)?;
            Ok(eraser.filter(dead_letter)?)
        })?;

        if let Some(log) = log.local() {
            LogEraser::new(&self.services, plan, is_cancelled)?.rewrite(log)?;
        }

        let cache = self.data.parts();
        let cleared = match objects.snapshot_cache() {
            Some(open) => open.clear(erasure.index),
            // The cache is disabled, but an earlier start with other settings has left its file.
            None if cache.exists() => std::fs::remove_file(&cache),
            None => Ok(()),
        };

        // The removal must be durable before the marker is. A lost or torn marker only causes the work to be repeated.
        let synced = cleared.and_then(|()| std::fs::File::open(self.data.folder())?.sync_all());
        synced.map_err(|error| disk_error(&cache, &error))?;
        let path = self.data.last_erasure();
        std::fs::write(&path, marker(erasure)).map_err(|error| disk_error(&path, &error))
    }
}

/// The content of the marker file. The time is included because another erasure may get the same index after the store
/// is restored from a backup.
fn marker(erasure: &Erasure) -> String {
    format!("{} {}\n", erasure.index.0, erasure.request.time.0)
}

fn check(is_cancelled: &AtomicBool) -> anyhow::Result<()> {
    anyhow::ensure!(!is_cancelled.load(Ordering::Relaxed), "cancelled");
    Ok(())
}

fn disk_error(path: &Path, error: &io::Error) -> ClassifiedError {
    ClassifiedError::unavailable(format!("{}: {error}; check disk space and permissions", path.display()))
}
