//! What a reader thread does when sources end, stop or are resumed (`docs/internals/protocols.md`, section M).

use featuregrid_protocol::ids::ControlIndex;
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::position::{OffsetVector, RangePositions};

use super::{HeldFrames, IngestContext, IngestWorker, PartitionWaits, now};

/// Tells the log and the progress of the node about `plan`. No record may be read under the plan before that.
pub(super) fn announce(context: &IngestContext, plan: &Plan) {
    // Only the embedded log can fail here, when it adds a source. The watcher of the topics repeats and reports that.
    let _ = context.log.follow(plan);
    context.progress.follow(plan);
}

impl IngestWorker {
    pub(super) fn drop_ended_sources(&mut self) {
        let progress = &self.context.progress;
        for (partition, _) in self.feeds.extract_if(.., |partition, _| !progress.contains(*partition)) {
            self.replays.close_all(partition);
            self.needs_assignment = true;
        }
    }

    /// Starts the partitions of resumed sources anew, from the positions that the shards have after their switch.
    pub(super) fn restart_sources_resumed_after(&mut self, known: ControlIndex) {
        let sources = &self.plans.latest().plan.sources;
        let mut resumed = Vec::from_iter(self.feeds.keys().copied());
        resumed.retain(|partition| sources.by_id(partition.source()).is_some_and(|it| it.resumed_at() > Some(known)));
        if resumed.is_empty() {
            return;
        }

        let positions = self.positions_in_shards();
        for partition in resumed {
            self.replays.close_all(partition);
            self.context.sinks.attach(partition, &positions);
            let mut actions = Vec::new();
            if let Some(state) = self.feeds.get_mut(&partition) {
                state.halted = self.context.progress.halted(partition).is_some();
                state.paced = HeldFrames::default();
                state.waits = PartitionWaits::default();
                state.feed.restart(now(), &positions, self.context.progress.start_offset(partition), &mut actions);
            }
            self.perform(partition, actions);

            // A skip has no frame, but the event history and the derived sources must pass it too.
            let reached = positions.values().filter_map(|of_range| Some(of_range.get(&partition)?.next)).min();
            self.context.visible.include(&OffsetVector(reached.map(|next| (partition, next)).into_iter().collect()));
        }
    }

    /// The positions of the attached ranges. A shard that has stopped is left out, because its ranges are attached again
    /// after their restore.
    fn positions_in_shards(&mut self) -> RangePositions {
        self.flush_shards();
        let mut positions = RangePositions::new();
        for shard in self.shards.iter().flatten() {
            let request = shard.positions(self.attached.keys().copied().collect(), OffsetVector::default());
            positions.extend(self.context.runtime.block_on(request).unwrap_or_default());
        }
        positions
    }
}
