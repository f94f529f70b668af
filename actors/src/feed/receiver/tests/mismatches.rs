//! Tests of cross-checks: the partition halts only if two log readers disagree with the receiver.

use super::*;
use crate::feed::receiver::CrossCheck;

fn awaiting_cross_check() -> FeedReceiver {
    let mut receiver = receiver([(quarters([0]), 10)]);
    let wrong = Frame { max_before: Timestamp::MIN, ..frame(1, 10, 20) };
    let (verdict, effects) = receive(&mut receiver, 1, &wrong);
    assert_eq!(verdict, FrameVerdict::Dropped(DropReason::Mismatch));
    assert_eq!(effects, ["ask at 10 not Some(NodeId(0))"]);
    assert_eq!(receive(&mut receiver, 2, &wrong).1, [""; 0], "asked already");
    assert_eq!(receive(&mut receiver, 301, &wrong).1.len(), 1, "no answer came");
    receiver
}

fn deliver_cross_check(receiver: &mut FeedReceiver, topic: TopicId, position: PartitionPosition) -> Vec<String> {
    let mut out = Vec::new();
    receiver.on_cross_check(&CrossCheck { topic, position }, &mut out);
    summarize(out)
}

#[test]
fn confirming_cross_check_restarts_the_first_reader() {
    let mut receiver = awaiting_cross_check();
    assert_eq!(deliver_cross_check(&mut receiver, TOPIC, position(10)), ["n0 nack #1 at 10 WrongPrefix"]);
    assert_eq!(receive(&mut receiver, 3, &frame(1, 10, 20)).0, apply(&quarters([0])));
}

#[test]
fn contradicting_cross_check_halts_the_partition() {
    let mut receiver = awaiting_cross_check();
    let halted = deliver_cross_check(&mut receiver, TOPIC, position_at(10, 7));
    assert!(halted[0].starts_with("halt p0: the maximum event time before offset 10 is"), "{halted:?}");
}

#[test]
fn cross_check_of_another_offset_is_ignored() {
    let mut receiver = awaiting_cross_check();
    assert_eq!(deliver_cross_check(&mut receiver, TOPIC, position_at(9, 7)), [""; 0]);
}

#[test]
fn a_recreated_topic_halts_when_two_readers_see_it() {
    let mut receiver = receiver([(quarters([0]), 10)]);
    let other = Frame { topic: TopicId([8; 16]), leader_epoch: LeaderEpoch(0), ..frame(1, 0, 5) };
    assert_eq!(
        receive(&mut receiver, 1, &other).0,
        FrameVerdict::Dropped(DropReason::Mismatch),
        "before its offsets are looked at"
    );
    let halted = deliver_cross_check(&mut receiver, TopicId([8; 16]), position(10));
    assert!(halted[0].starts_with("halt p0: the topic was re-created"), "{halted:?}");
}

#[test]
fn index_and_generation_are_checked_before_a_cross_check() {
    let mut receiver = receiver([(quarters([0]), 10)]);
    let wrong = Frame { max_before: Timestamp::MIN, ..frame(2, 10, 20) };
    assert_eq!(receive(&mut receiver, 1, &wrong).0, FrameVerdict::Dropped(DropReason::StaleGeneration));
    let newer = Frame { max_before: Timestamp::MIN, index: ControlIndex(1), ..frame(1, 10, 20) };
    assert_eq!(receive(&mut receiver, 1, &newer).0, FrameVerdict::Dropped(DropReason::NewerIndex));
    assert_eq!(receiver.statistics().second_readers, 0);
}
