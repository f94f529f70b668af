//! The scenario `replacement`: a source is replaced while its log grows (`docs/internals/protocols.md`, section M).
//!
//! Two shards follow one partition at their own paces, and restart from each other's snapshots. Producers retry events,
//! and an operator replays dead letters, changes the definitions, rebuilds the view and cancels backfills.
//!
//! Each event has a key of its own, and so an identity apart from its offsets. No shard may ever count it twice. When
//! all dead letters have been replayed, each must count it once, like a cluster that always had the last definitions.

mod changes;
mod world;

use featuregrid_protocol::mutations::Mutation;

use self::world::ReplacementWorld;
use crate::report::{CheckResult, RunReport};
use crate::scenarios::{RunPlanBuilder, Scenario};

pub const SCENARIO: Scenario = Scenario {
    name: "replacement",
    about: "the source is replaced and rebuilt, while events are retried and dead letters are replayed",
    mutations: &[Mutation::M7CountsReplays, Mutation::M8ForgetsIdsSooner],
    expand: |seed| RunPlanBuilder::new("replacement", seed).finish(),
};

const STEPS: usize = 200;

/// The seed alone determines the run.
pub fn run(seed: u64, trace: Option<&mut String>) -> RunReport {
    let mut world = ReplacementWorld::new(seed);
    let violation = (0..STEPS).try_for_each(|_| step(&mut world)).and_then(|()| finish(&mut world)).err();
    if let Some(trace) = trace {
        trace.push_str(&world.trace);
    }
    RunReport { violation, trace_hash: xxhash_rust::xxh3::xxh3_64(world.trace.as_bytes()), ..world.report }
}

fn step(world: &mut ReplacementWorld) -> CheckResult {
    world.advance_clock();
    let node = world.random.below(2) as usize;
    match world.random.below(100) {
        0..40 => world.produce(),
        40..50 => world.retry(),
        50..56 => world.replay_dead_letters(),
        56..60 => world.restart(node)?,
        60..63 => world.replace()?,
        63..66 => world.rebuild()?,
        66..68 => world.shorten_memory_of_ids()?,
        68 => world.cancel()?,
        _ => world.continue_backfill()?,
    }

    if world.random.chance(600) {
        world.follow(node);
    }
    world.check(node, 0..=1)
}

fn finish(world: &mut ReplacementWorld) -> CheckResult {
    while world.plan().backfill().is_some() {
        (0..2).for_each(|node| world.follow(node));
        world.continue_backfill()?;
    }

    (0..2).for_each(|node| world.follow(node));
    world.replay_dead_letters();
    for node in 0..2 {
        world.follow(node);
        world.check(node, 1..=1)?;
    }
    Ok(())
}
