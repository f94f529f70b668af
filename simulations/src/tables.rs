//! The scenario `tables`: the loaders and the shards of the product over sources that lose records (PROTOCOLS T).
//!
//! It builds on `loaders`. The `world` has the `sources` and the table logs, and `checks` compares reads with the
//! `reference`. `erasure` is a second scenario in this world.

mod checks;
mod erasure;
mod reference;
mod sources;
mod world;

use std::cell::RefCell;

use featuregrid_actors::tables::TableLoader;
use featuregrid_protocol::mutations::Mutation;
use featuregrid_protocol::time::Span;

pub use self::erasure::run_erasures;
use self::world::{SimTable, TableWorld};
use crate::loaders::{self, LoaderWorld};
use crate::report::{CheckResult, RunReport};
use crate::scenarios::{RunPlanBuilder, Scenario};

pub const SCENARIO: Scenario = Scenario {
    name: "tables",
    about: "loaders of a compacted topic and of dated files crash, stay away and are overtaken",
    mutations: &[
        Mutation::J3MissingIsNull,
        Mutation::J7LimitOfWholeTable,
        Mutation::T2NeverCompares,
        Mutation::T3AppendsAfterSuccessor,
        Mutation::T5ProducerClock,
        Mutation::T6LastLoadedWins,
        Mutation::T7DeltaLacksDeletion,
        Mutation::T8CopiesOldRecords,
        Mutation::T17RetentionDeletes,
    ],
    expand: |seed| RunPlanBuilder::new("tables", seed).finish(),
};

const STEPS: usize = 300;

/// The seed alone determines the run.
pub fn run(seed: u64, trace: Option<&mut String>) -> RunReport {
    let world = RefCell::new(TableWorld::new(seed));
    let mut loaders = [None, None];
    let verdict = (0..STEPS).try_for_each(|_| step(&world, &mut loaders));
    world.into_inner().run.finish(verdict, trace)
}

fn step(world: &RefCell<TableWorld>, loaders: &mut [Option<TableLoader>; 2]) -> CheckResult {
    if world.borrow_mut().run.random.chance(25) {
        world.borrow_mut().run.fault("outage");
        *loaders = [None, None];
        (0..40).for_each(|_| world.borrow_mut().advance(Span::seconds(20)));
    }
    world.borrow_mut().advance(Span::seconds(8));
    for (table, loader) in SimTable::ALL.into_iter().zip(loaders) {
        if loaders::step(world, table, loader)? {
            world.borrow_mut().check_mirror(table)?;
        }
    }
    let world = &mut *world.borrow_mut();
    (0..world.replicas.len()).try_for_each(|replica| world.exercise(replica))
}
