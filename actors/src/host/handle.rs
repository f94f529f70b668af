//! The handle for sending messages to a shard actor, with permits for backpressure.
//!
//! A shard holds the entities of several key ranges. New rows arrive in *frames*, which the handle buffers and sends in
//! batches. Each batch, and most requests, hold a semaphore permit until the shard has handled them. So callers wait
//! when the shard falls behind.
//!
//! Long operations run in *slices* of one message each, so that reads and frames are handled in between.
//!
//! A *page* is the state of one entity. Unused entities may be *evicted* to a store on the local disk.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use featuregrid_protocol::ids::ControlIndex;
use featuregrid_protocol::ids::ViewId;
use featuregrid_protocol::limits::{RELOAD_BATCH_MAX, SHARD_READ_BATCHES_MAX, SHARD_ROW_BATCHES_MAX};
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::position::{OffsetVector, RangePositions};
use featuregrid_protocol::range::RangeId;
use featuregrid_protocol::snapshot::SnapshotPage;
use ractor::ActorRef;
use thiserror::Error;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};

use crate::shard::{
    ActorFacts, EntityExplanation, ExplainQuery, FrameShare, RecordQuery, SnapshotScope, StoredRow, SweepBudget,
};
use crate::shard::{CleanupProgress, StoredKey, TableSection, ascending};
use crate::sinks::{RangeEvaluation, RangeTask, SinkEvaluator};

use super::mailbox::ShardMailbox;
use super::message::{RangeActivity, RangePages, ShardMessage, ShardRead, ShardReadReply, ShardStatus};
use crate::shard::ScannedRange;
use crate::snapshot::{RangeLoader, RebuildError};

/// The shard actor has stopped. The supervisor starts a replacement with a new handle.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("the shard is restarting; try again")]
pub struct ShardStopped;

/// A handle to one instance of a shard actor. It is invalid after a restart.
#[derive(Clone, Debug)]
pub struct ShardHandle {
    mailbox: Arc<ShardMailbox>,
    /// One permit for each batch of frames that is not applied yet.
    rows: Arc<Semaphore>,
    reads: Arc<Semaphore>,
    /// The permits for all other requests, so that these do not queue behind reads.
    queries: Arc<Semaphore>,
    bytes: Arc<AtomicUsize>,
}

impl ShardHandle {
    pub(super) fn new(actor: ActorRef<ShardMessage>, bytes: Arc<AtomicUsize>) -> Self {
        Self {
            mailbox: Arc::new(ShardMailbox::new(actor)),
            rows: Arc::new(Semaphore::new(SHARD_ROW_BATCHES_MAX)),
            reads: Arc::new(Semaphore::new(SHARD_READ_BATCHES_MAX)),
            queries: Arc::new(Semaphore::new(SHARD_READ_BATCHES_MAX)),
            bytes,
        }
    }

    /// A handle with its own frame buffer and frame permits, so that other handles never wait for its thread. Requests
    /// through other handles do not see the frames in that buffer, so use this only for ranges that serve no reads.
    #[must_use]
    pub fn with_own_buffer(&self) -> Self {
        Self {
            reads: Arc::clone(&self.reads),
            queries: Arc::clone(&self.queries),
            ..Self::new(self.actor().clone(), Arc::clone(&self.bytes))
        }
    }

    /// Enqueues this shard's share of a frame, and waits for a permit if necessary. The frame is applied before any
    /// later request, and otherwise when its batch is full or at [`Self::flush`].
    ///
    /// # Errors
    /// [`ShardStopped`]: the frame was not applied here.
    pub async fn apply(&self, share: FrameShare<'_>) -> Result<(), ShardStopped> {
        let is_enqueued = self.try_apply(share)?;
        if !is_enqueued {
            let permit = permit(&self.rows).await?;
            self.mailbox.push(share, || Some(permit))?;
        }
        Ok(())
    }

    /// Like [`Self::apply`], but returns `false` instead of waiting.
    pub fn try_apply(&self, share: FrameShare<'_>) -> Result<bool, ShardStopped> {
        self.mailbox.push(share, || Arc::clone(&self.rows).try_acquire_owned().ok())
    }

    /// Wakes the shard if frames wait for it.
    pub fn flush(&self) -> Result<(), ShardStopped> {
        self.mailbox.flush()
    }

    /// Simulates a stuck shard by holding all frame permits until the result is dropped.
    pub async fn stall(&self) -> Result<OwnedSemaphorePermit, ShardStopped> {
        Arc::clone(&self.rows).acquire_many_owned(SHARD_ROW_BATCHES_MAX as u32).await.map_err(|_| ShardStopped)
    }

    /// Like [`Self::stall`], for reads.
    pub async fn stall_reads(&self) -> Result<OwnedSemaphorePermit, ShardStopped> {
        Arc::clone(&self.reads).acquire_many_owned(SHARD_READ_BATCHES_MAX as u32).await.map_err(|_| ShardStopped)
    }

    /// Waits for a permit, then for the results. The shard skips a read whose future has been dropped.
    pub async fn read(&self, read: ShardRead) -> Result<ShardReadReply, ShardStopped> {
        let permit = permit(&self.reads).await?;
        self.call(|reply| ShardMessage::Read(read, permit, reply)).await
    }

    /// Computes the records of a sink, omitting ranges that are absent, behind or under other definitions. No permit is
    /// needed, because a sink has only one request per shard in flight.
    pub async fn evaluate(
        &self,
        sink: Arc<SinkEvaluator>,
        tasks: Vec<RangeTask>,
    ) -> Result<Vec<RangeEvaluation>, ShardStopped> {
        self.call(|reply| ShardMessage::Evaluate(sink, tasks, reply)).await
    }

    /// The pages of one view in a range, encoded as in snapshots. `None` unless the range follows the definitions of
    /// `index`.
    pub async fn pages(
        &self,
        index: ControlIndex,
        view: ViewId,
        range: RangeId,
    ) -> Result<Option<RangePages>, ShardStopped> {
        self.call_with_permit(|permit, reply| ShardMessage::Pages(index, view, range, permit, reply)).await
    }

    /// The row keys of a table without a timestamp field, in order of their hashes, or `None` if the range is absent or
    /// has not reached the required offset. The keys are fetched in slices.
    ///
    /// # Errors
    /// [`ShardStopped`].
    pub async fn stored_keys(&self, section: TableSection) -> Result<Option<Vec<StoredKey>>, ShardStopped> {
        let hashes = self.call_with_permit(|permit, reply| ShardMessage::RowHashes(section, permit, reply)).await?;
        let Some(hashes) = hashes.map(ascending) else { return Ok(None) };

        let mut keys = Vec::with_capacity(hashes.len());
        for slice in hashes.chunks(RELOAD_BATCH_MAX) {
            let message = |permit, reply| ShardMessage::StoredKeys(section, slice.to_vec(), permit, reply);
            let Some(rows) = self.call_with_permit(message).await? else { return Ok(None) };
            keys.extend(rows);
        }
        Ok(Some(keys))
    }

    /// Like [`Self::stored_keys`], for the records of some rows.
    pub async fn stored_records(&self, query: RecordQuery) -> Result<Option<Vec<StoredRow>>, ShardStopped> {
        let mut all = Vec::with_capacity(query.hashes.len());
        for slice in query.hashes.chunks(RELOAD_BATCH_MAX) {
            let slice = RecordQuery { hashes: slice.to_vec(), ..query };
            let message = |permit, reply| ShardMessage::StoredRecords(slice, permit, reply);
            let Some(rows) = self.call_with_permit(message).await? else { return Ok(None) };
            all.extend(rows);
        }
        Ok(Some(all))
    }

    /// The pages of all views in a range or its children, each as of the moment its slice is read. Evicted entities
    /// stay evicted.
    pub async fn all_pages(&self, range: RangeId) -> Result<Vec<SnapshotPage>, ShardStopped> {
        let hashes = self.call_with_permit(|permit, reply| ShardMessage::Hashes(range, permit, reply)).await?;
        let mut pages = Vec::with_capacity(hashes.len());
        for slice in ascending(hashes).chunks(RELOAD_BATCH_MAX) {
            let message = |permit, reply| ShardMessage::PagesWith(slice.to_vec(), permit, reply);
            pages.extend(self.call_with_permit(message).await?);
        }
        Ok(pages)
    }

    /// Deletes erased entities from the eviction store, for all erasures up to `erasure`. Returns `false` if the call
    /// must be repeated later.
    pub async fn clean(&self, erasure: ControlIndex) -> Result<bool, ShardStopped> {
        loop {
            let progress = self.call_with_permit(|permit, reply| ShardMessage::Clean(erasure, permit, reply)).await?;
            if progress != CleanupProgress::More {
                return Ok(progress == CleanupProgress::Done);
            }
        }
    }

    /// Diagnostics for one view of an entity; `None` if the shard lacks the range or view.
    pub async fn inspect(&self, view: usize, key: Arc<[u8]>) -> Result<Option<ActorFacts>, ShardStopped> {
        self.call_with_permit(|permit, reply| ShardMessage::Inspect(view, key, permit, reply)).await
    }

    /// Explains one view of an entity. Returns `None` if the shard lacks the range, or if the range's plan is not
    /// `index`.
    pub async fn explain(
        &self,
        index: ControlIndex,
        query: ExplainQuery,
    ) -> Result<Option<EntityExplanation>, ShardStopped> {
        self.call_with_permit(|permit, reply| ShardMessage::Explain(index, Box::new(query), permit, reply)).await
    }

    /// Restores a range from its snapshot. The caller decodes it, and sends one slice at a time, so it takes no permit.
    ///
    /// # Errors
    /// The inner error is the reason why the range cannot be restored.
    pub async fn load(&self, loader: RangeLoader) -> Result<Result<(), RebuildError>, ShardStopped> {
        let range = loader.range();
        for slice in loader {
            let loaded = match slice {
                Ok(slice) => self.call(|reply| ShardMessage::Load(slice, reply)).await?.map_err(RebuildError::from),
                Err(error) => Err(error),
            };
            if loaded.is_err() {
                // Discard the partly restored range.
                self.remove(range)?;
                return Ok(loaded);
            }
        }
        Ok(Ok(()))
    }

    /// Splits the ranges until each is identified by a hash prefix of `bits` bits, one range at a time between other
    /// messages.
    ///
    /// # Errors
    /// [`ShardStopped`].
    pub fn split(&self, bits: u8) -> Result<(), ShardStopped> {
        self.mailbox.send(ShardMessage::Split(bits))
    }

    /// Removes a range after all queued messages. No reader may still feed it. Rare, so it takes no permit.
    pub fn remove(&self, range: RangeId) -> Result<(), ShardStopped> {
        self.mailbox.send(ShardMessage::Remove(range))
    }

    /// Sets the size at which entities are evicted, and evicts the excess.
    ///
    /// # Errors
    ///
    /// [`ShardStopped`].
    pub fn set_limit(&self, bytes: usize) -> Result<(), ShardStopped> {
        self.mailbox.send(ShardMessage::SetLimit(bytes))
    }

    /// Starts a run of the expiry sweep, which proceeds in slices between other messages.
    pub fn sweep(&self) -> Result<(), ShardStopped> {
        self.mailbox.send(ShardMessage::Sweep(SweepBudget::PER_RUN))
    }

    /// Takes a snapshot of a range at its offsets when the message is processed.
    /// `None` if the range is absent or already being scanned. The scan runs in slices between other messages.
    /// Few run concurrently, so it takes no permit.
    pub async fn scan(
        &self,
        range: RangeId,
        scope: impl Into<SnapshotScope>,
    ) -> Result<Option<ScannedRange>, ShardStopped> {
        self.call(|reply| ShardMessage::Scan(range, scope.into(), reply)).await
    }

    /// Whether a range received rows since these offsets; `None` if unknown.
    pub async fn changed(&self, range: RangeId, since: OffsetVector) -> Result<Option<RangeActivity>, ShardStopped> {
        self.call(|reply| ShardMessage::Changed(range, since, reply)).await
    }

    /// The positions of those of `ranges` that the shard holds, as soon as all of them have reached `at_least`. Few
    /// requests wait at a time, so it takes no permit.
    pub async fn positions(
        &self,
        ranges: Vec<RangeId>,
        at_least: OffsetVector,
    ) -> Result<RangePositions, ShardStopped> {
        let at_least = Arc::new(at_least);
        // The frames that reach these offsets must not stay in the buffer, or the reply would wait for them.
        self.mailbox.await_offsets(&at_least);
        self.call(|reply| ShardMessage::Positions(ranges, at_least, reply)).await
    }

    /// The shard's status after all queued messages.
    pub async fn status(&self) -> Result<ShardStatus, ShardStopped> {
        self.call_with_permit(ShardMessage::Status).await
    }

    /// Activates a plan after all queued messages. Takes no permit: each activation first needs a control log decision.
    pub fn switch(&self, plan: Arc<Plan>, at: OffsetVector) -> Result<(), ShardStopped> {
        self.mailbox.send(ShardMessage::Switch(plan, at))
    }

    pub(super) fn actor(&self) -> &ActorRef<ShardMessage> {
        &self.mailbox.actor
    }

    /// Whether the shard has applied every batch that was sent to it.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        // A batch that is still being filled holds a permit, but has not been sent.
        self.rows.available_permits() + usize::from(self.mailbox.has_open_batch()) >= SHARD_ROW_BATCHES_MAX
    }

    /// Whether both handles refer to the same actor instance.
    #[must_use]
    pub fn is_same_instance(&self, other: &Self) -> bool {
        self.actor().get_id() == other.actor().get_id()
    }

    /// Bytes of pages and index after the last frame.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.bytes.load(Ordering::Relaxed)
    }

    async fn call_with_permit<T>(
        &self,
        message: impl FnOnce(OwnedSemaphorePermit, oneshot::Sender<T>) -> ShardMessage,
    ) -> Result<T, ShardStopped> {
        let permit = permit(&self.queries).await?;
        self.call(|reply| message(permit, reply)).await
    }

    async fn call<T>(&self, message: impl FnOnce(oneshot::Sender<T>) -> ShardMessage) -> Result<T, ShardStopped> {
        let (reply, answer) = oneshot::channel();
        self.mailbox.send(message(reply))?;
        answer.await.map_err(|_| ShardStopped)
    }
}

async fn permit(semaphore: &Arc<Semaphore>) -> Result<OwnedSemaphorePermit, ShardStopped> {
    Arc::clone(semaphore).acquire_owned().await.map_err(|_| ShardStopped)
}
