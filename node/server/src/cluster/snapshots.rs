//! Snapshots owned ranges while the shards keep processing rows. [`SnapshotScheduler`] selects the next range, its shard scans it
//! in slices, and the ownership task writes part and manifest.
//!
//! ```text
//! changed range -> scan (in slices) -> encode (background) -> upload -> manifest by CAS -> offsets for lag tools
//! idle ranges   -> offsets recorded in one batch, with the next lease renewal
//! ```
//! `debt` bounds pending uploads, `record` advances idle ranges, `handover` supports transfers, `lag` publishes
//! offsets, and `restore` and `recovery` load snapshots.

mod debt;
mod handover;
pub mod inventory;
pub mod offsets;
mod record;
pub mod restore;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::time::Duration;

use featuregrid_actors::ownership::{CommitError, EncodedSnapshot};
use featuregrid_actors::ports::MonotonicTime;
use featuregrid_actors::snapshot::cadence::SnapshotScheduler;
use featuregrid_actors::snapshot::compaction::base_is_due;
use featuregrid_protocol::limits::{BLOCK_BYTES, ID_BYTES_MAX, PART_BYTES_MAX, SNAPSHOT_RECORDS};
use featuregrid_protocol::range::RangeId;
use featuregrid_protocol::time::Span;
use parking_lot::Mutex;
use thiserror::Error;
use tokio::task::JoinSet;

use self::debt::Debt;
use super::ownership::{DurableError, Ledger};
use crate::routing::{Grid, Phase};
use crate::{background, clock};

/// Scheduling interval, well below the shortest snapshot interval.
const LOOK_EVERY: Duration = Duration::from_millis(20);
/// Minimum interval between warnings about failed snapshots.
const COMPLAIN_EVERY: Span = Span::seconds(30);

/// Returns the number of records applied since the node started.
pub type Applied = Box<dyn Fn() -> u64 + Send + Sync>;

/// Why a snapshot attempt failed.
#[derive(Debug, Error)]
enum FailedError {
    #[error("the shard is restarting")]
    Gone,
    #[error("not enough memory for compression: {0}")]
    Encode(std::io::Error),
    #[error(
        "its state has {0} bytes, but an object can have at most {PART_BYTES_MAX}; start a new cluster with more ranges (node.ranges)"
    )]
    TooLarge(usize),
    #[error(transparent)]
    Durable(#[from] DurableError),
}

/// Snapshot counters for status and metrics.
#[derive(Debug, Default)]
pub struct Durability {
    bases: AtomicU64,
    deltas: AtomicU64,
    quiet: AtomicU64,
    failed: AtomicU64,
    bytes: AtomicU64,
    /// Parts that were encoded and are not committed.
    debt: Debt,
    /// Age of the oldest snapshot at the last check, in microseconds.
    oldest: AtomicI64,
    alarm: AtomicBool,
}

/// A point-in-time copy of [`Durability`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DurabilityFacts {
    /// Bases committed.
    pub bases: u64,
    /// Deltas committed.
    pub deltas: u64,
    /// Times an idle range was advanced through the lease.
    pub quiet: u64,
    /// Attempts that failed.
    pub failed: u64,
    /// Bytes of committed parts.
    pub bytes: u64,
    /// Bytes of parts that wait for the store.
    pub debt: u64,
    /// Age of the oldest snapshot.
    pub oldest: Span,
    /// Whether that is too old.
    pub alarm: bool,
}

impl Durability {
    #[must_use]
    pub fn facts(&self) -> DurabilityFacts {
        let count = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        DurabilityFacts {
            bases: count(&self.bases),
            deltas: count(&self.deltas),
            quiet: count(&self.quiet),
            failed: count(&self.failed),
            bytes: count(&self.bytes),
            debt: self.debt.bytes(),
            oldest: Span(self.oldest.load(Ordering::Relaxed)),
            alarm: self.alarm.load(Ordering::Relaxed),
        }
    }
}

#[derive(Clone)]
struct Shared {
    grid: Arc<Grid>,
    ledger: Ledger,
    durability: Arc<Durability>,
    /// The offsets of idle ranges do not fit into the lease, so they are committed like other ranges.
    is_record_full: Arc<AtomicBool>,
}

enum Turn {
    /// A part was committed.
    Durable,
    /// The range has no new rows; it is advanced through the lease.
    Quiet,
}

/// The snapshot tasks. They stop on drop.
pub struct Snapshots {
    cadence: Arc<Mutex<SnapshotScheduler>>,
    durability: Arc<Durability>,
    tasks: [tokio::task::JoinHandle<()>; 3],
}

impl Snapshots {
    /// Snapshots each range once per `interval` after it is restored and owned. `applied` counts the records applied so
    /// far.
    #[must_use]
    pub fn start(grid: Arc<Grid>, ledger: Ledger, interval: Span, applied: Applied) -> Self {
        let durability = Arc::new(Durability::default());
        let cadence = Arc::new(Mutex::new(SnapshotScheduler::new(interval, SNAPSHOT_RECORDS)));
        let shared = Shared { grid, ledger, durability: Arc::clone(&durability), is_record_full: Arc::default() };
        let recording = tokio::spawn(record::run(shared.clone(), Arc::clone(&cadence)));
        let handing = tokio::spawn(handover::run(shared.clone()));
        let task = tokio::spawn(run(shared, Arc::clone(&cadence), applied));
        Self { cadence, durability, tasks: [task, recording, handing] }
    }

    #[must_use]
    pub fn durability(&self) -> DurabilityFacts {
        self.durability.facts()
    }

    pub fn set_interval(&self, interval: Span) {
        self.cadence.lock().set_interval(clock::monotonic(), interval);
    }
}

impl Drop for Snapshots {
    fn drop(&mut self) {
        self.tasks.iter().for_each(tokio::task::JoinHandle::abort);
    }
}

async fn run(shared: Shared, cadence: Arc<Mutex<SnapshotScheduler>>, applied: Applied) {
    if shared.grid.recovery().complete().await.is_err() {
        return;
    }
    let mut known = BTreeSet::new();
    let mut attempts: JoinSet<(RangeId, Result<Turn, FailedError>)> = JoinSet::new();
    let mut complained = MonotonicTime::MIN;
    let mut ticks = tokio::time::interval(LOOK_EVERY);
    loop {
        tokio::select! {
            _ = ticks.tick() => {}
            Some(ended) = attempts.join_next() => {
                let Ok((range, done)) = ended else { continue };
                let now = clock::monotonic();
                // A range that was or is being transferred is snapshotted by its new owner.
                let is_gone = shared.ledger.owned().of(range).is_none()
                    || matches!(done, Err(FailedError::Durable(DurableError::Lost(_))));
                let is_leaving =
                    matches!(done, Err(FailedError::Durable(DurableError::Refused(CommitError::NotOwner(_)))));
                if let (Err(error), false) = (&done, is_gone || is_leaving) {
                    shared.durability.failed.fetch_add(1, Ordering::Relaxed);
                    if now - complained >= COMPLAIN_EVERY {
                        complained = now;
                        tracing::warn!(%range, %error, "cannot write the snapshot of a range; trying again");
                    }
                }
                let mut cadence = cadence.lock();
                if is_gone {
                    // If it is already owned again, it is scheduled as a new range.
                    known.remove(&range);
                    cadence.remove_range(range);
                }
                match done {
                    Ok(Turn::Quiet) => cadence.finish_idle(now, range),
                    done => cadence.finish(now, range, done.is_ok()),
                }
            }
        }
        let now = clock::monotonic();
        let applied = applied();
        let mut cadence = cadence.lock();
        if shared.ledger.take_hurry() {
            cadence.make_all_due(now);
        }
        // After a takeover, a range can be owned before it is restored.
        let mut owned = shared.ledger.owned().ranges();
        owned.retain(|range| shared.grid.holdings().phase(*range) >= Phase::Joining);
        if owned != known {
            known.difference(&owned).for_each(|range| cadence.remove_range(*range));
            cadence.add_ranges(now, applied, owned.difference(&known).copied().collect::<Vec<_>>().into_iter());
            known = owned;
        }
        // Without a lease nothing can be committed, so do not encode.
        while shared.ledger.is_leased()
            && let Some(range) = cadence.begin(now, applied)
        {
            let shared = shared.clone();
            attempts.spawn(async move { (range, shared.make_durable(range).await) });
        }
        let alarm = cadence.is_overdue(now);
        shared.durability.oldest.store(cadence.oldest(now).0, Ordering::Relaxed);
        if shared.durability.alarm.swap(alarm, Ordering::Relaxed) != alarm {
            if alarm {
                tracing::error!("no snapshots for three intervals; check the object store; reads and ingest continue");
            } else {
                tracing::info!("snapshots are written again");
            }
        }
    }
}

impl Shared {
    async fn make_durable(&self, range: RangeId) -> Result<Turn, FailedError> {
        let Some(manifest) = self.ledger.owned().of(range) else { return Err(DurableError::Lost(range).into()) };
        let shard = self.grid.shard_of(range);
        let v = manifest.parts_offsets();
        let changed = shard.changed(range, v.clone()).await.map_err(|_| FailedError::Gone)?;
        if changed.is_some_and(|changed| !changed.has_rows) && !self.is_record_full.load(Ordering::Relaxed) {
            return Ok(Turn::Quiet);
        }
        let since = (!base_is_due(&manifest.parts)).then_some(v);
        let walked = shard.scan(range, since).await.map_err(|_| FailedError::Gone)?.ok_or(FailedError::Gone)?;
        let is_delta = walked.head().since.is_some();
        // An upper bound: length prefixes enlarge pages and ids before compression.
        let ids: usize = walked.head().ids.iter().map(|list| list.known.len() * ID_BYTES_MAX as usize).sum();
        let most = walked.bytes() / 4 * 5 + ids + BLOCK_BYTES;
        let mut room = self.durability.debt.room_for(most).await.ok_or(FailedError::Gone)?;
        let encoded = background::run(move || EncodedSnapshot::of(&walked.into_snapshot())).await;
        let snapshot = encoded.flatten().map_err(FailedError::Encode)?;
        if snapshot.part.len() > PART_BYTES_MAX {
            return Err(FailedError::TooLarge(snapshot.part.len()));
        }
        room.fill(snapshot.part.len());
        let bytes = snapshot.part.len() as u64;
        self.ledger.commit(range, snapshot).await?;
        drop(room);
        self.durability.bytes.fetch_add(bytes, Ordering::Relaxed);
        let counter = if is_delta { &self.durability.deltas } else { &self.durability.bases };
        counter.fetch_add(1, Ordering::Relaxed);
        tracing::debug!(%range, bytes, is_delta, "durable");
        Ok(Turn::Durable)
    }
}
