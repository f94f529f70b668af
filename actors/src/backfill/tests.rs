//! What a backfill reads, and when it may switch.

use std::sync::Arc;

use featuregrid_protocol::backfill::{BackfillRequest, PartitionBackfill};
use featuregrid_protocol::control::{ControlChange, ControlEntry};
use featuregrid_protocol::definition::{compile, next_plan};
use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::ids::{ControlIndex, Epoch, Incarnation, Nonce, Offset, PartitionId, SourceId};
use featuregrid_protocol::manifest::Manifest;
use featuregrid_protocol::plan::{BackfillPlan, Plan};
use featuregrid_protocol::position::{
    ActivationPoint, LogCursor, OffsetVector, PartitionPosition, PartitionPositions, RangePositions,
};
use featuregrid_protocol::range::{RangeId, RangeSet};
use featuregrid_protocol::time::{Span, Timestamp};

use super::*;
use crate::ownership::control::ActivationHistory;
use crate::ports::MonotonicTime;
use crate::replicas::ReplicaView;

const DEFINITIONS: &str = "project: shop
entities: { user: { join_keys: [user_id] } }
sources:
  payments: { kafka: { topic: payments }, format: json, fields: { user_id: user_id }, event_timestamp: ts, slack: 1h }
feature_views:
  hourly: { entity: user, source: payments, features: { n: { count: true, window: 1h } } }
  weekly: { entity: user, source: payments, features: { n: { count: true, window: 7d } } }
  ever: { entity: user, source: payments, features: { n: { count: true, window: lifetime } } }
";
const TABLE: &str = "tables:
  tiers: { entity: user, files: { connection: c, path: t }, fields: { user_id: user_id, tier: { path: tier, type: int } } }
";
const INDEX: ControlIndex = ControlIndex(1);
const PARTITION: PartitionId = PartitionId(0);
/// The offset at which the backfill begins, and at which all replicas are.
const LIVE: Offset = 100;

fn served() -> Plan {
    compile(DEFINITIONS, "test", None, ControlIndex(0)).unwrap_or_else(|mistakes| panic!("{mistakes}"))
}

fn two_ranges() -> [RangeId; 2] {
    RangeId::split_evenly(2).try_into().unwrap()
}

/// A node that owns both ranges, during a rebuild. The event history ends at offset 40, and the log begins at 60.
struct NodeRig {
    history: ActivationHistory,
    tracker: BackfillTracker,
    positions: RangePositions,
    manifests: Vec<Manifest>,
    halted: Vec<PartitionId>,
    load_end: Option<Offset>,
}

impl NodeRig {
    fn new(added: &str) -> Self {
        let read = PartitionBackfill { start: LogCursor::start(0), history_end: 40, log_start: 60 };
        let request = BackfillRequest {
            definitions: [DEFINITIONS, added].concat().into(),
            rebuild: ["hourly".to_owned()].into(),
            partitions: [(PARTITION, read)].into(),
            ..BackfillRequest::default()
        };
        let change = ControlChange::backfill(FormatLevel::NEWEST, DEFINITIONS.into(), OffsetVector::default(), request);
        let entry = ControlEntry { index: INDEX, change, coordinator: Incarnation::default(), nonce: Nonce(0) };
        let at = ActivationPoint::start(OffsetVector([(PARTITION, LIVE)].into()));
        let plan = next_plan(Some(&served()), &entry, FormatLevel::NEWEST, &at).unwrap();
        let mut history = ActivationHistory::new(Arc::new(served()));
        history.activate(INDEX, at.offsets, Arc::new(plan));
        let live = || PartitionPositions::from([(PARTITION, PartitionPosition::start(LIVE))]);
        let manifest = |range| Manifest {
            range,
            epoch: Epoch(1),
            owner: None,
            released_to: None,
            positions: live(),
            index: INDEX,
            parts: Vec::new(),
            nonce: Nonce(0),
        };
        Self {
            history,
            tracker: BackfillTracker::default(),
            positions: two_ranges().map(|range| (range, live())).into(),
            manifests: two_ranges().map(manifest).into(),
            halted: Vec::new(),
            load_end: None,
        }
    }

    fn backfill(&self) -> &BackfillPlan {
        self.history.latest().plan.backfill().unwrap()
    }

    /// Sets how far each range has read; `None` is complete.
    fn read(&mut self, offsets: [Option<Offset>; 2]) {
        let read = offsets.map(|next| self.backfill().position(next.map(LogCursor::start)));
        self.positions.values_mut().zip(read).for_each(|(at, read)| _ = at.insert(PARTITION.backfill(), read));
    }

    fn take_snapshots(&mut self) {
        self.manifests.iter_mut().for_each(|manifest| manifest.positions = self.positions[&manifest.range].clone());
    }

    fn tick(&mut self, millis: i64) -> BackfillTick {
        let served = &self.history.latest().plan;
        let node = BackfillEnvironment {
            now: MonotonicTime(0) + Span::millis(millis),
            served,
            has_started: true,
            replicas: &two_ranges().into_iter().collect(),
            positions: &self.positions,
            owned: self.manifests.iter().collect(),
            log_ends: &OffsetVector::default(),
            halted: self.halted.clone(),
            load_end: &|_| self.load_end,
            reader_waits_for: "the reader".to_owned(),
            rejected_rows: 0,
        };
        self.tracker.tick(served.backfill().unwrap(), node)
    }

    /// What it waits for, and whether it could switch as the only node.
    fn state(&mut self) -> (String, bool) {
        let progress = self.tick(0).progress;
        (progress.waiting_for.clone(), may_switch(INDEX, &[progress], 2))
    }
}

#[test]
fn the_switch_waits_for_every_replica_and_then_for_its_snapshot() {
    let mut node = NodeRig::new("");
    node.read([None, Some(70)]);
    assert_eq!(node.state(), ("the reader".into(), false));
    node.read([None, None]);
    assert_eq!(node.state(), ("snapshots".into(), false));
    node.take_snapshots();
    assert_eq!(node.state(), ("the switch".into(), true));
    node.halted.push(PartitionId::of_table(SourceId(1)));
    assert_eq!(node.state(), ("the switch".into(), true), "the backfill does not read that source");
    node.halted.push(PARTITION);
    assert_eq!(node.state(), ("partition 0 of `payments`, which is halted".into(), false));
    node.halted.clear();
    node.positions.pop_last();
    assert_eq!(node.state(), ("replicas to be restored".into(), false));
}

#[test]
fn the_switch_waits_until_all_replicas_have_the_load_of_a_new_table() {
    let mut node = NodeRig::new(TABLE);
    assert_eq!(node.state(), ("the reader".into(), false));
    node.read([None, None]);
    node.take_snapshots();
    let loading = ("the load of `tiers`; see `featuregrid tables`".to_owned(), false);
    let table = PartitionId::of_table(SourceId(1));
    for (load_end, applied, expected) in
        [(None, [7, 7], &loading), (Some(7), [7, 6], &loading), (Some(7), [7, 7], &("the switch".into(), true))]
    {
        node.load_end = load_end;
        let replicas = node.positions.values_mut().zip(applied);
        replicas.for_each(|(at, next)| _ = at.insert(table, PartitionPosition::start(next)));
        assert_eq!(&node.state(), expected);
        assert!(node.tick(0).has_read);
    }
}

#[test]
fn snapshots_are_requested_once_a_second_until_they_are_complete() {
    let mut node = NodeRig::new("");
    assert!(!node.tick(0).wants_snapshots);
    node.read([None, None]);
    assert_eq!([100, 1_099, 1_100].map(|millis| node.tick(millis).wants_snapshots), [true, false, true]);
    node.take_snapshots();
    assert!(!node.tick(5_000).wants_snapshots);
}

#[test]
fn progress_is_that_of_the_slowest_replica() {
    let mut node = NodeRig::new("");
    assert_eq!(node.tick(0).progress.seconds_left, None);
    node.read([Some(90), Some(20)]);
    let BackfillProgress { done, left, seconds_left, .. } = node.tick(10_000).progress;
    assert_eq!((done, left, seconds_left), (20, 80, Some(40)));
}

#[test]
fn one_node_decides_and_all_must_agree() {
    let [first, second] = two_ranges();
    let member = |range| BackfillProgress {
        index: INDEX,
        is_complete: true,
        durable: RangeSet::from_iter([range]),
        ..BackfillProgress::default()
    };
    assert!(may_switch(INDEX, &[member(first), member(second)], 2));
    assert!(!may_switch(INDEX, &[member(first), member(first)], 2), "a range has no owner");
    assert!(!may_switch(INDEX, &[member(first), member(second), BackfillProgress::default()], 2), "a node is silent");
    assert!(!may_switch(ControlIndex(2), &[member(first), member(second)], 2), "it was of an earlier backfill");

    let owner_of = |range| ReplicaView::of_all(&RangeSet::from_iter([range]), Some(Epoch(1)), MonotonicTime(10));
    assert!(is_coordinator(&owner_of(first), MonotonicTime(9)));
    assert!(!is_coordinator(&owner_of(first), MonotonicTime(10)), "its lease has ended");
    assert!(!is_coordinator(&owner_of(second), MonotonicTime(9)));
}

#[test]
fn the_range_that_is_furthest_behind_reads_the_history_and_then_the_log() {
    let mut node = NodeRig::new("");
    let mut next = |offsets| {
        node.read(offsets);
        BackfillStretch::next(&node.history, PARTITION, &node.positions)
            .map(|it| (it.origin, it.first_offset(), it.until))
    };
    assert_eq!(next([Some(70), Some(10)]), Some((StretchOrigin::History, 10, 40)));
    assert_eq!(next([Some(70), Some(40)]), Some((StretchOrigin::Log, 40, LIVE)));
    assert_eq!(next([Some(70), None]), Some((StretchOrigin::Log, 70, LIVE)));
    assert_eq!(next([None, None]), None);
}

#[test]
fn an_import_rebuilds_only_the_views_that_reach_back_to_it() {
    let plan = served();
    let day = |days: i64| Timestamp(0) + Span::seconds(86_400 * days);
    let reached = |until| views_before(&plan, SourceId(0), day(100), until).map(|it| &*it.name).collect::<Vec<_>>();
    assert_eq!(reached(day(90)), ["ever"]);
    assert_eq!(reached(day(99)), ["ever", "weekly"]);
    // A read may be evaluated as far back as the slack.
    assert_eq!(reached(day(100) - Span::seconds(2 * 3600)), ["ever", "hourly", "weekly"]);
}
