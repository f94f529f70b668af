//! Helpers for the sender tests, which check exact effects and counters.

mod chunks;
mod replays;
mod subscriptions;
mod switches;
mod time;

use featuregrid_protocol::ids::{ControlIndex, Generation, Offset, PartitionId, TopicId};
use featuregrid_protocol::position::PartitionPosition;
use featuregrid_protocol::range::RangeSet;
use featuregrid_protocol::time::Timestamp;

use super::{FeedOrigin, FeedSender, SenderEffect};
use crate::decode::DecodedChunk;
use crate::feed::messages::{FrameAck, FrameNack, NackReason, SubscribeRequest, ToReader, UnsubscribeRequest};
use crate::feed::tests::{chunk, incarnation, position_at};

const PARTITION: PartitionId = PartitionId(0);

fn at(millis: i64) -> Timestamp {
    Timestamp(millis * 1_000)
}

fn sender() -> FeedSender {
    sender_from(0)
}

/// A sender that starts at `next`, a multiple of ten.
fn sender_from(next: Offset) -> FeedSender {
    let origin = FeedOrigin { topic: TopicId([7; 16]), partition: PARTITION };
    FeedSender::new(incarnation(0, 1), origin, &boundary_position(next), ControlIndex(0), 0)
}

/// The n-th chunk covers `[10 n, 10 n + 10)`; the maximum event time equals the offset.
fn nth_chunk(n: u64) -> DecodedChunk {
    let max_before = if n == 0 { i64::MIN } else { n as i64 * 10 };
    chunk(n * 10, n * 10 + 10, max_before, n as i64 * 10 + 10)
}

/// The position at a multiple of ten.
fn boundary_position(next: Offset) -> PartitionPosition {
    position_at(next, next as i64)
}

/// Generation `counter` of node 1.
fn name(counter: u64) -> Generation {
    Generation { incarnation: incarnation(1, 1), counter }
}

fn subscribe(counter: u64, set: &RangeSet, position: PartitionPosition) -> ToReader {
    let subscriber = incarnation(1, 1);
    let generation = name(counter);
    ToReader::Subscribe(SubscribeRequest { partition: PARTITION, subscriber, generation, set: set.clone(), position })
}

fn nack(counter: u64, position: PartitionPosition, reason: NackReason) -> ToReader {
    ToReader::Nack(FrameNack { partition: PARTITION, generation: name(counter), position, reason })
}

fn ack(counter: u64, next: Offset) -> ToReader {
    ToReader::Ack(FrameAck { partition: PARTITION, generation: name(counter), next })
}

fn unsubscribe(counter: u64) -> ToReader {
    ToReader::Unsubscribe(UnsubscribeRequest { partition: PARTITION, generation: name(counter) })
}

/// Delivers a message; returns a summary of the effects.
fn deliver(sender: &mut FeedSender, millis: i64, message: ToReader) -> Vec<String> {
    let mut out = Vec::new();
    sender.on_message(at(millis), message, &mut out);
    summarize(out)
}

/// Delivers a live chunk; returns a summary of the effects.
fn push_chunk(sender: &mut FeedSender, chunk: DecodedChunk) -> Vec<String> {
    let mut out = Vec::new();
    sender.on_chunk(at(0), chunk, &mut out);
    summarize(out)
}

fn summarize(effects: Vec<SenderEffect>) -> Vec<String> {
    let text = |effect| match effect {
        SenderEffect::Send { frame, .. } => {
            format!(
                "frame #{} {}..{} {} rows",
                frame.generation.counter,
                frame.chunk.from,
                frame.chunk.to,
                frame.chunk.rows.len()
            )
        }
        SenderEffect::Included { answer, .. } => {
            format!("included #{} {}", answer.generation.counter, answer.included_from)
        }
        SenderEffect::Refused { answer, .. } => format!("refused #{} {:?}", answer.generation.counter, answer.reason),
        SenderEffect::OpenReplay { id, from, until } => {
            assert_eq!(from, expected_position(&from), "a replay starts from the subscriber's position");
            format!("open {} {}..{until}", id.0, from.next)
        }
        SenderEffect::PullReplay { id } => format!("pull {}", id.0),
        SenderEffect::CloseReplay { id } => format!("close {}", id.0),
        SenderEffect::Reread { from } => format!("reread {}", from.next),
    };
    effects.into_iter().map(text).collect()
}

/// The expected position at multiples of ten; otherwise `from`.
fn expected_position(from: &PartitionPosition) -> PartitionPosition {
    if from.next.is_multiple_of(10) { boundary_position(from.next) } else { from.clone() }
}
