//! The mailbox of a shard actor, with a write buffer for frames. A *frame* holds the rows of an interval of offsets,
//! and a *share* is the part of it that belongs to this shard.
//!
//! Waking a shard costs as much as applying dozens of rows. So frames collect in an open batch, which is sent when it
//! is full or ahead of any other message. Every message therefore sees all frames before it, as if there were no
//! buffer.

use std::sync::{Arc, Weak};

use featuregrid_protocol::frame::Frame;
use featuregrid_protocol::position::OffsetVector;
use parking_lot::Mutex;
use ractor::ActorRef;
use tokio::sync::OwnedSemaphorePermit;

use super::handle::ShardStopped;
use super::message::ShardMessage;
use crate::shard::{FrameBatch, FrameShare};

#[derive(Debug)]
pub(super) struct ShardMailbox {
    pub(super) actor: ActorRef<ShardMessage>,
    /// Held while sending, so that no message overtakes a batch.
    buffer: Mutex<FrameBuffer>,
}

#[derive(Debug, Default)]
struct FrameBuffer {
    /// The batch that is being filled, and the permit that counts it towards the limit of unapplied batches.
    open: Option<(FrameBatch, OwnedSemaphorePermit)>,
    /// Offsets that requests in the shard wait for. A frame that reaches one is sent at once.
    awaited: Vec<Weak<OffsetVector>>,
}

impl ShardMailbox {
    pub(super) fn new(actor: ActorRef<ShardMessage>) -> Self {
        Self { actor, buffer: Mutex::default() }
    }

    /// Adds `share` to the open batch. Opening a new batch needs a permit, so returns `false` if `permit` yields none.
    pub(super) fn push(
        &self,
        share: FrameShare<'_>,
        permit: impl FnOnce() -> Option<OwnedSemaphorePermit>,
    ) -> Result<bool, ShardStopped> {
        let mut buffer = self.buffer.lock();
        if buffer.open.is_none() {
            buffer.open = permit().map(|permit| (FrameBatch::default(), permit));
        }
        let Some((batch, _)) = &mut buffer.open else { return Ok(false) };

        batch.push(share);
        if batch.is_full() || buffer.is_awaited(share.frame) {
            self.send_batch(&mut buffer)?;
        }
        Ok(true)
    }

    pub(super) fn flush(&self) -> Result<(), ShardStopped> {
        self.send_batch(&mut self.buffer.lock())
    }

    pub(super) fn send(&self, message: ShardMessage) -> Result<(), ShardStopped> {
        let mut buffer = self.buffer.lock();
        self.send_batch(&mut buffer)?;
        self.actor.cast(message).map_err(|_| ShardStopped)
    }

    /// Until `offsets` is dropped, the frames that reach them do not wait in the buffer.
    pub(super) fn await_offsets(&self, offsets: &Arc<OffsetVector>) {
        let awaited = &mut self.buffer.lock().awaited;
        awaited.retain(|other| other.strong_count() > 0);
        awaited.push(Arc::downgrade(offsets));
    }

    pub(super) fn has_open_batch(&self) -> bool {
        self.buffer.lock().open.is_some()
    }

    fn send_batch(&self, buffer: &mut FrameBuffer) -> Result<(), ShardStopped> {
        let Some((batch, permit)) = buffer.open.take() else { return Ok(()) };
        self.actor.cast(ShardMessage::Apply(batch, permit)).map_err(|_| ShardStopped)
    }
}

impl FrameBuffer {
    fn is_awaited(&self, Frame { partition, chunk, .. }: &Frame) -> bool {
        let mut awaited = self.awaited.iter().filter_map(Weak::upgrade).map(|offsets| offsets.get(*partition));
        awaited.any(|offset| chunk.from < offset && offset <= chunk.to)
    }
}
