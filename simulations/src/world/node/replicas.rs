//! Performs the commands of the replica table.

use std::sync::Arc;

use featuregrid_actors::replicas::{InstallRequest, ReplicaCommand, ReplicaEvent, RestoreId};
use featuregrid_actors::shard::InstallError;
use featuregrid_actors::snapshot::RebuildError;
use featuregrid_protocol::manifest::Manifest;
use featuregrid_protocol::position::{OffsetVector, PartitionPosition, RangePositions};
use featuregrid_protocol::range::{RangeId, RangeSet, split_keys};

use super::{SimAction, SimNode, SimNodeContext};
use crate::world::source_moves::limit;

type LoadedSnapshot = (RangeId, Option<Arc<Manifest>>, Vec<Arc<[u8]>>);

#[derive(Default)]
pub(super) struct ReplicaTasks {
    restores: Vec<(RestoreId, RangeSet, RangePositions)>,
    /// Each waits until the node knows its definitions.
    pub(super) loaded: Vec<LoadedSnapshot>,
    /// The ranges that readers must feed, and their positions when they were attached.
    pub(super) attached: RangePositions,
    catching_up: Vec<(RestoreId, RangeId, OffsetVector)>,
    detaching: Vec<RangeSet>,
}

impl SimNode {
    pub(super) fn perform_command(&mut self, context: &mut SimNodeContext<'_>, command: ReplicaCommand) {
        let now = context.mono;
        self.readers.values_mut().for_each(|reader| reader.commands.push(command.clone()));
        match command {
            ReplicaCommand::Restore { id, ranges, .. } => {
                self.count_after_restart(context, "restored_after_restart", &ranges);
                ranges.iter().for_each(|range| self.controller.drive(now, |engine, now| engine.restore(now, range)));
                self.tasks.restores.push((id, ranges, RangePositions::new()));
            }
            ReplicaCommand::Attach { id, positions } => {
                self.tasks.catching_up.extend(positions.keys().map(|range| (id, *range, self.visible.clone())));
                if let Some(sinks) = &mut self.sinks {
                    context.log.partitions().keys().for_each(|partition| sinks.feed.attach(*partition, &positions));
                }
                self.tasks.attached.extend(positions);
            }
            ReplicaCommand::Detach(ranges) => {
                self.tasks.attached.retain(|range, _| !ranges.contains(*range));
                self.tasks.detaching.push(ranges);
            }
            ReplicaCommand::Drop(ranges) => {
                context.mark("drops");
                self.count_after_restart(context, "dropped_after_restart", &ranges);
                for range in ranges.iter() {
                    self.shard.as_mut().map(|shard| shard.remove_range(range));
                }
            }
            ReplicaCommand::Split(bits) => self.split(context, bits),
            ReplicaCommand::ReportOffsets(range) => {
                self.controller.on_replica(now, ReplicaEvent::Offsets(range, self.token(range).unwrap_or_default()))
            }
            ReplicaCommand::Cut { range, since } => {
                let snapshot = self.final_snapshot(range, since.as_ref());
                self.controller.on_replica(now, ReplicaEvent::Cut(range, snapshot.map(Box::new)));
            }
        }
    }

    fn split(&mut self, context: &mut SimNodeContext<'_>, bits: u8) {
        while self.shard.as_mut().is_some_and(|shard| shard.split_next(bits)) {}
        let tasks = &mut self.tasks;
        split_keys(&mut tasks.attached, bits);
        let children =
            |(id, range, v): (RestoreId, RangeId, OffsetVector)| range.split(bits).map(move |it| (id, it, v.clone()));
        tasks.catching_up = std::mem::take(&mut tasks.catching_up).into_iter().flat_map(children).collect();
        tasks.loaded.clear();
        for (id, _, positions) in std::mem::take(&mut tasks.restores) {
            context.mark("restores_ended_by_split");
            self.controller.on_replica(context.mono, ReplicaEvent::Restored { id, positions });
        }
    }

    fn count_after_restart(&self, context: &mut SimNodeContext<'_>, mark: &'static str, ranges: &RangeSet) {
        context.actions.extend((self.me.boot > 1).then(|| SimAction::Mark(mark, ranges.len() as u64)));
    }

    pub(super) fn continue_replica_tasks(&mut self, context: &mut SimNodeContext<'_>) {
        self.install_loaded(context);
        let mut tasks = std::mem::take(&mut self.tasks);
        let restored = tasks.restores.extract_if(.., |(_, ranges, positions)| ranges.len() == positions.len());
        let mut events: Vec<_> = restored.map(|(id, _, positions)| ReplicaEvent::Restored { id, positions }).collect();
        let has_caught_up = |at: OffsetVector, visible: &OffsetVector| {
            let limit = |partition| self.history.as_ref().map_or(0, |it| limit(&it.latest().plan, partition));
            // As in the server, nothing waits for records that cannot be read.
            context.log.is_lost() || visible.0.iter().all(|(id, next)| at.get(*id) >= limit(*id).min(*next))
        };
        let done =
            tasks.catching_up.extract_if(.., |(_, range, v)| self.token(*range).is_some_and(|at| has_caught_up(at, v)));
        events.extend(done.map(|(id, range, _)| ReplicaEvent::CaughtUp { id, ranges: RangeSet::from_iter([range]) }));
        if self.readers.values().all(|reader| reader.commands.is_empty()) {
            events.extend(tasks.detaching.drain(..).map(ReplicaEvent::Detached));
        }
        self.tasks = tasks;
        events.into_iter().for_each(|event| self.controller.on_replica(context.mono, event));
    }

    fn install_loaded(&mut self, context: &mut SimNodeContext<'_>) {
        let (Some(history), Some(shard)) = (&self.history, &mut self.shard) else { return };
        // A restore that waits for its turn may be overtaken by a switch or a resume.
        let plan = &history.latest().plan;
        let is_stopped = plan.sources.iter().any(|source| source.stop_offsets().is_some());
        if context.cluster.switches_early && (is_stopped || (plan.backfill().is_some() && !self.random.chance(40))) {
            return;
        }
        let is_known = |loaded: &mut LoadedSnapshot| loaded.1.iter().all(|it| it.index <= history.latest().index);
        for (range, manifest, parts) in self.tasks.loaded.extract_if(.., is_known) {
            let version = manifest.as_ref().map(|manifest| manifest.nonce).unwrap_or_default();
            let starts = self.readers.keys().map(|partition| (*partition, PartitionPosition::start(0))).collect();
            match (InstallRequest { range, manifest, parts, history: Arc::clone(history), starts }).install(shard) {
                Ok(()) => context.actions.push(SimAction::Recovered(range, version)),
                Err(RebuildError::Install(InstallError::Outdated { .. })) => {
                    context.mark("backfill_snapshot_outdated");
                    self.controller.drive(context.mono, |engine, now| engine.restore(now, range));
                    continue;
                }
                Err(why) => context.halt(format!("range {range} cannot be restored: {why}")),
            }
            if history.latest().plan.backfill().is_some() {
                context.mark("backfill_restores");
            }
            for (_, _, positions) in self.tasks.restores.iter_mut().filter(|(_, ranges, _)| ranges.contains(range)) {
                positions.insert(range, shard.positions(range).cloned().unwrap_or_default());
            }
        }
    }
}
