//! Compares the product's record path (decoder, frames, shard) with the reference implementation, on unusual payloads
//! and under changing definitions, and checks the coverage of that comparison. `boundaries` covers calendar windows and
//! `expressions` the expression language. The other modules draw logs of their own with `drawn_logs`.

#![expect(clippy::expect_used, reason = "what cannot happen in this test fails it")]

mod boundaries;
mod drawn_logs;
mod explode;
mod expressions;
mod field_rules;
mod sequences;
mod wide_decimals;

use featuregrid_fixtures::cases;
use featuregrid_simulations::windows::case::WindowsCase;
use featuregrid_simulations::windows::{WindowsReport, compare, run_case};

fn differences(report: &WindowsReport) -> String {
    let lines = report.differences.iter().take(20).map(|it| format!("case {}: {}", it.case.number, it.line));
    lines.collect::<Vec<_>>().join("\n")
}

#[test]
fn product_matches_reference() {
    let report = compare(3, cases(1_300_000));
    assert_eq!(report.differing, 0, "{}", differences(&report));
    let drawn = &report.drawn;
    for (name, histogram) in drawn.histograms() {
        println!("{name} {histogram:#?}");
    }
    // 6 operators over all four input types, 16 over numbers, 2 over booleans and 14 over any value type; less one,
    // because distinct texts are counted as numbers; plus 5 over records, and derived features.
    assert_eq!(drawn.operators.len(), 6 * 4 + 16 + 2 + 14 * 3 - 1 + 5 + 1, "{:?}", drawn.operators);
    assert!(drawn.operators.values().all(|times| *times > cases(400)), "{:?}", drawn.operators);
    let often = [
        (&drawn.windows, 7, 1_000),
        (&drawn.window_lengths, 6, 1_000),
        (&drawn.shifts, 3, 1_000),
        (&drawn.statuses, 7, 100),
        (&drawn.flags, 5, 2),
        (&drawn.lists, 7, 20),
        (&drawn.formulas, 8, 5),
        (&drawn.instants, 8, 50),
        (&drawn.scales, 4, 20),
        (&drawn.sizes, 3, 10),
        (&drawn.lateness, 6, 10),
        (&drawn.lags, 5, 2),
        (&drawn.fates, 5, 500),
        (&drawn.events, 10, 5),
    ];
    for (at, (histogram, names, least)) in often.into_iter().enumerate() {
        assert!(histogram.len() >= names, "{at}: {histogram:?}");
        assert!(histogram.values().all(|times| *times > cases(least)), "{at}: {histogram:?}");
    }
}

#[test]
fn calendars_agree_beside_their_boundaries() {
    let compared = boundaries::check_all().unwrap_or_else(|difference| panic!("{difference}"));
    assert!(compared > 400_000, "{compared} values beside boundaries of the calendar");
}

#[test]
fn seed_determines_the_run() {
    let first = compare(5, 20_000);
    let again = compare(5, 20_000);
    let other = compare(6, 20_000);
    assert_eq!((first.compared, &first.trace_hash), (again.compared, &again.trace_hash));
    assert_ne!(first.trace_hash, other.trace_hash);
    // A case behaves the same alone as within a run.
    let alone: Vec<WindowsReport> = (0..first.cases).map(|number| run_case(WindowsCase { seed: 5, number })).collect();
    assert_eq!(alone.iter().map(|case| case.compared).sum::<u64>(), first.compared);
}
