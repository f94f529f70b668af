//! Tests of exact windows, and of their rounding when there are too many rows.

use featuregrid_protocol::limits::EXACT_ROWS_MAX;
use featuregrid_protocol::plan::{FeaturePlan, Measure, Operator, Plan, Window, WindowShift};
use featuregrid_protocol::time::Span;
use featuregrid_protocol::value::{EdgePrecision, FeatureReading, ValueStatus};

use super::plans::{amount, plan, rows};
use super::{TestLog, count, decimal, none, noon, seconds};
use crate::ReferenceAsOf;

const SPAN: Span = Span::seconds(300);

/// A plan with exact five-minute windows and a hop of five seconds.
fn exact(list: &[(Operator, usize, WindowShift)], measures: Vec<Measure>) -> Plan {
    let mut plan = plan(&[(0, &[(Operator::Count, 0, 300)])], measures);
    let view = &mut plan.views[0];
    view.ladders[0].exact = true;
    let window = Window::Exact { span: SPAN, hop: Span::seconds(5) };
    let name = |operator, shift| format!("{operator:?} {shift:?}");
    let of = |(operator, column, shift): &(Operator, usize, WindowShift)| FeaturePlan {
        name: name(*operator, *shift),
        operator: *operator,
        column: *column,
        window,
        shift: *shift,
        ..view.features[0].clone()
    };
    view.features = list.iter().map(of).collect();
    plan
}

fn rounded(reading: FeatureReading) -> FeatureReading {
    FeatureReading { rounded: true, ..reading }
}

#[test]
fn a_row_leaves_after_the_tick_at_which_it_is_as_old_as_the_window() {
    let list = [(Operator::Count, 0, WindowShift::Nothing), (Operator::Count, 0, WindowShift::Current)];
    let mut log = TestLog::new(exact(&list, vec![rows()]));
    let first = seconds(2) + 1;
    let second = seconds(4);
    log.event(0, 0, "u", first, "1");
    log.event(0, 1, "u", second, "1");
    let mut at = |micros| log.read(0, &[1000], "u", ReferenceAsOf::At(noon(micros))).readings;
    assert_eq!(at(second), [count(1), count(1)]);
    assert_eq!(at(second + 1), [count(2), count(1)]);
    assert_eq!(at(first + SPAN.0), [count(2), count(2)]);
    assert_eq!(at(first + SPAN.0 + 1), [count(1), count(2)]);
    assert_eq!(at(first + SPAN.0 + 2), [count(1), count(1)]);
    assert_eq!(at(second + SPAN.0), [count(1), count(1)]);
    // The view has no longer window.
    assert_eq!(at(second + SPAN.0 + 1), vec![none(ValueStatus::NotFound); 2]);
}

#[test]
fn too_many_rows_in_tail_hop_round_the_start() {
    let most = EXACT_ROWS_MAX as i64;
    let list = [(Operator::Count, 0, WindowShift::Nothing), (Operator::Sum, 1, WindowShift::Nothing)];
    let mut log = TestLog::new(exact(&list, vec![rows(), amount()]));
    // Rows count towards the limit with or without an amount. The limit applies per five-second hop.
    let amount = |nth: i64| if nth == 0 { "1" } else { "null" };
    (0..most).for_each(|nth| log.event(0, nth as u64, "u", seconds(5) + nth, amount(nth)));
    log.event(1, 0, "u", seconds(5) - 1, "2");
    log.event(1, 1, "u", seconds(10), "4");
    let at = |log: &mut TestLog, micros: i64| {
        let answer = log.read(0, &[1000, 1000, 1000], "u", ReferenceAsOf::At(noon(micros + SPAN.0)));
        assert_eq!(answer.edge, EdgePrecision::Exact);
        answer.readings
    };
    let all = i128::from(most);
    assert_eq!(at(&mut log, seconds(5) - 1), [count(all + 2), decimal(700)]);
    assert_eq!(at(&mut log, seconds(5)), [count(all + 1), decimal(500)]);
    assert_eq!(at(&mut log, seconds(5) + 1), [count(all), decimal(400)]);
    assert_eq!(at(&mut log, seconds(10) - 1), [count(1), decimal(400)]);
    // One more row in any partition: the whole hop expires at once, and readings are flagged as rounded.
    log.event(2, 0, "u", seconds(9), "8");
    assert_eq!(at(&mut log, seconds(5)), [count(all + 2), decimal(1300)].map(rounded));
    assert_eq!(at(&mut log, seconds(5) + 1), [count(all + 2), decimal(1300)].map(rounded));
    assert_eq!(at(&mut log, seconds(10) - 1), [count(all + 2), decimal(1300)].map(rounded));
    // The neighbouring hops are unaffected.
    assert_eq!(at(&mut log, seconds(5) - 1), [count(all + 3), decimal(1500)]);
    assert_eq!(at(&mut log, seconds(10)), [count(1), decimal(400)]);
    assert_eq!(at(&mut log, seconds(10) + 1), vec![none(ValueStatus::NotFound); 2]);
}

#[test]
fn key_is_found_until_rounded_tail_expires() {
    let mut log = TestLog::new(exact(&[(Operator::Count, 0, WindowShift::Nothing)], vec![rows()]));
    let all = EXACT_ROWS_MAX as i64 + 1;
    (0..all).for_each(|nth| log.event(0, nth as u64, "u", nth, "1"));
    assert_eq!(log.first("u", seconds(5) + SPAN.0 - 1), rounded(count(all.into())));
    assert_eq!(log.first("u", seconds(5) + SPAN.0), none(ValueStatus::NotFound));
}
