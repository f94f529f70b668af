//! The state machine of all replicas of a node (PROTOCOLS F). A *replica* is the node's copy of one key range's state,
//! and lives in a *shard*. A replica is restored from a snapshot, catches up with the log, and then serves reads.
//!
//! ```text
//! Absent -> Restoring -> CatchingUp -> Serving -> Draining (no longer needed) -> Absent
//!                                              -> Detaching (to be restored again) -> Absent
//! ```
//!
//! A replica is *attached*, or *fed*, while log readers send it rows. The node restores a range for one of three
//! reasons:
//!
//! - The range is *recovering*: the node has started, or has lost the range's shard, and the range does not serve yet.
//! - The ownership protocol assigns the node a *role* for the range, such as owner.
//! - Placement, which spreads the ranges over the nodes, puts the range here. The range's *demand* is then `Hold`.
//!
//! Inputs only record facts; [`ReplicaTable::advance`] starts what follows from them. A restore is never cancelled, and
//! a range gets no other until it has ended, so that only one task at a time changes a range.
//!
//! `enabled(Mutation::..)` guards a deliberate bug that only the simulator turns on. In production it is false.
//!
//! PROTOCOLS is `docs/internals/protocols.md`.

use std::collections::{BTreeMap, VecDeque};

use featuregrid_protocol::limits::{PLACEMENT_SETTLED_AFTER, RESTORE_RETRY_AFTER};
use featuregrid_protocol::mutations::{Mutation, enabled};
use featuregrid_protocol::position::RangePositions;
use featuregrid_protocol::range::{RangeId, RangeSet};

use super::entry::{ReplicaEntry, ReplicaStage};
use super::{EffectRights, ReplicaCommand, ReplicaDemand, ReplicaRole, ReplicaView, RestoreCause, RestoreId};
use crate::ports::MonotonicTime;

#[derive(Clone, Copy, Debug)]
struct RunningRestore {
    cause: RestoreCause,
    /// Whether the result must be discarded, because a shard was lost or the ranges were split meanwhile.
    is_void: bool,
}

#[derive(Clone, Debug)]
pub struct ReplicaTable {
    entries: Vec<ReplicaEntry>,
    /// The running restores. There is at most one per cause, which bounds their memory.
    restores: BTreeMap<RestoreId, RunningRestore>,
    last_restore: RestoreId,
    /// Whether a restore has ever succeeded.
    has_started: bool,
    /// The time from which placement is considered stable.
    settled_at: MonotonicTime,
    /// After a failed restore, no other starts before this time.
    retry_at: MonotonicTime,
    commands: VecDeque<ReplicaCommand>,
    has_changed: bool,
    /// Whether [`Self::advance`] has nothing to do until the next input.
    is_at_rest: bool,
}

impl ReplicaTable {
    /// A table of all ranges, which begins by restoring the `initial` ones.
    #[must_use]
    pub fn new(ranges: &[RangeId], initial: &RangeSet) -> Self {
        let entry =
            |range: &RangeId| ReplicaEntry { is_recovering: initial.contains(*range), ..ReplicaEntry::new(*range) };
        Self {
            entries: ranges.iter().map(entry).collect(),
            restores: BTreeMap::new(),
            last_restore: RestoreId::default(),
            has_started: false,
            settled_at: MonotonicTime::MIN,
            retry_at: MonotonicTime::MIN,
            commands: VecDeque::new(),
            has_changed: true,
            is_at_rest: false,
        }
    }

    #[must_use]
    pub fn view(&self, leased_until: MonotonicTime) -> ReplicaView {
        ReplicaView {
            states: self.entries.iter().map(|entry| (entry.range, entry.state())).collect(),
            owned: self.ranges_where(ReplicaEntry::is_owned),
            recovering: self.ranges_where(|entry| entry.is_recovering),
            has_started: self.has_started,
            rights: EffectRights {
                until: leased_until,
                epochs: self.entries.iter().map(ReplicaEntry::effects).collect(),
            },
        }
    }

    /// Whether the view may have changed since the last call.
    pub fn take_change(&mut self) -> bool {
        std::mem::take(&mut self.has_changed)
    }

    pub fn next_command(&mut self) -> Option<ReplicaCommand> {
        self.commands.pop_front()
    }

    pub fn set_role(&mut self, range: RangeId, role: ReplicaRole) {
        self.change(
            |entry| entry.range == range,
            |entry| {
                entry.role = role;
                // A draining replica cannot resume, because some log readers may have stopped feeding it.
                if role != ReplicaRole::None && entry.stage == ReplicaStage::Draining {
                    entry.stage = ReplicaStage::Detaching;
                }
            },
        );
    }

    /// Gives each child the entry of its parent, without a role. Running restores are repeated for the children.
    pub fn split(&mut self, now: MonotonicTime, bits: u8) {
        if self.entries.is_empty() {
            return;
        }

        let children = |parent: ReplicaEntry| {
            parent.range.split(bits).map(move |range| ReplicaEntry { range, role: ReplicaRole::None, ..parent })
        };
        self.entries = std::mem::take(&mut self.entries).into_iter().flat_map(children).collect();

        for restore in self.restores.values_mut() {
            restore.is_void = true;
        }
        self.settled_at = now + PLACEMENT_SETTLED_AFTER;
        self.has_changed = true;
        self.is_at_rest = false;
        self.commands.push_back(ReplicaCommand::Split(bits));
    }

    pub fn set_demands(&mut self, now: MonotonicTime, demand: impl Fn(RangeId) -> ReplicaDemand) {
        for entry in &mut self.entries {
            let before = std::mem::replace(&mut entry.demand, demand(entry.range));
            if before != entry.demand {
                self.is_at_rest = false;
            }
            let was_placed_here = before == ReplicaDemand::Hold;
            let is_placed_here = entry.demand == ReplicaDemand::Hold;
            if was_placed_here != is_placed_here {
                self.settled_at = now + PLACEMENT_SETTLED_AFTER;
            }
        }
    }

    /// Ends a restore. After a success, its replicas are attached and catch up. Otherwise they are dropped, so that
    /// `advance` can restore them again: after a delay if the restore failed, and immediately if it was only void.
    pub fn on_restored(&mut self, now: MonotonicTime, id: RestoreId, positions: RangePositions) {
        let Some(restore) = self.restores.remove(&id) else { return };
        self.is_at_rest = false;

        let is_in_restore = |entry: &ReplicaEntry| entry.stage == ReplicaStage::Restoring(id);
        let has_all_ranges = || self.ranges_where(is_in_restore).iter().eq(positions.keys().copied());
        if !restore.is_void && has_all_ranges() {
            self.change(is_in_restore, |entry| entry.stage = ReplicaStage::CatchingUp(id));
            self.has_started = true;
            self.commands.push_back(ReplicaCommand::Attach { id, positions });
            return;
        }

        if !restore.is_void {
            self.retry_at = now + RESTORE_RETRY_AFTER;
        }
        self.drop_where(is_in_restore);
    }

    pub fn on_caught_up(&mut self, id: RestoreId, ranges: &RangeSet) {
        self.change(
            |entry| entry.stage == ReplicaStage::CatchingUp(id) && ranges.contains(entry.range),
            |entry| {
                entry.stage = ReplicaStage::Serving;
                entry.is_recovering = false;
            },
        );
    }

    pub fn on_detached(&mut self, ranges: &RangeSet) {
        self.drop_where(|entry| {
            matches!(entry.stage, ReplicaStage::Draining | ReplicaStage::Detaching) && ranges.contains(entry.range)
        });
    }

    pub fn on_shard_lost(&mut self, ranges: &RangeSet) {
        let mut attached = RangeSet::default();
        for entry in self.entries.iter_mut().filter(|entry| ranges.contains(entry.range)) {
            entry.has_shard = false;
            match entry.stage {
                ReplicaStage::Absent | ReplicaStage::Detaching => {}
                ReplicaStage::Serving if enabled(Mutation::LostShardServes) => {}
                ReplicaStage::Restoring(id) => {
                    self.restores.entry(id).and_modify(|restore| restore.is_void = true);
                }
                ReplicaStage::CatchingUp(_) | ReplicaStage::Serving => {
                    entry.stage = ReplicaStage::Detaching;
                    entry.is_recovering = true;
                    attached.insert(entry.range);
                }
                ReplicaStage::Draining => entry.stage = ReplicaStage::Detaching,
            }
        }

        self.has_changed = true;
        self.is_at_rest = false;
        self.detach(attached);
    }

    pub fn on_shard_back(&mut self, ranges: &RangeSet) {
        self.change(|entry| ranges.contains(entry.range), |entry| entry.has_shard = true);
        // A restore may have failed on this shard before its loss was reported.
        self.retry_at = MonotonicTime::MIN;
    }

    #[must_use]
    pub fn is_at_rest(&self) -> bool {
        self.is_at_rest
    }

    /// Starts the restores and drains that are due.
    pub fn advance(&mut self, now: MonotonicTime) {
        if self.is_at_rest {
            return;
        }
        let is_settled = now >= self.settled_at;
        let may_restore = now >= self.retry_at;
        // With both timers expired, this call starts everything that can be started.
        self.is_at_rest = is_settled && may_restore;

        // The first restore waits for all shards, so that the log is read only once for all initial replicas.
        let awaits_shards = !self.has_started && self.entries.iter().any(|entry| !entry.has_shard);
        if may_restore && !awaits_shards {
            self.restore(RestoreCause::Recovery, |entry| entry.is_recovering);
        }
        if may_restore && self.has_started {
            // Only one restore per cause runs at a time, so the second call does nothing if the first has started one.
            // Ranges with a role thus come first. Ranges that are only placed here also wait until placement is stable.
            self.restore(RestoreCause::Assignment, |entry| !entry.is_recovering && entry.role != ReplicaRole::None);
            self.restore(RestoreCause::Assignment, |entry| {
                !entry.is_recovering && is_settled && entry.demand == ReplicaDemand::Hold
            });
        }

        // At least one range stays: log readers derive their position from the ranges that they feed.
        if is_settled && self.entries.iter().any(|entry| entry.is_fed() && !entry.may_drain()) {
            let ranges = self.change(ReplicaEntry::may_drain, |entry| entry.stage = ReplicaStage::Draining);
            self.detach(ranges);
        }
    }

    /// Starts one restore for all absent replicas that are wanted, unless a restore for this cause is running.
    fn restore(&mut self, cause: RestoreCause, is_wanted: impl Fn(&ReplicaEntry) -> bool) {
        if self.restores.values().any(|restore| restore.cause == cause) {
            return;
        }

        let id = RestoreId(self.last_restore.0 + 1);
        let ranges = self
            .change(|entry| entry.may_restore() && is_wanted(entry), |entry| entry.stage = ReplicaStage::Restoring(id));
        if !ranges.is_empty() {
            self.last_restore = id;
            self.restores.insert(id, RunningRestore { cause, is_void: false });
            self.commands.push_back(ReplicaCommand::Restore { id, ranges, cause });
        }
    }

    fn detach(&mut self, ranges: RangeSet) {
        if enabled(Mutation::DropBeforeDetach) {
            self.on_detached(&ranges);
        }
        if !ranges.is_empty() {
            self.commands.push_back(ReplicaCommand::Detach(ranges));
        }
    }

    fn drop_where(&mut self, predicate: impl Fn(&ReplicaEntry) -> bool) {
        let ranges = self.change(predicate, |entry| entry.stage = ReplicaStage::Absent);
        if !ranges.is_empty() {
            self.commands.push_back(ReplicaCommand::Drop(ranges));
        }
    }

    /// Changes the matching entries and returns their ranges.
    fn change(&mut self, predicate: impl Fn(&ReplicaEntry) -> bool, change: impl Fn(&mut ReplicaEntry)) -> RangeSet {
        let mut ranges = RangeSet::default();
        for entry in self.entries.iter_mut().filter(|entry| predicate(entry)) {
            change(entry);
            ranges.insert(entry.range);
            self.has_changed = true;
            self.is_at_rest = false;
        }
        ranges
    }

    fn ranges_where(&self, predicate: impl Fn(&ReplicaEntry) -> bool) -> RangeSet {
        self.entries.iter().filter(|entry| predicate(entry)).map(|entry| entry.range).collect()
    }
}

#[cfg(test)]
mod tests;
