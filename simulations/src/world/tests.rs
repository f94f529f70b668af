//! The simulator is deterministic, and the invariants hold in a run of every scenario.
use crate::scenarios;

#[test]
fn the_same_seed_gives_the_same_trace() {
    for name in ["steady", "everything"] {
        let plan = (scenarios::find(name).unwrap().expand)(5);
        let mut first_trace = String::new();
        let mut second_trace = String::new();
        let first = super::run(&plan, Some(&mut first_trace));
        let second = super::run(&plan, Some(&mut second_trace));
        assert_eq!(first.trace_hash, second.trace_hash);
        assert!(first_trace == second_trace, "the traces differ although their hashes do not");
        let other = super::run(&(scenarios::find(name).unwrap().expand)(6), None);
        assert_ne!(first.trace_hash, other.trace_hash);
    }
}

#[test]
fn plan_round_trips_through_json() {
    for scenario in scenarios::all() {
        let plan = (scenario.expand)(3);
        let text = serde_json::to_string(&plan).unwrap();
        assert_eq!(serde_json::from_str::<crate::plan::RunPlan>(&text).unwrap(), plan);
    }
}

#[test]
fn invariants_hold_in_every_scenario() {
    for scenario in scenarios::all() {
        let plan = (scenario.expand)(0);
        let run = super::run(&plan, None);
        assert_eq!(run.violation, None, "{}", scenario.name);
        if plan.workload.sinks.is_some() {
            let records = run.marks.get("sink_records").copied().unwrap_or(0);
            assert!(records > 200, "{} idles: {records} records", scenario.name);
            continue;
        }
        // On average, a record has half of the maximum number of rows.
        let rows = run.events * u64::from(plan.workload.rows / 2).max(1);
        assert!(run.reads > 200 && rows > 1_000, "{} idles: {} reads, {rows} rows", scenario.name, run.reads);
    }
}

#[test]
fn format_level_rises_despite_an_old_node_or_a_crash() {
    for (name, seed) in [("b10_old_node_joins", 1), ("upgrade_with_crash", 1), ("upgrade_with_crash", 3)] {
        let run = super::run(&(scenarios::find(name).unwrap().expand)(seed), None);
        assert_eq!(run.violation, None, "{name} {seed}");
        assert_eq!(run.marks.get("upgrades"), Some(&1), "{name} {seed}");
        assert!(run.marks.contains_key("known_maxima"), "{name} {seed}");
    }
}

/// Seeds that found bugs in earlier versions of the protocols.
#[test]
fn regression_seeds_pass() {
    for (name, seed) in [
        // A node without a lease folded past an activation it did not know, learned of it, and showed new columns
        // without the rows between.
        ("b7_leased_again", 807),
        ("everything", 1278),
        ("zombies", 1796),
        // A commit was undecided during garbage collection: neither the manifest that was read nor the writes in flight
        // named its part.
        ("durable", 1416),
        // The target of a transfer died before the other nodes learned of the transfer, so they kept treating the
        // source as the owner.
        ("durable", 1013),
    ] {
        let run = super::run(&(scenarios::find(name).unwrap().expand)(seed), None);
        assert_eq!(run.violation, None, "{name} {seed}");
    }
}
