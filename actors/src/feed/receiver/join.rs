//! Merges lagging groups of ranges into the *frontier*, the node's main group, so that they share one subscription
//! (`docs/internals/protocols.md`, section A, rule R4).
//!
//! A *group* is a set of key ranges at one offset, identified by its generation. `shared` is the frontier's generation.
//! Identifiers call a merge a *join*.
//!
//! Groups merge only at equal offsets, but they advance in frames (batches of rows), which may end at different
//! offsets. So the leading group waits when the distance is at most one frame. If the other group overtakes it, that
//! one waits in turn, until both stop at the same offset.

use std::sync::Arc;

use featuregrid_protocol::ids::Generation;
use featuregrid_protocol::limits::{FRAME_RECORDS_MAX, JOIN_HOLD_BACKOFF, JOIN_HOLD_MAX};
use featuregrid_protocol::position::{PartitionPosition, RecordFingerprint};
use featuregrid_protocol::range::RangeSet;
use featuregrid_protocol::time::Timestamp;

use super::FeedReceiver;
use super::effect::ReceiverEffect;
use super::group::RangeGroup;
use crate::feed::halt::HaltReason;

/// Whether a group waits for a merge; one state per partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum JoinState {
    /// No groups are close.
    #[default]
    Apart,
    /// The leading group has been waiting since this time.
    Waiting(Timestamp),
    /// The wait timed out; no group waits until this time.
    Backoff(Timestamp),
}

impl FeedReceiver {
    /// Whether `generation` must wait for a lagging group that it is about to merge with.
    pub(super) fn waits_for_join(&self, now: Timestamp, generation: Generation) -> bool {
        let waiting = match self.joining {
            JoinState::Waiting(since) => now - since < JOIN_HOLD_MAX,
            JoinState::Apart | JoinState::Backoff(_) => false,
        };
        waiting && self.is_ahead(generation)
    }

    /// Whether this group is ahead of a group that it could merge with, by at most one frame.
    fn is_ahead(&self, generation: Generation) -> bool {
        let (Some(shared), Some(mine)) = (self.shared, self.groups.get(&generation)) else { return false };
        let close = |behind: &RangeGroup| {
            let distance = mine.position.next.saturating_sub(behind.position.next);
            distance > 0 && distance <= FRAME_RECORDS_MAX
        };
        // The frontier can merge with any group, but other groups only with the frontier.
        if generation == shared {
            self.groups.iter().any(|(id, other)| *id != shared && close(other))
        } else {
            self.groups.get(&shared).is_some_and(close)
        }
    }

    /// Runs after a position or the time changed: merges equal groups, starts or ends the wait, and requests the frames
    /// dropped during it.
    pub(super) fn reconcile(&mut self, now: Timestamp, out: &mut Vec<ReceiverEffect>) {
        if self.halted.is_some() {
            return;
        }

        self.join_equals(now, out);
        self.update_wait(now);
        self.request_skipped(now, out);
    }

    /// Starts a wait when two groups have come close. A wait that lasts too long ends in a backoff, so that a stuck
    /// group cannot hold up the other one.
    fn update_wait(&mut self, now: Timestamp) {
        if matches!(self.joining, JoinState::Backoff(until) if now < until) {
            return;
        }
        let are_groups_close = self.groups.keys().any(|id| self.is_ahead(*id));
        if !are_groups_close {
            self.joining = JoinState::Apart;
            return;
        }

        match self.joining {
            JoinState::Apart | JoinState::Backoff(_) => {
                self.statistics.join_waits += 1;
                self.joining = JoinState::Waiting(now);
            }
            JoinState::Waiting(since) => {
                if now - since >= JOIN_HOLD_MAX {
                    self.joining = JoinState::Backoff(now + JOIN_HOLD_BACKOFF);
                }
            }
        }
    }

    /// Merges the frontier with all groups at the same offset. Returns whether any were merged.
    pub(super) fn join_equals(&mut self, now: Timestamp, out: &mut Vec<ReceiverEffect>) -> bool {
        let Some(frontier) = self.shared.and_then(|id| self.groups.get(&id)) else { return false };
        let next = frontier.position.next;
        let equal: Vec<Generation> =
            self.groups.iter().filter(|(_, group)| group.position.next == next).map(|(id, _)| *id).collect();
        if equal.len() < 2 || self.halted.is_some() {
            return false;
        }

        let position = match self.agreed_position(frontier, &equal) {
            Ok(position) => position,
            Err(reason) => {
                self.halt(reason, out);
                return false;
            }
        };

        // Replace the groups by one with a new generation.
        let mut joined = Vec::new();
        for id in &equal {
            if let Some(group) = self.groups.remove(id) {
                joined.push(group);
            }
        }
        let set: RangeSet = joined.iter().flat_map(|group| group.set.iter()).collect();
        self.statistics.joins += joined.len() as u64 - 1;
        let merged = self.open(now, Arc::new(set), position);
        self.shared = Some(merged);
        self.subscribe(now, merged, out);
        for old in equal {
            self.unsubscribe(old, out);
        }
        true
    }

    /// The common position of the groups `equal`, which are at the frontier's offset. Fails if they disagree on the
    /// last record, the maximum event time or the counters.
    fn agreed_position(&self, frontier: &RangeGroup, equal: &[Generation]) -> Result<PartitionPosition, HaltReason> {
        let partition = self.partition;
        let groups = || equal.iter().filter_map(|id| self.groups.get(id));

        // Not every group knows its last record.
        let last = groups().find_map(|group| group.position.last);
        for known in groups().filter_map(|group| group.position.last) {
            if let Some(offset) = RecordFingerprint::conflict(last, Some(known)) {
                return Err(HaltReason::LogReplaced { partition, offset });
            }
        }

        let expected = &frontier.position;
        let differing =
            groups().find(|group| group.position.max != expected.max || group.position.counters != expected.counters);
        // The error names one range of each side.
        if let Some(group) = differing
            && let Some(one) = frontier.set.iter().next()
            && let Some(other) = group.set.iter().next()
        {
            return Err(HaltReason::PositionsDiffer { partition, next: expected.next, one, other });
        }
        Ok(PartitionPosition { last, ..expected.clone() })
    }
}
