//! Named scenarios, each of which expands a seed to an explicit plan.
//!
//! [`random`] draws faults from the seed. `activation`, `feed`, `ownership` and `values` are scripted with `script`:
//! one scenario per trace of docs/internals/protocols.md and per further mutation, in which the seed varies only irrelevant details.
//! `operation` covers routine operation, `schemas` the schema registry, `replicas` the replica table, `sinks`
//! protocol S, `backfill` protocol G, `split` protocol H, `sources` protocol M, and `erasure` protocol X.

mod activation;
mod backfill;
pub(crate) mod erasure;
mod feed;
mod operation;
mod ownership;
pub mod random;
mod replicas;
mod schemas;
mod script;
mod sinks;
mod sources;
mod split;
mod values;

use featuregrid_protocol::mutations::Mutation;

use crate::plan::{ClusterPlan, RunPlan, ScheduledFault, SimFaultKind, WorkloadPlan};
use crate::random::RandomStream;

#[derive(Clone, Copy, Debug)]
pub struct Scenario {
    /// The scenario's name on the command line.
    pub name: &'static str,
    /// One line for `sim list`.
    pub about: &'static str,
    /// The mutations that it must detect.
    pub mutations: &'static [Mutation],
    /// A seed's plan.
    pub expand: fn(u64) -> RunPlan,
}

/// Every scenario that runs only in the world of a cluster, random ones first.
#[must_use]
pub fn all() -> Vec<Scenario> {
    [
        random::ALL,
        operation::ALL,
        feed::ALL,
        activation::ALL,
        ownership::ALL,
        values::ALL,
        schemas::ALL,
        replicas::ALL,
        sinks::ALL,
        backfill::ALL,
        split::ALL,
        sources::ALL,
        erasure::ALL,
    ]
    .concat()
}

#[must_use]
pub fn find(name: &str) -> Option<Scenario> {
    all().into_iter().find(|scenario| scenario.name == name)
}

/// The random scenario for a seed.
#[must_use]
pub fn random_of(seed: u64) -> Scenario {
    random::ALL[(seed % random::ALL.len() as u64) as usize]
}

/// The scenario that `all` runs for a seed: random and scripted ones alternate. `sinks`, `backfill`, `split`,
/// `sources` and `erasure` are run by their names.
#[must_use]
pub fn of_seed(seed: u64) -> Scenario {
    let all = all();
    let named = [sinks::ALL, backfill::ALL, split::ALL, sources::ALL, erasure::ALL].concat();
    let scripted = &all[random::ALL.len()..all.len() - named.len()];
    if seed.is_multiple_of(2) || scripted.is_empty() {
        random_of(seed / 2)
    } else {
        scripted[((seed / 2) % scripted.len() as u64) as usize]
    }
}

#[derive(Debug)]
pub struct RunPlanBuilder {
    plan: RunPlan,
}

impl RunPlanBuilder {
    /// A fault-free cluster whose settings vary with the seed.
    #[must_use]
    pub fn new(scenario: &'static str, seed: u64) -> Self {
        let mut random = RandomStream::new(seed).fork(scenario).fork("shape");
        let cluster = ClusterPlan {
            nodes: random.between(3, 4) as u32,
            spare_nodes: 0,
            partitions: random.between(2, 4) as u32,
            ranges: 8,
            standbys: random.between(0, 2) as u32,
            clock_ppm: Vec::new(),
            weights: Vec::new(),
            turn_ms: *random.pick(&[10, 20, 30]).unwrap_or(&20),
            fetch_records: *random.pick(&[4, 32, 500]).unwrap_or(&32),
            snapshot_ms: *random.pick(&[1_500, 4_000, 9_000]).unwrap_or(&4_000),
            suspect_ms: *random.pick(&[700, 1_500]).unwrap_or(&1_500),
            begins_at_level_one: false,
            old_nodes: Vec::new(),
            switches_early: false,
        };
        let workload = WorkloadPlan {
            events_per_s: random.between(55, 120) as u32,
            reads_per_s: random.between(22, 40) as u32,
            keys: *random.pick(&[12, 60, 200]).unwrap_or(&60),
            disorder_ms: random.between(0, 1_400) as u32,
            odd: random.between(2, 25) as u32,
            holes: random.between(0, 120) as u32,
            repeats: RandomStream::new(seed).fork(scenario).fork("repeats").between(0, 40) as u32,
            leaps: RandomStream::new(seed).fork(scenario).fork("leaps").between(0, 2) as u32,
            spell_ms: 0,
            rows: 0,
            schema_ms: 0,
            lateness_step_s: 0,
            has_dedup_window: false,
            sinks: None,
        };
        let safety_ms = random.between(35_000, 60_000) as u32;
        let plan = RunPlan {
            scenario: scenario.to_owned(),
            seed,
            cluster,
            workload,
            safety_ms,
            liveness_ms: 30_000,
            faults: Vec::new(),
        };
        Self { plan }
    }

    /// A stream for the scenario's own draws.
    #[must_use]
    pub fn random(&self, consumer: &str) -> RandomStream {
        RandomStream::new(self.plan.seed).fork(&self.plan.scenario).fork(consumer)
    }

    /// Adds a fault.
    pub fn at(&mut self, at_ms: u32, kind: SimFaultKind) {
        self.plan.faults.push(ScheduledFault { at_ms, kind });
    }

    /// One more node that does not start with the run.
    pub fn spare(&mut self) -> u32 {
        self.plan.cluster.spare_nodes += 1;
        self.plan.cluster.nodes + self.plan.cluster.spare_nodes - 1
    }

    /// Nodes that start with the run.
    #[must_use]
    pub fn nodes(&self) -> u32 {
        self.plan.cluster.nodes
    }

    /// Ranges of the key space.
    #[must_use]
    pub fn ranges(&self) -> u32 {
        self.plan.cluster.ranges
    }

    /// Source partitions at genesis.
    #[must_use]
    pub fn partitions(&self) -> u32 {
        self.plan.cluster.partitions
    }

    /// Length of the phase with faults.
    #[must_use]
    pub fn safety_ms(&self) -> u32 {
        self.plan.safety_ms
    }

    /// The plan, so that scripts can override settings.
    pub fn plan(&mut self) -> &mut RunPlan {
        &mut self.plan
    }

    /// The plan with its faults in order of time.
    #[must_use]
    pub fn finish(mut self) -> RunPlan {
        self.plan.faults.sort_by_key(|fault| fault.at_ms);
        self.plan
    }
}
