//! The flags that set the size of the cluster in a random scenario.

use featuregrid_protocol::limits::RANGES_MAX;

use super::CliError;
use crate::plan::RunPlan;
use crate::scenarios::Scenario;
use crate::scenarios::random::{self, ClusterSize};

#[derive(Debug, clap::Args)]
pub(super) struct SizeArguments {
    /// Number of nodes in a random scenario [default: 3 or 4].
    #[arg(long, value_parser = clap::value_parser!(u32).range(2..=128))]
    nodes: Option<u32>,
    /// Number of ranges in a random scenario, a power of two [default: 8].
    #[arg(long, value_parser = parse_ranges)]
    ranges: Option<u32>,
    /// Number of partitions in a random scenario [default: 2 to 4].
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=256))]
    partitions: Option<u32>,
    /// Number of replicas of each range in a random scenario [default: 1 to 3].
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=32))]
    copies: Option<u32>,
}

/// # Errors
/// It is no number of ranges.
pub fn parse_ranges(text: &str) -> Result<u32, String> {
    let ranges = text.parse().ok().filter(|ranges: &u32| ranges.is_power_of_two() && *ranges <= RANGES_MAX);
    ranges.ok_or_else(|| format!("write a power of two up to {RANGES_MAX}"))
}

impl SizeArguments {
    /// The flags that are set, each preceded by a space.
    pub(super) fn flags(&self) -> String {
        let all =
            [("nodes", self.nodes), ("ranges", self.ranges), ("partitions", self.partitions), ("copies", self.copies)];
        all.into_iter().filter_map(|(name, value)| Some(format!(" --{name} {}", value?))).collect()
    }

    /// Fails if a flag is set and `name` is no random scenario.
    pub(super) fn check(&self, name: &str) -> Result<(), CliError> {
        let is_random = random::ALL.iter().any(|scenario| scenario.name == name);
        if is_random || self.flags().is_empty() { Ok(()) } else { Err(CliError::FixedSize(name.to_owned())) }
    }

    pub(super) fn plan(&self, scenario: Scenario, seed: u64) -> RunPlan {
        let Self { nodes, ranges, partitions, copies } = *self;
        let size = ClusterSize { nodes, ranges, partitions, copies };
        random::sized(scenario.name, seed, size).unwrap_or_else(|| (scenario.expand)(seed))
    }
}
