//! The scenario `derived`: the loaders, fills and repairs of derived sources, under changing definitions (PROTOCOLS L).
//!
//! It has no network and no ownership. The `world` has the logs, to which the `producer` and the `loading` append, and
//! each `node` follows them at its own pace, as far as it knows their `bundles`.
//! `changes` adds control entries, whose `backfill` begins with a `fill`.
//! `checks` compares the derived logs and all reads with the `reference`, and each run ends with a `refill`.

mod backfill;
mod bundles;
mod changes;
mod checks;
mod fill;
mod loading;
mod node;
mod producer;
mod reference;
mod refill;
mod world;

use featuregrid_protocol::mutations::Mutation;
use featuregrid_protocol::time::Span;

use self::world::{DerivedWorld, NODES};
use crate::report::{CheckResult, RunReport};
use crate::scenarios::{RunPlanBuilder, Scenario};

pub const SCENARIO: Scenario = Scenario {
    name: "derived",
    about: "loaders of derived sources stay away and are overtaken, while definitions change and repairs run",
    mutations: &[
        Mutation::L1ContinuesAfterSuccessor,
        Mutation::L2NoMaximum,
        Mutation::L3CopiesReplay,
        Mutation::L5OwnActivation,
        Mutation::L6StartsWithoutMaximum,
        Mutation::L7IncludesEvent,
        Mutation::L8AnyState,
        Mutation::L10OutOfRangeIsNull,
        Mutation::L11OwnOffsets,
        Mutation::L12TrustsOldSegment,
    ],
    expand: |seed| RunPlanBuilder::new("derived", seed).finish(),
};

/// Each has steps with faults, and then settles.
const PHASES: usize = 4;
const PHASE_STEPS: usize = 30;
/// Enough for a change and the repairs of a chain.
const SETTLING_STEPS_MAX: usize = 60;

/// The seed alone determines the run.
pub fn run(seed: u64, trace: Option<&mut String>) -> RunReport {
    let mut world = DerivedWorld::new(seed);
    let verdict = world.run();
    if let Some(trace) = trace {
        trace.push_str(&world.trace);
    }
    world.report.trace_hash = xxhash_rust::xxh3::xxh3_64(world.trace.as_bytes());
    world.report.simulated_ms = world.elapsed_ms();
    RunReport { violation: verdict.err(), ..world.report }
}

impl DerivedWorld {
    fn run(&mut self) -> CheckResult {
        (0..PHASES).try_for_each(|_| self.run_phase())?;
        self.add_lookup_behind_log()?;
        self.check_burst()?;
        self.check_refill()?;
        self.check_activity()
    }

    fn run_phase(&mut self) -> CheckResult {
        self.has_faults = true;
        for _ in 0..PHASE_STEPS {
            self.produce(Span::seconds(2));
            self.disturb()?;
            self.work()?;
        }
        self.has_faults = false;
        self.require_derived_source()?;
        self.settle()
    }

    /// Trace L12 shows only in a quiet cluster, because the repair of any other mark would hide it.
    fn add_lookup_behind_log(&mut self) -> CheckResult {
        if self.control.served.has("owner") {
            self.toggle("owner")?;
        }
        self.produce(Span::seconds(2));
        self.now = self.now + reference::WAIT;
        self.follow_logs(self.owner);
        self.load_derived_sources()?;
        self.restart(self.owner)?;
        self.toggle("owner")?;
        self.settle()
    }

    fn settle(&mut self) -> CheckResult {
        for _ in 0..SETTLING_STEPS_MAX {
            self.now = self.now + Span::seconds(3);
            self.work()?;
            if self.is_settled() {
                return self.check_settled();
            }
        }
        Err(self.violation("liveness", "a loader, a backfill or the repairs do not end".to_owned()))
    }

    fn disturb(&mut self) -> CheckResult {
        if self.has_fault("outage", 25) {
            for _ in 0..self.random.between(4, 20) {
                self.produce(Span::seconds(10));
                if self.random.chance(150) {
                    self.change_definitions()?;
                }
            }
        }
        if self.has_fault("takeover", 80) {
            self.owner = (self.owner + 1) % NODES;
        }
        let has_crashed = self.has_fault("crash", 80);
        if has_crashed {
            self.restart(self.owner)?;
        }
        if self.plan().backfill().is_some() && self.has_fault("cancellation", 30) {
            self.cancel_backfill()?;
        }
        // The logs may then have what no node has applied (trace L12).
        if self.random.chance(if has_crashed { 700 } else { 60 }) { self.change_definitions() } else { Ok(()) }
    }

    fn work(&mut self) -> CheckResult {
        self.load_derived_sources()?;
        self.begin_repair()?;
        self.continue_backfill()?;
        for node in 0..NODES {
            self.follow_logs(node);
            self.check_node(node)?;
        }
        Ok(())
    }

    fn is_settled(&self) -> bool {
        let ends = self.ends();
        let is_loaded = ends.covers(&self.plan().derivations().with_derived_ends(ends.clone()));
        is_loaded && self.plan().backfill().is_none() && self.due_repairs().is_empty()
    }
}
