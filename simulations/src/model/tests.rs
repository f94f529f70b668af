//! Exhaustive runs with small bounds: the expected outcomes are reached and no invariant is violated.
use super::*;

const SMALL: ModelBounds = ModelBounds {
    faults: 0,
    moves: 0,
    splits: 0,
    commits: 0,
    processes: 2,
    tick: Span::millis(700),
    level: FormatLevel::NEWEST,
};

fn explore_all(size: ModelBounds) -> ModelReport {
    let report = explore(size, 100_000);
    assert!(report.is_complete && report.violation.is_none(), "{report:?}");
    report
}

#[test]
fn owner_is_stable_without_faults_or_moves() {
    assert!(explore_all(SMALL).marks.is_empty());
}

#[test]
fn range_is_split_during_commit() {
    assert!(explore_all(ModelBounds { splits: 1, commits: 1, ..SMALL }).marks[&CoverageMark::Split] > 1);
}

#[test]
fn range_moves_during_commit() {
    assert!(explore_all(ModelBounds { moves: 1, commits: 1, ..SMALL }).marks[&CoverageMark::Move] > 1);
}

#[test]
fn takeover_is_exclusive_under_any_single_fault() {
    for level in [FormatLevel::TWO, FormatLevel::THREE] {
        assert!(explore_all(ModelBounds { faults: 1, level, ..SMALL }).marks[&CoverageMark::Takeover] > 1);
    }
}
