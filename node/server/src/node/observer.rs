//! Times the work of shards, and provides the liveness check on which lease renewal depends.
//!
//! A *fold* applies the rows of a *frame*, a batch of decoded records from one partition. A *slice* is one short step
//! of a long job: a snapshot, or a switch to new definitions.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use featuregrid_actors::host::{ApplyHook, ShardHandle, SliceHook};
use featuregrid_base::clock;
use featuregrid_base::tasks::{self, TaskKind};
use featuregrid_protocol::frame::Frame;

use crate::cluster::ownership::LivenessCheck;
use crate::routing::ReadRouter;
use crate::state::progress::IngestProgress;
use crate::telemetry::{NodeMetrics, PipelineStage};

pub(super) struct ShardObserver {
    metrics: Arc<NodeMetrics>,
    /// Frames that were applied, counted once in each shard.
    pub(super) frames: AtomicU64,
    /// The number of completed slices, which shows progress during a long definitions switch, when no frame is applied.
    slices: AtomicU64,
}

impl ShardObserver {
    pub(super) fn new(metrics: Arc<NodeMetrics>) -> Self {
        Self { metrics, frames: AtomicU64::new(0), slices: AtomicU64::new(0) }
    }
}

/// The hook that times the fold of each frame with rows.
pub(super) fn fold_hook(observer: &Arc<ShardObserver>) -> ApplyHook {
    let observer = Arc::clone(observer);
    Arc::new(move |Frame { partition, chunk, .. }: &Frame, fold: &mut dyn FnMut()| {
        observer.frames.fetch_add(1, Ordering::Relaxed);
        if chunk.rows.is_empty() {
            return fold();
        }

        tasks::panic_if_requested(TaskKind::Shard);
        let rows = chunk.rows.len();
        let _span = tracing::debug_span!("apply", %partition, from = chunk.from, to = chunk.to, rows).entered();
        let begin = clock::monotonic();
        fold();
        observer.metrics.record_stage(PipelineStage::Fold, clock::monotonic() - begin);
    })
}

/// The hook that times each slice of a snapshot or of a switch, during which the shard's other messages wait.
pub(super) fn slice_hook(observer: &Arc<ShardObserver>) -> SliceHook {
    let observer = Arc::clone(observer);
    Arc::new(move |slice: &mut dyn FnMut()| {
        let begin = clock::monotonic();
        slice();
        observer.slices.fetch_add(1, Ordering::Relaxed);
        observer.metrics.record_stage(PipelineStage::Snapshot, clock::monotonic() - begin);
    })
}

/// Creates a check that returns whether the readers, and whether the shards, have made progress since its last call.
pub(super) fn liveness_check(
    router: &Arc<ReadRouter>,
    progress: &Arc<IngestProgress>,
    observer: &Arc<ShardObserver>,
) -> LivenessCheck {
    let router = Arc::clone(router);
    let progress = Arc::clone(progress);
    let observer = Arc::clone(observer);
    let seen = AtomicU64::new(0);

    Box::new(move || {
        let steps = observer.frames.load(Ordering::Relaxed) + observer.slices.load(Ordering::Relaxed);
        let previous_steps = seen.swap(steps, Ordering::Relaxed);
        // Readers also count as live while they cannot run yet: until the first ranges are restored (`has_started`) and
        // the log has answered (`has_begun`).
        let has_iterated = progress.take_iterated();
        let are_readers_live = has_iterated || !router.replicas().view().has_started || !progress.rebuild.has_begun();
        let are_shards_live = steps != previous_steps || router.handles().iter().all(ShardHandle::is_idle);
        (are_readers_live, are_shards_live)
    })
}
