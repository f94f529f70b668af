//! The scenario `changes`: aggregates over rows that are updated, moved and deleted (PROTOCOLS U).
//!
//! It builds on `loaders`. The `database` writes its changes to the topic of the `world`, and `backfill` changes the
//! definitions. `checks` compares reads with the `reference`, as `lookups` and `training` do for theirs.
//! `erasure` is a second scenario in this world.

mod backfill;
mod checks;
mod database;
mod erasure;
mod lookups;
mod reference;
mod training;
mod world;

use std::cell::RefCell;

use featuregrid_actors::tables::TableLoader;
use featuregrid_protocol::mutations::Mutation;
use featuregrid_protocol::time::Span;

pub use self::erasure::run_erasures;
use self::world::{ORDERS, OrderWorld};
use crate::loaders::{self, LoaderWorld, REPLICAS};
use crate::report::{CheckResult, RunReport};
use crate::scenarios::{RunPlanBuilder, Scenario};

pub const SCENARIO: Scenario = Scenario {
    name: "changes",
    about: "rows are updated, moved, deleted and sent again, while loaders crash and views are rebuilt",
    mutations: &[
        Mutation::L17SeesLaterChange,
        Mutation::U1TrustsRepeat,
        Mutation::U2StaleRecord,
        Mutation::U3RetractsFuture,
        Mutation::U4RetractsAtNewTime,
        Mutation::U5UnfoldedTile,
        Mutation::U6DropsEmptyPage,
        Mutation::U8KeepsColumns,
        Mutation::U9ByEventTime,
    ],
    expand: |seed| RunPlanBuilder::new("changes", seed).finish(),
};

/// The steps between two changes of the definitions.
const PHASE_STEPS: usize = 30;
/// A backfill usually takes fewer than ten.
const BACKFILL_STEPS_MAX: usize = 100;
/// Up to a minute, an hour, a day and a month, so that tiles move through all levels.
const PAUSES_SECONDS: [i64; 4] = [60, 3600, 86_400, 30 * 86_400];

/// The seed alone determines the run.
pub fn run(seed: u64, trace: Option<&mut String>) -> RunReport {
    let world = RefCell::new(OrderWorld::new(seed));
    let verdict = run_phases(&world);
    world.into_inner().run.finish(verdict, trace)
}

fn run_phases(world: &RefCell<OrderWorld>) -> CheckResult {
    let mut parts = ["fees", "year", "fees"];
    parts.rotate_left(world.borrow_mut().run.random.below(3) as usize);
    run_phase(world, PHASE_STEPS)?;
    for part in parts {
        change_definitions(world, part)?;
        run_phase(world, PHASE_STEPS)?;
    }
    world.borrow().check_activity()
}

fn run_phase(world: &RefCell<OrderWorld>, steps: usize) -> CheckResult {
    let mut loader = None;
    (0..steps).try_for_each(|_| step(world, &mut loader))?;
    world.borrow_mut().check_states()?;
    world.borrow_mut().check_training()
}

/// Adds or removes a part. Rows continue to change during its backfill.
fn change_definitions(world: &RefCell<OrderWorld>, part: &'static str) -> CheckResult {
    let target = world.borrow().parts.toggled(part);
    let mut loader = None;
    world.borrow_mut().propose(&target);
    for _ in 0..BACKFILL_STEPS_MAX {
        if world.borrow_mut().continue_backfill() {
            world.borrow_mut().switch(target);
            return Ok(());
        }
        step(world, &mut loader)?;
    }
    Err(world.borrow().run.violation("liveness", format!("the backfill of `{part}` does not end")))
}

fn step(world: &RefCell<OrderWorld>, loader: &mut Option<TableLoader>) -> CheckResult {
    pass_time(&mut world.borrow_mut(), loader);
    if loaders::step(world, ORDERS, loader)? {
        world.borrow().check_mirror()?;
    }
    world.borrow_mut().log_rewrite().run_partly();
    (0..REPLICAS).try_for_each(|replica| world.borrow_mut().exercise(replica))
}

fn pass_time(world: &mut OrderWorld, loader: &mut Option<TableLoader>) {
    if world.run.random.chance(20) {
        world.run.fault("outage");
        *loader = None;
        (0..12).for_each(|_| world.advance(Span::seconds(100)));
    }
    let seconds = PAUSES_SECONDS.get(world.run.random.below(40) as usize).unwrap_or(&12);
    world.advance(Span::seconds(*seconds));
}
