//! Decides whether a receiver applies a frame of rows (`docs/internals/protocols.md`, section A, rule R3).
//!
//! Key ranges at the same offset form a *group* with one subscription, whose id is called a *generation*. A frame is
//! applied only if it passes these checks, in this order:
//!
//! 1. The frame names the generation of a group, and the right topic.
//! 2. The frame begins exactly at the group's next offset.
//! 3. The frame was decoded under the version of the definitions (*control index*) that is in force at its offsets.
//! 4. The group is not waiting for a *join*, in which a lagging group catches up and the two merge.
//! 5. The sender and the group agree on the preceding record, and on the maximum event time so far.
//!
//! `reconcile` merges groups, and requests skipped frames again. `Mutation` branches are deliberate bugs that only
//! tests enable.

use std::sync::Arc;

use featuregrid_protocol::frame::Frame;
use featuregrid_protocol::ids::{Generation, Offset};
use featuregrid_protocol::limits::{MISMATCH_EVERY, NACK_EVERY};
use featuregrid_protocol::mutations;
use featuregrid_protocol::mutations::Mutation;
use featuregrid_protocol::position::RecordFingerprint;
use featuregrid_protocol::time::Timestamp;

use super::effect::{DropReason, FrameVerdict, ReceiverEffect};
use super::{ControlIndexLookup, FeedReceiver};
use crate::feed::halt::HaltReason;
use crate::feed::messages::NackReason;

/// Where a frame lies relative to the next offset of its group.
enum FrameLocation {
    /// All offsets of the frame were already applied.
    Behind,
    /// An empty keepalive frame at the next offset.
    Idle,
    /// The frame begins exactly at the next offset.
    Next,
    /// The frame begins after the next offset, or spans it.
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
            return self.mismatch(now, generation, None, out);
        }

        if let Some(group) = self.groups.get_mut(&generation) {
            group.last_received = Some(now);
        }
        match self.locate(generation, frame) {
            FrameLocation::Behind => {
                self.statistics.duplicates += 1;
                self.acknowledge(generation, out);
                return FrameVerdict::Dropped(DropReason::Duplicate);
            }
            FrameLocation::Idle => {
                self.acknowledge(generation, out);
                self.reconcile(now, out);
                return FrameVerdict::Dropped(DropReason::Idle);
            }
            FrameLocation::Gap => return self.gap(now, generation, out),
            FrameLocation::Next => {}
        }

        if let Err(dropped) = self.check_index(generation, frame, indexes) {
            return FrameVerdict::Dropped(dropped);
        }
        if self.waits_for_join(now, generation) {
            return self.drop_held(generation, out);
        }

        let Some(group) = self.groups.get_mut(&generation) else {
            return FrameVerdict::Dropped(DropReason::StaleGeneration);
        };
        // The sender and the group must agree on the preceding record and the maximum event time.
        let replaced = RecordFingerprint::conflict(group.position.last, frame.chunk.last_before);
        let disagrees = replaced.is_some() || frame.chunk.max_before != group.position.max;
        if disagrees && !mutations::enabled(Mutation::MaxOffsetDedup) {
            return self.mismatch(now, generation, replaced, out);
        }

        frame.chunk.advance(&mut group.position);
        let ranges = Arc::clone(&group.set);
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

    /// Drops a frame that contradicts the local position, and reports the mismatch. This does not halt the partition,
    /// because the sender may be the one that is wrong (trace A5). `replaced` is the offset of a record on which the
    /// two sides differ, if that is the cause.
    fn mismatch(
        &mut self,
        now: Timestamp,
        generation: Generation,
        replaced: Option<Offset>,
        out: &mut Vec<ReceiverEffect>,
    ) -> FrameVerdict {
        if let Some(group) = self.groups.get(&generation)
            && self.mismatch_throttle.due(now, MISMATCH_EVERY)
        {
            self.statistics.mismatches += 1;
            let partition = self.partition;
            out.push(ReceiverEffect::Mismatch(match replaced {
                Some(offset) => HaltReason::LogReplaced { partition, offset },
                None => HaltReason::PrefixDiffers { partition, next: group.position.next },
            }));
        }
        FrameVerdict::Dropped(DropReason::Mismatch)
    }

    /// An activation became known: requests the frames again that were dropped for their control index.
    pub fn on_control(&mut self, now: Timestamp, out: &mut Vec<ReceiverEffect>) {
        self.reconcile(now, out);
    }

    fn locate(&mut self, generation: Generation, frame: &Frame) -> FrameLocation {
        let next = self.groups.get(&generation).map_or(0, |group| group.position.next);
        if mutations::enabled(Mutation::MaxOffsetDedup) && frame.chunk.from < frame.chunk.to {
            let seen = self.to_largest;
            self.to_largest = seen.max(frame.chunk.to);
            return if frame.chunk.to <= seen { FrameLocation::Behind } else { FrameLocation::Next };
        }

        if frame.chunk.from == frame.chunk.to && frame.chunk.to == next {
            FrameLocation::Idle
        } else if frame.chunk.to <= next {
            FrameLocation::Behind
        } else if frame.chunk.from == next {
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
        // Repeated reports of the same gap are throttled, but a new gap is reported immediately.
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
        generation: Generation,
        frame: &Frame,
        indexes: &impl ControlIndexLookup,
    ) -> Result<(), DropReason> {
        if mutations::enabled(Mutation::B3ZombieIndex) {
            return Ok(());
        }
        if frame.chunk.index > indexes.newest() {
            self.skip(generation);
            return Err(DropReason::NewerIndex);
        }

        let in_force = |offset| indexes.index_at(self.partition, offset) == frame.chunk.index;
        // The index never decreases along a partition, so checking both ends is enough.
        if !in_force(frame.chunk.from) || !in_force(frame.chunk.to - 1) {
            self.statistics.other_index_frames += 1;
            return Err(DropReason::OtherIndex);
        }
        Ok(())
    }

    /// Drops a frame of a group that waits for a join. The acknowledgement keeps the subscription alive, and lets the
    /// sender send further frames.
    fn drop_held(&mut self, generation: Generation, out: &mut Vec<ReceiverEffect>) -> FrameVerdict {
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
