//! A deterministic schedule of faults for the processes of a cluster.
//!
//! Each round contains every fault once, in random order. Faults do not overlap, so a cluster with two replicas
//! tolerates each without a failed read.

use featuregrid_simulations::random::RandomStream;
use serde::Serialize;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Trouble {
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
pub struct Schedule {
    random: RandomStream,
    round: Vec<Trouble>,
}

impl Schedule {
    /// The same seed gives the same schedule.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        Self { random: RandomStream::new(seed).fork("chaos"), round: Vec::new() }
    }

    /// The next fault and its target: one of `nodes`, or a new number for a join.
    pub fn next(&mut self, nodes: &[usize]) -> (Trouble, usize) {
        use Trouble::{Drain, Freeze, Join, Kill, Restart};
        let trouble = self.round.pop().unwrap_or_else(|| {
            let mut sorted = vec![Drain, Restart, Kill, Freeze];
            while !sorted.is_empty() {
                let next = self.random.below(sorted.len() as u64) as usize;
                self.round.push(sorted.swap_remove(next));
            }
            // Join first, so that the cluster never shrinks below its initial size.
            Join
        });
        let who = match trouble {
            // Reuse the lowest free number, so that nodes that left rejoin under their old name.
            Join => (1..).find(|node| !nodes.contains(node)).unwrap_or(1),
            _ => nodes[self.random.below(nodes.len() as u64) as usize],
        };
        (trouble, who)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[test]
    fn every_fault_occurs_equally_often() {
        let mut schedule = Schedule::new(7);
        let mut nodes = vec![1, 2, 3];
        let mut came = BTreeMap::new();
        let mut befell = BTreeMap::new();
        for _ in 0..100 {
            let (trouble, who) = schedule.next(&nodes);
            *came.entry(trouble).or_insert(0) += 1;
            *befell.entry(who).or_insert(0) += 1;
            assert_eq!(nodes.contains(&who), trouble != Trouble::Join);
            match trouble {
                Trouble::Join => nodes.push(who),
                Trouble::Drain => nodes.retain(|node| *node != who),
                _ => {}
            }
            assert!((3..=4).contains(&nodes.len()));
        }
        assert!(came.len() == 5 && came.values().all(|times| *times == 20), "{came:?}");
        assert!(befell.len() == 4 && befell.values().all(|times| *times > 10), "{befell:?}");
    }
}
