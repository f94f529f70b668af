//! Golden test: records from earlier releases stay readable and are encoded to the same bytes.
use std::collections::BTreeMap;
use std::fmt::Debug;

use super::*;
use crate::control::ControlChange;
use crate::history::HistoryLink;
use crate::ids::{ControlIndex, Epoch, Incarnation, NodeId, Nonce, PartitionId, TopicId, ViewId};
use crate::key::KeyHash;
use crate::lease::LeaseState;
use crate::manifest::SnapshotPart;
use crate::node_record::NodeRecord;
use crate::position::{OffsetVector, PartitionCounters, PartitionPosition, PartitionPositions, ViewCounters};
use crate::range::RangeId;
use crate::row::Position;
use crate::sinks::{
    DeadLetterContent, IntervalProgress, LogCursor, PositionTable, PositionVersion, SinkDeadLetter, SinkFailure,
    SinkPosition, SinkRecord,
};
use crate::time::Timestamp;
use crate::value::Value;

const FILES: [&str; 2] =
    [include_str!("../../../tests/data/golden/records.1.txt"), include_str!("../../../tests/data/golden/sinks.1.txt")];
const NOON: Timestamp = Timestamp(1_797_595_200_000_000);

fn assert_matches_golden<T: StoredRecord + PartialEq + Debug>(record: &T) {
    let hex: String = encode(record).unwrap().iter().map(|byte| format!("{byte:02x}")).collect();
    let line = format!("{}: {hex}", T::NAME);
    let mut lines = FILES.iter().flat_map(|file| file.lines());
    let known = lines.find(|line| line.split(": ").next() == Some(T::NAME)).unwrap_or_default();
    assert_eq!(known, line, "written in other bytes than before");
    let bytes: Vec<u8> =
        (0..hex.len()).step_by(2).map(|at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap()).collect();
    assert_eq!(decode::<T>(&bytes).as_ref(), Ok(record));
}

fn v() -> OffsetVector {
    OffsetVector([(PartitionId(0), 70_000), (PartitionId(65_537), 3)].into())
}

fn positions() -> PartitionPositions {
    let views = BTreeMap::from([(ViewId(u64::MAX), ViewCounters { rows: 60_000, rejected: 2 })]);
    let counters = PartitionCounters {
        records: 70_000,
        late: 5,
        dead_lettered: 4,
        tombstones: 3,
        unmatched: 9_988,
        routed: 60_000,
        views,
    };
    [(PartitionId(0), PartitionPosition { next: 70_000, max: NOON, counters, last: None })].into()
}

#[test]
fn records_match_golden_bytes() {
    let me = Incarnation { node: NodeId(7), boot: 3 };
    let nonce = Nonce(0x0123_4567_89ab_cdef);
    let manifest = Manifest {
        range: RangeId::split_evenly(256)[31],
        epoch: Epoch(12),
        owner: Some(me),
        released_to: None,
        positions: positions(),
        index: ControlIndex(2),
        parts: vec![SnapshotPart { name: "8fca18023a5c4f09".to_owned(), bytes: 1 << 20, v: v() }],
        nonce,
    };
    assert_matches_golden(&manifest);
    let mut record = NodeRecord::default();
    record.add(&positions(), [&manifest]);
    assert_matches_golden(&Lease {
        holder: me,
        sequence: 300,
        state: LeaseState::Active,
        nonce,
        record,
        renewal: LeaseRenewal::Rewrite,
    });
    let genesis = ControlChange::Genesis { ranges: 256, v0: v(), definitions: "project: p".to_owned() };
    assert_matches_golden(&ControlEntry { index: ControlIndex(0), change: genesis, coordinator: me, nonce });
    assert_matches_golden(&ControlDecision::Active(v()));
    assert_matches_golden(&PartitionStart { partition: PartitionId(4), begin: 17 });
    assert_matches_golden(&KnownTopic { name: "payments".to_owned(), id: TopicId::default() });
    let link = HistoryLink { next: 70_000, max: NOON, logged: NOON, applied: NOON };
    assert_matches_golden(&HistoryBookmark { partition: PartitionId(0), link, last: None });
    assert_matches_golden(&LogEnds { samples: vec![(NOON, v())] });
}

#[test]
fn positions_of_sinks_match_golden_bytes() {
    let position = SinkPosition {
        cursors: [(PartitionId(0), LogCursor { next: 70_000, max: NOON })].into(),
        interval: Some(IntervalProgress { closed: Timestamp(0), closing: Some((NOON, KeyHash(5))) }),
        resend: Some(KeyHash(9)),
    };
    let version = PositionVersion { epoch: Epoch(12), sequence: 300, writer: NodeId(7) };
    let table = RangeId::split_evenly(2).into_iter().map(|range| (range, (version, position.clone().into())));
    let sink = ("scores".to_owned(), ControlIndex(2));
    assert_matches_golden(&SinkPositions([(sink, PositionTable(table.collect()))].into()));
}

#[test]
fn dead_letters_of_sinks_match_golden_bytes() {
    let record = SinkRecord {
        id: "3/1841".to_owned(),
        event: Some(Position { partition: PartitionId(3), offset: 1841 }),
        is_correction: true,
        key: b"u7".to_vec(),
        values: vec![
            Value::Null,
            Value::Bool(true),
            Value::Int(-3),
            Value::Decimal { unscaled: 1250, scale: 2 },
            Value::Float(0.5),
            Value::List([Value::Text("tea".into())].into()),
        ],
        at: NOON,
        offsets: v(),
        index: ControlIndex(2),
        epoch: Epoch(12),
        sequence: 300,
        traceparent: Some("00".to_owned()),
    };
    let dead_letters = [
        (SinkFailure::Refused, DeadLetterContent::Record(Box::new(record))),
        (SinkFailure::Redefined, DeadLetterContent::Events(PartitionId(3), 5..9)),
        (SinkFailure::Skipped, DeadLetterContent::Intervals(Timestamp(0)..NOON)),
    ];
    let explained = |(reason, content)| SinkDeadLetter { reason, explanation: "why".to_owned(), content };
    assert_matches_golden(&SinkDeadLetters(dead_letters.map(explained).into()));
}
