//! Tests of the effective evaluation time of a read.

use featuregrid_protocol::time::Timestamp;
use featuregrid_protocol::value::{EdgePrecision, ValueStatus};

use super::plans::edge;
use super::{ReferenceAsOf, TestLog, count, none, noon, seconds};

fn evaluation_time_of(log: &mut TestLog, v: u64, as_of: ReferenceAsOf) -> (Timestamp, EdgePrecision) {
    let answer = log.read(0, &[v], "u", as_of);
    (answer.evaluation_time, answer.edge)
}

#[test]
fn evaluation_time_is_exact_between_raw_events() {
    let mut log = TestLog::new(edge());
    log.event(0, 0, "u", 0, "1");
    log.event(0, 1, "u", 7, "1");
    let as_of = ReferenceAsOf::At(noon(7));
    assert_eq!(evaluation_time_of(&mut log, 2, as_of), (noon(7), EdgePrecision::Exact));
    assert_eq!(log.read(0, &[2], "u", as_of).readings[0], count(1));
}

#[test]
fn evaluation_time_before_tiled_event_is_rounded() {
    let mut log = TestLog::new(edge());
    log.event(0, 0, "u", seconds(3), "1");
    // Exactly ten seconds behind T is still raw; one tick more is not.
    log.event(0, 1, "v", seconds(13), "1");
    log.event(0, 2, "v", seconds(13) + 1, "1");
    assert_eq!(
        evaluation_time_of(&mut log, 2, ReferenceAsOf::At(noon(seconds(3)))),
        (noon(seconds(3)), EdgePrecision::Exact)
    );
    assert_eq!(evaluation_time_of(&mut log, 3, ReferenceAsOf::At(noon(seconds(3)))), (noon(0), EdgePrecision::Rounded));
    assert_eq!(
        evaluation_time_of(&mut log, 3, ReferenceAsOf::At(noon(seconds(3) + 1))),
        (noon(seconds(3) + 1), EdgePrecision::Exact)
    );
}

#[test]
fn the_sixty_fifth_newest_event_is_tiled() {
    let mut log = TestLog::new(edge());
    for offset in 0..64 {
        log.event(0, offset, "u", offset as i64, "1");
    }
    assert_eq!(evaluation_time_of(&mut log, 64, ReferenceAsOf::At(noon(0))), (noon(0), EdgePrecision::Exact));
    // The oldest of 65 events is tiled, even if it arrives last.
    log.event(0, 64, "u", -1, "1");
    assert_eq!(evaluation_time_of(&mut log, 65, ReferenceAsOf::At(noon(0))), (noon(0), EdgePrecision::Exact));
    assert_eq!(
        evaluation_time_of(&mut log, 65, ReferenceAsOf::At(noon(-1))),
        (noon(seconds(-5)), EdgePrecision::Rounded)
    );
    // Of equal times the smaller offset is older.
    log.event(0, 65, "u", 63, "1");
    assert_eq!(evaluation_time_of(&mut log, 66, ReferenceAsOf::At(noon(0))), (noon(0), EdgePrecision::Rounded));
    assert_eq!(evaluation_time_of(&mut log, 66, ReferenceAsOf::At(noon(1))), (noon(1), EdgePrecision::Exact));
}

#[test]
fn now_sees_an_event_slightly_ahead_of_the_clock() {
    let mut log = TestLog::new(edge());
    log.event(0, 0, "u", seconds(300), "1");
    assert_eq!(
        evaluation_time_of(&mut log, 1, ReferenceAsOf::Now(noon(0))),
        (noon(seconds(300) + 1), EdgePrecision::Exact)
    );
    assert_eq!(log.read(0, &[1], "u", ReferenceAsOf::Now(noon(0))).readings[0], count(1));
    // If the event is more than max_skew ahead, the clock is used, and it is before T - slack.
    assert_eq!(log.read(0, &[1], "u", ReferenceAsOf::Now(noon(-1))).readings[0], none(ValueStatus::OutOfRange));
    assert_eq!(
        evaluation_time_of(&mut log, 1, ReferenceAsOf::Now(noon(seconds(400)))),
        (noon(seconds(400)), EdgePrecision::Exact)
    );
}

#[test]
fn older_than_the_slack_is_out_of_range() {
    let mut log = TestLog::new(edge());
    log.event(0, 0, "v", seconds(300), "1");
    log.event(1, 0, "u", seconds(-1), "1");
    let read = |log: &mut TestLog, as_of| log.read(0, &[1, 1], "u", as_of).readings.remove(0);
    assert_eq!(read(&mut log, ReferenceAsOf::At(noon(0))), count(1));
    assert_eq!(read(&mut log, ReferenceAsOf::At(noon(-1))), none(ValueStatus::OutOfRange));
    // T depends on the token, not on the end of the log.
    assert_eq!(log.read(0, &[0, 1], "u", ReferenceAsOf::At(noon(-1))).readings[0].status, ValueStatus::Present);
}

#[test]
fn read_as_happened_is_exact_at_any_age() {
    let mut log = TestLog::new(edge());
    log.event(0, 0, "u", 7, "1");
    log.event(0, 1, "u", seconds(900), "1");
    log.event(0, 2, "v", seconds(900), "1");
    let happened = |log: &mut TestLog, micros: i64| {
        let mut key = Vec::new();
        featuregrid_protocol::key::encode(["u"], &mut key);
        let all = super::vector(&[3]);
        log.0
            .state_at(featuregrid_protocol::ids::ControlIndex(0), &all)
            .unwrap()
            .read_as_happened("spend", &key, noon(micros))
            .unwrap()
    };
    assert_eq!(log.read(0, &[3], "u", ReferenceAsOf::At(noon(8))).readings[0], none(ValueStatus::OutOfRange));
    for (micros, want) in [(7, none(ValueStatus::NotFound)), (8, count(1))] {
        let got = happened(&mut log, micros);
        assert_eq!(
            (got.evaluation_time, got.edge, got.readings[0].clone()),
            (noon(micros), EdgePrecision::Exact, want)
        );
    }
}
