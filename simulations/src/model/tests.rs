//! Exhaustive runs with small bounds: the expected outcomes are reached and no invariant is violated.
use super::*;

const SMALL: Size = Size { troubles: 0, moves: 0, news: 0, processes: 2, tick: Span::millis(700) };

fn whole(size: Size) -> Report {
    let report = explore(size, 100_000);
    assert!(report.is_complete && report.violation.is_none(), "{report:?}");
    report
}

#[test]
fn owner_is_stable_without_faults_or_moves() {
    assert!(whole(SMALL).marks.is_empty());
}

#[test]
fn range_moves_during_commit() {
    assert!(whole(Size { moves: 1, news: 1, ..SMALL }).marks[&Mark::Move] > 1);
}

#[test]
fn takeover_is_exclusive_under_any_single_fault() {
    assert!(whole(Size { troubles: 1, ..SMALL }).marks[&Mark::Takeover] > 1);
}
