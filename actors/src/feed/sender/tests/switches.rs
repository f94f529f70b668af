//! Holds, activations, leaders and topics.

use super::*;
use crate::feed::sender::ReplayId;
use crate::feed::tests::quarters;
use featuregrid_protocol::limits::RING_CHUNKS_MAX;

/// Live, with `[0, 20)` sent and a hold at 20.
fn held() -> FeedSender {
    let mut sender = sender();
    deliver(&mut sender, 0, subscribe(1, &quarters([0]), position_at(0, 0)));
    push_chunk(&mut sender, nth_chunk(0));
    push_chunk(&mut sender, nth_chunk(1));
    assert_eq!(sender.next_offset(), 20, "the report is the next offset");
    sender.hold(20);
    sender
}

/// A hold at 20, a ring buffer that begins there, and a replay of the earlier records.
fn held_and_replaying() -> FeedSender {
    let mut sender = sender_from(20);
    sender.hold(20);
    let effects = deliver(&mut sender, 0, subscribe(2, &quarters([1]), position_at(0, 0)));
    assert_eq!(effects, ["included #2 20", "open 1 0..20", "pull 1"]);
    sender
}

fn released(sender: &mut FeedSender) -> Vec<String> {
    let mut out = Vec::new();
    sender.release(at(0), &mut out);
    summarize(out)
}

fn activated(sender: &mut FeedSender, index: u64, offset: Offset) -> Vec<String> {
    let mut out = Vec::new();
    sender.activate(at(0), ControlIndex(index), offset, &mut out);
    summarize(out)
}

#[test]
fn hold_stops_sending_and_abort_resumes_it() {
    let mut sender = held();
    assert_eq!(push_chunk(&mut sender, nth_chunk(2)), [""; 0]);
    assert_eq!(deliver(&mut sender, 0, ack(1, 20)), [""; 0]);
    assert_eq!(released(&mut sender), ["frame #1 20..30 3 rows"]);
}

#[test]
fn chunks_past_the_activation_are_read_again() {
    let mut sender = held();
    push_chunk(&mut sender, nth_chunk(2));
    push_chunk(&mut sender, nth_chunk(3));
    assert_eq!(activated(&mut sender, 1, 35), ["reread 30", "frame #1 20..30 3 rows"]);
    assert_eq!(push_chunk(&mut sender, nth_chunk(4)), [""; 0], "decoded before the reread");
    assert_eq!(push_chunk(&mut sender, chunk(30, 35, 30, 35)), ["frame #1 30..35 1 rows"], "split at A");
    let mut past = chunk(35, 40, 35, 40);
    assert_eq!(push_chunk(&mut sender, past.clone()), ["reread 35"], "the old index past A");
    past.index = ControlIndex(1);
    assert_eq!(push_chunk(&mut sender, past), ["frame #1 35..40 1 rows"]);
    assert_eq!(activated(&mut sender, 1, 0), [""; 0], "once is enough");
}

#[test]
fn ring_retains_all_chunks_past_the_hold() {
    let mut sender = held();
    let past = 2..RING_CHUNKS_MAX as u64 + 20;
    for n in past {
        push_chunk(&mut sender, nth_chunk(n));
    }
    let head = sender.head().next;
    assert_eq!(head, RING_CHUNKS_MAX as u64 * 10 + 20, "the two chunks before the hold may leave the ring");
    let effects = released(&mut sender);
    assert_eq!(effects[0], format!("reread {head}"));
    assert_eq!(effects.len(), 7, "and what credit allows");
}

#[test]
fn replay_stops_at_the_hold_and_resumes_after_it() {
    let mut sender = held_and_replaying();
    let mut out = Vec::new();
    sender.on_replay_chunk(at(0), ReplayId(1), &chunk(0, 25, i64::MIN, 25), &mut out);
    assert_eq!(summarize(out), ["close 1"]);
    assert_eq!(released(&mut sender), ["open 2 0..20", "pull 2"]);
}

#[test]
fn replays_past_the_activation_are_reopened() {
    let mut sender = held_and_replaying();
    assert_eq!(activated(&mut sender, 1, 15), ["reread 20", "close 1", "open 2 0..20", "pull 2"]);
}

#[test]
fn a_new_leader_is_named_in_frames_and_a_shorter_log_halts() {
    let mut sender = held();
    let mut out = Vec::new();
    sender.on_leader_change(LeaderEpoch(2), 20, &mut out);
    assert_eq!((out.len(), sender.origin().leader), (0, LeaderEpoch(2)));
    sender.on_leader_change(LeaderEpoch(1), 0, &mut out);
    assert_eq!(out.len(), 0, "an older leader is ignored");
    sender.on_leader_change(LeaderEpoch(3), 19, &mut out);
    assert!(
        summarize(out)[0].starts_with("halt p0: the log of leader l3 ends at 19, but offsets up to 20 were applied")
    );
    assert!(sender.halted().is_some());
    assert_eq!(released(&mut sender), [""; 0]);
    assert_eq!(push_chunk(&mut sender, nth_chunk(2)), [""; 0]);
}

#[test]
fn a_recreated_topic_halts() {
    let mut sender = held();
    let mut out = Vec::new();
    sender.on_topic_change(TopicId([7; 16]), &mut out);
    assert_eq!(out, []);
    sender.on_topic_change(TopicId([8; 16]), &mut out);
    assert!(summarize(out)[0].starts_with("halt p0: the topic was re-created"));
}
