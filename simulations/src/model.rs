//! A model checker for ownership and transfer of one range between two nodes. It visits every state within a
//! [`ModelBounds`].
//!
//! Each process runs the product's [`OwnershipEngine`](featuregrid_actors::ownership::engine::OwnershipEngine), and the
//! store enforces the port's write conditions. Time advances in steps, 10 % faster on one node (5 % drift each way).
//! Within a step, everything in flight may arrive in any order, and a bounded number of faults may occur: a request,
//! reply or message is lost or late; a write is applied after it timed out; a process pauses, possibly forever, loses
//! access to the store, or is reported as dead. Another process may then start on its node.
//!
//! Checked in every state: only the process named by the manifest may have effects; epochs rise by one; durable offsets
//! never decrease; a manifest names only existing parts, and does not change after a split; and without further faults the range can be served again.
//!
//! Not checked: faults of the control log, boot, the contents of parts, multiple ranges, a pause between checking the lease and
//! having an effect, and orderings within a time step other than that of messages.
//!
//! Parts: `world`, `process` and `store` (state); `step` and `choices` (transitions); `fingerprint` and `shared` (state
//! identity); `rules`; `search`.

mod choices;
mod fingerprint;
mod process;
mod rules;
mod search;
mod shared;
mod step;
mod store;
mod world;

use std::collections::BTreeMap;

use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::ids::NodeId;
use featuregrid_protocol::manifest::Manifest;
use featuregrid_protocol::range::RangeId;
use featuregrid_protocol::time::Span;
use serde::Serialize;

/// The only range at first.
const RANGE: RangeId = RangeId { prefix: 0, bits: 0 };

/// Bounds of one trace. The number of states grows about tenfold with each fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ModelBounds {
    pub faults: u8,
    /// Planned moves.
    pub moves: u8,
    /// Attempts to split the range in two. Afterwards the model follows the second child.
    pub splits: u8,
    /// Advances of the durable offsets, by a commit or a lease record.
    pub commits: u8,
    /// The first two processes run on the two nodes; each further one replaces an earlier one.
    pub processes: usize,
    /// The time step on the node with the slow clock. Shorter durations are not distinguished.
    pub tick: Span,
    /// The format level, which determines how leases are renewed.
    pub level: FormatLevel,
}

impl ModelBounds {
    fn tick(&self, node: NodeId) -> Span {
        if node == NodeId(0) { self.tick } else { Span(self.tick.0 * 11 / 10) }
    }
}

/// A notable outcome of a transition, counted for coverage.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum CoverageMark {
    /// The range of an incarnation reported as dead was claimed.
    Takeover,
    /// A released range was claimed by the transfer target.
    Move,
    /// A released range was claimed by an incarnation other than the target.
    ClaimBack,
    /// A child was claimed by the owner of its parent.
    Split,
    /// A child was claimed by another incarnation.
    SplitTakeover,
    /// A manifest of an older epoch was refused.
    ZombieRefused,
}

impl CoverageMark {
    fn of(before: &Manifest, after: &Manifest) -> Option<Self> {
        (before.epoch < after.epoch).then(|| match before.owner {
            owner if before.range != after.range && owner == after.owner => Self::Split,
            _ if before.range != after.range => Self::SplitTakeover,
            Some(_) => Self::Takeover,
            None if before.released_to == after.owner => Self::Move,
            None => Self::ClaimBack,
        })
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct ModelViolation {
    /// A description of the violation.
    pub found: String,
    /// A shortest trace that leads to it.
    pub trace: Vec<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct ModelReport {
    /// Number of distinct states.
    pub states: usize,
    /// Number of transitions.
    pub steps: u64,
    /// Transitions per outcome.
    pub marks: BTreeMap<CoverageMark, u64>,
    /// Whether all states were visited.
    pub is_complete: bool,
    pub violation: Option<ModelViolation>,
}

/// Visits every state within the bounds, but stops soon after `states_max` states.
#[must_use]
pub fn explore(size: ModelBounds, states_max: usize) -> ModelReport {
    search::search(size, states_max)
}

#[cfg(test)]
mod tests;
