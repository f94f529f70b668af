//! A replay from its opening to the splice with the ring.

use featuregrid_protocol::limits::{REPLAY_SHARING_OFFSETS_MAX, REPLAYS_MAX};

use super::*;
use crate::feed::sender::ReplayId;
use crate::feed::tests::quarters;

/// A ring that begins at 20, and a replay of quarter 1 from 0 to there.
fn replaying() -> FeedSender {
    let mut sender = sender_from(20);
    deliver(&mut sender, 0, subscribe(1, &quarters([0]), boundary_position(20)));
    let effects = deliver(&mut sender, 0, subscribe(2, &quarters([1]), position_at(0, 0)));
    assert_eq!(effects, ["included #2 20", "open 1 0..20", "pull 1"]);
    sender
}

fn replays(sender: &mut FeedSender, id: u64, chunk: &DecodedChunk) -> Vec<String> {
    let mut out = Vec::new();
    sender.on_replay_chunk(at(0), ReplayId(id), chunk, &mut out);
    summarize(out)
}

#[test]
fn a_replay_ends_where_the_ring_begins_without_gap_or_overlap() {
    let mut sender = replaying();
    assert_eq!(push_chunk(&mut sender, nth_chunk(2)), ["frame #1 20..30 3 rows"], "live subscriptions continue");
    assert_eq!(replays(&mut sender, 1, &nth_chunk(0)), ["frame #2 0..10 3 rows", "pull 1"]);
    assert_eq!(
        replays(&mut sender, 1, &nth_chunk(1)),
        ["frame #2 10..20 2 rows", "close 1", "frame #2 20..30 3 rows"],
        "13 and 17; then 21, 25 and 29"
    );
}

#[test]
fn chunks_of_a_closed_replay_are_ignored() {
    let mut sender = replaying();
    deliver(&mut sender, 0, unsubscribe(2));
    assert_eq!(replays(&mut sender, 1, &nth_chunk(0)), [""; 0]);
}

#[test]
fn a_chunk_that_does_not_continue_is_not_sent() {
    let mut sender = replaying();
    assert_eq!(replays(&mut sender, 1, &nth_chunk(1)), ["close 1", "open 2 0..20", "pull 2"]);
}

#[test]
fn subscription_behind_retention_is_refused() {
    let mut sender = replaying();
    let mut out = Vec::new();
    sender.on_replay_lost(at(0), ReplayId(1), 15, &mut out);
    assert_eq!(summarize(out), ["refused #2 RetentionPassed { earliest: 15 }", "close 1"]);
    assert_eq!(sender.subscriptions(), 1);
}

#[test]
fn replays_over_the_limit_are_queued() {
    // Each subscription is behind all earlier ones, so it cannot share their replays.
    let mut sender = sender_from(200);
    for counter in 1..=REPLAYS_MAX as u64 {
        let position = boundary_position(200 - 10 * counter);
        assert_eq!(deliver(&mut sender, 0, subscribe(counter, &quarters([1]), position)).len(), 3);
    }
    assert_eq!(deliver(&mut sender, 0, subscribe(99, &quarters([1]), position_at(0, 0))), ["included #99 200"]);
    assert_eq!(deliver(&mut sender, 0, unsubscribe(2)), ["close 2", "open 17 0..200", "pull 17"]);
}

#[test]
fn subscriptions_ahead_of_a_replay_share_it() {
    let mut sender = replaying();
    assert_eq!(deliver(&mut sender, 0, subscribe(3, &quarters([1]), boundary_position(10))), ["included #3 20"]);
    assert_eq!(replays(&mut sender, 1, &nth_chunk(0)), ["frame #2 0..10 3 rows", "pull 1"]);
    assert_eq!(replays(&mut sender, 1, &nth_chunk(1)), ["frame #2 10..20 2 rows", "frame #3 10..20 2 rows", "close 1"]);
    assert_eq!(push_chunk(&mut sender, nth_chunk(2)).len(), 3, "all subscriptions are live");
}

#[test]
fn a_shared_chunk_begins_at_the_cursor() {
    let mut sender = replaying();
    deliver(&mut sender, 0, subscribe(3, &quarters([1]), position_at(15, 15)));
    replays(&mut sender, 1, &nth_chunk(0));
    assert_eq!(replays(&mut sender, 1, &nth_chunk(1)), ["frame #2 10..20 2 rows", "frame #3 15..20 1 rows", "close 1"]);
}

#[test]
fn a_subscription_gets_its_own_replay_when_the_shared_one_ends_early() {
    let mut sender = replaying();
    deliver(&mut sender, 0, subscribe(3, &quarters([1]), boundary_position(10)));
    assert_eq!(deliver(&mut sender, 0, unsubscribe(2)), ["close 1", "open 2 10..20", "pull 2"]);
}

#[test]
fn a_replay_that_is_far_behind_is_not_awaited() {
    let far = REPLAY_SHARING_OFFSETS_MAX.next_multiple_of(10) + 10;
    let mut sender = sender_from(far + 10);
    deliver(&mut sender, 0, subscribe(1, &quarters([1]), position_at(0, 0)));
    let effects = deliver(&mut sender, 0, subscribe(2, &quarters([2]), boundary_position(far)));
    assert_eq!(effects[1], format!("open 2 {far}..{}", far + 10));
}

#[test]
fn a_replay_is_pulled_only_with_credit() {
    let mut sender = sender_from(200);
    deliver(&mut sender, 0, subscribe(2, &quarters([1]), position_at(0, 0)));
    for n in 0..7 {
        assert_eq!(replays(&mut sender, 1, &nth_chunk(n)).len(), 2, "a frame and a pull");
    }
    assert_eq!(replays(&mut sender, 1, &nth_chunk(7)), ["frame #2 70..80 2 rows"]);
    assert_eq!(deliver(&mut sender, 0, ack(2, 10)), ["pull 1"]);
    assert_eq!(deliver(&mut sender, 0, ack(2, 20)), [""; 0], "one pull at a time");
}
