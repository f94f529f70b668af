//! The reader of a backfill. Its frames reach the shard with delays, as through a mailbox.

use std::sync::Arc;

use featuregrid_actors::backfill::{BackfillEnvironment, BackfillProgress, BackfillStretch, BackfillTracker};
use featuregrid_actors::decode::RecordDecoder;
use featuregrid_actors::ownership::control::ActivationHistory;
use featuregrid_protocol::frame::Frame;
use featuregrid_protocol::ids::{ControlIndex, Offset};
use featuregrid_protocol::plan::BackfillPlan;
use featuregrid_protocol::position::{OffsetVector, PartitionPosition, RangePositions};

use super::SimNode;
use crate::environment::event_queue::SimMicros;
use crate::world::log::SimFetchResult;
use crate::world::ports::SimNodeContext;

#[derive(Default)]
pub(crate) struct SimBackfill {
    pub(crate) progress: BackfillProgress,
    /// The backfill whose records the log has deleted.
    pub(crate) failed: Option<ControlIndex>,
    /// With the time at which each arrives.
    frames: Vec<(SimMicros, Frame)>,
    tracker: BackfillTracker,
}

impl SimNode {
    pub(super) fn read_past(&mut self, context: &mut SimNodeContext<'_>) {
        let (Some(history), Some(shard)) = (self.history.clone(), &mut self.shard) else { return };
        let backfill = history.latest().plan.backfill();
        if backfill.is_none() && self.backfill.frames.is_empty() {
            return;
        }
        let view = self.controller.view();
        let replicas = view.wanted();
        let now = context.now;
        for (_, frame) in self.backfill.frames.extract_if(.., |(due, _)| *due <= now) {
            let is_current = backfill.is_some_and(|backfill| backfill.index == frame.chunk.index);
            context.mark(if is_current { "backfill_frames" } else { "backfill_frames_outdated" });
            shard.apply(&frame, &replicas);
        }
        let Some(backfill) = backfill else { return };
        let positions: RangePositions =
            replicas.iter().filter_map(|it| Some((it, shard.positions(it)?.clone()))).collect();
        if self.backfill.progress.index != backfill.index {
            self.backfill.tracker = BackfillTracker::default();
        }
        // This world has no tables, its backfills add no sources, and a halted partition fails the run.
        let node = BackfillEnvironment {
            now: context.mono,
            served: &history.latest().plan,
            has_started: view.has_started,
            replicas: &replicas,
            positions: &positions,
            owned: view.owned.iter().filter_map(|range| self.controller.engine.manifest(range)).collect(),
            log_ends: &OffsetVector::default(),
            halted: Vec::new(),
            load_end: &|_| None,
            reader_waits_for: String::new(),
            rejected_rows: 0,
        };
        let tick = self.backfill.tracker.tick(backfill, node);
        if tick.wants_snapshots {
            self.scheduler.make_all_due(context.mono);
        }
        self.backfill.progress = tick.progress;
        for partition in backfill.partitions.keys().filter(|partition| !context.stalled.contains(partition)) {
            if let Some(stretch) = BackfillStretch::next(&history, *partition, &positions) {
                self.read_stretch(context, (&history, backfill), stretch);
            }
        }
    }

    fn read_stretch(
        &mut self,
        context: &mut SimNodeContext<'_>,
        (history, backfill): (&ActivationHistory, &BackfillPlan),
        stretch: BackfillStretch,
    ) {
        let mut decoder = stretch.decoder(history, backfill, 0);
        // A frame for several replicas may reach beyond the live offset of one, unless the rules change on the way.
        let rules = &history.plan_at(stretch.partition, decoder.next_offset()).sources;
        let switch = history.next_switch(stretch.partition, decoder.next_offset());
        let is_last =
            switch.is_none_or(|(_, index)| index == backfill.index) && *rules == history.latest().plan.sources;
        let overshoots = is_last && self.random.chance(30);
        // Nodes differ in speed.
        let usual = (stretch.until, self.random.between(1, 30 >> (self.me.node.0 % 2)) as usize);
        let (until, most) = if overshoots { (Offset::MAX, 200) } else { usual };
        let SimFetchResult::Records { records, mut next } =
            context.log.fetch(stretch.partition, decoder.next_offset(), most)
        else {
            self.backfill.failed = Some(backfill.index);
            return;
        };
        // A node reads these records before or after their rewrite (trace X4).
        let rewritten = Some(&history.latest().plan).filter(|it| !it.erasures.is_empty() && self.random.chance(500));
        let mut rewriter = rewritten.map(|plan| {
            RecordDecoder::without_views(Arc::clone(plan), stretch.partition, PartitionPosition::start(0)).of_log()
        });
        for record in records.iter().take_while(|record| record.offset < until) {
            let record = record.as_raw();
            if decoder.records.schemas().load(&record, |needed| self.schemas.get(needed).ok_or(())).is_err() {
                next = record.offset;
                break;
            }
            let remains = rewriter.as_mut().and_then(|rewriter| {
                rewriter.schemas().load(&record, |needed| self.schemas.get(needed).ok_or(())).ok()?;
                rewriter.erasure_matcher().remains(&record)
            });
            remains.iter().for_each(|_| context.mark("backfill_remains"));
            decoder.records.record(&remains.as_ref().map_or(record, |remains| record.with_content(remains)));
        }
        decoder.records.advance_to(next.min(until));
        let delay = if self.random.chance(100) { self.random.between(0, 1_500_000) } else { 0 };
        self.backfill.frames.push((context.now + delay, decoder.frame()));
    }
}
