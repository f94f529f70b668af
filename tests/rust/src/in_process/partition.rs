//! Tests that every range gets every row exactly once, with differing snapshot offsets and with remote readers.
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use featuregrid_actors::decode::RawRecord;
use featuregrid_actors::feed::sender::ReplayId;
use featuregrid_actors::feed::{FeedAction, FeedMessage, PartitionDecoder, PartitionFeed};
use featuregrid_actors::ownership::control::ActivationHistory;
use featuregrid_actors::ownership::placement::PlacementCandidate;
use featuregrid_protocol::ids::{Incarnation, NodeId, Offset, PartitionId, TopicId};
use featuregrid_protocol::position::PartitionPosition;
use featuregrid_protocol::range::RangeId;
use featuregrid_protocol::row::RowBatch;
use featuregrid_protocol::time::Timestamp;
use featuregrid_simulations::workload::GeneratedRecord;
use featuregrid_simulations::workload::w1::{W1Parameters, W1Workload};
use proptest::prelude::*;

const PARTITION: PartitionId = PartitionId(0);
const RECORDS: usize = 1_500;

fn records() -> Vec<GeneratedRecord> {
    let of_partition = |record: &GeneratedRecord| record.partition == PARTITION;
    W1Workload::new(W1Parameters { users: 60, ..W1Parameters::new(5, 20_000) })
        .filter(of_partition)
        .take(RECORDS)
        .collect()
}

/// Feeds the decoder with records up to `until`.
fn read(decoder: &mut PartitionDecoder, records: &[GeneratedRecord], until: Offset) {
    for offset in decoder.next()..until {
        let GeneratedRecord { log_timestamp, payload, .. } = &records[offset as usize];
        let record = RawRecord {
            offset,
            log_timestamp: *log_timestamp,
            admit: false,
            payload: payload.as_deref(),
            ..RawRecord::default()
        };
        decoder.record(&record);
    }
    decoder.cut();
}

/// Advances a node's decoder to `until`, if it has one.
fn read_on(
    feed: &mut PartitionFeed,
    now: Timestamp,
    records: &[GeneratedRecord],
    until: Offset,
    actions: &mut Vec<FeedAction>,
) {
    if let Some(decoder) = feed.decoder() {
        read(decoder, records, until);
    }
    for chunk in feed.decoded() {
        feed.chunk(now, chunk, actions);
    }
}

fn count(rows: &RowBatch, range: RangeId, from: Offset) -> usize {
    rows.iter().filter(|row| range.contains(row.head.hash) && row.head.place.offset() >= from).count()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]
    #[test]
    fn ranges_at_different_offsets_share_one_log_pass(
        stands in proptest::collection::vec(0..RECORDS as Offset, 1..8),
        polls in proptest::collection::vec(1..400_u64, 1..12),
    ) {
        let records = records();
        let history = Arc::new(ActivationHistory::new(Arc::new(featuregrid_lab::bench::plan().unwrap())));
        let decoder = || PartitionDecoder::new(Arc::clone(&history), PARTITION, PartitionPosition::start(0));
        let mut whole = decoder();
        read(&mut whole, &records, RECORDS as Offset);
        let whole = whole.take();

        let mut positions = BTreeMap::new();
        for (range, next) in RangeId::split_evenly(8).into_iter().zip(stands.iter().cycle()) {
            let mut before = decoder();
            read(&mut before, &records, *next);
            positions.insert(range, before.position().clone());
        }
        let ranges = positions.iter().map(|(range, at)| (*range, [(PARTITION, at.clone())].into())).collect();
        let mut actions = Vec::new();
        let now = Timestamp(0);
        let me = Incarnation::default();
        let topic = TopicId::default();
        let mut feed = PartitionFeed::new(me, topic, PARTITION, Arc::clone(&history));
        feed.attach(now, &ranges, 0, &mut actions);
        prop_assert_eq!(feed.next(), positions.values().map(|position| position.next).min());
        prop_assert!(matches!(actions[..], [FeedAction::Read]));
        actions.clear();

        let mut rows: BTreeMap<RangeId, usize> = BTreeMap::new();
        let mut next: BTreeMap<RangeId, Offset> =
            positions.iter().map(|(range, position)| (*range, position.next)).collect();
        for poll in polls.into_iter().chain([RECORDS as u64]) {
            let until = (feed.next().unwrap() + poll).min(RECORDS as Offset);
            read_on(&mut feed, now, &records, until, &mut actions);
            for action in actions.drain(..) {
                let FeedAction::Apply(frame, ranges) = action else { panic!("nothing is read twice: {action:?}") };
                for range in ranges.iter() {
                    prop_assert_eq!(next.insert(range, frame.chunk.to), Some(frame.chunk.from));
                    *rows.entry(range).or_default() += count(&frame.chunk.rows, range, 0);
                }
            }
        }
        for (range, position) in &positions {
            prop_assert_eq!(next[range], RECORDS as Offset);
            let all: usize = whole.iter().map(|chunk| count(&chunk.rows, *range, position.next)).sum();
            prop_assert_eq!(rows.get(range).copied().unwrap_or_default(), all);
        }
    }
}

/// A node that replicates all ranges.
struct TestNode {
    feed: PartitionFeed,
    actions: Vec<FeedAction>,
    replays: BTreeMap<ReplayId, (PartitionDecoder, Offset)>,
    next: Offset,
    rows: usize,
    /// Times the log was opened.
    opened: usize,
}

impl TestNode {
    fn new(node: u32, history: &Arc<ActivationHistory>) -> Self {
        let mut actions = Vec::new();
        let me = Incarnation { node: NodeId(node), boot: 1 };
        let ranges = RangeId::split_evenly(4).into_iter().map(|range| (range, BTreeMap::new())).collect();
        let mut feed = PartitionFeed::new(me, TopicId::default(), PARTITION, Arc::clone(history));
        feed.attach(Timestamp(0), &ranges, 0, &mut actions);
        Self { feed, actions, replays: BTreeMap::new(), next: 0, rows: 0, opened: 0 }
    }

    /// Performs the pending actions and returns the messages for other nodes.
    fn perform(&mut self, now: Timestamp, records: &[GeneratedRecord]) -> Vec<(NodeId, FeedMessage)> {
        let mut messages = Vec::new();
        let mut actions = VecDeque::from(std::mem::take(&mut self.actions));
        while let Some(action) = actions.pop_front() {
            match action {
                FeedAction::Apply(frame, ranges) => {
                    assert_eq!((frame.chunk.from, ranges.len()), (self.next, 4));
                    (self.next, self.rows) = (frame.chunk.to, self.rows + frame.chunk.rows.len());
                }
                FeedAction::Send(to, message) => messages.push((to, message)),
                FeedAction::Read => self.opened += 1,
                FeedAction::StopReading => {}
                FeedAction::OpenReplay { id, from, until } => {
                    self.replays
                        .insert(id, (PartitionDecoder::new(Arc::clone(&self.feed.history), PARTITION, from), until));
                }
                FeedAction::PullReplay(id) => {
                    let (decoder, until) = self.replays.get_mut(&id).expect("it was opened");
                    read(decoder, records, (decoder.next() + 50).min(*until));
                    let chunks = decoder.take();
                    chunks.iter().for_each(|chunk| self.feed.replayed(now, id, chunk, &mut self.actions));
                    actions.extend(self.actions.drain(..));
                }
                FeedAction::CloseReplay(id) => drop(self.replays.remove(&id)),
                FeedAction::Halt(_) | FeedAction::Warn(_) => panic!("{action:?}"),
            }
        }
        messages
    }
}

/// Nodes 1, 2, ... that hold everything, and a log that grows by three records a turn.
struct Nodes {
    records: Vec<GeneratedRecord>,
    holders: Vec<TestNode>,
    turn: i64,
    end: Offset,
}

/// The conditions during one step.
#[derive(Clone, Copy, Debug)]
struct StepConditions {
    /// The node that placement selects as reader.
    placed: u32,
    /// All other nodes are leaving.
    leave: bool,
    /// All messages between nodes are lost.
    is_cut: bool,
    /// Only the first node receives records from the log.
    is_slow: bool,
}

impl StepConditions {
    fn calm(placed: u32) -> Self {
        Self { placed, leave: false, is_cut: false, is_slow: false }
    }
}

impl Nodes {
    fn new(nodes: u32) -> Self {
        let history = Arc::new(ActivationHistory::new(Arc::new(featuregrid_lab::bench::plan().unwrap())));
        let holders = (1..=nodes).map(|node| TestNode::new(node, &history)).collect();
        Self { records: records(), holders, turn: 0, end: 0 }
    }

    /// A tenth of a second.
    fn turn(&mut self, conditions: StepConditions) {
        let Self { records, holders, turn, end } = self;
        (*turn, *end) = (*turn + 1, (*end + 3).min(RECORDS as Offset));
        let now = Timestamp(*turn * 100_000);
        let candidate = |node: u32| PlacementCandidate {
            node: NodeId(node),
            zone: "".into(),
            weight: u32::from(node == conditions.placed),
            is_absent: false,
        };
        let stays = |node: &u32| !conditions.leave || *node == conditions.placed;
        let candidates: Vec<PlacementCandidate> = (1..=holders.len() as u32).filter(stays).map(candidate).collect();
        for (at, holder) in holders.iter_mut().enumerate() {
            holder.feed.tick(now, &candidates, *end, &mut holder.actions);
            if at == 0 || !conditions.is_slow {
                read_on(&mut holder.feed, now, records, *end, &mut holder.actions);
            }
        }
        // Messages trigger replies, so deliver several rounds.
        for _ in 0..8 {
            let messages: Vec<_> = holders.iter_mut().flat_map(|holder| holder.perform(now, records)).collect();
            for (to, messages) in messages.into_iter().filter(|_| !conditions.is_cut) {
                let holder = &mut holders[to.0 as usize - 1];
                holder.feed.on_message(now, messages, &mut holder.actions);
            }
        }
    }

    /// How many read the log.
    fn reading(&self) -> usize {
        self.holders.iter().filter(|holder| holder.feed.next().is_some()).count()
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(96))]
    /// No row is missed or duplicated under any reader changes, message loss or log delays.
    #[test]
    fn readers_change_and_messages_are_lost(
        courses in proptest::collection::vec((1..=3_u32, any::<[bool; 3]>(), 1..120_i64), 1..8),
    ) {
        let mut nodes = Nodes::new(3);
        for (placed, [leave, is_cut, is_slow], turns) in courses {
            (0..turns).for_each(|_| nodes.turn(StepConditions { placed, leave, is_cut, is_slow }));
        }
        (0..20).for_each(|_| nodes.turn(StepConditions::calm(1)));
        let rows = nodes.holders[0].rows;
        for holder in &nodes.holders {
            prop_assert_eq!((holder.next, holder.rows), (nodes.end, rows));
        }
    }
}

/// Both hold everything and the first should read. Its messages are lost for a while; then it is back.
#[test]
fn a_partition_is_read_once_for_two_nodes_and_by_both_when_they_are_apart() {
    let mut nodes = Nodes::new(2);
    let mut both_read = Vec::new();
    for turn in 0..400 {
        let is_cut = (150..180).contains(&turn);
        nodes.turn(StepConditions { is_cut, ..StepConditions::calm(1) });
        both_read.push(nodes.reading() == 2);
        let end = nodes.end;
        let late = if is_cut { 24 } else { 0 };
        let [one, other] = [0, 1].map(|at: usize| nodes.holders[at].next);
        assert!(one == end && other + late >= end, "turn {turn}: {one} and {other} of {end}");
    }
    let [one, other] = &nodes.holders[..] else { panic!("there are two") };
    assert_eq!((one.rows, one.opened), (other.rows, 1));
    let apart = both_read.iter().filter(|both| **both).count();
    assert!((90..120).contains(&apart) && !both_read[100] && both_read[170] && !both_read[399], "{apart}");
    assert_eq!(other.opened, 2, "at the start, and when nothing came");
}

/// The first node reads for both and is about to leave. The second takes over, but its consumer needs a second to
/// start.
#[test]
fn new_reader_stays_subscribed_until_its_consumer_starts() {
    let mut nodes = Nodes::new(2);
    (0..150).for_each(|_| nodes.turn(StepConditions::calm(1)));
    assert!(nodes.holders[1].feed.is_fed_remotely());
    for turn in 0..20 {
        nodes.turn(StepConditions { is_slow: turn < 10, ..StepConditions::calm(2) });
        let other = &nodes.holders[1];
        assert_eq!((other.next, other.feed.is_fed_remotely()), (nodes.end, turn < 10), "turn {turn}");
    }
    let [one, other] = &nodes.holders[..] else { panic!("there are two") };
    assert_eq!((one.rows, other.opened), (other.rows, 2));
}

/// The third node joins and becomes the reader. Subscribers switch to it directly from the first.
#[test]
fn node_join_starts_no_additional_reader() {
    let mut nodes = Nodes::new(3);
    (0..150).for_each(|_| nodes.turn(StepConditions::calm(1)));
    assert_eq!(nodes.reading(), 1);
    let mut most = 0;
    for turn in 0..150 {
        nodes.turn(StepConditions::calm(3));
        most = most.max(nodes.reading());
        assert!(nodes.holders.iter().all(|holder| holder.next == nodes.end), "turn {turn}");
    }
    assert_eq!((most, nodes.reading()), (2, 1), "the one before, and the next");
    assert_eq!(nodes.holders.iter().map(|holder| holder.opened).collect::<Vec<_>>(), [1, 1, 2]);
}
