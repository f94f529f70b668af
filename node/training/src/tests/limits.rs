//! Tests the limits on memory and threads.

use featuregrid_actors::training::TrainingMode::{AsHappened, AsKnown};
use serde_json::json;

use super::rig::{TrainingRig, at, payment, row, values};
use crate::build_with_progress;
use crate::progress::TrainingProgress;
use crate::results::TrainingResults;
use crate::spine::SpineTooLarge;

#[test]
fn values_depend_on_neither_memory_nor_threads() {
    // Payment number n has the amount n, and happens n microseconds after noon.
    let time = |number: u64| format!("12:00:00.{number:06}");
    let record = |number: u64| json!({"offset": number, "applied_at": at(&time(number + 1)), "payload": payment("u1", number, &time(number))});
    let mut rig = TrainingRig::new(AsKnown);
    rig.set_events(&Vec::from_iter((0..10_000).map(record)));
    let counts = [10_000, 2, 7_001, 300];
    let rows = counts.map(|count| row("u1", &time(count)));
    let sums = counts.map(|count| (0..count).sum::<u64>().to_string());

    for mode in [AsKnown, AsHappened] {
        for (memory, threads) in [(usize::MAX, 1), (usize::MAX, 3), (64 << 10, 1), (64 << 10, 3)] {
            rig.options.known = mode;
            rig.options.memory = memory;
            rig.options.threads = threads;

            let set = rig.train(&rows);
            assert_eq!(values(&set, "spend"), sums, "{:?}", rig.options);
            assert_eq!(set.report.spilled_bytes > 0, memory < usize::MAX, "{:?}", rig.options);
        }
    }
}

#[test]
fn queries_that_exceed_their_memory_take_several_passes() {
    let user = |number: u64| format!("u{}", number % 500);
    let record = |number: u64| json!({"offset": number, "applied_at": at("12:00:11"), "payload": payment(&user(number), number, "12:00:10")});
    let mut rig = TrainingRig::new(AsKnown);
    rig.set_events(&Vec::from_iter((0..500).map(record)));
    let rows = Vec::from_iter((0..20_000).map(|number| row(&user(number), "12:01:00")));
    let spine = rig.spine(&rows).unwrap();
    rig.options.memory = spine.bytes() + TrainingResults::bytes(&rig.plan, &spine) + (600 << 10);

    let progress = TrainingProgress::default();
    let set = build_with_progress(&rig.plan, &[], spine, &rig.inputs(), rig.options.clone(), &progress).unwrap();
    assert_eq!(values(&set, "spend"), Vec::from_iter((0..20_000).map(|number| (number % 500).to_string())));
    assert!(progress.queries.get() < 10_000, "the last pass has {} queries", progress.queries.get());
    assert_eq!((set.report.counters.records, set.report.applied), (500, 500));
}

#[test]
fn a_spine_and_its_values_must_fit_into_memory() {
    let mut rig = TrainingRig::new(AsKnown);
    let rows = vec![row("u1", "12:01:00"); 100];
    let spine = rig.spine(&rows).unwrap();

    rig.options.memory = spine.bytes() / 2;
    assert!(rig.spine(&rows).unwrap_err().is::<SpineTooLarge>());

    rig.options.memory = spine.bytes() + 1;
    assert!(rig.build(spine).unwrap_err().is::<SpineTooLarge>());
}
