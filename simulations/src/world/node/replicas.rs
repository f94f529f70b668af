//! The replicas of a simulated node: restoring, following, snapshotting and dropping them.

use std::sync::Arc;

use featuregrid_actors::ownership::engine::IdleAdvanceError;
use featuregrid_actors::ownership::{CommitError, EncodedSnapshot, RangeRole};
use featuregrid_actors::ports::MonotonicTime;
use featuregrid_actors::shard::{ScanProgress, Shard};
use featuregrid_actors::snapshot::compaction::base_is_due;
use featuregrid_actors::snapshot::{self};
use featuregrid_protocol::manifest::Manifest;
use featuregrid_protocol::position::{OffsetVector, PartitionPosition, PartitionPositions};
use featuregrid_protocol::range::RangeId;
use featuregrid_protocol::time::Span;

use super::{SimAction, SimNode, SimNodeContext};

/// Delay before retrying a restore whose result was unusable.
const RESTORE_RETRY: Span = Span::millis(400);

#[derive(Clone, Debug)]
pub(super) struct SimReplica {
    /// When the pending restore was requested.
    restoring: Option<MonotonicTime>,
    /// When the next snapshot is due.
    due: MonotonicTime,
    /// The ownership engine waits for the snapshot at the cut.
    cutting: bool,
    /// Its pages are being encoded.
    scanning: bool,
}

impl SimNode {
    /// Restores the replicas that placement or ownership require, drops the rest, and snapshots owned ranges.
    pub(super) fn maintain_replicas(&mut self, context: &mut SimNodeContext<'_>) {
        for range in self.engine.ranges() {
            let placed = self.is_placed(range);
            let role = self.engine.role(range);
            let leaving = self.engine.ownership(range).is_some_and(|ownership| ownership.outgoing_transfer().is_some());
            if placed || role != RangeRole::None || leaving {
                self.ensure_replica(context, range);
            } else if self.replicas.contains_key(&range) {
                self.drop_replica(context, range);
            }
            if let Some(v) = self.token(range) {
                self.engine.set_applied(range, v);
            }
        }
        let cutting: Vec<RangeId> =
            self.replicas.iter().filter(|(_, replica)| replica.cutting).map(|(range, _)| *range).collect();
        for range in cutting {
            self.cut(context, range);
        }
        let owned: Vec<RangeId> = self.owned().map(|(range, _)| range).collect();
        for range in &owned {
            self.snapshot_if_due(context, *range);
        }
        if self.record_due <= context.mono {
            self.record_due = context.mono + Span::millis(i64::from(context.cluster.snapshot_ms));
            self.record(context, owned);
        }
    }

    /// Starts a restore unless the replica is present or being restored.
    pub(super) fn ensure_replica(&mut self, context: &mut SimNodeContext<'_>, range: RangeId) {
        let fresh = SimReplica { restoring: None, due: context.mono, cutting: false, scanning: false };
        let replica = self.replicas.entry(range).or_insert(fresh);
        let has_state = self.shard.as_ref().is_some_and(|shard| shard.positions(range).is_some());
        if has_state || replica.restoring.is_some_and(|asked| context.mono - asked < Span(RESTORE_RETRY.0 * 10)) {
            return;
        }
        replica.restoring = Some(context.mono);
        context.actions.push(SimAction::Mark("restores", 1));
        let effects = self.engine.restore(context.mono, range);
        self.perform(context, effects);
    }

    /// Installs a restored snapshot.
    pub(super) fn on_restored(
        &mut self,
        context: &mut SimNodeContext<'_>,
        range: RangeId,
        manifest: Option<&Manifest>,
        parts: &[Arc<[u8]>],
    ) {
        let (Some(history), Some(replica)) = (&self.history, self.replicas.get_mut(&range)) else { return };
        let newest = history.latest().index;
        if let Some(index) = manifest.map(|manifest| manifest.index).filter(|index| *index > newest) {
            // The snapshot has a control index unknown to this node: fetch the control log, then retry.
            replica.restoring = Some(MonotonicTime(context.mono.0 - RESTORE_RETRY.0 * 9));
            let effects = self.engine.on_unknown_index(context.mono, index);
            self.perform(context, effects);
            return;
        }
        replica.restoring = None;
        if self.shard.is_none() {
            let mut shard = Shard::new(Arc::clone(&history.latest().plan));
            history.iter().for_each(|activation| shard.register_plan(Arc::clone(&activation.plan)));
            self.shard = Some(shard);
        }
        let Some(shard) = &mut self.shard else { return };
        if shard.positions(range).is_some() {
            return;
        }
        let newest = Arc::clone(&history.latest().plan);
        let done = match manifest {
            None => {
                let v0 = history.iter().next().map(|genesis| genesis.at.clone()).unwrap_or_default();
                let start = |(partition, next): (_, &u64)| (partition, PartitionPosition::start(*next));
                let start =
                    v0.0.iter().map(|(partition, next)| start((*partition, next))).collect::<PartitionPositions>();
                shard.add_range(range, start);
                Ok(())
            }
            Some(manifest) => {
                let rebuilt = snapshot::rebuild(shard, manifest, parts, |index| history.plan(index).cloned());
                shard.switch_range(range, newest);
                rebuilt
            }
        };
        match done {
            Ok(()) => {
                context
                    .actions
                    .push(SimAction::Recovered(range, manifest.map(|manifest| manifest.nonce).unwrap_or_default()));
                self.follow(context, range);
            }
            Err(why) => context.actions.push(SimAction::Halted(format!("range {range} cannot be restored: {why}"))),
        }
    }

    pub(super) fn drop_replica(&mut self, context: &mut SimNodeContext<'_>, range: RangeId) {
        self.replicas.remove(&range);
        self.unfollow(context, range);
        if let Some(shard) = &mut self.shard {
            shard.remove_range(range);
        }
    }

    /// Starts the snapshot at the cut of a transfer.
    pub(super) fn begin_cut(&mut self, context: &mut SimNodeContext<'_>, range: RangeId) {
        if let Some(replica) = self.replicas.get_mut(&range) {
            replica.cutting = true;
        }
        self.cut(context, range);
    }

    /// Called when a transfer has completed or was aborted.
    pub(super) fn end_cut(&mut self, range: RangeId) {
        if let Some(replica) = self.replicas.get_mut(&range) {
            replica.cutting = false;
        }
    }

    fn cut(&mut self, context: &mut SimNodeContext<'_>, range: RangeId) {
        let Some(snapshot) = self.snapshot(range) else { return };
        match self.engine.commit_and_release(context.mono, range, snapshot) {
            Ok(effects) => {
                self.end_cut(range);
                self.perform(context, effects);
            }
            Err(CommitError::NotOwner(_)) => self.end_cut(range),
            Err(_) => {}
        }
    }

    /// Takes a delta or base snapshot synchronously.
    fn snapshot(&mut self, range: RangeId) -> Option<EncodedSnapshot> {
        let since = self.since(range);
        let shard = self.shard.as_mut()?;
        shard.abort_scan(range);
        shard.begin_scan(range, since.as_ref())?;
        while shard.scan(range, usize::MAX) == Some(ScanProgress::More) {}
        let state = shard.take_scan(range)?.into_snapshot();
        EncodedSnapshot::of(&state).ok()
    }

    /// The start offsets of the next delta; `None` if a base is due.
    fn since(&self, range: RangeId) -> Option<OffsetVector> {
        let manifest = self.engine.manifest(range).filter(|manifest| !base_is_due(&manifest.parts))?;
        Some(manifest.parts_offsets())
    }

    /// Whether the range is unchanged since its last part.
    fn is_idle(&self, range: RangeId) -> bool {
        let parts_v = self.engine.manifest(range).map(Manifest::parts_offsets);
        let changed = parts_v.and_then(|v| self.shard.as_ref()?.has_changed_since(range, &v));
        changed == Some(false)
    }

    /// Advances the offsets of idle ranges in the lease record.
    fn record(&mut self, context: &mut SimNodeContext<'_>, owned: Vec<RangeId>) {
        let Some(shard) = &self.shard else { return };
        let quiet = owned.into_iter().filter(|range| self.is_idle(*range));
        let idle_positions: Vec<(RangeId, PartitionPositions)> =
            quiet.filter_map(|range| Some((range, shard.positions(range)?.clone()))).collect();
        if self.engine.advance_idle(context.mono, &idle_positions) == Err(IdleAdvanceError::Undecided) {
            context.actions.push(SimAction::Mark("records_undecided", 1));
        }
    }

    /// Continues a snapshot scan and commits it when complete.
    fn continue_scan(&mut self, context: &mut SimNodeContext<'_>, range: RangeId) {
        let words = self.random.between(1, 400) as usize;
        let Some(shard) = &mut self.shard else { return };
        if shard.scan(range, words) != Some(ScanProgress::Done) {
            return;
        }
        let Some(walked) = shard.take_scan(range) else { return };
        if let Some(replica) = self.replicas.get_mut(&range) {
            replica.scanning = false;
        }
        let is_delta = walked.head().since.is_some();
        let Ok(snapshot) = EncodedSnapshot::of(&walked.into_snapshot()) else { return };
        match self.engine.commit(context.mono, range, snapshot) {
            Ok(effects) => {
                context.actions.push(SimAction::Mark(if is_delta { "deltas" } else { "bases" }, 1));
                context.actions.push(SimAction::Mark("commits", 1));
                self.perform(context, effects);
            }
            Err(CommitError::Behind { .. } | CommitError::OldIndex { .. } | CommitError::Detached(_)) => {
                context.actions.push(SimAction::Mark("commits_behind", 1));
            }
            Err(_) => {}
        }
    }

    fn snapshot_if_due(&mut self, context: &mut SimNodeContext<'_>, range: RangeId) {
        let Some(replica) = self.replicas.get(&range) else { return };
        if replica.scanning {
            return self.continue_scan(context, range);
        }
        if replica.due > context.mono || replica.cutting {
            return;
        }
        let every = Span::millis(i64::from(context.cluster.snapshot_ms));
        let jitter = Span(self.random.between(0, every.0 / 4));
        if let Some(replica) = self.replicas.get_mut(&range) {
            replica.due = context.mono + every + jitter;
        }
        if self.is_idle(range) {
            return;
        }
        let since = self.since(range);
        let begun = self.shard.as_mut().is_some_and(|shard| shard.begin_scan(range, since.as_ref()).is_some());
        if let Some(replica) = self.replicas.get_mut(&range) {
            replica.scanning = begun;
        }
    }

    /// Drops all state, because state built without a lease cannot be trusted.
    pub(super) fn drop_everything(&mut self) {
        self.shard = None;
        self.replicas.clear();
        self.receivers.clear();
        self.readers.clear();
    }
}
