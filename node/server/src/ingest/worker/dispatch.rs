//! Hands frames to the shards, each with its own rows.
//!
//! A *frame* holds the decoded rows of an interval of offsets in one partition. A shard needs a free *permit* to accept
//! a frame, which limits how much work can queue up for it.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use featuregrid_actors::host::{ShardHandle, ShardStopped};
use featuregrid_actors::ports::MonotonicTime;
use featuregrid_actors::shard::FrameShare;
use featuregrid_base::clock;
use featuregrid_protocol::frame::Frame;
use featuregrid_protocol::range::RangeSet;

use super::IngestWorker;
use crate::ingest::pause::{PAUSE_AFTER, PauseReason, STOP_CHECK_INTERVAL};
use crate::telemetry::{BackpressureCause, PipelineStage};

impl IngestWorker {
    /// Every shard gets a share of every frame, so that shards without rows in it advance too.
    pub(super) fn dispatch(&mut self, frame: &Frame, ranges: &Arc<RangeSet>) {
        let dispatch_start = clock::monotonic();
        let grouped = self.context.assignment.group(&frame.chunk.rows);
        for shard_index in 0..self.shards.len() {
            let Some(handle) = &self.shards[shard_index] else { continue };
            let share = FrameShare { frame, ranges, rows: grouped.of_shard(shard_index) };
            let done = match handle.try_apply(share) {
                // The shard has no free permit.
                Ok(false) => {
                    let wait_start = clock::monotonic();
                    let done = self.wait_for_shard(shard_index, &handle.clone(), share);
                    self.context
                        .metrics
                        .record_backpressure(BackpressureCause::Shards, clock::monotonic() - wait_start);
                    done
                }
                Ok(true) => Ok(()),
                Err(stopped) => Err(stopped),
            };
            // A command delivers the restarted shard; until then its ranges get no frames.
            if done == Err(ShardStopped) {
                self.shards[shard_index] = None;
            }
        }
        self.record_visible(frame, dispatch_start);
    }

    /// Delivers the rows that have collected in the mailboxes of the shards, and forgets shards that have stopped.
    pub(super) fn flush_shards(&mut self) {
        for shard in &mut self.shards {
            let Some(handle) = shard else { continue };
            if handle.flush().is_err() {
                *shard = None;
            }
        }
    }

    /// Publishes the frame's offsets as visible to reads, and records the latency metrics.
    fn record_visible(&self, frame: &Frame, dispatch_start: MonotonicTime) {
        let context = &self.context;
        // A frame that is replayed for lagging ranges has no new offsets.
        let is_new = context.visible.advance(frame);
        if frame.chunk.rows.is_empty() {
            return;
        }

        // Derived sources are left out: their setting `every` delays them on purpose, and they have a separate metric.
        if is_new && !self.plans.latest().plan.sources.is_derived(frame.partition.source()) {
            context.freshness.record_visible(&frame.chunk.rows);
        }

        let took = clock::monotonic() - dispatch_start;
        context.metrics.record_stage(PipelineStage::Visible, took);
        if let Some(traced) = &context.metrics.traced {
            let wall = clock::wall();
            traced.visible(frame.partition, frame.chunk.from, frame.chunk.to, wall - took, wall);
        }
    }

    /// Delivers to a shard that has no free permit. A long wait pauses consumption, so that fetched records do not pile
    /// up.
    fn wait_for_shard(
        &mut self,
        shard_index: usize,
        handle: &ShardHandle,
        share: FrameShare<'_>,
    ) -> Result<(), ShardStopped> {
        if let Some(done) = self.try_for(PAUSE_AFTER, handle, share) {
            return done;
        }

        self.pause(PauseReason::Shard(shard_index), true);
        let done = loop {
            // The node renews its lease only while readers and shards make progress. This reader reports progress while
            // it waits, so that the shards alone decide.
            self.context.progress.mark_iteration();
            if let Some(done) = self.try_for(STOP_CHECK_INTERVAL, handle, share) {
                break done;
            }
            if self.context.stop.load(Ordering::Relaxed) {
                break Ok(()); // the state ends with the node
            }
        };
        self.pause(PauseReason::Shard(shard_index), false);
        done
    }

    /// Delivers rows to a shard. Returns `None` if the shard does not accept them within `timeout`.
    fn try_for(
        &self,
        timeout: Duration,
        handle: &ShardHandle,
        share: FrameShare<'_>,
    ) -> Option<Result<(), ShardStopped>> {
        self.context.runtime.block_on(async { tokio::time::timeout(timeout, handle.apply(share)).await }).ok()
    }
}
