//! Resolves a mismatch between receiver and log reader by a cross-check with a second log reader.

use featuregrid_protocol::frame::Frame;
use featuregrid_protocol::ids::{Generation, TopicId};
use featuregrid_protocol::limits::REQUEST_RETRY_AFTER;
use featuregrid_protocol::position::PartitionPosition;
use featuregrid_protocol::time::Timestamp;

use super::FeedReceiver;
use super::effect::{DropReason, FrameVerdict, ReceiverEffect};
use crate::feed::halt::HaltReason;
use crate::feed::messages::NackReason;

/// The result of a second log reader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CrossCheck {
    pub topic: TopicId,
    /// The position that it computed for the requested offset.
    pub position: PartitionPosition,
}

impl FeedReceiver {
    /// Requests a cross-check. A single log reader cannot halt the partition, because it may have started without the
    /// maximum event time (trace A5).
    pub(super) fn mismatch(
        &mut self,
        now: Timestamp,
        generation: Generation,
        frame: &Frame,
        out: &mut Vec<ReceiverEffect>,
    ) -> FrameVerdict {
        if let Some(group) = self.groups.get(&generation)
            && self.cross_check_throttle.due(now, REQUEST_RETRY_AFTER)
        {
            self.statistics.second_readers += 1;
            out.push(ReceiverEffect::RequestCrossCheck {
                at: group.position.clone(),
                first: self.reader,
                frame_to: frame.to,
            });
        }
        FrameVerdict::Dropped(DropReason::Mismatch)
    }

    /// Handles a cross-check. If it confirms the local position, the first log reader must restart from there;
    /// otherwise the partition halts. A result for an offset that all groups have left is ignored.
    pub fn on_cross_check(&mut self, cross_check: &CrossCheck, out: &mut Vec<ReceiverEffect>) {
        self.cross_check_throttle.reset();
        if self.halted.is_some() {
            return;
        }
        let partition = self.partition;
        if cross_check.topic != self.topic {
            let expected = self.topic;
            let found = cross_check.topic;
            self.halt(HaltReason::TopicRecreated { partition, expected, found }, out);
            return;
        }
        let next = cross_check.position.next;
        let at_offset: Vec<(Generation, Timestamp)> = self
            .groups
            .iter()
            .filter(|(_, group)| group.position.next == next)
            .map(|(name, group)| (*name, group.position.max))
            .collect();
        for (name, max) in at_offset {
            if max == cross_check.position.max {
                self.nack(name, NackReason::WrongPrefix, out);
            } else {
                let found = cross_check.position.max;
                self.halt(HaltReason::PrefixDiffers { partition, next, expected: max, found }, out);
                return;
            }
        }
    }
}
