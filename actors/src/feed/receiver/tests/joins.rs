//! Tests of merging groups (PROTOCOLS A4).

use super::*;

/// The frontier at 100, a range behind at 80.
fn close() -> FeedReceiver {
    receiver([(quarters([0]), 100), (quarters([1]), 80)])
}

#[test]
fn leading_group_waits_and_merges_under_a_new_generation() {
    let mut receiver = close();
    assert_eq!(receiver.statistics.join_waits, 1);
    let ahead = receive(&mut receiver, 1, &frame(1, 100, 110));
    assert_eq!(ahead, (FrameVerdict::Dropped(DropReason::Held), vec!["n0 ack #1 100".to_owned()]));
    assert_eq!(receive(&mut receiver, 2, &frame(2, 80, 90)).0, apply(&quarters([1])));
    let (verdict, effects) = receive(&mut receiver, 3, &frame(2, 90, 100));
    assert_eq!(verdict, apply(&quarters([1])));
    let expected = ["n0 ack #2 100", "n0 subscribe #3 2 ranges at 100", "n0 unsubscribe #1", "n0 unsubscribe #2"];
    assert_eq!(effects, expected);
    assert_eq!(groups(&receiver), [(3, 2, 100)]);
    assert_eq!(receive(&mut receiver, 4, &frame(3, 100, 110)).0, apply(&quarters([0, 1])));
    assert_eq!(receive(&mut receiver, 4, &frame(1, 110, 120)).0, FrameVerdict::Dropped(DropReason::StaleGeneration));
    assert_eq!(receiver.statistics.joins, 1);
}

#[test]
fn overtaking_group_waits_in_turn() {
    let mut receiver = close();
    receive(&mut receiver, 1, &frame(1, 100, 110));
    let (verdict, effects) = receive(&mut receiver, 2, &frame(2, 80, 105));
    assert_eq!(verdict, apply(&quarters([1])));
    assert_eq!(effects, ["n0 ack #2 105", "n0 nack #1 at 100 Resume"], "dropped frames are requested again");
    assert_eq!(receive(&mut receiver, 3, &frame(2, 105, 110)).0, FrameVerdict::Dropped(DropReason::Held));
    assert_eq!(receive(&mut receiver, 4, &frame(1, 100, 105)).0, apply(&quarters([0])));
    assert_eq!(groups(&receiver), [(3, 2, 105)]);
}

#[test]
fn waiting_group_does_not_report_gaps() {
    let mut receiver = close();
    assert_eq!(receive(&mut receiver, 1, &frame(1, 120, 130)).1, ["n0 ack #1 100"]);
}

#[test]
fn wait_for_a_merge_times_out() {
    let mut receiver = close();
    receive(&mut receiver, 1, &frame(1, 100, 110));
    assert_eq!(ticks(&mut receiver, 499).len(), 2, "both groups resubscribe, and the wait continues");
    assert_eq!(receive(&mut receiver, 499, &frame(1, 100, 110)).0, FrameVerdict::Dropped(DropReason::Held));
    assert_eq!(ticks(&mut receiver, 500), ["n0 nack #1 at 100 Resume"]);
    assert_eq!(receive(&mut receiver, 501, &frame(1, 100, 110)).0, apply(&quarters([0])));
    ticks(&mut receiver, 1_499);
    assert_eq!(receive(&mut receiver, 1_499, &frame(1, 110, 120)).0, apply(&quarters([0])));
    ticks(&mut receiver, 1_500);
    assert_eq!(receive(&mut receiver, 1_501, &frame(1, 120, 130)).0, FrameVerdict::Dropped(DropReason::Held));
    assert_eq!(receiver.statistics.join_waits, 2);
}

#[test]
fn distant_groups_do_not_wait() {
    let mut receiver = receiver([(quarters([0]), 10_000), (quarters([1]), 10)]);
    assert_eq!(receive(&mut receiver, 1, &frame(1, 10_000, 10_010)).0, apply(&quarters([0])));
    assert_eq!(receive(&mut receiver, 1, &frame(2, 10, 20)).0, apply(&quarters([1])));
}

#[test]
fn different_positions_at_the_same_offset_halt() {
    let mut receiver = receiver([(quarters([0]), 100)]);
    let mut out = Vec::new();
    receiver.add_ranges(at(1), &quarters([1]), position_at(100, 99), &mut out);
    let text = summarize(out);
    assert!(
        text[0].starts_with("halt p0: ranges 0/2 and 1/2 are at offset 100 with different maximum event times"),
        "{text:?}"
    );
}
