//! What befalls the processes of a grid, one thing after the other: decided purely. Knows no process.
//!
//! Every trouble comes equally often, in rounds that are shuffled each by itself. One at a time: with two copies of everything a
//! grid bears any of them without a failed read.

use featuregrid_simulations::random::Random;
use serde::Serialize;

/// One of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Trouble {
    /// A node more.
    Join,
    /// A node less: it gives everything away, and ends.
    Drain,
    /// As a drain, and it comes back at once: what an upgrade does.
    Restart,
    /// kill -9; it comes back.
    Kill,
    /// It stands still until others have taken over, and then goes on as if nothing had been.
    Freeze,
}

/// What is still to come of this round.
#[derive(Clone, Debug)]
pub struct Schedule {
    random: Random,
    round: Vec<Trouble>,
}

impl Schedule {
    /// Equal seeds make equal trouble.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        Self { random: Random::new(seed).fork("chaos"), round: Vec::new() }
    }

    /// The next trouble, and the number of the node it befalls: one of these, or a new one that joins.
    pub fn next(&mut self, nodes: &[usize]) -> (Trouble, usize) {
        use Trouble::{Drain, Freeze, Join, Kill, Restart};
        let trouble = self.round.pop().unwrap_or_else(|| {
            let mut sorted = vec![Drain, Restart, Kill, Freeze];
            while !sorted.is_empty() {
                let next = self.random.below(sorted.len() as u64) as usize;
                self.round.push(sorted.swap_remove(next));
            }
            // First, so that there are never fewer than in the beginning.
            Join
        });
        let who = match trouble {
            // One that left before may come back, so that a place is known again.
            Join => (1..).find(|node| !nodes.contains(node)).unwrap_or(1),
            _ => nodes[self.random.below(nodes.len() as u64) as usize],
        };
        (trouble, who)
    }
}

#[cfg(test)]
mod tests {
    //! Every trouble equally often, and never fewer nodes than in the beginning.
    use std::collections::BTreeMap;

    use super::*;

    #[test]
    fn every_trouble_comes_equally_often() {
        let (mut schedule, mut nodes) = (Schedule::new(7), vec![1, 2, 3]);
        let (mut came, mut befell) = (BTreeMap::new(), BTreeMap::new());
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
