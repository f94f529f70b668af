//! Takes the snapshots that the scheduler requests, in slices of random size.

use featuregrid_actors::ownership::engine::IdleAdvanceError;
use featuregrid_actors::ownership::{CommitError, EncodedSnapshot};
use featuregrid_actors::replicas::ReplicaEvent;
use featuregrid_actors::shard::{ScanProgress, Shard, SnapshotScope};
use featuregrid_actors::snapshot::compaction::must_replace_parts;
use featuregrid_protocol::manifest::Manifest;
use featuregrid_protocol::position::OffsetVector;
use featuregrid_protocol::range::{RangeId, RangeSet};

use super::{SimNode, SimNodeContext};

impl SimNode {
    pub(super) fn take_snapshots(&mut self, context: &mut SimNodeContext<'_>) {
        let Self { shard: Some(shard), controller, scheduler, scans, random, .. } = self else { return };
        let now = context.mono;
        while let Some(range) = scheduler.begin(now, 0) {
            match controller.engine.manifest(range) {
                Some(manifest) if is_idle(shard, manifest) && !must_replace_parts(manifest, shard.plan()) => {
                    scheduler.finish_idle(now, range)
                }
                Some(manifest) => {
                    let scope = SnapshotScope::next(manifest, shard.plan());
                    match shard.scanner().begin_scan_of(range, &scope) {
                        Some(_) => scans.push(range),
                        None => scheduler.finish(now, range, false),
                    }
                }
                None => scheduler.finish(now, range, false),
            }
        }
        for range in std::mem::take(scans) {
            if shard.scanner().scan(range, random.between(1, 1_600) as usize) == Some(ScanProgress::More) {
                scans.push(range);
                continue;
            }
            let commit = |snapshot| controller.try_drive(now, |engine, now| engine.commit(now, range, snapshot));
            let result = encode(shard, range).map(commit);
            match result {
                Some(Ok(())) => context.mark("commits"),
                // As in the server, a replica that cannot reach its snapshot is restored from it.
                Some(Err(CommitError::Behind { .. })) if context.log.is_lost() => {
                    controller.on_replica(now, ReplicaEvent::ShardLost(RangeSet::from_iter([range])));
                    controller.on_replica(now, ReplicaEvent::ShardBack(RangeSet::from_iter([range])));
                }
                Some(Err(CommitError::Behind { .. })) => context.mark("commits_behind"),
                _ => {}
            }
            scheduler.finish(now, range, result == Some(Ok(())));
        }
        if scheduler.begin_record(now) {
            let owned = controller.view().owned.iter().filter_map(|range| controller.engine.manifest(range));
            let idle = owned.filter(|manifest| is_idle(shard, manifest)).map(|manifest| manifest.range);
            let idle: Vec<_> = idle.filter_map(|range| Some((range, shard.positions(range)?.clone()))).collect();
            if controller.engine.advance_idle(now, &idle) == Err(IdleAdvanceError::Undecided) {
                context.mark("records_undecided");
            }
            scheduler.finish_record(now, Some(&[]));
        }
    }

    pub(super) fn final_snapshot(&mut self, range: RangeId, since: Option<&OffsetVector>) -> Option<EncodedSnapshot> {
        let shard = self.shard.as_mut()?;
        shard.scanner().begin_scan(range, since)?;
        while shard.scanner().scan(range, usize::MAX) == Some(ScanProgress::More) {}
        encode(shard, range)
    }
}

fn is_idle(shard: &Shard, manifest: &Manifest) -> bool {
    shard.has_changed_since(manifest.range, &manifest.parts_offsets()) == Some(false)
}

fn encode(shard: &mut Shard, range: RangeId) -> Option<EncodedSnapshot> {
    EncodedSnapshot::of_scan(shard.scanner().take_scan(range)?).ok()
}
