//! Helpers for the receiver tests, which check verdicts, exact effects and group positions.

mod frames;
mod joins;
mod mismatches;
mod ranges;

use featuregrid_protocol::frame::Frame;
use featuregrid_protocol::ids::{ControlIndex, Generation, NodeId, Offset, PartitionId, TopicId};
use featuregrid_protocol::position::PartitionPosition;
use featuregrid_protocol::range::RangeSet;
use featuregrid_protocol::time::Timestamp;

use super::{DropReason, FeedReceiver, FrameVerdict, ReceiverEffect};
use crate::feed::halt::HaltReason;
use crate::feed::messages::ToReader;
use crate::feed::tests::{chunk, incarnation, node_indexes, position_at, quarters};

const PARTITION: PartitionId = PartitionId(0);
const TOPIC: TopicId = TopicId([7; 16]);

fn at(millis: i64) -> Timestamp {
    Timestamp(millis * 1_000)
}

/// A receiver with log reader 0 that follows each set from its offset; generations count from 1.
fn receiver<const N: usize>(sets: [(RangeSet, Offset); N]) -> FeedReceiver {
    let mut receiver = FeedReceiver::new(incarnation(1, 1), TOPIC, PARTITION);
    let mut out = Vec::new();
    receiver.on_reader(at(0), NodeId(0), &mut out);
    for (set, next) in sets {
        receiver.add_ranges(at(0), &set, position_at(next, next as i64), &mut out);
    }
    receiver
}

/// A correct frame of generation `counter` over `[from, to)`.
fn frame(counter: u64, from: Offset, to: Offset) -> Frame {
    let max = |offset: Offset| if offset == 0 { i64::MIN } else { offset as i64 };
    let chunk = chunk(from, to, max(from), max(to));
    Frame {
        topic: TOPIC,
        partition: PARTITION,
        generation: Generation { incarnation: incarnation(1, 1), counter },
        chunk,
    }
}

/// Delivers a frame with only entry 0 active; returns the verdict and a summary of the effects.
fn receive(receiver: &mut FeedReceiver, millis: i64, frame: &Frame) -> (FrameVerdict, Vec<String>) {
    let mut out = Vec::new();
    let verdict = receiver.on_frame(at(millis), frame, &node_indexes([]), &mut out);
    (verdict, summarize(out))
}

fn apply(set: &RangeSet) -> FrameVerdict {
    FrameVerdict::Apply(std::sync::Arc::new(set.clone()))
}

/// The groups as (counter of the generation, number of ranges, next offset).
fn groups(receiver: &FeedReceiver) -> Vec<(u64, usize, Offset)> {
    receiver.groups().map(|(name, set, position)| (name.counter, set.len(), position.next)).collect()
}

fn ticks(receiver: &mut FeedReceiver, millis: i64) -> Vec<String> {
    let mut out = Vec::new();
    receiver.on_tick(at(millis), u64::MAX, &mut out);
    summarize(out)
}

fn summarize(effects: Vec<ReceiverEffect>) -> Vec<String> {
    let text = |effect| match effect {
        ReceiverEffect::Send { to, message } => match message {
            ToReader::Subscribe(m) => {
                format!("{to} subscribe #{} {} ranges at {}", m.generation.counter, m.set.len(), m.position.next)
            }
            ToReader::Unsubscribe(m) => format!("{to} unsubscribe #{}", m.generation.counter),
            ToReader::Nack(m) => {
                assert_eq!(
                    m.position,
                    position_at(m.position.next, m.position.max.0),
                    "a nack carries the full position"
                );
                format!("{to} nack #{} at {} {:?}", m.generation.counter, m.position.next, m.reason)
            }
            ToReader::Ack(m) => format!("{to} ack #{} {}", m.generation.counter, m.next),
        },
        ReceiverEffect::Mismatch(HaltReason::PrefixDiffers { next, .. }) => format!("mismatch at {next}"),
        ReceiverEffect::Mismatch(reason) => format!("mismatch: {reason:?}"),
        ReceiverEffect::Halt(reason) => format!("halt {reason}"),
    };
    effects.into_iter().map(text).collect()
}

fn position(next: Offset) -> PartitionPosition {
    position_at(next, next as i64)
}
