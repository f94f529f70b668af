//! Randomized tests of several ownership engines with an unreliable store, clock drift, stalls, crashes and restarts.
//! The invariants must hold, and each mutation must violate them.

#![expect(clippy::unwrap_used, reason = "a test stops where its world is damaged")]

mod rng;
mod node;
mod store;
mod world;

use featuregrid_protocol::mutations::{self, Mutation, choose};
use parking_lot::Mutex;
use world::{EngineTestCounters, EngineTestWorld};

/// Mutations are process-wide, so tests must not run concurrently.
static ONE_AT_A_TIME: Mutex<()> = Mutex::new(());

fn run(seed: u64) -> (EngineTestCounters, Vec<String>) {
    let mut world = EngineTestWorld::new(seed);
    world.run();
    (world.counters, world.violations)
}

#[test]
fn random_worlds_keep_the_invariants() {
    let _one = ONE_AT_A_TIME.lock();
    let mut total = EngineTestCounters::default();
    let seeds =
        option_env!("SEEDS").and_then(|seeds| seeds.parse().ok()).unwrap_or_else(|| featuregrid_fixtures::cases(45));
    for seed in 0..seeds {
        let (counters, violations) = run(seed);
        assert_eq!(violations, Vec::<String>::new(), "seed {seed}");
        total.add(&counters);
    }
    println!("{total:?}");
    // A run that did nothing proves nothing.
    assert!(total.did_everything(), "{total:?}");
}

#[test]
fn every_mutation_causes_a_violation() {
    if !mutations::AVAILABLE {
        return;
    }
    let _one = ONE_AT_A_TIME.lock();
    // Trace C8 is left to a simulator scenario, because random runs seldom reach it.
    let mutations = [
        Mutation::B1HoldTimesOut,
        Mutation::B2ReportsLargest,
        Mutation::B4JoinerIgnores,
        Mutation::B5DeadOwnerAhead,
        Mutation::B7NoRestore,
        Mutation::B8OnlyCoordinatorAborts,
        Mutation::B9WithoutPrevious,
        Mutation::C1UnknownRelease,
        Mutation::C7VRegresses,
        Mutation::C9OldIncarnation,
        Mutation::LostTakenAsRetry,
        Mutation::ClaimWithoutWaiting,
    ];
    let mut missed = Vec::new();
    for mutation in mutations {
        choose(Some(mutation));
        let caught = (0..400).find_map(|seed| {
            // A mutation may also trip an assertion in a state machine.
            let run = std::panic::catch_unwind(|| run(seed).1.into_iter().next());
            run.unwrap_or(Some("panicked".to_owned())).map(|violation| (seed, violation))
        });
        choose(None);
        match caught {
            Some((seed, violation)) => println!("{}: seed {seed}: {violation}", mutation.name()),
            None => missed.push(mutation.name()),
        }
    }
    assert_eq!(missed, Vec::<&str>::new());
}
