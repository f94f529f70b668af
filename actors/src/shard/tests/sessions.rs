//! Boundary cases of session windows: late events that join sessions, gaps of exactly the limit, and times before 1970.

use std::sync::Arc;

use featuregrid_protocol::plan::{
    AccumulatorSet, FeaturePlan, LadderLevel, LadderPlan, Operator, Plan, SessionWindow, Window, WindowShift,
};
use featuregrid_protocol::time::{Span, Timestamp};
use featuregrid_protocol::value::{Value, ValueStatus};

use super::support::{SECOND, ShardTestEvent, ShardTestLog, columns, key_bytes, measures, plan, shard, source, view};
use crate::window::AsOf;

const SESSION: SessionWindow =
    SessionWindow { gap: Span::seconds(30), within: Span::seconds(600), hop: Span::seconds(5) };

/// Count and time since the first event of the open and the last closed session, and the sum of the open one.
fn sessions() -> Arc<Plan> {
    let levels = vec![LadderLevel { hop: SESSION.hop, span: SESSION.within }];
    let ladder = LadderPlan { levels, lifetime: false, exact: false, quarters: None, columns: columns([0, 3]) };
    let mut view = view(vec![ladder], &[vec![]], measures());
    let feature = |operator: Operator, column: usize, is_last: bool| FeaturePlan {
        name: format!("{operator:?} {is_last}"),
        operator,
        ladder: 0,
        column,
        window: Window::Session { session: SESSION, is_last },
        shift: WindowShift::Nothing,
        default: None,
        field: None,
    };
    *view.features = vec![
        feature(Operator::Count, 0, false),
        feature(Operator::TimeSinceFirst, 0, false),
        feature(Operator::Sum, 1, false),
        feature(Operator::Count, 0, true),
        feature(Operator::TimeSinceFirst, 0, true),
    ];
    assert!(view.ladders[0].columns[0].accumulators.has(AccumulatorSet::TIMES));
    // Enough slack for all evaluation times used here. Rows stay raw for ten seconds.
    plan(0, source(Span::seconds(300), Span::seconds(300)), vec![view])
}

/// Events of one key in arrival order. Each has the value offset + 1.
fn events(times: &[i64]) -> Vec<ShardTestEvent> {
    let event = |(offset, ts): (u64, &i64)| ShardTestEvent {
        partition: 0,
        offset,
        ts: Timestamp(*ts),
        key: Some(1),
        present: 0b1111,
        bad: 0,
        numbers: [0, 0, 0, offset as i64 + 1, 0, 0],
        id: None,
    };
    (0..).zip(times).map(event).collect()
}

/// Applies the events and returns (count, ticks since the first event) of the open and the last closed session.
fn read(times: &[i64], at: i64) -> [Option<(i128, i128)>; 2] {
    let plan = sessions();
    let list = events(times);
    let log = ShardTestLog::new(&list);
    let (mut shard, ranges) = shard(&plan, 4);
    for offset in 0..list.len() as u64 {
        shard.apply(&log.frame(&plan, 0, offset, offset + 1), &ranges);
    }
    let reading = shard.read(0, &key_bytes(1), AsOf::At(Timestamp(at))).unwrap();
    let observed = |count: usize| {
        let [count, since] = [count, count + 1].map(|result| &reading.readings[result].value);
        match (count, since) {
            (Value::Int(count), Value::Decimal { unscaled, scale: 6 }) => Some((*count, *unscaled)),
            (Value::Int(0), Value::Null) => None,
            (Value::Null, Value::Null) if reading.readings[0].status == ValueStatus::NotFound => None,
            other => panic!("{other:?}"),
        }
    };
    let sum = (0..).zip(times).map(|(offset, _): (i128, _)| offset + 1).sum();
    if observed(0).is_some_and(|(count, _)| count == times.len() as i128) {
        assert_eq!(reading.readings[2].value, Value::Int(sum));
    }
    [observed(0), observed(3)]
}

/// Base times of the examples: after, before and across the Unix epoch.
const EPOCHS: [i64; 5] = [0, 1_767_268_800 * SECOND, -40 * SECOND, -1_000_000_000 * SECOND, -3];

#[test]
fn sessions_bridged_by_late_events() {
    for epoch in EPOCHS {
        let s = |seconds: i64| epoch + seconds * SECOND;
        let since = |ticks: i64| i128::from(ticks * SECOND);
        // A third, late event joins two sessions.
        assert_eq!(read(&[s(0), s(50)], s(51)), [Some((1, since(1))), Some((1, since(30)))]);
        assert_eq!(read(&[s(0), s(50), s(25)], s(51)), [Some((3, since(51))), None]);
        // Arrival order does not matter.
        for order in [[0, 25, 50], [25, 0, 50], [25, 50, 0], [50, 25, 0], [50, 0, 25]] {
            assert_eq!(read(&order.map(s), s(51)), [Some((3, since(51))), None], "{order:?}");
        }
        // A late event joins two sessions that are already closed and tiled.
        let closed = [s(0), s(50), s(130)];
        assert_eq!(read(&closed, s(131)), [Some((1, since(1))), Some((1, since(30)))]);
        assert_eq!(read(&[&closed[..], &[s(25)]].concat(), s(131)), [Some((1, since(1))), Some((3, since(80)))]);
        // A late event extends a session at its start or end.
        assert_eq!(read(&[s(100), s(80)], s(101)), [Some((2, since(21))), None]);
        assert_eq!(read(&[s(100), s(50), s(60)], s(101)), [Some((1, since(1))), Some((2, since(40)))]);
    }
}

#[test]
fn session_splits_one_tick_after_the_gap() {
    let gap = SESSION.gap.0;
    for epoch in EPOCHS {
        let count = |times: &[i64], at: i64| {
            let times: Vec<i64> = times.iter().map(|ts| epoch + ts).collect();
            read(&times, epoch + at).map(|session| session.map_or(0, |(count, _)| count))
        };
        // Events exactly one gap apart share a session; one tick more splits it.
        assert_eq!(count(&[0, gap - 1], gap), [2, 0]);
        assert_eq!(count(&[0, gap], gap + 1), [2, 0]);
        assert_eq!(count(&[0, gap + 1], gap + 2), [1, 1]);
        // The same at the other end of a tile, and where a late event bridges two.
        assert_eq!(count(&[4_999_999, gap + 4_999_999], gap + 5_000_000), [2, 0]);
        assert_eq!(count(&[4_999_999, gap + 5_000_000], gap + 5_000_001), [1, 1]);
        assert_eq!(count(&[0, 2 * gap, gap], 2 * gap + 1), [3, 0]);
        assert_eq!(count(&[0, 2 * gap + 1, gap], 2 * gap + 2), [1, 2]);
        assert_eq!(count(&[0, 2 * gap + 1, gap + 1], 2 * gap + 2), [2, 1]);
        // A session is open for one gap and closes a tick later. An event at the evaluation time is excluded.
        assert_eq!(count(&[0], 0), [0, 0]);
        assert_eq!(count(&[0], 1), [1, 0]);
        assert_eq!(count(&[0], gap), [1, 0]);
        assert_eq!(count(&[0], gap + 1), [0, 1]);
        assert_eq!(count(&[0, 2 * gap], 2 * gap), [0, 1]);
        assert_eq!(count(&[0, 2 * gap], 2 * gap + 1), [1, 1]);
    }
}

#[test]
fn truncated_session_has_partial_coverage() {
    let plan = sessions();
    let list = events(&(0..30).map(|nth| nth * 29 * SECOND).collect::<Vec<_>>());
    let log = ShardTestLog::new(&list);
    let (mut shard, ranges) = shard(&plan, 4);
    let mut observed = Vec::new();
    for offset in 0..list.len() as u64 {
        shard.apply(&log.frame(&plan, 0, offset, offset + 1), &ranges);
        let at = list[offset as usize].ts + Span::TICK;
        let reading = &shard.read(0, &key_bytes(1), AsOf::At(at)).unwrap().readings[0];
        let Value::Int(count) = reading.value else { panic!("{reading:?}") };
        observed.push((count, reading.partial_coverage));
    }
    // The 21st event is at 580 s and the 22nd at 609 s. The lookback then starts at 5 s and excludes the first.
    let whole = observed.iter().take_while(|(_, is_cut)| !is_cut).count();
    assert_eq!(observed[whole - 1], (20, false));
    assert_eq!(observed[20..22], [(21, true), (21, true)]);
    assert!(observed[whole..].iter().all(|(count, is_cut)| *is_cut && (20..=21).contains(count)), "{observed:?}");
}
