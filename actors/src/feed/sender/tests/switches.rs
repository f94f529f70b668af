//! Activations that a sender has already passed.

use super::*;
use crate::feed::tests::quarters;

fn activated(sender: &mut FeedSender, index: u64, offset: Offset) -> Vec<String> {
    let mut out = Vec::new();
    sender.activate(at(0), ControlIndex(index), offset, &mut out);
    summarize(out)
}

#[test]
fn chunks_past_the_activation_are_read_again() {
    let mut sender = sender();
    for n in 0..4 {
        push_chunk(&mut sender, nth_chunk(n));
    }
    assert_eq!(activated(&mut sender, 1, 35), ["reread 30"]);
    deliver(&mut sender, 0, subscribe(1, &quarters([0]), boundary_position(30)));
    assert_eq!(push_chunk(&mut sender, nth_chunk(4)), [""; 0], "decoded before the reread");
    assert_eq!(push_chunk(&mut sender, chunk(30, 35, 30, 35)), ["frame #1 30..35 1 rows"], "split at A");
    let mut past = chunk(35, 40, 35, 40);
    assert_eq!(push_chunk(&mut sender, past.clone()), ["reread 35"], "the old index past A");
    past.index = ControlIndex(1);
    assert_eq!(push_chunk(&mut sender, past), ["frame #1 35..40 1 rows"]);
    assert_eq!(activated(&mut sender, 1, 0), [""; 0], "once is enough");
}

#[test]
fn replays_past_the_activation_are_reopened() {
    let mut sender = sender_from(20);
    deliver(&mut sender, 0, subscribe(2, &quarters([1]), position_at(0, 0)));
    assert_eq!(activated(&mut sender, 1, 15), ["reread 20", "close 1", "open 2 0..20", "pull 2"]);
}
