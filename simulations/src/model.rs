//! Every course that ownership and hand-over of one range can take between two nodes, within a [`Size`]. Where the simulated
//! world draws one course after the other, nothing is drawn here: each state is visited, and no more are left.
//!
//! What decides is the product's own [`Steward`](featuregrid_actors::ownership::engine::Steward), one for each process; the store keeps the
//! conditions of the port. Time moves in steps, on one node by a tenth more than on the other (clocks 5 % apart each way). At one
//! instant everything in flight may arrive in any order, and a few things may go wrong: a request or its answer is lost or late, a
//! write lands after it was given up, a message is lost or late, a process stands still for a while or for ever, does not reach the
//! store, or is taken for dead. Another process may follow on its node.
//!
//! In every state at most one process may have effects, the one that the manifest names; epochs rise by one; what is durable never
//! falls; a manifest names only parts that are there; and unless something more goes wrong, the range can be served again.
//!
//! Not examined: the control log, how a life begins, what a part holds, several ranges, a pause between asking for the right to have
//! an effect and having it, and what happens within one step of time in another order than that of messages.

mod choices;
mod likeness;
mod process;
mod rules;
mod search;
mod shared;
mod step;
mod store;
mod world;

use std::collections::BTreeMap;

use featuregrid_protocol::ids::NodeId;
use featuregrid_protocol::manifest::Manifest;
use featuregrid_protocol::range::RangeId;
use featuregrid_protocol::time::Span;
use serde::Serialize;

/// The only range.
const RANGE: RangeId = RangeId { prefix: 0, bits: 0 };

/// What may happen in one course. The number of states grows about tenfold with each trouble.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Size {
    /// Things that go wrong.
    pub troubles: u8,
    /// Planned moves.
    pub moves: u8,
    /// Times that something becomes durable: by a commit, or by the record of a lease.
    pub news: u8,
    /// Processes: the first two are those of the nodes, each other follows one of them.
    pub processes: usize,
    /// A step of time on the node with the slow clock. Whatever is shorter happens at one instant.
    pub tick: Span,
}

impl Size {
    fn tick(&self, node: NodeId) -> Span {
        if node == NodeId(0) { self.tick } else { Span(self.tick.0 * 11 / 10) }
    }
}

/// What a course achieved.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Mark {
    /// Somebody claimed the range of a life that was taken for dead.
    Takeover,
    /// Somebody claimed the range that was released to it.
    Move,
    /// Somebody claimed a range that was released to another.
    ClaimBack,
    /// A manifest of an older epoch was refused.
    ZombieRefused,
}

impl Mark {
    fn of(before: &Manifest, after: &Manifest) -> Option<Self> {
        (before.epoch < after.epoch).then(|| match before.owner {
            Some(_) => Self::Takeover,
            None if before.released_to == after.owner => Self::Move,
            None => Self::ClaimBack,
        })
    }
}

/// A rule that is broken.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Violation {
    /// Which, and how.
    pub found: String,
    /// Everything that happened until then: no shorter course leads there.
    pub course: Vec<String>,
}

/// What was visited.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Report {
    /// States, each counted once.
    pub states: usize,
    /// Ways from one to another.
    pub steps: u64,
    /// How many of them achieved what.
    pub marks: BTreeMap<Mark, u64>,
    /// Whether no state was left out.
    pub is_complete: bool,
    /// Why it ended before.
    pub violation: Option<Violation>,
}

/// Visits every state of this size, but hardly more than so many.
#[must_use]
pub fn explore(size: Size, states_max: usize) -> Report {
    search::search(size, states_max)
}

#[cfg(test)]
mod tests;
