//! Bundles the feed messages of one thread by node, and paces the reading of the log (`docs/internals/protocols.md`,
//! section A, rule R8).
//!
//! A message between nodes costs as much as dozens of rows, and every decoded batch of records (a chunk) causes one
//! message (a frame) for every subscriber. Short pauses between reads make the batches larger and fewer.

use std::collections::BTreeMap;

use featuregrid_protocol::ids::NodeId;
use featuregrid_protocol::limits::FRAME_CREDITS;
use featuregrid_protocol::time::{Span, Timestamp};

use super::{FeedMessage, FrameAck, ToReader};

/// The size of the rows at which a bundle is full.
const BUNDLE_BYTES: usize = 256 << 10;
/// The number of messages at which a bundle is full.
const BUNDLE_MESSAGES: usize = 64;
/// The pause for each node that was sent frames. A thread at the end of the log thus sends about a thousand bundles a
/// second.
const PAUSE_PER_NODE: Span = Span::millis(1);
/// Bounds what the pauses add to the age of an event.
const PAUSE_MAX: Span = Span::millis(20);
/// How much pause time a thread may skip after a quiet period, so that occasional events never wait.
const BURST: Span = Span::millis(100);

/// Messages that travel to a node together.
#[derive(Clone, Debug)]
pub struct FeedBundle {
    pub to: NodeId,
    pub messages: Vec<FeedMessage>,
}

#[derive(Debug)]
struct DelayedAck {
    latest: FrameAck,
    /// How many acknowledgements `latest` represents, including itself.
    count: usize,
}

#[derive(Debug, Default)]
struct PendingMessages {
    acks: Vec<DelayedAck>,
    others: Vec<FeedMessage>,
}

impl PendingMessages {
    /// Whether a message is a frame that covers offsets, unlike a keepalive.
    fn has_data_frame(&self) -> bool {
        self.others.iter().filter_map(FeedMessage::chunk).any(|chunk| chunk.from < chunk.to)
    }

    /// Appends the messages to `bundles`, acknowledgements first, and starts a new bundle whenever one is full.
    fn pack(self, to: NodeId, bundles: &mut Vec<FeedBundle>) {
        let mut messages: Vec<_> =
            self.acks.iter().map(|ack| FeedMessage::ToReader(ToReader::Ack(ack.latest))).collect();
        let mut bytes = 0;
        for message in self.others {
            let added = message.chunk().map_or(0, |chunk| chunk.rows.bytes());
            // The first rows of a bundle are accepted whatever their size.
            let exceeds_size = bytes > 0 && bytes + added > BUNDLE_BYTES;
            if exceeds_size || messages.len() >= BUNDLE_MESSAGES {
                bundles.push(FeedBundle { to, messages: std::mem::take(&mut messages) });
                bytes = 0;
            }
            bytes += added;
            messages.push(message);
        }
        bundles.push(FeedBundle { to, messages });
    }
}

#[derive(Debug)]
pub struct FeedOutbox {
    pending: BTreeMap<NodeId, PendingMessages>,
    /// The earliest time for the next read of the log.
    next_read: Timestamp,
}

impl Default for FeedOutbox {
    fn default() -> Self {
        Self { pending: BTreeMap::new(), next_read: Timestamp::MIN }
    }
}

impl FeedOutbox {
    pub fn push(&mut self, to: NodeId, message: FeedMessage) {
        let PendingMessages { acks, others } = self.pending.entry(to).or_default();
        let FeedMessage::ToReader(ToReader::Ack(latest)) = message else { return others.push(message) };

        // Acknowledgements are cumulative, so only the latest one of each subscription is sent.
        let is_same_subscription =
            |ack: &FrameAck| ack.partition == latest.partition && ack.generation == latest.generation;
        match acks.iter_mut().find(|delayed| is_same_subscription(&delayed.latest)) {
            Some(earlier) => *earlier = DelayedAck { latest, count: earlier.count + 1 },
            None => acks.push(DelayedAck { latest, count: 1 }),
        }
    }

    /// Takes the bundles that must be sent now. Acknowledgements alone wait until they cover half of the frames that a
    /// sender may have unacknowledged.
    pub fn take_urgent(&mut self, now: Timestamp) -> Vec<FeedBundle> {
        self.take(now, |pending| {
            !pending.others.is_empty() || pending.acks.iter().any(|ack| ack.count >= FRAME_CREDITS / 2)
        })
    }

    /// Takes all pending bundles. Call this on each tick of the feeds.
    pub fn take_all(&mut self, now: Timestamp) -> Vec<FeedBundle> {
        self.take(now, |_| true)
    }

    /// How long to wait before the next read of the log, so that records accumulate. Does not apply during a backlog.
    #[must_use]
    pub fn pause(&self, now: Timestamp) -> Option<Span> {
        (now < self.next_read).then(|| self.next_read - now)
    }

    fn take(&mut self, now: Timestamp, is_due: impl Fn(&PendingMessages) -> bool) -> Vec<FeedBundle> {
        let mut bundles = Vec::new();
        let mut fed_nodes = 0;
        for (to, due) in self.pending.extract_if(.., |_, pending| is_due(pending)) {
            fed_nodes += i64::from(due.has_data_frame());
            due.pack(to, &mut bundles);
        }

        if fed_nodes > 0 {
            let pause = Span(PAUSE_PER_NODE.0 * fed_nodes).min(PAUSE_MAX);
            // After a quiet period, counting starts at `now - BURST`. With pauses of 1 ms, about 100 reads then pass
            // before `next_read` reaches the present and the thread has to wait.
            self.next_read = self.next_read.clamp(now - BURST, now) + pause;
        }
        bundles
    }
}

#[cfg(test)]
mod tests {
    use featuregrid_protocol::frame::DecodedChunk;
    use featuregrid_protocol::ids::{ControlIndex, Generation, Incarnation, PartitionId};

    use super::*;
    use crate::feed::ToReceiver;

    const NOW: Timestamp = Timestamp(0);

    fn ack(partition: u32, next: u64) -> FeedMessage {
        FeedMessage::ToReader(ToReader::Ack(FrameAck {
            partition: PartitionId(partition),
            generation: Generation::default(),
            next,
        }))
    }

    fn frame(partition: u32) -> FeedMessage {
        let chunk = DecodedChunk {
            index: ControlIndex(0),
            from: 0,
            to: 1,
            max_before: NOW,
            max_after: NOW,
            last_before: None,
            last_after: None,
            deltas: Default::default(),
            rows: Default::default(),
        };
        FeedMessage::ToReceiver {
            to: Incarnation::default(),
            message: ToReceiver::Frame(chunk.into_local_frame(PartitionId(partition))),
        }
    }

    fn contents(bundles: Vec<FeedBundle>) -> Vec<Vec<FeedMessage>> {
        bundles.into_iter().map(|bundle| bundle.messages).collect()
    }

    #[test]
    fn acknowledgements_wait_for_half_of_the_credit_another_message_or_a_tick() {
        let mut outbox = FeedOutbox::default();
        let mut push = |message| {
            outbox.push(NodeId(1), message);
            contents(outbox.take_urgent(NOW))
        };
        assert!([ack(0, 1), ack(1, 7), ack(0, 2), ack(0, 3)].into_iter().all(|it| push(it).is_empty()));
        assert_eq!(push(ack(0, 4)), [[ack(0, 4), ack(1, 7)]]);
        assert!(push(ack(0, 5)).is_empty());
        assert_eq!(push(frame(2)), [[ack(0, 5), frame(2)]]);
        assert!(push(ack(0, 6)).is_empty());
        assert_eq!(contents(outbox.take_all(NOW)), [[ack(0, 6)]]);
        assert!(outbox.take_all(NOW).is_empty());
    }

    #[test]
    fn bundles_are_bounded_and_keep_the_order() {
        let mut outbox = FeedOutbox::default();
        (0..100).for_each(|partition| outbox.push(NodeId(1), frame(partition)));
        let bundles = contents(outbox.take_urgent(NOW));
        assert_eq!(bundles.iter().map(Vec::len).collect::<Vec<_>>(), [64, 36]);
        assert_eq!(bundles.concat(), (0..100).map(frame).collect::<Vec<_>>());
    }

    #[test]
    fn only_a_steady_stream_is_paced() {
        for (nodes, millis) in [(2, 2), (9, 9), (99, 20)] {
            let mut outbox = FeedOutbox::default();
            let send = |_| {
                (0..nodes).for_each(|node| outbox.push(NodeId(node), frame(0)));
                outbox.take_urgent(NOW);
                outbox.pause(NOW)
            };
            let pauses: Vec<_> = (0..100).map(send).collect();
            assert_eq!(pauses[..5], [None; 5]);
            assert_eq!(pauses.into_iter().max(), Some(Some(Span::millis(millis))));
        }
    }
}
