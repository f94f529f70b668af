//! The traces of protocol A, and B5, with their rules enabled. [`super::world`] checks every applied frame.

use featuregrid_protocol::ids::NodeId;
use featuregrid_protocol::range::{RangeId, RangeSet};

use super::fixtures::quarters;
use super::world::{FeedTestMessage, FeedTestWorld, ModelRangeState};
use crate::feed::messages::ToReceiver;

/// Two nodes that read from node 0, a log of 40 records of which some are late.
fn world() -> FeedTestWorld {
    let mut world = FeedTestWorld::new(2);
    for offset in 0..40 {
        world.log.append(0, if offset % 7 == 6 { offset - 9 } else { offset });
    }
    for node in 0..2 {
        world.read_from(node, 0);
    }
    world
}

fn follow(world: &mut FeedTestWorld, node: usize, set: &RangeSet) {
    world.add(node, set, |_| FeedTestWorld::empty());
}

fn only(set: &RangeSet) -> RangeId {
    set.iter().next().unwrap()
}

fn next(world: &FeedTestWorld, node: usize, set: &RangeSet) -> u64 {
    world.nodes[node].ranges[&only(set)].position.next
}

/// Delivers messages in order until none are in flight.
fn quiesce(world: &mut FeedTestWorld) {
    while !world.in_flight.is_empty() {
        world.deliver(0);
    }
}

/// Removes the frames in flight to `node`, to be delivered late or never.
fn intercept(world: &mut FeedTestWorld, node: usize) -> Vec<FeedTestMessage> {
    let frame = |message: &FeedTestMessage| matches!(message, FeedTestMessage::ToReceiver(to, ToReceiver::Frame(_)) if *to == node);
    let (taken, left) = std::mem::take(&mut world.in_flight).into_iter().partition(frame);
    world.in_flight = left;
    taken
}

fn arrive(world: &mut FeedTestWorld, messages: Vec<FeedTestMessage>) {
    for message in messages {
        world.in_flight.insert(0, message);
        world.deliver(0);
    }
}

#[test]
fn a1_frame_for_an_earlier_incarnation_is_dropped() {
    let mut world = world();
    let old = quarters([0]);
    let new = quarters([1]);
    follow(&mut world, 1, &old);
    quiesce(&mut world);
    world.read(0, 10);
    let frames = intercept(&mut world, 1);
    assert_eq!(frames.len(), 1);
    world.drop_range(1, only(&old));
    world.restart_receiver(1, |_, state| state.clone());
    follow(&mut world, 1, &new);
    arrive(&mut world, frames);
    assert_eq!(next(&world, 1, &new), 0);
    assert_eq!(world.nodes[1].receiver.take_statistics().stale_generation_frames, 1);
    world.settle();
}

/// The state of the first quarter on node 0 after its log reader has read ten records and restarted.
fn restart_reader(world: &mut FeedTestWorld) -> ModelRangeState {
    follow(world, 0, &quarters([0]));
    quiesce(world);
    world.read(0, 10);
    quiesce(world);
    let state = world.nodes[0].ranges[&only(&quarters([0]))].clone();
    world.restart_sender(0, &state.position);
    state
}

#[test]
fn a2_records_before_the_ring_are_replayed() {
    let mut world = world();
    restart_reader(&mut world);
    follow(&mut world, 1, &quarters([0, 1]));
    quiesce(&mut world);
    assert!(world.nodes[0].sender.take_statistics().replays > 0, "the ring has no rows of before");
    world.settle();
}

#[test]
fn a2_switching_between_readers_loses_no_rows() {
    let mut world = world();
    follow(&mut world, 0, &quarters([0, 1]));
    quiesce(&mut world);
    world.read(0, 10);
    world.read_from(1, 1);
    follow(&mut world, 1, &quarters([2]));
    quiesce(&mut world);
    world.read(1, 10);
    world.read(1, 10);
    quiesce(&mut world);
    // From the one that has all rows of the set to the one that began without them, and back.
    for reader in [1, 0] {
        world.read_from(0, reader);
        quiesce(&mut world);
        world.read(reader, 10);
        quiesce(&mut world);
    }
    world.settle();
}

#[test]
fn a3_a_frame_of_an_old_generation_does_not_move_the_frontier() {
    let mut world = world();
    follow(&mut world, 1, &quarters([0]));
    quiesce(&mut world);
    world.read(0, 10);
    let frames = intercept(&mut world, 1);
    follow(&mut world, 1, &quarters([1]));
    arrive(&mut world, frames);
    assert!(world.nodes[1].receiver.is_joined());
    assert_eq!(next(&world, 1, &quarters([1])), 0, "the frame has no rows of it");
    world.settle();
}

#[test]
fn a4_a_replay_of_one_range_does_not_move_the_frontier() {
    let mut world = world();
    let state = restart_reader(&mut world);
    world.add(1, &quarters([0]), |_| state.clone());
    quiesce(&mut world);
    world.read(0, 10);
    assert_eq!(intercept(&mut world, 1).len(), 1, "the frontier's next frame is lost");
    follow(&mut world, 1, &quarters([1]));
    quiesce(&mut world);
    world.replay(0, 10);
    world.replay(0, 10);
    let mut frames = intercept(&mut world, 1);
    assert_eq!(frames.len(), 2);
    arrive(&mut world, frames.split_off(1));
    assert_eq!(next(&world, 1, &quarters([0])), 10, "the replay has no rows of the frontier's range");
    arrive(&mut world, frames);
    world.settle();
}

#[test]
fn a5_restarted_reader_starts_from_a_full_position() {
    let mut world = world();
    follow(&mut world, 1, &quarters([0, 1, 2, 3]));
    quiesce(&mut world);
    world.read(0, 20);
    quiesce(&mut world);
    let start = world.nodes[1].ranges[&only(&quarters([0]))].position.clone();
    assert_eq!((start.next, start.counters.late > 0), (20, true));
    world.restart_sender(0, &start);
    world.settle();
    assert_eq!(world.nodes[1].receiver.take_statistics().mismatches, 0);
}

#[test]
fn a6_reader_does_not_filter_by_placement() {
    let mut world = world();
    let stays = quarters([0]);
    let moves = quarters([1]);
    follow(&mut world, 0, &quarters([0, 1]));
    let owned = [(NodeId(0), quarters([0, 1])), (NodeId(1), quarters([]))].into();
    world.nodes[0].sender.set_stale_map(&owned);
    quiesce(&mut world);
    world.read(0, 10);
    quiesce(&mut world);
    let state = world.nodes[0].ranges[&only(&moves)].clone();
    world.drop_range(0, only(&moves));
    world.add(1, &moves, |_| state.clone());
    quiesce(&mut world);
    world.read(0, 10);
    quiesce(&mut world);
    assert_eq!((next(&world, 0, &stays), next(&world, 1, &moves)), (20, 20));
    assert_eq!(world.nodes[1].ranges[&only(&moves)].rows.len(), 4, "1, 5, 9, 17; 13 is late");
    world.settle();
}

#[test]
fn b5_snapshot_ahead_of_all_reports_continues_across_an_activation() {
    let mut world = world();
    let set = quarters([0]);
    follow(&mut world, 1, &set);
    quiesce(&mut world);
    world.read(0, 10);
    quiesce(&mut world);
    let (range, state) = world.snapshot(1).remove(0);
    world.drop_range(1, range);
    world.restart_sender(0, &FeedTestWorld::empty().position);
    world.prepare(None);
    world.decide(true, 0);
    world.add(1, &set, |_| state.clone());
    world.settle();
    assert_eq!(world.nodes[1].ranges[&range].rows[..4], [(0, 0), (4, 0), (8, 0), (12, 1)]);
}
