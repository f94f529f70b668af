//! Tests of frame acceptance (PROTOCOLS A3).

use super::*;

fn one() -> FeedReceiver {
    receiver([(quarters([0, 1]), 10)])
}

#[test]
fn next_frame_advances_the_whole_position() {
    let mut receiver = one();
    let (verdict, effects) = receive(&mut receiver, 1, &frame(1, 10, 20));
    assert_eq!((verdict, &effects[..]), (apply(&quarters([0, 1])), &["n0 ack #1 20".to_owned()][..]));
    assert_eq!(receiver.frontier(), Some(&position(20)));
    assert_eq!(receiver.position(quarters([1]).iter().next().unwrap()), Some(&position(20)));
}

#[test]
fn duplicate_frame_is_dropped_and_acknowledged() {
    let mut receiver = one();
    for old in [frame(1, 0, 10), frame(1, 5, 8)] {
        let (verdict, effects) = receive(&mut receiver, 1, &old);
        assert_eq!(
            (verdict, &effects[..]),
            (FrameVerdict::Dropped(DropReason::Duplicate), &["n0 ack #1 10".to_owned()][..])
        );
    }
    assert_eq!(receiver.statistics.duplicates, 2);
}

#[test]
fn nacks_for_the_same_gap_are_throttled() {
    for wrong in [frame(1, 20, 30), frame(1, 5, 15), frame(1, 11, 11)] {
        let mut receiver = one();
        let (verdict, effects) = receive(&mut receiver, 0, &wrong);
        assert_eq!(
            (verdict, &effects[..]),
            (FrameVerdict::Dropped(DropReason::Gap), &["n0 nack #1 at 10 Gap".to_owned()][..])
        );
        assert_eq!(receive(&mut receiver, 49, &wrong), (FrameVerdict::Dropped(DropReason::Gap), vec![]));
        assert_eq!(receive(&mut receiver, 50, &wrong).1, ["n0 nack #1 at 10 Gap"], "the first one may be lost");
        assert_eq!(receiver.statistics.gaps, 3);
    }
}

#[test]
fn gap_after_progress_is_reported_immediately() {
    let mut receiver = one();
    receive(&mut receiver, 0, &frame(1, 20, 30));
    receive(&mut receiver, 1, &frame(1, 10, 20));
    assert_eq!(receive(&mut receiver, 2, &frame(1, 30, 40)).1, ["n0 nack #1 at 20 Gap"]);
}

#[test]
fn an_empty_frame_at_v_proves_that_nothing_was_lost() {
    let mut receiver = one();
    let (verdict, effects) = receive(&mut receiver, 1, &frame(1, 10, 10));
    assert_eq!((verdict, &effects[..]), (FrameVerdict::Dropped(DropReason::Idle), &["n0 ack #1 10".to_owned()][..]));
}

#[test]
fn unknown_generation_is_dropped_and_unsubscribed() {
    let mut receiver = one();
    let (verdict, effects) = receive(&mut receiver, 1, &frame(2, 10, 20));
    assert_eq!(verdict, FrameVerdict::Dropped(DropReason::StaleGeneration));
    assert_eq!(effects, ["n0 unsubscribe #2"]);
    let mut earlier = frame(1, 10, 20);
    earlier.generation.incarnation = incarnation(1, 0);
    assert_eq!(receive(&mut receiver, 1, &earlier).0, FrameVerdict::Dropped(DropReason::StaleGeneration));
    assert_eq!(receiver.statistics.stale_generation_frames, 2);
}

#[test]
fn only_the_index_in_force_over_the_whole_interval_is_applied() {
    let takes_under = |receiver: &mut FeedReceiver, frame: &Frame| {
        let mut out = Vec::new();
        let verdict = receiver.on_frame(at(1), frame, &node_indexes([15]), &mut out);
        (verdict, summarize(out))
    };
    let mut receiver = one();
    assert_eq!(
        takes_under(&mut receiver, &frame(1, 10, 16)).0,
        FrameVerdict::Dropped(DropReason::OtherIndex),
        "across A"
    );
    assert_eq!(takes_under(&mut receiver, &frame(1, 10, 15)).0, apply(&quarters([0, 1])), "up to A");
    assert_eq!(
        takes_under(&mut receiver, &frame(1, 15, 20)).0,
        FrameVerdict::Dropped(DropReason::OtherIndex),
        "a zombie's"
    );
    let mut past = frame(1, 15, 20);
    past.chunk.index = ControlIndex(1);
    assert_eq!(takes_under(&mut receiver, &past).0, apply(&quarters([0, 1])));
    assert_eq!(receiver.statistics.other_index_frames, 2);
}

#[test]
fn frame_of_an_unknown_index_is_requested_again_after_the_activation() {
    let mut receiver = one();
    let mut newer = frame(1, 10, 20);
    newer.chunk.index = ControlIndex(1);
    assert_eq!(receive(&mut receiver, 1, &newer), (FrameVerdict::Dropped(DropReason::NewerIndex), vec![]));
    let mut out = Vec::new();
    receiver.on_control(at(3), &mut out);
    assert_eq!(summarize(out), ["n0 nack #1 at 10 Resume"]);
}

#[test]
fn frame_of_another_partition_is_dropped() {
    let mut receiver = one();
    let other = Frame { partition: PartitionId(1), ..frame(1, 10, 20) };
    assert_eq!(receive(&mut receiver, 1, &other), (FrameVerdict::Dropped(DropReason::OtherPartition), vec![]));
}

#[test]
fn group_subscribes_again_only_if_it_lacks_records_or_a_keepalive() {
    for (grows_at, expected) in [(2_000, 2_200), (i64::MAX, 5_500)] {
        let mut receiver = receiver([(RangeSet::from_iter([featuregrid_protocol::range::RangeId::WHOLE]), 0)]);
        receive(&mut receiver, 0, &frame(1, 0, 10));
        let subscribes = |millis: &i64| {
            let mut out = Vec::new();
            receiver.on_tick(at(*millis), 10 + u64::from(*millis >= grows_at), &mut out);
            !out.is_empty()
        };
        assert_eq!((0..10_000).step_by(100).find(subscribes), Some(expected));
    }
}
