//! The scenario `tables`: the loaders and the shards of the product over sources that lose records (PROTOCOLS T).
//!
//! It has no network and no ownership. Loaders crash, stay away, lose replies and are overtaken by successors, and each
//! `replica` lags, takes snapshots and is restored from them. `world` has the `sources`, the table logs and the ports of
//! the loaders, and `checks` compares reads with the `reference`.

mod checks;
mod reference;
mod replica;
mod sources;
mod world;

use std::cell::RefCell;
use std::fmt::Write as _;

use featuregrid_actors::tables::{LoadError, LoadMode, TableLoader};
use featuregrid_protocol::mutations::Mutation;
use featuregrid_protocol::time::Span;

use self::world::{CheckResult, SimPorts, SimTable, TableWorld};
use crate::report::RunReport;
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
    let mut world = world.into_inner();
    if let Some(trace) = trace {
        world.trace.iter().for_each(|line| _ = writeln!(trace, "{line}"));
    }
    world.report.trace_hash = xxhash_rust::xxh3::xxh3_64(world.trace.concat().as_bytes());
    world.report.simulated_ms = world.elapsed_ms();
    RunReport { violation: verdict.err(), ..world.report }
}

fn step(world: &RefCell<TableWorld>, loaders: &mut [Option<TableLoader>; 2]) -> CheckResult {
    let chance = |per_mille| world.borrow_mut().random.chance(per_mille);
    if chance(25) {
        world.borrow_mut().fault("outage");
        *loaders = [None, None];
        (0..40).for_each(|_| world.borrow_mut().advance(Span::seconds(20)));
    }
    world.borrow_mut().advance(Span::seconds(8));
    for (table, loader) in SimTable::ALL.into_iter().zip(loaders) {
        if chance(50) {
            world.borrow_mut().fault("crash");
            *loader = None;
        }
        if chance(700) {
            load(world, table, loader, if chance(60) { LoadMode::Compare } else { LoadMode::Periodic })?;
        }
    }
    let world = &mut *world.borrow_mut();
    (0..world.replicas.len()).try_for_each(|replica| world.exercise(replica))
}

fn load(world: &RefCell<TableWorld>, table: SimTable, slot: &mut Option<TableLoader>, mode: LoadMode) -> CheckResult {
    let mut loader = slot.take().unwrap_or_else(|| world.borrow().new_loader(table));
    let changes = world.borrow().report.events;
    let ports = SimPorts { world, table, has_faults: true };
    let mut loaded = loader.load(&ports, mode);
    // Most rows may be deleted during an outage, and an operator then confirms that.
    if let Err(LoadError::Refused(_)) = loaded {
        world.borrow_mut().mark("refusals");
        loaded = loader.load(&ports, LoadMode::Accept);
    }
    let world = &mut *world.borrow_mut();
    world.note(format!("{table:?} {mode:?}: {loaded:?}"));
    world.log_violation.take().map_or(Ok(()), Err)?;
    if loader.head().cursor.retained_rows > Some(0) {
        world.mark("retained_rows");
    }
    *slot = Some(loader).filter(|_| loaded != Err(LoadError::Interrupted));
    if loaded.is_ok() && world.report.events == changes { world.check_mirror(table) } else { Ok(()) }
}
