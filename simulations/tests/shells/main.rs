//! Level 2 of the simulation: the real shard actors, with permits, mailboxes and supervisor, on one thread and without
//! a clock. A seed schedules feeding, reads, snapshots and kills (`world`), and every result is compared with the
//! reference implementation. Network and storage are covered by level 1, which runs without actors.

#![expect(clippy::expect_used, reason = "what cannot happen in this test fails it")]

mod world;

use std::collections::BTreeMap;

use world::{ActorRunReport, ActorWorld};

/// Steps per run.
const STEPS: usize = 12_000;

fn run(seed: u64) -> ActorRunReport {
    let runtime = tokio::runtime::Builder::new_current_thread().build().expect("a runtime without drivers");
    runtime.block_on(async {
        let mut world = ActorWorld::begin(seed).await;
        for _ in 0..STEPS {
            world.step().await;
        }
        world.end().await
    })
}

#[test]
fn reads_match_reference_while_actors_are_killed() {
    let mut marks: BTreeMap<&str, u64> = BTreeMap::new();
    for seed in 0..8 {
        for (name, times) in run(seed).marks {
            *marks.entry(name).or_default() += times;
        }
    }
    println!("{marks:?}");
    let wanted = [
        ("answers", 10_000),
        ("behind", 100),
        ("kills", 8),
        ("bases", 50),
        ("deltas", 50),
        ("restored", 8),
        ("without_permit", 1),
        ("asked_the_dead", 1),
        ("evicted", 1),
    ];
    for (name, least) in wanted {
        assert!(marks.get(name).is_some_and(|times| *times >= least), "{name}: {marks:?}");
    }
}

#[test]
fn seed_determines_the_run() {
    assert_eq!(run(17), run(17));
    assert_ne!(run(17).trace, run(18).trace);
}
