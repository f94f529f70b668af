//! Frame acceptance (PROTOCOLS A3).
//!
//! The checks run in this order: generation, topic and leader, offsets, control index, holds, maximum event time.

use std::sync::Arc;

use featuregrid_protocol::frame::Frame;
use featuregrid_protocol::ids::{Generation, LeaderEpoch};
use featuregrid_protocol::limits::{NACK_EVERY, REQUEST_RETRY_AFTER};
use featuregrid_protocol::mutations;
use featuregrid_protocol::mutations::Mutation;
use featuregrid_protocol::time::Timestamp;

use super::effect::{DropReason, FrameVerdict, ReceiverEffect};
use super::{ControlIndexLookup, FeedReceiver};
use crate::feed::messages::NackReason;

/// Where a frame lies relative to `v`.
enum FrameLocation {
    Behind,
    Idle,
    Next,
    Gap,
}

impl FeedReceiver {
    /// Decides whether to apply a frame. `indexes` are the currently known activations.
    pub fn on_frame(
        &mut self,
        now: Timestamp,
        frame: &Frame,
        indexes: &impl ControlIndexLookup,
        out: &mut Vec<ReceiverEffect>,
    ) -> FrameVerdict {
        if self.halted.is_some() {
            return FrameVerdict::Dropped(DropReason::Halted);
        }
        if frame.partition != self.partition {
            return FrameVerdict::Dropped(DropReason::OtherPartition);
        }
        let Some(generation) = self.current(frame.generation) else {
            self.statistics.stale_generation_frames += 1;
            self.unsubscribe(frame.generation, out);
            return FrameVerdict::Dropped(DropReason::StaleGeneration);
        };
        if frame.topic != self.topic {
            return self.mismatch(now, generation, frame, out);
        }
        if let Err(dropped) = self.check_leader(now, generation, frame.leader_epoch, out) {
            return FrameVerdict::Dropped(dropped);
        }
        if let Some(group) = self.groups.get_mut(&generation) {
            group.last_received = now;
        }
        match self.locate(generation, frame) {
            FrameLocation::Behind => {
                self.statistics.duplicates += 1;
                self.acknowledge(generation, out);
                return FrameVerdict::Dropped(DropReason::Duplicate);
            }
            FrameLocation::Idle => {
                self.statistics.idle += 1;
                self.acknowledge(generation, out);
                self.reconcile(now, out);
                return FrameVerdict::Dropped(DropReason::Idle);
            }
            FrameLocation::Gap => return self.gap(now, generation, out),
            FrameLocation::Next => {}
        }
        if let Err(dropped) = self.check_index(now, generation, frame, indexes, out) {
            return FrameVerdict::Dropped(dropped);
        }
        if self.hold.is_some_and(|at| frame.to > at) || self.waits_for_join(now, generation) {
            return self.drop_held(generation, out);
        }
        let Some(group) = self.groups.get_mut(&generation) else {
            return FrameVerdict::Dropped(DropReason::StaleGeneration);
        };
        if frame.max_before != group.position.max && !mutations::enabled(Mutation::MaxOffsetDedup) {
            return self.mismatch(now, generation, frame, out);
        }
        group.advance(frame);
        let ranges = Arc::clone(&group.set);
        self.leader = Some(frame.leader_epoch);
        self.statistics.applied += 1;
        self.acknowledge(generation, out);
        self.reconcile(now, out);
        FrameVerdict::Apply(ranges)
    }

    /// The group that a frame may advance: only the one of its own generation.
    fn current(&self, generation: Generation) -> Option<Generation> {
        if self.groups.contains_key(&generation) {
            return Some(generation);
        }
        if mutations::enabled(Mutation::A3OldGeneration) { self.shared } else { None }
    }

    fn check_leader(
        &mut self,
        now: Timestamp,
        generation: Generation,
        leader: LeaderEpoch,
        out: &mut Vec<ReceiverEffect>,
    ) -> Result<(), DropReason> {
        let Some(since) = self.leader else { return Ok(()) };
        if leader < since {
            self.statistics.lower_leader_frames += 1;
            return Err(DropReason::LowerLeaderEpoch);
        }
        if leader > since {
            self.skip(generation);
            if self.leader_throttle.due(now, REQUEST_RETRY_AFTER) {
                out.push(ReceiverEffect::CheckTruncation { leader, since });
            }
            return Err(DropReason::LeaderUnchecked);
        }
        Ok(())
    }

    fn locate(&mut self, generation: Generation, frame: &Frame) -> FrameLocation {
        let next = self.groups.get(&generation).map_or(0, |group| group.position.next);
        if mutations::enabled(Mutation::MaxOffsetDedup) && frame.from < frame.to {
            let seen = self.to_largest;
            self.to_largest = seen.max(frame.to);
            return if frame.to <= seen { FrameLocation::Behind } else { FrameLocation::Next };
        }
        if frame.from == frame.to && frame.to == next {
            FrameLocation::Idle
        } else if frame.to <= next {
            FrameLocation::Behind
        } else if frame.from == next {
            FrameLocation::Next
        } else {
            FrameLocation::Gap
        }
    }

    fn gap(&mut self, now: Timestamp, generation: Generation, out: &mut Vec<ReceiverEffect>) -> FrameVerdict {
        if self.waits_for_join(now, generation) {
            return self.drop_held(generation, out);
        }
        self.statistics.gaps += 1;
        let Some(group) = self.groups.get_mut(&generation) else {
            return FrameVerdict::Dropped(DropReason::StaleGeneration);
        };
        if group.gap_at != group.position.next {
            group.gap_at = group.position.next;
            group.gap_reported.reset();
        }
        if group.gap_reported.due(now, NACK_EVERY) {
            self.nack(generation, NackReason::Gap, out);
        }
        FrameVerdict::Dropped(DropReason::Gap)
    }

    fn check_index(
        &mut self,
        now: Timestamp,
        generation: Generation,
        frame: &Frame,
        indexes: &impl ControlIndexLookup,
        out: &mut Vec<ReceiverEffect>,
    ) -> Result<(), DropReason> {
        if mutations::enabled(Mutation::B3ZombieIndex) {
            return Ok(());
        }
        if frame.index > indexes.newest() {
            self.skip(generation);
            if self.control_throttle.due(now, REQUEST_RETRY_AFTER) {
                out.push(ReceiverEffect::FetchControl { index: frame.index });
            }
            return Err(DropReason::NewerIndex);
        }
        let in_force = |offset| indexes.index_at(self.partition, offset) == frame.index;
        // The index never decreases along a partition, so checking both ends is enough.
        if !in_force(frame.from) || !in_force(frame.to - 1) {
            self.statistics.other_index_frames += 1;
            return Err(DropReason::OtherIndex);
        }
        Ok(())
    }

    /// Drops a frame of a waiting group. The acknowledgement keeps the subscription alive and returns credit.
    fn drop_held(&mut self, generation: Generation, out: &mut Vec<ReceiverEffect>) -> FrameVerdict {
        self.statistics.held_frames += 1;
        self.skip(generation);
        self.acknowledge(generation, out);
        FrameVerdict::Dropped(DropReason::Held)
    }

    /// Records that a dropped frame must be resent.
    fn skip(&mut self, generation: Generation) {
        if let Some(group) = self.groups.get_mut(&generation) {
            group.skipped = true;
        }
    }
}
