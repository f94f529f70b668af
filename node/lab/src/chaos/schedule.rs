//! A deterministic schedule of faults for the processes of a cluster.
//!
//! Each round contains every fault once, in random order. Faults do not overlap, so a cluster with two replicas
//! tolerates each without a failed read.

use featuregrid_simulations::random::RandomStream;
use serde::Serialize;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum ChaosFault {
    /// A node is added.
    Join,
    /// A node transfers its ranges and leaves.
    Drain,
    /// A node transfers its ranges and restarts, as in an upgrade.
    Restart,
    /// A node is killed with SIGKILL and restarted.
    Kill,
    /// A node is suspended until its ranges are taken over, and then resumed.
    Freeze,
}

/// Holds the remaining faults of the current round.
#[derive(Clone, Debug)]
pub struct ChaosSchedule {
    random: RandomStream,
    round: Vec<ChaosFault>,
}

impl ChaosSchedule {
    /// The same seed gives the same schedule.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        Self { random: RandomStream::new(seed).fork("chaos"), round: Vec::new() }
    }

    /// The next fault and its target: one of `nodes`, or a new number for a join.
    pub fn next(&mut self, nodes: &[usize]) -> (ChaosFault, usize) {
        use ChaosFault::{Drain, Freeze, Join, Kill, Restart};
        let fault = self.round.pop().unwrap_or_else(|| {
            let mut sorted = vec![Drain, Restart, Kill, Freeze];
            while !sorted.is_empty() {
                let next = self.random.below(sorted.len() as u64) as usize;
                self.round.push(sorted.swap_remove(next));
            }
            // Join first, so that the cluster never shrinks below its initial size.
            Join
        });
        let target = match fault {
            // Reuse the lowest free number, so that nodes that left rejoin under their old name.
            Join => (1..).find(|node| !nodes.contains(node)).unwrap_or(1),
            _ => nodes[self.random.below(nodes.len() as u64) as usize],
        };
        (fault, target)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[test]
    fn every_fault_occurs_equally_often() {
        let mut schedule = ChaosSchedule::new(7);
        let mut nodes = vec![1, 2, 3];
        let mut by_fault = BTreeMap::new();
        let mut by_node = BTreeMap::new();
        for _ in 0..100 {
            let (fault, target) = schedule.next(&nodes);
            *by_fault.entry(fault).or_insert(0) += 1;
            *by_node.entry(target).or_insert(0) += 1;
            assert_eq!(nodes.contains(&target), fault != ChaosFault::Join);
            match fault {
                ChaosFault::Join => nodes.push(target),
                ChaosFault::Drain => nodes.retain(|node| *node != target),
                _ => {}
            }
            assert!((3..=4).contains(&nodes.len()));
        }
        assert!(by_fault.len() == 5 && by_fault.values().all(|times| *times == 20), "{by_fault:?}");
        assert!(by_node.len() == 4 && by_node.values().all(|times| *times > 10), "{by_node:?}");
    }
}
