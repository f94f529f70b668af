//! Scenarios with Avro records and a schema registry that fails.

use featuregrid_protocol::mutations::Mutation;

use super::{RunPlanBuilder, Scenario};
use crate::environment::registry::RegistryFault::{Empty, Replaced, Unreachable};
use crate::plan::{RunPlan, SimFaultKind};

pub(super) const ALL: &[Scenario] = &[
    Scenario {
        name: "registry_unreachable",
        about: "a new schema id and new definitions arrive while the registry does not answer",
        mutations: &[Mutation::OutageIsUndecodable],
        expand: unreachable,
    },
    Scenario {
        name: "registry_replaced",
        about: "a node replays records whose ids now have other schemas in the registry",
        mutations: &[Mutation::RegistryBeforeStore],
        expand: replaced,
    },
    Scenario {
        name: "registry_empty",
        about: "a new schema id arrives while the registry has no schemas",
        mutations: &[Mutation::AnyRegistryIsTrusted],
        expand: empty,
    },
    Scenario {
        name: "registry_faults",
        about: "random faults of the registry, nodes and the store, with frequent new schemas and unknown ids",
        mutations: &[],
        expand: random,
    },
];

/// The schema changes every ten seconds. No record has an unknown id, at which its partition would wait first.
fn with_avro(name: &'static str, seed: u64) -> RunPlanBuilder {
    let mut draft = RunPlanBuilder::script(name, seed, [0, 1, 2, 0], [0, 1]);
    draft.plan().workload.schema_ms = 10_000;
    draft.plan().workload.odd = 0;
    draft
}

fn unreachable(seed: u64) -> RunPlan {
    let mut draft = with_avro("registry_unreachable", seed);
    draft.at(9_000, SimFaultKind::Registry { state: Unreachable, for_ms: 6_000 });
    draft.at(draft.jittered(12_000, "apply"), SimFaultKind::Apply { node: 2 });
    draft.finish()
}

fn replaced(seed: u64) -> RunPlan {
    let mut draft = with_avro("registry_replaced", seed);
    draft.at(11_000, SimFaultKind::Registry { state: Replaced, for_ms: 12_000 });
    draft.at(draft.jittered(12_000, "crash"), SimFaultKind::Crash { node: 0, for_ms: 500 });
    draft.finish()
}

fn empty(seed: u64) -> RunPlan {
    let mut draft = with_avro("registry_empty", seed);
    draft.at(9_000, SimFaultKind::Registry { state: Empty, for_ms: 9_000 });
    draft.finish()
}

fn random(seed: u64) -> RunPlan {
    let mut draft = RunPlanBuilder::new("registry_faults", seed);
    let mut random = draft.random("faults");
    draft.plan().workload.schema_ms = random.between(1_000, 6_000) as u32;
    for start in (3_000..draft.safety_ms() - 10_000).step_by(10_000) {
        let state = [Unreachable, Empty, Replaced][random.below(3) as usize];
        draft.at(start, SimFaultKind::Registry { state, for_ms: random.between(500, 8_000) as u32 });
        let node = random.below(draft.nodes().into()) as u32;
        let for_ms = random.between(300, 3_000) as u32;
        let fault = match random.below(3) {
            0 => SimFaultKind::Crash { node, for_ms },
            1 => SimFaultKind::StoreCut { node, for_ms },
            _ => SimFaultKind::Apply { node },
        };
        draft.at(start + random.below(8_000) as u32, fault);
    }
    draft.finish()
}
