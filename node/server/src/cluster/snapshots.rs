//! Snapshots owned ranges while the shards keep processing rows. [`SnapshotScheduler`] selects the next range, its
//! shard scans it in slices, and the ownership task uploads the result and commits it in the range's manifest. Each
//! upload is a *part*: either a full *base*, or a *delta* with the changes since an earlier part.
//!
//! The *manifest* is the stored object that lists a range's parts. An *idle* range has no new rows since its last part.
//! The *lease* is the stored object that gives this node a time-limited right to write.
//!
//! ```text
//! changed range -> scan (in slices) -> encode (background) -> upload -> manifest by CAS -> offsets for lag tools
//! idle ranges   -> offsets recorded in one batch, with the next lease renewal
//! ```
//! `pending_uploads` bounds pending uploads, `idle_ranges` advances idle ranges, and `inventory` lists and verifies
//! snapshots.

mod pending_uploads;
pub mod inventory;
pub mod offsets;
mod idle_ranges;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::time::Duration;

use featuregrid_actors::ownership::engine::IdleAdvanceError;
use featuregrid_actors::ownership::{CommitError, EncodedSnapshot};
use featuregrid_actors::ports::MonotonicTime;
use featuregrid_actors::replicas::ReplicaEvent;
use featuregrid_actors::shard::{ScannedRange, SnapshotScope};
use featuregrid_actors::snapshot::compaction::must_replace_parts;
use featuregrid_actors::snapshot::scheduler::SnapshotScheduler;
use featuregrid_base::tasks::{self, TaskHandle, TaskKind};
use featuregrid_base::{background, clock};
use featuregrid_protocol::limits::SNAPSHOT_SCANS_MAX;
use featuregrid_protocol::limits::{BLOCK_BYTES, ID_BYTES_MAX, PART_BYTES_MAX, SNAPSHOT_RECORDS};
use featuregrid_protocol::position::{PartitionPositions, all_offsets};
use featuregrid_protocol::range::{RangeId, RangeSet};
use featuregrid_protocol::time::Span;
use parking_lot::Mutex;
use thiserror::Error;
use tokio::task::{JoinError, JoinSet};

use self::pending_uploads::PendingUploads;
use super::ownership::{OwnershipHandle, SnapshotCommitError};
use crate::machine::affordable;
use crate::routing::ReadRouter;
use crate::state::progress::IngestProgress;
use crate::telemetry::AtomicHistogram;

/// How often the scheduler is polled, and thus how late a snapshot may begin.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// Minimum interval between warnings about failed snapshots.
const WARN_INTERVAL: Span = Span::seconds(30);

/// Returns the number of records applied since the node started.
pub type AppliedRecordsFn = Arc<dyn Fn() -> u64 + Send + Sync>;

/// Why a snapshot attempt failed.
#[derive(Debug, Error)]
enum SnapshotAttemptError {
    #[error("the shard is restarting")]
    ShardRestarting,
    #[error("not enough memory for compression: {0}")]
    Encode(std::io::Error),
    #[error("its state is {0} bytes, but an object can hold at most {PART_BYTES_MAX}; run `featuregrid ranges split`")]
    TooLarge(usize),
    #[error(transparent)]
    Durable(#[from] SnapshotCommitError),
}

impl SnapshotAttemptError {
    /// Whether the range has moved to another node, or is moving.
    fn is_due_to_transfer(&self) -> bool {
        matches!(
            self,
            Self::Durable(SnapshotCommitError::Lost(_) | SnapshotCommitError::Refused(CommitError::NotOwner(_)))
        )
    }

    /// Whether the failure is normal and needs no warning: a shard restart, a slow start, a write that is still in
    /// flight, or a definitions change during the attempt.
    fn is_expected(&self) -> bool {
        use CommitError::{NotLeased, OldIndex, Undecided};
        matches!(
            self,
            Self::ShardRestarting
                | Self::Durable(
                    SnapshotCommitError::Refused(NotLeased(_) | Undecided(_) | OldIndex { .. })
                        | SnapshotCommitError::NotRecorded(IdleAdvanceError::NotLeased | IdleAdvanceError::Undecided)
                )
        )
    }
}

/// Snapshot counters for status and metrics. `SnapshotStats` describes the fields.
#[derive(Debug, Default)]
pub struct SnapshotCounters {
    bases: AtomicU64,
    deltas: AtomicU64,
    quiet: AtomicU64,
    failed: AtomicU64,
    bytes: AtomicU64,
    /// Parts that were encoded and are not committed.
    pending_uploads: PendingUploads,
    /// Age of the oldest snapshot at the last check, in microseconds.
    oldest: AtomicI64,
    alarm: AtomicBool,
}

/// A point-in-time copy of [`SnapshotCounters`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SnapshotStats {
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
    pub pending_bytes: u64,
    /// Age of the oldest snapshot.
    pub oldest: Span,
    /// Whether the oldest snapshot is overdue.
    pub alarm: bool,
}

impl SnapshotCounters {
    fn count_part(&self, bytes: u64, is_delta: bool) {
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
        let counter = if is_delta { &self.deltas } else { &self.bases };
        counter.fetch_add(1, Ordering::Relaxed);
    }

    #[must_use]
    pub fn stats(&self) -> SnapshotStats {
        let count = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        SnapshotStats {
            bases: count(&self.bases),
            deltas: count(&self.deltas),
            quiet: count(&self.quiet),
            failed: count(&self.failed),
            bytes: count(&self.bytes),
            pending_bytes: self.pending_uploads.bytes(),
            oldest: Span(self.oldest.load(Ordering::Relaxed)),
            alarm: self.alarm.load(Ordering::Relaxed),
        }
    }
}

#[derive(Clone)]
struct SnapshotContext {
    router: Arc<ReadRouter>,
    progress: Arc<IngestProgress>,
    ownership: OwnershipHandle,
    applied: AppliedRecordsFn,
    scheduler: Arc<Mutex<SnapshotScheduler>>,
    durability: Arc<SnapshotCounters>,
    durations: AtomicHistogram,
    /// Whether the lease's record of the offsets of idle ranges has run out of room. Idle ranges are then committed
    /// like the others.
    is_record_full: Arc<AtomicBool>,
}

enum AttemptOutcome {
    /// A part was committed.
    Durable,
    /// The range has no new rows; it is advanced through the lease.
    Idle,
}

/// The snapshot task, which stops on drop.
pub struct SnapshotTask {
    context: SnapshotContext,
    _task: TaskHandle,
}

impl SnapshotTask {
    /// Snapshots each range once per `interval` after it is restored and owned. `applied` counts the records applied so
    /// far.
    #[must_use]
    pub fn start(
        router: Arc<ReadRouter>,
        progress: Arc<IngestProgress>,
        ownership: OwnershipHandle,
        interval: Span,
        applied: AppliedRecordsFn,
        durations: AtomicHistogram,
    ) -> Self {
        let context = SnapshotContext {
            router,
            progress,
            ownership,
            applied,
            scheduler: Arc::new(Mutex::new(SnapshotScheduler::new(interval, SNAPSHOT_RECORDS))),
            durability: Arc::default(),
            durations,
            is_record_full: Arc::default(),
        };
        let task = tasks::spawn(TaskKind::Snapshots, context.clone(), async |context| {
            // If the task is restarted, the attempts of its previous run will never report their results.
            context.scheduler.lock().abandon_attempts();
            tokio::select! {
                ended = run(&context) => ended,
                () = idle_ranges::run(&context) => Ok(()),
            }
        });
        Self { context, _task: task }
    }

    #[must_use]
    pub fn durability(&self) -> SnapshotStats {
        self.context.durability.stats()
    }

    pub fn set_interval(&self, interval: Span) {
        self.context.scheduler.lock().set_interval(clock::monotonic(), interval);
    }
}

async fn run(context: &SnapshotContext) -> Result<(), JoinError> {
    let SnapshotContext { scheduler, applied, .. } = context;
    let mut replica_views = context.router.replicas().subscribe();
    let mut attempts: JoinSet<(RangeId, Result<AttemptOutcome, SnapshotAttemptError>)> = JoinSet::new();
    let mut last_warning = MonotonicTime::MIN;
    // The sources with a fault for which the owned ranges have been made due.
    let mut saved_faults = BTreeSet::new();
    let mut owned_ranges = RangeSet::default();
    loop {
        tokio::select! {
            () = clock::next_tick(CHECK_INTERVAL) => {}
            _ = replica_views.changed() => {
                let ranges = replica_views.borrow_and_update().restored_owned();
                scheduler.lock().set_ranges(clock::monotonic(), applied(), &ranges);
                if ranges != owned_ranges {
                    owned_ranges = ranges;
                    saved_faults.clear();
                }
            }
            Some(ended) = attempts.join_next() => {
                let Some((range, result)) = tasks::output_unless_cancelled(ended)? else { return Ok(()) };
                let now = clock::monotonic();
                if let Err(error) = &result {
                    context.report_failure(range, error, now, &mut last_warning);
                }
                let mut scheduler = scheduler.lock();
                match result {
                    Ok(AttemptOutcome::Idle) => scheduler.finish_idle(now, range),
                    _ => scheduler.finish(now, range, result.is_ok()),
                }
            }
        }

        let now = clock::monotonic();
        let applied_records = applied();
        let mut scheduler = scheduler.lock();
        // Records of a source with a fault may now exist only in memory, and no new replica could read them again.
        let faults = context.progress.faults.sources();
        let has_new_fault = !faults.is_subset(&saved_faults);
        saved_faults = faults;
        if context.ownership.take_snapshot_request() || has_new_fault {
            scheduler.make_all_due(now);
        }
        // Without a lease nothing can be committed, so do not encode.
        // `affordable` lowers the limit on a node with little memory.
        while context.ownership.is_leased()
            && attempts.len() < affordable(SNAPSHOT_SCANS_MAX)
            && let Some(range) = scheduler.begin(now, applied_records)
        {
            let context = context.clone();
            attempts.spawn(async move { (range, context.snapshot_range(range).await) });
        }

        context.publish_age(&scheduler, now);
    }
}

impl SnapshotContext {
    /// Counts and logs a failed attempt.
    fn report_failure(
        &self,
        range: RangeId,
        error: &SnapshotAttemptError,
        now: MonotonicTime,
        last_warning: &mut MonotonicTime,
    ) {
        // A range that was or is being transferred is snapshotted by its new owner.
        if self.ownership.owned().of(range).is_none() || error.is_due_to_transfer() {
            return;
        }

        self.durability.failed.fetch_add(1, Ordering::Relaxed);
        if error.is_expected() {
            tracing::debug!(%range, %error, "retrying the snapshot of a range");
        } else if now - *last_warning >= WARN_INTERVAL {
            *last_warning = now;
            tracing::warn!(%range, %error, "cannot write the snapshot of a range; trying again");
        }
    }

    /// Publishes the age of the oldest snapshot, and logs when the alarm about it begins or ends.
    fn publish_age(&self, scheduler: &SnapshotScheduler, now: MonotonicTime) {
        let is_overdue = scheduler.is_overdue(now);
        self.durability.oldest.store(scheduler.oldest(now).0, Ordering::Relaxed);
        let was_overdue = self.durability.alarm.swap(is_overdue, Ordering::Relaxed);
        if is_overdue && !was_overdue {
            tracing::error!("no snapshots for three intervals; check the object store; reads and ingest continue");
        } else if was_overdue && !is_overdue {
            tracing::info!("snapshots are being written again");
        }
    }

    /// Whether a range is behind the snapshot of another in a blocked partition. It cannot catch up, and so never
    /// advances together with the other idle ranges.
    fn is_left_behind(&self, positions: &PartitionPositions) -> bool {
        let mut blocked = self.progress.partitions();
        blocked.retain(|partition| self.progress.is_blocked(*partition));
        blocked.iter().any(|partition| {
            let next_in = |positions: &PartitionPositions| positions.get(partition).map_or(0, |position| position.next);
            self.ownership.owned().all().values().any(|manifest| next_in(&manifest.positions) > next_in(positions))
        })
    }

    /// Restores a replica that is behind its own snapshot in a partition that cannot be read. It has taken over the range
    /// from a node that had read further, and could otherwise never be snapshotted or moved.
    fn restore_if_stuck(&self, error: &SnapshotCommitError) {
        if let SnapshotCommitError::Refused(CommitError::Behind { range, partition, .. }) = error
            && self.progress.is_blocked(*partition)
        {
            tracing::info!(%range, %partition, "the replica cannot catch up with its snapshot, so it is being restored from that snapshot");
            let ranges = RangeSet::from_iter([*range]);
            self.ownership.report(ReplicaEvent::ShardLost(ranges.clone()));
            self.ownership.report(ReplicaEvent::ShardBack(ranges));
        }
    }

    /// Makes one attempt: scans, encodes and commits the range, unless it is idle.
    async fn snapshot_range(&self, range: RangeId) -> Result<AttemptOutcome, SnapshotAttemptError> {
        let Some(manifest) = self.ownership.owned().of(range) else {
            return Err(SnapshotCommitError::Lost(range).into());
        };
        let shard = self.router.shard_of(range);
        let stored_offsets = manifest.parts_offsets();
        let changed = shard.changed(range, stored_offsets).await.map_err(|_| SnapshotAttemptError::ShardRestarting)?;
        let plan = self.router.plans.latest();
        // Parts that were inherited in a split, or may contain an erased key, are replaced even without new rows.
        let may_idle = !self.is_record_full.load(Ordering::Relaxed) && !must_replace_parts(&manifest, &plan);
        if may_idle && changed.is_some_and(|changed| !changed.has_rows && !self.is_left_behind(&changed.positions)) {
            return Ok(AttemptOutcome::Idle);
        }

        let begin = clock::monotonic();
        let mut scanned = shard
            .scan(range, SnapshotScope::next(&manifest, &plan))
            .await
            .map_err(|_| SnapshotAttemptError::ShardRestarting)?
            .ok_or(SnapshotAttemptError::ShardRestarting)?;

        // Record the latest erasure (a requested deletion of keys) whose offsets the snapshot has reached.
        if let Some(scanned_plan) = self.router.plans.history().plan(scanned.head().index) {
            // A shard has no position in an empty partition, so the partition's start offset is used.
            let reached = self.progress.with_starts(all_offsets(&scanned.head().positions));
            scanned.erasure = scanned_plan.erasures.last_passed(&reached);
        }
        self.encode_and_commit(range, scanned).await.inspect(|_| self.durations.observe(clock::monotonic() - begin))
    }

    /// Stores a scanned range as a part. Waits first until the limit on pending uploads has room for it.
    async fn encode_and_commit(
        &self,
        range: RangeId,
        scanned: ScannedRange,
    ) -> Result<AttemptOutcome, SnapshotAttemptError> {
        let is_delta = scanned.head().since.is_some();

        // Reserve an upper bound of the encoded size: the entity states plus a quarter for length prefixes, the event
        // ids for deduplication, and one block.
        let id_bytes: usize = scanned.head().ids.iter().map(|list| list.known.len() * ID_BYTES_MAX as usize).sum();
        let bytes_max = scanned.bytes() / 4 * 5 + id_bytes + BLOCK_BYTES;
        let mut reservation =
            self.durability.pending_uploads.reserve(bytes_max).await.ok_or(SnapshotAttemptError::ShardRestarting)?;

        let encoded = background::run(move || EncodedSnapshot::of_scan(scanned)).await;
        let snapshot = encoded.flatten().map_err(SnapshotAttemptError::Encode)?;
        if snapshot.part.len() > PART_BYTES_MAX {
            return Err(SnapshotAttemptError::TooLarge(snapshot.part.len()));
        }
        reservation.fill(snapshot.part.len());

        let bytes = snapshot.part.len() as u64;
        self.ownership.commit(range, snapshot).await.inspect_err(|error| self.restore_if_stuck(error))?;
        drop(reservation);

        self.durability.count_part(bytes, is_delta);
        tracing::debug!(%range, bytes, is_delta, "durable");
        Ok(AttemptOutcome::Durable)
    }
}
