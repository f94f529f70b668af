//! Instrumentation of shards: the duration of folds and snapshot slices, the visible offsets, and the liveness check.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use featuregrid_actors::host::message::SharedFrame;
use featuregrid_actors::host::shard::ApplyHook;
use featuregrid_actors::host::{ShardHandle, SliceHook};
use featuregrid_protocol::position::OffsetVector;
use parking_lot::Mutex;

use crate::clock;
use crate::cluster::ownership::LivenessCheck;
use crate::routing::ReadRouter;
use crate::state::progress::IngestProgress;
use crate::telemetry::freshness::FreshnessTracker;
use crate::telemetry::{NodeMetrics, PipelineStage};

pub(super) struct ShardObserver {
    pub(super) freshness: Arc<FreshnessTracker>,
    pub(super) metrics: Arc<NodeMetrics>,
    pub(super) frames: AtomicU64,
    /// Number of offsets covered by applied frames.
    pub(super) applied: AtomicU64,
    /// Offsets that some read may have seen.
    visible_offsets: Mutex<OffsetVector>,
}

impl ShardObserver {
    pub(super) fn new(freshness: Arc<FreshnessTracker>, metrics: Arc<NodeMetrics>) -> Self {
        Self {
            freshness,
            metrics,
            frames: AtomicU64::new(0),
            applied: AtomicU64::new(0),
            visible_offsets: Mutex::default(),
        }
    }

    /// Offsets that some read may have seen.
    pub(super) fn visible_offsets(&self) -> OffsetVector {
        self.visible_offsets.lock().clone()
    }

    /// Runs the fold and records its duration. Empty frames arrive ten times a second and are not measured.
    fn fold(&self, rows: &SharedFrame, fold: &mut dyn FnMut() -> bool) -> bool {
        let frame = &rows.frame;
        if frame.chunk.rows.is_empty() {
            return fold();
        }
        let from = frame.chunk.from;
        let to = frame.chunk.to;
        let count = frame.chunk.rows.len();
        let _span = tracing::debug_span!("apply", partition = %frame.partition, from, to, rows = count).entered();
        let begin = clock::monotonic();
        let everywhere = fold();
        let now = clock::monotonic();
        self.metrics.record_stage(PipelineStage::Fold, now - begin);
        if everywhere {
            let took = now - rows.dispatched_at;
            self.metrics.record_stage(PipelineStage::Visible, took);
            if let Some(traced) = &self.metrics.traced {
                let wall = clock::wall();
                traced.visible(frame.partition, from, to, wall - took, wall);
            }
        }
        everywhere
    }
}

/// The hook that wraps each fold of a frame in a shard.
pub(super) fn fold_hook(observer: &Arc<ShardObserver>, router: &Arc<OnceLock<Arc<ReadRouter>>>) -> ApplyHook {
    let observer = Arc::clone(observer);
    let router = Arc::clone(router);
    Arc::new(move |rows: &SharedFrame, fold: &mut dyn FnMut() -> bool| {
        let everywhere = observer.fold(rows, fold);
        if everywhere {
            observer.frames.fetch_add(1, Ordering::Relaxed);
            let mut visible_offsets = observer.visible_offsets.lock();
            let next = visible_offsets.0.entry(rows.frame.partition).or_default();
            // Offsets that are replayed for lagging ranges are not counted again.
            if rows.frame.chunk.to > *next {
                *next = rows.frame.chunk.to;
                drop(visible_offsets);
                observer.applied.fetch_add(rows.frame.chunk.to - rows.frame.chunk.from, Ordering::Relaxed);
                observer.freshness.record_visible(&rows.frame.chunk.rows);
            }
        }
        if let Some(router) = router.get() {
            router.visible.notify_waiters();
        }
    })
}

/// The hook that times each snapshot slice, during which the shard's other messages wait.
pub(super) fn slice_hook(observer: &Arc<ShardObserver>) -> SliceHook {
    let observer = Arc::clone(observer);
    Arc::new(move |slice: &mut dyn FnMut()| {
        let begin = clock::monotonic();
        slice();
        observer.metrics.record_stage(PipelineStage::Snapshot, clock::monotonic() - begin);
    })
}

/// A check of whether readers and shards make progress.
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
        let frames = observer.frames.load(Ordering::Relaxed);
        let moved = seen.swap(frames, Ordering::Relaxed) != frames;
        // Readers cannot make progress until every range is restored.
        let reads = progress.take_iterated() || !router.replicas().view().has_started;
        (reads, moved || router.handles().iter().all(ShardHandle::is_idle))
    })
}
