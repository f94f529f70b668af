//! Weighted rendezvous hashing with capped shares: assigns an owner and replicas to each range. The result is
//! deterministic, so nodes with the same view compute the same placement.
//!
//! Thaler and Ravishankar, "Using Name-Based Mappings to Increase Hit Rates" (1998); weights after Schindelhauer and
//! Schomaker (2005): the node with the largest `-w / ln(u)` wins, where `w` is its weight, and `u` is a hash in (0, 1)
//! of the node and the range or partition.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::Arc;

use featuregrid_protocol::ids::{NodeId, PartitionId};
use featuregrid_protocol::range::RangeId;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// An owner keeps its ranges up to this percentage of its share: a small imbalance is not worth a transfer.
const OVERLOAD_PERCENT: u64 = 110;
/// A node below this percentage of its share receives more ranges.
const UNDERLOAD_PERCENT: u64 = 90;
/// Added to a partition id to form its hash seed. The seed of a range uses only the highest and the lowest bits, so the
/// two kinds of seeds differ.
const READERS: u64 = 1 << 32;

/// A node that may hold replicas.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlacementCandidate {
    pub node: NodeId,
    /// Replicas of a range are placed in different zones if possible. Empty if zones are not used.
    pub zone: Arc<str>,
    /// The node's relative share of the ranges.
    pub weight: u32,
    /// Whether the node is temporarily absent: its placement is reserved, other nodes own its ranges meanwhile, and no
    /// other range moves.
    pub is_absent: bool,
}

/// For each range, the nodes that should hold a replica, the owner first.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Placement(Vec<Vec<NodeId>>);

impl Placement {
    /// Places all ranges with `replicas` replicas each. Owners keep their ranges unless the shares are too uneven; then
    /// they lose the ranges for which they rank lowest.
    #[must_use]
    pub fn of(
        ranges: &[RangeId],
        replicas: usize,
        candidates: &[PlacementCandidate],
        current_owner_of: impl Fn(RangeId) -> Option<NodeId>,
    ) -> Self {
        let mut candidates: Vec<&PlacementCandidate> =
            candidates.iter().filter(|candidate| candidate.weight > 0).collect();
        candidates.sort_by_key(|candidate| candidate.node);
        if candidates.iter().all(|candidate| candidate.is_absent) {
            return Self(vec![Vec::new(); ranges.len()]);
        }

        // From now on, a candidate is identified by its index in `candidates`, which is called `at`.
        let rankings: Vec<Vec<usize>> =
            ranges.iter().map(|range| rank_candidates(&candidates, range_seed(*range))).collect();
        let is_present = |at: &usize| !candidates[*at].is_absent;
        let current_owners = ranges.iter().zip(&rankings).map(|(range, ranking)| {
            let node = current_owner_of(*range)?;
            let owner = candidates.iter().position(|candidate| candidate.node == node)?;
            // The list begins with the owner. If the owner is absent, its first present replica stands in.
            replicas_of(&candidates, ranking, owner, replicas).into_iter().find(is_present)
        });
        let owners = Shares::new(&candidates, ranges.len()).owners(&rankings, current_owners.collect());

        let mut nodes_by_range = Vec::with_capacity(ranges.len());
        for (ranking, owner) in rankings.iter().zip(owners) {
            let holders = replicas_of(&candidates, ranking, owner, replicas);
            nodes_by_range.push(holders.into_iter().filter(is_present).map(|at| candidates[at].node).collect());
        }
        Self(nodes_by_range)
    }

    pub(super) fn range_count(&self) -> usize {
        self.0.len()
    }

    /// The nodes that should hold a range, the owner first.
    #[must_use]
    pub fn replicas(&self, range: RangeId) -> &[NodeId] {
        // Around a split, `range` may belong to another range count. Use its parent or its first child then.
        self.0.get(range.with_bits(RangeId::bits_of(self.0.len())).index()).map_or(&[], Vec::as_slice)
    }

    #[must_use]
    pub fn owner(&self, range: RangeId) -> Option<NodeId> {
        self.replicas(range).first().copied()
    }
}

/// The log reader assigned to a partition.
#[must_use]
pub fn reader_of(partition: PartitionId, candidates: &[PlacementCandidate]) -> Option<NodeId> {
    first(READERS + u64::from(partition.0), candidates)
}

/// The fallback owner of an ownerless range. It depends only on the cluster members, not on announced claims.
#[must_use]
pub fn fallback_owner(range: RangeId, candidates: &[PlacementCandidate]) -> Option<NodeId> {
    first(range_seed(range), candidates)
}

/// The present candidate with the highest score for `seed`.
fn first(seed: u64, candidates: &[PlacementCandidate]) -> Option<NodeId> {
    let present: Vec<&PlacementCandidate> =
        candidates.iter().filter(|candidate| candidate.weight > 0 && !candidate.is_absent).collect();
    rank_candidates(&present, seed).first().map(|best| present[*best].node)
}

fn range_seed(range: RangeId) -> u64 {
    range.prefix | u64::from(range.bits)
}

/// The indexes of the candidates, highest score first.
fn rank_candidates(candidates: &[&PlacementCandidate], seed: u64) -> Vec<usize> {
    let score = |candidate: &PlacementCandidate| {
        let hash = xxh3_64_with_seed(&candidate.node.0.to_le_bytes(), seed);
        // The top 53 bits fit the mantissa of an `f64`. Adding a half avoids zero.
        let uniform = ((hash >> 11) as f64 + 0.5) / (1u64 << 53) as f64;
        -f64::from(candidate.weight) / libm::log(uniform)
    };

    let mut scored: Vec<(f64, usize)> = candidates.iter().map(|candidate| score(candidate)).zip(0..).collect();
    scored.sort_by(|(score_a, at_a), (score_b, at_b)| score_b.total_cmp(score_a).then(at_a.cmp(at_b)));
    scored.into_iter().map(|(_, at)| at).collect()
}

/// How many ranges each candidate has, and should have.
struct Shares<'c> {
    candidates: &'c [&'c PlacementCandidate],
    ranges: u64,
    /// The total weight of the present candidates.
    weight: u64,
    counts: Vec<u64>,
}

impl<'c> Shares<'c> {
    fn new(candidates: &'c [&'c PlacementCandidate], ranges: usize) -> Self {
        let weight = candidates
            .iter()
            .filter(|candidate| !candidate.is_absent)
            .map(|candidate| u64::from(candidate.weight))
            .sum();
        Self { candidates, ranges: ranges as u64, weight, counts: vec![0; candidates.len()] }
    }

    /// A percentage of a candidate's share, rounded up.
    fn share(&self, at: usize, percent: u64) -> u64 {
        (self.ranges * u64::from(self.candidates[at].weight) * percent).div_ceil(self.weight * 100)
    }

    /// Assigns an owner to every range. For each range, `rankings` has the candidates from best to worst, and `owners`
    /// the current owner. All values are candidate indexes.
    fn owners(mut self, rankings: &[Vec<usize>], mut owners: Vec<Option<usize>>) -> Vec<usize> {
        for owner in owners.iter().flatten() {
            self.counts[*owner] += 1;
        }
        // Shares are not enforced while a node is absent, so that no other range moves.
        let are_all_present = !self.candidates.iter().any(|candidate| candidate.is_absent);
        if are_all_present {
            self.shed(rankings, &mut owners);
        }

        let mut assigned = Vec::with_capacity(owners.len());
        for (current, ranking) in owners.into_iter().zip(rankings) {
            if let Some(owner) = current {
                assigned.push(owner);
                continue;
            }

            // An unowned range goes to the best-ranked candidate with room, or else to the best-ranked one.
            let present = || ranking.iter().copied().filter(|at| !self.candidates[*at].is_absent);
            let has_room = |at: &usize| !are_all_present || self.counts[*at] < self.share(*at, 100);
            let owner = present().find(has_room).or_else(|| present().next()).unwrap_or_default();
            self.counts[owner] += 1;
            assigned.push(owner);
        }
        assigned
    }

    /// Unassigns the surplus ranges of overloaded owners, starting with those for which they rank lowest.
    fn shed(&mut self, rankings: &[Vec<usize>], owners: &mut [Option<usize>]) {
        let is_underloaded = |at: usize| self.counts[at] * 100 < self.share(at, 100) * UNDERLOAD_PERCENT;
        // Tolerate no overload while another node has too few ranges.
        let limit_percent = if (0..self.counts.len()).any(is_underloaded) { 100 } else { OVERLOAD_PERCENT };

        for at in 0..self.counts.len() {
            let surplus = self.counts[at].saturating_sub(self.share(at, limit_percent)) as usize;
            if surplus == 0 {
                continue;
            }

            let rank = |range: usize| rankings[range].iter().position(|other| *other == at);
            let mut owned: Vec<usize> = (0..owners.len()).filter(|range| owners[*range] == Some(at)).collect();
            owned.sort_by_key(|range| Reverse(rank(*range)));
            for range in &owned[..surplus] {
                owners[*range] = None;
            }
            self.counts[at] -= surplus as u64;
        }
    }
}

/// The owner, then the best nodes of other zones, then the best of the rest. Absent nodes keep their slots.
fn replicas_of(candidates: &[&PlacementCandidate], ranking: &[usize], owner: usize, replicas: usize) -> Vec<usize> {
    let mut taken = vec![owner];
    let mut zones = BTreeSet::from([&candidates[owner].zone]);
    for needs_new_zone in [true, false] {
        for at in ranking {
            if taken.len() >= replicas {
                return taken;
            }
            let is_new = zones.insert(&candidates[*at].zone);
            if !taken.contains(at) && (is_new || !needs_new_zone) {
                taken.push(*at);
            }
        }
    }
    taken
}

#[cfg(test)]
mod tests;
