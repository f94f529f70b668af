//! Adds trigger rows to the chunks of a decoder. A trigger row carries the key and fields of an event to a sink.

use featuregrid_protocol::ids::Offset;
use featuregrid_protocol::time::Timestamp;

use super::RecordDecoder;
use crate::decode::DecodedChunk;
use crate::decode::trigger::TriggerProjector;

impl RecordDecoder {
    /// Enables trigger rows. Call this again after each [`Self::switch`], and call [`Self::take_ended`] after each
    /// record.
    pub(crate) fn enable_triggers(&mut self) {
        self.triggers = TriggerProjector::new(&self.plan, self.partition.source());
    }

    /// Appends the chunk that `make_room` has ended, if any, to `into`.
    #[inline]
    pub(crate) fn take_ended(&mut self, into: &mut Vec<DecodedChunk>) {
        if self.ended.is_some() {
            into.extend(self.ended.take());
        }
    }

    /// Ends the open chunk before the record at `offset` if the new maximum event time `max` is too far past the
    /// chunk's earlier events, which sinks could then no longer evaluate (trace S7).
    pub(super) fn make_room(&mut self, offset: Offset, max: Timestamp) {
        // After the cut, the second call of `admits` registers `max` as the first time of the new chunk.
        while self.triggers.as_mut().is_some_and(|triggers| !triggers.admits(max)) {
            self.position.next = offset;
            self.ended = self.cut();
            self.position.next = offset + 1;
        }
    }
}
