//! Tests of idle frames and subscription timeouts.

use super::*;
use crate::feed::tests::quarters;

fn ticks(sender: &mut FeedSender, millis: i64) -> Vec<String> {
    let mut out = Vec::new();
    sender.on_tick(at(millis), &mut out);
    summarize(out)
}

#[test]
fn idle_subscription_gets_empty_frames() {
    let mut sender = sender();
    deliver(&mut sender, 0, subscribe(1, &quarters([0]), position_at(0, 0)));
    push_chunk(&mut sender, nth_chunk(0));
    assert_eq!(ticks(&mut sender, 99), [""; 0]);
    assert_eq!(ticks(&mut sender, 100), ["frame #1 10..10 0 rows"], "a lost last frame shows as a gap");
    assert_eq!(ticks(&mut sender, 150), [""; 0]);
    assert_eq!(ticks(&mut sender, 200), ["frame #1 10..10 0 rows"]);
}

#[test]
fn silent_subscription_expires() {
    let mut sender = sender();
    deliver(&mut sender, 0, subscribe(1, &quarters([0]), position_at(0, 0)));
    deliver(&mut sender, 0, subscribe(2, &quarters([1]), position_at(0, 0)));
    push_chunk(&mut sender, nth_chunk(0));
    deliver(&mut sender, 2_000, ack(2, 10));
    ticks(&mut sender, 3_000);
    assert_eq!((sender.subscriptions(), sender.statistics.subscriptions_expired), (1, 1));
}

#[test]
fn acknowledged_subscription_rests_until_its_keepalive() {
    let mut sender = sender();
    deliver(&mut sender, 0, subscribe(1, &quarters([0]), position_at(0, 0)));
    push_chunk(&mut sender, nth_chunk(0));
    deliver(&mut sender, 0, ack(1, 10));
    assert!((1..50).all(|tick| ticks(&mut sender, tick * 100).is_empty()));
    assert!((50..79).all(|tick| ticks(&mut sender, tick * 100) == ["frame #1 10..10 0 rows"]));
    ticks(&mut sender, 7_900);
    assert_eq!(sender.subscriptions(), 0);
}
