//! Tests of creating, serving and removing subscriptions.

use featuregrid_protocol::limits::SUBSCRIPTIONS_MAX;

use super::*;
use crate::feed::tests::quarters;

#[test]
fn at_the_head_a_subscription_is_live_at_once() {
    let mut sender = sender();
    assert_eq!(deliver(&mut sender, 0, subscribe(1, &quarters([0, 1]), position_at(0, 0))), ["included #1 0"]);
    assert_eq!(push_chunk(&mut sender, nth_chunk(0)), ["frame #1 0..10 6 rows"], "offsets 0 1 4 5 8 9");
}

#[test]
fn ring_serves_previously_unsubscribed_ranges() {
    let mut sender = sender();
    deliver(&mut sender, 0, subscribe(1, &quarters([0]), position_at(0, 0)));
    push_chunk(&mut sender, nth_chunk(0));
    let both = subscribe(2, &quarters([0, 1]), position_at(0, 0));
    assert_eq!(deliver(&mut sender, 0, both), ["included #2 0", "frame #2 0..10 6 rows"]);
}

#[test]
fn before_the_ring_the_log_is_read_again() {
    let mut sender = sender_from(10);
    let before = subscribe(1, &quarters([0]), position_at(0, 0));
    assert_eq!(deliver(&mut sender, 0, before), ["included #1 10", "open 1 0..10", "pull 1"]);
}

#[test]
fn inside_a_chunk_its_rest_is_sent() {
    let mut sender = sender();
    deliver(&mut sender, 0, subscribe(1, &quarters([0]), position_at(0, 0)));
    push_chunk(&mut sender, nth_chunk(0));
    push_chunk(&mut sender, nth_chunk(1));
    let inside = subscribe(2, &quarters([0]), position_at(4, 4));
    let mut out = Vec::new();
    sender.on_message(at(0), inside, &mut out);
    let [SenderEffect::Included { .. }, SenderEffect::Send { frame, .. }, SenderEffect::Send { .. }] = &out[..] else {
        panic!("{out:?}")
    };
    assert_eq!(
        (frame.chunk.from, frame.chunk.to, frame.chunk.max_before, frame.chunk.max_after),
        (4, 10, Timestamp(4), Timestamp(10))
    );
    assert_eq!(
        (frame.chunk.deltas.records, frame.chunk.deltas.routed),
        (6, 6),
        "what the subscriber has counted is not counted again"
    );
    assert_eq!(frame.chunk.rows.heads().iter().map(|head| head.place.offset()).collect::<Vec<_>>(), [4, 8]);
}

#[test]
fn inconsistent_position_is_not_served_from_the_ring() {
    let mut sender = sender();
    deliver(&mut sender, 0, subscribe(1, &quarters([0]), position_at(0, 0)));
    push_chunk(&mut sender, nth_chunk(0));
    for (position, counter) in [(position_at(4, 11), 2), (PartitionPosition { next: 4, ..position_at(11, 4) }, 3)] {
        let effects = deliver(&mut sender, 0, subscribe(counter, &quarters([0]), position));
        assert_eq!(effects[1], format!("open {} 4..10", counter - 1));
        deliver(&mut sender, 0, unsubscribe(counter));
    }
}

#[test]
fn ahead_of_the_reader_nothing_is_sent_until_it_is_there() {
    let mut sender = sender();
    assert_eq!(deliver(&mut sender, 0, subscribe(1, &quarters([0]), boundary_position(10))), ["included #1 0"]);
    assert_eq!(push_chunk(&mut sender, nth_chunk(0)), [""; 0]);
    assert_eq!(push_chunk(&mut sender, nth_chunk(1)), ["frame #1 10..20 2 rows"], "12 and 16");
}

#[test]
fn repeated_subscription_does_not_change_its_set() {
    let mut sender = sender();
    deliver(&mut sender, 0, subscribe(1, &quarters([0]), position_at(0, 0)));
    deliver(&mut sender, 0, subscribe(1, &quarters([0, 1, 2, 3]), position_at(0, 0)));
    assert_eq!(push_chunk(&mut sender, nth_chunk(0)), ["frame #1 0..10 3 rows"]);
}

#[test]
fn late_duplicate_subscription_is_ignored() {
    let mut sender = sender();
    deliver(&mut sender, 0, subscribe(1, &quarters([0]), position_at(0, 0)));
    push_chunk(&mut sender, nth_chunk(0));
    deliver(&mut sender, 0, ack(1, 10));
    assert_eq!(deliver(&mut sender, 0, subscribe(1, &quarters([0]), position_at(0, 0))), [""; 0]);
    let again = subscribe(1, &quarters([0]), boundary_position(10));
    assert_eq!(deliver(&mut sender, 0, again), ["included #1 0"], "the subscriber retries after a timeout");
}

#[test]
fn new_incarnation_removes_older_subscriptions() {
    let mut sender = sender();
    deliver(&mut sender, 0, subscribe(1, &quarters([0]), position_at(0, 0)));
    let second = |boot| {
        let subscriber = incarnation(1, boot);
        let generation = Generation { incarnation: incarnation(1, boot), counter: 9 };
        let set = quarters([0]);
        let position = position_at(0, 0);
        ToReader::Subscribe(SubscribeRequest { partition: PARTITION, subscriber, generation, set, position })
    };
    deliver(&mut sender, 0, second(2));
    assert_eq!(sender.subscriptions(), 1);
    assert_eq!(deliver(&mut sender, 0, second(1)), [""; 0], "the old incarnation is ignored");
    assert_eq!(push_chunk(&mut sender, nth_chunk(0)), ["frame #9 0..10 3 rows"]);
}

#[test]
fn unsubscribing_ends_the_replay() {
    let mut sender = sender_from(10);
    deliver(&mut sender, 0, subscribe(1, &quarters([0]), boundary_position(10)));
    deliver(&mut sender, 0, subscribe(2, &quarters([1]), position_at(0, 0)));
    assert_eq!(deliver(&mut sender, 0, unsubscribe(2)), ["close 1"]);
    assert_eq!(deliver(&mut sender, 0, unsubscribe(1)), [""; 0]);
}

#[test]
fn subscription_over_the_limit_is_refused() {
    let mut sender = sender();
    for counter in 1..=SUBSCRIPTIONS_MAX as u64 {
        assert_eq!(deliver(&mut sender, 0, subscribe(counter, &quarters([0]), position_at(0, 0))).len(), 1);
    }
    assert_eq!(deliver(&mut sender, 0, subscribe(9_999, &quarters([0]), position_at(0, 0))), ["refused #9999 TooMany"]);
    assert_eq!(sender.statistics.subscriptions_refused, 1);
}

#[test]
fn messages_for_other_partitions_are_ignored() {
    let mut sender = sender();
    let mut message = subscribe(1, &quarters([0]), position_at(0, 0));
    if let ToReader::Subscribe(subscribe) = &mut message {
        subscribe.partition = PartitionId(1);
    }
    assert_eq!(deliver(&mut sender, 0, message), [""; 0]);
    assert_eq!(sender.subscriptions(), 0);
}
