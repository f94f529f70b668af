//! Tests of live chunks, credit and nacks.

use featuregrid_protocol::limits::{FRAME_CREDITS, RING_CHUNKS_MAX};

use super::*;
use crate::feed::tests::quarters;

fn live() -> FeedSender {
    let mut sender = sender();
    deliver(&mut sender, 0, subscribe(1, &quarters([0]), position_at(0, 0)));
    sender
}

#[test]
fn frame_carries_all_fields_that_a_receiver_checks() {
    let mut sender = live();
    let mut out = Vec::new();
    sender.on_chunk(at(5), nth_chunk(0), &mut out);
    let [SenderEffect::Send { to, frame }] = &out[..] else { panic!("{out:?}") };
    assert_eq!((*to, frame.topic, frame.partition), (incarnation(1, 1), TopicId([7; 16]), PARTITION));
    assert_eq!((frame.chunk.index, frame.generation), (ControlIndex(0), name(1)));
    assert_eq!(
        (frame.chunk.from, frame.chunk.to, frame.chunk.max_before, frame.chunk.max_after),
        (0, 10, Timestamp::MIN, Timestamp(10))
    );
    assert_eq!(frame.chunk.deltas.records, 10, "the accounting is of all ranges");
    assert_eq!(frame.chunk.rows.heads().iter().map(|head| head.place.offset()).collect::<Vec<_>>(), [0, 4, 8]);
}

#[test]
fn non_contiguous_chunk_is_ignored() {
    let mut sender = live();
    assert_eq!(push_chunk(&mut sender, nth_chunk(1)), [""; 0]);
    assert_eq!(sender.head().next, 0);
}

#[test]
fn sending_needs_credit_and_acks_are_cumulative() {
    let mut sender = live();
    for n in 0..FRAME_CREDITS as u64 {
        assert_eq!(push_chunk(&mut sender, nth_chunk(n)).len(), 1);
    }
    assert_eq!(push_chunk(&mut sender, nth_chunk(8)), [""; 0]);
    assert_eq!(deliver(&mut sender, 0, ack(1, 10)), ["frame #1 80..90 3 rows"]);
    assert_eq!(deliver(&mut sender, 0, ack(1, 10)), [""; 0], "a copy gives nothing back");
    push_chunk(&mut sender, nth_chunk(9));
    assert_eq!(deliver(&mut sender, 0, ack(1, 90)), ["frame #1 90..100 2 rows"]);
}

#[test]
fn slow_subscriber_gets_a_replay_without_delaying_the_fast_one() {
    let mut sender = live();
    deliver(&mut sender, 0, subscribe(2, &quarters([1]), position_at(0, 0)));
    let mut seen = 0;
    for n in 0..=(RING_CHUNKS_MAX + FRAME_CREDITS) as u64 {
        seen += push_chunk(&mut sender, nth_chunk(n)).iter().filter(|effect| effect.starts_with("frame #2")).count();
        deliver(&mut sender, 0, ack(2, n * 10 + 10));
    }
    assert_eq!(seen, RING_CHUNKS_MAX + FRAME_CREDITS + 1, "the quick one got everything at once");
    assert_eq!((sender.statistics.fell_behind, sender.statistics.replays), (1, 1));
    assert_eq!(deliver(&mut sender, 0, ack(1, 80)), ["pull 1"], "credit is what a replay waits for");
    let mut out = Vec::new();
    sender.on_replay_chunk(at(0), super::super::ReplayId(1), &nth_chunk(8), &mut out);
    assert_eq!(summarize(out), ["frame #1 80..90 3 rows", "pull 1"]);
}

#[test]
fn nack_resends_from_the_receivers_position() {
    let mut sender = live();
    push_chunk(&mut sender, nth_chunk(0));
    push_chunk(&mut sender, nth_chunk(1));
    let again = deliver(&mut sender, 0, nack(1, position_at(0, 0), NackReason::Gap));
    assert_eq!(again, ["frame #1 0..10 3 rows", "frame #1 10..20 2 rows"]);
    let inside = deliver(&mut sender, 0, nack(1, position_at(4, 4), NackReason::Gap));
    assert_eq!(inside, ["frame #1 4..10 2 rows", "frame #1 10..20 2 rows"], "the reader re-cuts at v");
    let other = deliver(&mut sender, 0, nack(1, boundary_position(10), NackReason::Resume));
    assert_eq!(other, ["frame #1 10..20 2 rows"]);
}

#[test]
fn nack_older_than_an_ack_is_ignored() {
    let mut sender = live();
    push_chunk(&mut sender, nth_chunk(0));
    deliver(&mut sender, 0, ack(1, 10));
    assert_eq!(deliver(&mut sender, 0, nack(1, position_at(0, 0), NackReason::Gap)), [""; 0]);
    assert_eq!(deliver(&mut sender, 0, nack(2, position_at(0, 0), NackReason::Gap)), [""; 0], "unknown generation");
}
