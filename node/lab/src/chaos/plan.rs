//! The plan of a chaos run: the cluster size and a sequence of faults, drawn from a seed or read from a file. Faults do
//! not overlap, so a cluster with two replicas tolerates every single-node fault.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use anyhow::{Context, anyhow, bail, ensure};
use clap::ValueEnum;
use featuregrid_base::text_file;
use featuregrid_simulations::cli::parse_ranges;
use featuregrid_simulations::random::RandomStream;
use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ValueEnum)]
#[serde(rename_all = "snake_case")]
#[value(rename_all = "snake_case")]
pub enum ChaosFault {
    /// A node is killed, and starts again after others have taken over.
    Kill,
    /// All nodes are killed and lose their disks.
    KillAll,
    /// A node is suspended until others have taken over.
    Freeze,
    /// A node neither sends to other nodes nor receives from them.
    Isolate,
    /// A node only receives from other nodes.
    OneWay,
    /// A node cannot reach the object store.
    StoreCut,
    /// No node can reach the object store.
    StoreOutage,
    /// The object store responds slowly, returns 409, or never responds to a write.
    StoreErrors,
    /// A node gets no records from the brokers.
    LogStall,
    /// A node is added.
    Join,
    /// A node transfers its ranges and leaves.
    Drain,
    /// A node transfers its ranges and restarts, as in an upgrade.
    Restart,
}

/// The faults that cause no failed reads and need no fault injection inside the nodes.
pub const DEMO_FAULTS: [ChaosFault; 5] =
    [ChaosFault::Join, ChaosFault::Drain, ChaosFault::Restart, ChaosFault::Kill, ChaosFault::Freeze];

impl ChaosFault {
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Kill => "kill",
            Self::KillAll => "kill_all",
            Self::Freeze => "freeze",
            Self::Isolate => "isolate",
            Self::OneWay => "one_way",
            Self::StoreCut => "store_cut",
            Self::StoreOutage => "store_outage",
            Self::StoreErrors => "store_errors",
            Self::LogStall => "log_stall",
            Self::Join => "join",
            Self::Drain => "drain",
            Self::Restart => "restart",
        }
    }

    fn has_node(self) -> bool {
        !matches!(self, Self::KillAll | Self::StoreOutage | Self::StoreErrors)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ChaosStep {
    pub fault: ChaosFault,
    /// The number of the target node, starting at 1. Absent if the fault affects all nodes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<usize>,
}

/// The nodes that run between two steps: as many as at the start, or one more.
#[derive(Clone, Debug)]
pub struct ChaosMembers {
    initial: usize,
    nodes: BTreeSet<usize>,
}

impl ChaosMembers {
    #[must_use]
    pub fn new(initial: usize) -> Self {
        Self { initial, nodes: (1..=initial).collect() }
    }

    /// Updates the membership, and returns whether the step's node is a member afterwards. A second join, or a drain
    /// without an earlier join, leaves the membership unchanged: the injector undoes such a step.
    pub fn apply(&mut self, step: ChaosStep) -> bool {
        let Some(node) = step.node else { return true };
        let has_extra_node = self.nodes.len() > self.initial;
        match (step.fault, has_extra_node) {
            (ChaosFault::Join, false) => _ = self.nodes.insert(node),
            (ChaosFault::Drain, true) => _ = self.nodes.remove(&node),
            _ => {}
        }
        self.nodes.contains(&node)
    }

    /// The nodes that a fault may concern. A node that has left joins under its old name.
    fn targets(&self, fault: ChaosFault) -> Vec<usize> {
        match fault {
            ChaosFault::Join => (1..).filter(|node| !self.nodes.contains(node)).take(1).collect(),
            _ => self.nodes.iter().copied().filter(|_| fault.has_node()).collect(),
        }
    }
}

/// Generates random steps. The same seed yields the same steps.
#[derive(Clone, Debug)]
pub struct ChaosSchedule {
    random: RandomStream,
    members: ChaosMembers,
}

impl ChaosSchedule {
    #[must_use]
    pub fn new(seed: u64, nodes: usize) -> Self {
        Self { random: RandomStream::new(seed).fork("chaos"), members: ChaosMembers::new(nodes) }
    }

    /// Returns one step for each distinct fault, in random order.
    pub fn round(&mut self, faults: &[ChaosFault]) -> Vec<ChaosStep> {
        let mut left: Vec<ChaosFault> = BTreeSet::from_iter(faults.iter().copied()).into_iter().collect();
        let mut steps = Vec::new();
        while !left.is_empty() {
            let fault = left.remove(self.random.below(left.len() as u64) as usize);
            let step = ChaosStep { fault, node: self.random.pick(&self.members.targets(fault)).copied() };
            self.members.apply(step);
            steps.push(step);
        }
        steps
    }

    /// The plan of `demo --nodes --chaos`, which has no end. Each round begins with its join, so that the cluster never
    /// shrinks below its initial size.
    pub fn demo_steps(mut self) -> impl Iterator<Item = ChaosStep> {
        let (join, others) = DEMO_FAULTS.split_at(1);
        [join, others].into_iter().cycle().flat_map(move |faults| self.round(faults))
    }
}

/// The content of `plan.json`. It names no server.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ChaosPlan {
    /// The path of the definitions. `None` selects the fraud demo.
    pub definitions: Option<PathBuf>,
    /// The event files, each as PATH or SOURCE=PATH.
    pub events: Vec<String>,
    /// The random seed for the reads and for the demo's records.
    pub seed: u64,
    pub nodes: usize,
    pub copies: u32,
    pub ranges: u32,
    pub partitions: u32,
    /// The delay of every read from the object store. Writes take twice as long.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub store_latency_ms: Option<u64>,
    pub steps: Vec<ChaosStep>,
}

impl ChaosPlan {
    /// # Errors
    /// The file is unreadable or invalid. The message names the file, the wrong field and the fix.
    pub fn read(path: &Path) -> anyhow::Result<Self> {
        let plan = serde_json::from_str(&text_file::read(path)?)
            .map_err(|error| anyhow!("{error}; `chaos --out` writes a plan"));
        plan.and_then(|plan: Self| plan.check().map(|()| plan)).with_context(|| path.display().to_string())
    }

    /// # Errors
    /// A field is invalid. The message names the field and the fix.
    pub fn check(&self) -> anyhow::Result<()> {
        ensure!((2..=16).contains(&self.nodes), "`nodes` is {}; write 2 to 16", self.nodes);
        ensure!(
            (1..=self.nodes as u32).contains(&self.copies),
            "`copies` is {}; write 1 to {}",
            self.copies,
            self.nodes
        );
        ensure!((1..=256).contains(&self.partitions), "`partitions` is {}; write 1 to 256", self.partitions);
        parse_ranges(&self.ranges.to_string()).map_err(|advice| anyhow!("`ranges` is {}; {advice}", self.ranges))?;
        ensure!(!self.steps.is_empty(), "`steps` is empty; add a fault");

        let mut members = ChaosMembers::new(self.nodes);
        for (at, step) in self.steps.iter().enumerate() {
            let targets = members.targets(step.fault);
            match step.node {
                Some(_) if targets.is_empty() => {
                    bail!("`steps[{at}]`: {} affects all nodes; remove `node`", step.fault.name())
                }
                None if targets.is_empty() => {}
                Some(node) if targets.contains(&node) => {}
                node => bail!(
                    "`steps[{at}].node` is {}; write one of {targets:?}",
                    node.map_or("missing".to_owned(), |number| number.to_string())
                ),
            }
            members.apply(*step);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_round_has_each_fault_and_is_a_valid_plan() {
        let all = ChaosFault::value_variants();
        for (seed, faults) in
            (0..30).zip([all, &[ChaosFault::Drain], &[ChaosFault::Join, ChaosFault::Kill]].into_iter().cycle())
        {
            let mut schedule = ChaosSchedule::new(seed, 2);
            let mut steps = Vec::new();
            for _ in 0..5 {
                let round = schedule.round(faults);
                assert_eq!(round.iter().map(|step| step.fault).collect::<BTreeSet<_>>().len(), faults.len());
                assert!((2..=3).contains(&schedule.members.nodes.len()));
                steps.extend(round);
            }
            let plan = ChaosPlan {
                definitions: None,
                events: Vec::new(),
                seed,
                nodes: 2,
                copies: 2,
                ranges: 8,
                partitions: 1,
                store_latency_ms: None,
                steps,
            };
            plan.check().unwrap();
        }
        assert!(all.iter().all(|fault| ChaosFault::from_str(fault.name(), false) == Ok(*fault)));
    }
}
