//! Adds ranges to a feed receiver and removes them, switches its log reader, and dispatches the reader's messages.
//!
//! The *log reader* is the node that decodes a partition, and sends its rows in *frames* to the nodes that subscribe
//! for some key ranges. Ranges at the same position form a group with one subscription, whose id is a *generation*. Any
//! change to a group's set of ranges creates a new generation.
//!
//! The node's main group is the *frontier*, and the field `shared` has its generation. Other groups merge into the
//! frontier when they are at its offset (`join_equals`). To let that happen, `reconcile` makes a group wait for one
//! that is close behind.

use std::sync::Arc;

use featuregrid_protocol::ids::{Generation, NodeId};
use featuregrid_protocol::position::PartitionPosition;
use featuregrid_protocol::range::{RangeId, RangeSet};
use featuregrid_protocol::time::Timestamp;

use super::effect::ReceiverEffect;
use super::group::RangeGroup;
use super::{ControlIndexLookup, FeedReceiver};
use crate::feed::halt::HaltReason;
use crate::feed::messages::{
    NackReason, SubscriptionAccepted, SubscriptionRefusalReason, SubscriptionRefused, ToReceiver,
};

impl FeedReceiver {
    /// Follows `range` from `position`, the position of its state. A range that is already followed restarts there.
    pub fn add_range(
        &mut self,
        now: Timestamp,
        range: RangeId,
        position: PartitionPosition,
        out: &mut Vec<ReceiverEffect>,
    ) {
        self.add_ranges(now, &RangeSet::from_iter([range]), position, out);
    }

    /// Follows `set` from one common `position` on. The ranges form one group, so the reader re-reads any older records
    /// for all of them together.
    pub fn add_ranges(
        &mut self,
        now: Timestamp,
        set: &RangeSet,
        position: PartitionPosition,
        out: &mut Vec<ReceiverEffect>,
    ) {
        if set.is_empty() {
            return;
        }

        self.remove_from_groups(now, set, out);
        let generation = self.open(now, Arc::new(set.clone()), position);
        // The first group becomes the frontier. A later one at the frontier's offset is merged into it, and the merged
        // group is already subscribed.
        self.shared.get_or_insert(generation);
        let has_merged = self.join_equals(now, out);
        if !has_merged {
            self.subscribe(now, generation, out);
        }
        self.reconcile(now, out);
    }

    /// Stops following `range`.
    pub fn drop_range(&mut self, now: Timestamp, range: RangeId, out: &mut Vec<ReceiverEffect>) {
        self.drop_ranges(now, &RangeSet::from_iter([range]), out);
    }

    /// Stops following `set`. The rest of a group gets a new generation, so that a frame in flight cannot be mistaken
    /// for one of the smaller set.
    pub fn drop_ranges(&mut self, now: Timestamp, set: &RangeSet, out: &mut Vec<ReceiverEffect>) {
        self.remove_from_groups(now, set, out);
        self.reconcile(now, out);
    }

    fn remove_from_groups(&mut self, now: Timestamp, set: &RangeSet, out: &mut Vec<ReceiverEffect>) {
        let touches = |group: &RangeGroup| set.iter().any(|range| group.set.overlaps(range));
        let touched: Vec<Generation> =
            self.groups.iter().filter(|(_, group)| touches(group)).map(|(generation, _)| *generation).collect();

        for generation in touched {
            let Some(group) = self.groups.remove(&generation) else { continue };
            let rest = group.set.difference(set);
            let new_generation = if rest.is_empty() {
                None
            } else {
                let opened = self.open(now, Arc::new(rest), group.position);
                self.subscribe(now, opened, out);
                Some(opened)
            };
            self.unsubscribe(generation, out);
            if self.shared == Some(generation) {
                self.shared = new_generation.or_else(|| self.largest());
            }
        }
    }

    /// Switches to `reader` and subscribes all groups there.
    pub fn on_reader(&mut self, now: Timestamp, reader: NodeId, out: &mut Vec<ReceiverEffect>) {
        if self.reader == Some(reader) {
            return;
        }

        let generations: Vec<Generation> = self.groups.keys().copied().collect();
        for generation in &generations {
            self.unsubscribe(*generation, out);
        }
        self.reader = Some(reader);
        for generation in generations {
            self.subscribe(now, generation, out);
        }
    }

    /// Handles a message from a log reader. Only a frame has a verdict; see [`FeedReceiver::on_frame`].
    pub fn on_message(
        &mut self,
        now: Timestamp,
        message: &ToReceiver,
        indexes: &impl ControlIndexLookup,
        out: &mut Vec<ReceiverEffect>,
    ) -> Option<super::FrameVerdict> {
        match message {
            ToReceiver::Frame(frame) => return Some(self.on_frame(now, frame, indexes, out)),
            ToReceiver::Included(answer) => self.on_included(now, answer),
            ToReceiver::Refused(answer) => self.on_refused(answer, out),
        }
        None
    }

    /// The reader has accepted a subscription, which counts as a sign that the reader is alive.
    fn on_included(&mut self, now: Timestamp, answer: &SubscriptionAccepted) {
        if let Some(group) = self.groups.get_mut(&answer.generation) {
            group.last_received = Some(now);
        }
    }

    fn on_refused(&mut self, answer: &SubscriptionRefused, out: &mut Vec<ReceiverEffect>) {
        let Some(group) = self.groups.get(&answer.generation) else { return };
        let next = group.position.next;
        match answer.reason {
            SubscriptionRefusalReason::RetentionPassed { earliest } if earliest > next && self.halted.is_none() => {
                let partition = self.partition;
                self.halt(HaltReason::RetentionPassed { partition, next, earliest }, out);
            }
            // A late reply about an older position, or a transient refusal.
            SubscriptionRefusalReason::RetentionPassed { .. } | SubscriptionRefusalReason::TooMany => {}
        }
    }

    /// Creates a group with a new generation.
    pub(super) fn open(&mut self, now: Timestamp, set: Arc<RangeSet>, position: PartitionPosition) -> Generation {
        let generation = self.generations.allocate();
        self.groups.insert(generation, RangeGroup::new(set, position, now));
        generation
    }

    /// The group that becomes the frontier when the frontier's last range left.
    fn largest(&self) -> Option<Generation> {
        let size = |group: &RangeGroup| (group.set.len(), group.position.next);
        self.groups.iter().max_by_key(|(_, group)| size(group)).map(|(generation, _)| *generation)
    }

    /// Asks the reader to send again the frames that groups have dropped because they could not apply them yet. A group
    /// that still waits for another to catch up is left out.
    pub(super) fn request_skipped(&mut self, now: Timestamp, out: &mut Vec<ReceiverEffect>) {
        let skipped: Vec<Generation> =
            self.groups.iter().filter(|(_, group)| group.skipped).map(|(generation, _)| *generation).collect();
        for generation in skipped {
            if !self.waits_for_join(now, generation) {
                self.nack(generation, NackReason::Resume, out);
            }
        }
    }
}
