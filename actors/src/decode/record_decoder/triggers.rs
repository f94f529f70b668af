//! Adds the trigger rows of sinks to the chunks of a decoder.

use featuregrid_protocol::ids::Offset;
use featuregrid_protocol::time::Timestamp;

use super::RecordDecoder;
use crate::decode::DecodedChunk;
use crate::decode::trigger::TriggerProjector;

impl RecordDecoder {
    /// Call it again after each [`Self::switch`], and [`Self::take_ended`] after each record.
    pub(crate) fn enable_triggers(&mut self) {
        self.triggers = TriggerProjector::new(&self.plan, self.partition.source());
    }

    #[inline]
    pub(crate) fn take_ended(&mut self, into: &mut Vec<DecodedChunk>) {
        if self.ended.is_some() {
            into.extend(self.ended.take());
        }
    }

    /// Ends the open chunk before a record that would move the state too far past its earlier events (trace S7).
    pub(super) fn make_room(&mut self, offset: Offset, max: Timestamp) {
        while self.triggers.as_mut().is_some_and(|triggers| !triggers.admits(max)) {
            self.position.next = offset;
            self.ended = self.cut();
            self.position.next = offset + 1;
        }
    }
}
