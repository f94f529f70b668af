//! A replay from its opening to the splice with the ring.

use featuregrid_protocol::limits::REPLAYS_MAX;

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
    let mut sender = replaying();
    for counter in 3..=REPLAYS_MAX as u64 + 1 {
        assert_eq!(deliver(&mut sender, 0, subscribe(counter, &quarters([1]), position_at(0, 0))).len(), 3);
    }
    assert_eq!(deliver(&mut sender, 0, subscribe(99, &quarters([1]), position_at(0, 0))), ["included #99 20"]);
    assert_eq!(deliver(&mut sender, 0, unsubscribe(3)), ["close 2", "open 17 0..20", "pull 17"]);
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
