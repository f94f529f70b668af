//! Resolves a mismatch between receiver and log reader by a cross-check with a second log reader.

use featuregrid_protocol::frame::Frame;
use featuregrid_protocol::ids::{Generation, TopicId};
use featuregrid_protocol::limits::REQUEST_RETRY_AFTER;
use featuregrid_protocol::position::PartitionPosition;
use featuregrid_protocol::time::Timestamp;

use super::Receiver;
use super::effect::{Dropped, Effect, Verdict};
use crate::feed::halt::HaltReason;
use crate::feed::messages::NackReason;

/// The result of a second log reader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Opinion {
    pub topic: TopicId,
    /// The position that it computed for the requested offset.
    pub position: PartitionPosition,
}

impl Receiver {
    /// Requests a cross-check. A single log reader cannot halt the partition, because it may have started without the
    /// maximum event time (trace A5).
    pub(super) fn mismatch(
        &mut self,
        now: Timestamp,
        generation: Generation,
        frame: &Frame,
        out: &mut Vec<Effect>,
    ) -> Verdict {
        if let Some(group) = self.groups.get(&generation)
            && self.second_asked.due(now, REQUEST_RETRY_AFTER)
        {
            self.statistics.second_readers += 1;
            out.push(Effect::AskSecondReader { at: group.position.clone(), first: self.reader, frame_to: frame.to });
        }
        Verdict::Dropped(Dropped::Mismatch)
    }

    /// Handles a cross-check. If it confirms the local position, the first log reader must restart from there;
    /// otherwise the partition halts. A result for an offset that all groups have left is ignored.
    pub fn on_second_reader(&mut self, opinion: &Opinion, out: &mut Vec<Effect>) {
        self.second_asked.answered();
        if self.halted.is_some() {
            return;
        }
        let partition = self.partition;
        if opinion.topic != self.topic {
            let expected = self.topic;
            let found = opinion.topic;
            self.halt(HaltReason::TopicRecreated { partition, expected, found }, out);
            return;
        }
        let next = opinion.position.next;
        let here: Vec<(Generation, Timestamp)> = self
            .groups
            .iter()
            .filter(|(_, group)| group.position.next == next)
            .map(|(name, group)| (*name, group.position.max))
            .collect();
        for (name, max) in here {
            if max == opinion.position.max {
                self.nack(name, NackReason::WrongPrefix, out);
            } else {
                let found = opinion.position.max;
                self.halt(HaltReason::PrefixDiffers { partition, next, expected: max, found }, out);
                return;
            }
        }
    }
}
