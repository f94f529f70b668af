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

use super::{Act, Around, Node};

/// Delay before retrying a restore whose result was unusable.
const RESTORE_AGAIN: Span = Span::millis(400);

#[derive(Clone, Debug)]
pub(super) struct Copy {
    /// When the pending restore was requested.
    restoring: Option<MonotonicTime>,
    /// When the next snapshot is due.
    due: MonotonicTime,
    /// The ownership engine waits for the snapshot at the cut.
    cutting: bool,
    /// Its pages are being encoded.
    walking: bool,
}

impl Node {
    /// Restores the replicas that placement or ownership require, drops the rest, and snapshots owned ranges.
    pub(super) fn look_after_copies(&mut self, around: &mut Around<'_>) {
        for range in self.steward.ranges() {
            let placed = self.is_placed(range);
            let role = self.steward.role(range);
            let leaving = self.steward.ownership(range).is_some_and(|tenure| tenure.outgoing_transfer().is_some());
            if placed || role != RangeRole::None || leaving {
                self.want_copy(around, range);
            } else if self.copies.contains_key(&range) {
                self.drop_copy(around, range);
            }
            if let Some(v) = self.token(range) {
                self.steward.set_applied(range, v);
            }
        }
        let cutting: Vec<RangeId> =
            self.copies.iter().filter(|(_, copy)| copy.cutting).map(|(range, _)| *range).collect();
        for range in cutting {
            self.cut(around, range);
        }
        let owned: Vec<RangeId> = self.owned().map(|(range, _)| range).collect();
        for range in &owned {
            self.make_durable(around, *range);
        }
        if self.record_due <= around.mono {
            self.record_due = around.mono + Span::millis(i64::from(around.cluster.snapshot_ms));
            self.record(around, owned);
        }
    }

    /// Starts a restore unless the replica is present or being restored.
    pub(super) fn want_copy(&mut self, around: &mut Around<'_>, range: RangeId) {
        let fresh = Copy { restoring: None, due: around.mono, cutting: false, walking: false };
        let copy = self.copies.entry(range).or_insert(fresh);
        let has_state = self.shard.as_ref().is_some_and(|shard| shard.positions(range).is_some());
        if has_state || copy.restoring.is_some_and(|asked| around.mono - asked < Span(RESTORE_AGAIN.0 * 10)) {
            return;
        }
        copy.restoring = Some(around.mono);
        around.acts.push(Act::Mark("restores", 1));
        let effects = self.steward.restore(around.mono, range);
        self.perform(around, effects);
    }

    /// Installs a restored snapshot.
    pub(super) fn on_restored(
        &mut self,
        around: &mut Around<'_>,
        range: RangeId,
        manifest: Option<&Manifest>,
        parts: &[Arc<[u8]>],
    ) {
        let (Some(history), Some(copy)) = (&self.history, self.copies.get_mut(&range)) else { return };
        let newest = history.latest().index;
        if let Some(index) = manifest.map(|manifest| manifest.index).filter(|index| *index > newest) {
            // The snapshot has a control index unknown to this node: fetch the control log, then retry.
            copy.restoring = Some(MonotonicTime(around.mono.0 - RESTORE_AGAIN.0 * 9));
            let effects = self.steward.on_unknown_index(around.mono, index);
            self.perform(around, effects);
            return;
        }
        copy.restoring = None;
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
                around.acts.push(Act::Recovered(range, manifest.map(|manifest| manifest.nonce).unwrap_or_default()));
                self.follow(around, range);
            }
            Err(why) => around.acts.push(Act::Halted(format!("range {range} cannot be restored: {why}"))),
        }
    }

    pub(super) fn drop_copy(&mut self, around: &mut Around<'_>, range: RangeId) {
        self.copies.remove(&range);
        self.unfollow(around, range);
        if let Some(shard) = &mut self.shard {
            shard.remove_range(range);
        }
    }

    /// Starts the snapshot at the cut of a transfer.
    pub(super) fn begin_cut(&mut self, around: &mut Around<'_>, range: RangeId) {
        if let Some(copy) = self.copies.get_mut(&range) {
            copy.cutting = true;
        }
        self.cut(around, range);
    }

    /// Called when a transfer has completed or was aborted.
    pub(super) fn end_cut(&mut self, range: RangeId) {
        if let Some(copy) = self.copies.get_mut(&range) {
            copy.cutting = false;
        }
    }

    fn cut(&mut self, around: &mut Around<'_>, range: RangeId) {
        let Some(snapshot) = self.snapshot(range) else { return };
        match self.steward.commit_and_release(around.mono, range, snapshot) {
            Ok(effects) => {
                self.end_cut(range);
                self.perform(around, effects);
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
        let manifest = self.steward.manifest(range).filter(|manifest| !base_is_due(&manifest.parts))?;
        Some(manifest.parts_offsets())
    }

    /// Whether the range is unchanged since its last part.
    fn is_quiet(&self, range: RangeId) -> bool {
        let parts_v = self.steward.manifest(range).map(Manifest::parts_offsets);
        let changed = parts_v.and_then(|v| self.shard.as_ref()?.has_changed_since(range, &v));
        changed == Some(false)
    }

    /// Advances the offsets of idle ranges in the lease record.
    fn record(&mut self, around: &mut Around<'_>, owned: Vec<RangeId>) {
        let Some(shard) = &self.shard else { return };
        let quiet = owned.into_iter().filter(|range| self.is_quiet(*range));
        let stands: Vec<(RangeId, PartitionPositions)> =
            quiet.filter_map(|range| Some((range, shard.positions(range)?.clone()))).collect();
        if self.steward.advance_idle(around.mono, &stands) == Err(IdleAdvanceError::Undecided) {
            around.acts.push(Act::Mark("records_undecided", 1));
        }
    }

    /// Continues a snapshot scan and commits it when complete.
    fn walk(&mut self, around: &mut Around<'_>, range: RangeId) {
        let words = self.random.between(1, 400) as usize;
        let Some(shard) = &mut self.shard else { return };
        if shard.scan(range, words) != Some(ScanProgress::Done) {
            return;
        }
        let Some(walked) = shard.take_scan(range) else { return };
        if let Some(copy) = self.copies.get_mut(&range) {
            copy.walking = false;
        }
        let is_delta = walked.head().since.is_some();
        let Ok(snapshot) = EncodedSnapshot::of(&walked.into_snapshot()) else { return };
        match self.steward.commit(around.mono, range, snapshot) {
            Ok(effects) => {
                around.acts.push(Act::Mark(if is_delta { "deltas" } else { "bases" }, 1));
                around.acts.push(Act::Mark("commits", 1));
                self.perform(around, effects);
            }
            Err(CommitError::Behind { .. } | CommitError::OldIndex { .. } | CommitError::Detached(_)) => {
                around.acts.push(Act::Mark("commits_behind", 1));
            }
            Err(_) => {}
        }
    }

    fn make_durable(&mut self, around: &mut Around<'_>, range: RangeId) {
        let Some(copy) = self.copies.get(&range) else { return };
        if copy.walking {
            return self.walk(around, range);
        }
        if copy.due > around.mono || copy.cutting {
            return;
        }
        let every = Span::millis(i64::from(around.cluster.snapshot_ms));
        let jitter = Span(self.random.between(0, every.0 / 4));
        if let Some(copy) = self.copies.get_mut(&range) {
            copy.due = around.mono + every + jitter;
        }
        if self.is_quiet(range) {
            return;
        }
        let since = self.since(range);
        let begun = self.shard.as_mut().is_some_and(|shard| shard.begin_scan(range, since.as_ref()).is_some());
        if let Some(copy) = self.copies.get_mut(&range) {
            copy.walking = begun;
        }
    }

    /// Drops all state, because state built without a lease cannot be trusted.
    pub(super) fn drop_everything(&mut self) {
        self.shard = None;
        self.copies.clear();
        self.receivers.clear();
        self.readings.clear();
    }
}
