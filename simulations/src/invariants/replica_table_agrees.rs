//! The published view of a node agrees with its shard, its log readers and its ownership engine (PROTOCOLS F).

use featuregrid_actors::replicas::ReplicaState;
use featuregrid_protocol::ids::Epoch;
use featuregrid_protocol::range::RangeId;

use super::{ObservedFact, SimInvariant};
use crate::environment::event_queue::SimMicros;

#[derive(Clone, Copy, Debug)]
pub struct ReplicaFacts {
    pub range: RangeId,
    /// According to the view, like `effects`.
    pub state: ReplicaState,
    pub effects: Option<Epoch>,
    /// According to the engine, like `may_have_effects`.
    pub owned_in: Option<Epoch>,
    pub may_have_effects: bool,
    /// According to the shard.
    pub has_state: bool,
    pub is_fed_without_state: bool,
}

impl ReplicaFacts {
    fn contradiction(&self) -> Option<&'static str> {
        let allowed = self.owned_in.filter(|_| {
            self.may_have_effects && (ReplicaState::CatchingUp..=ReplicaState::Serving).contains(&self.state)
        });
        match self.state {
            _ if self.effects != allowed => Some("effects must be on exactly for a restored owner, in its epoch"),
            ReplicaState::Absent if self.has_state => Some("an absent replica takes memory"),
            ReplicaState::Absent if self.is_fed_without_state => Some("a dropped replica is still fed"),
            ReplicaState::Absent | ReplicaState::Restoring => None,
            _ if !self.has_state => Some("the shard lacks the range"),
            ReplicaState::Draining if self.owned_in.is_some() => Some("an owned range drains"),
            _ => None,
        }
    }
}

#[derive(Debug)]
pub(super) struct ReplicaTableAgrees;

impl SimInvariant for ReplicaTableAgrees {
    fn name(&self) -> &'static str {
        "replica_table_agrees"
    }

    fn observe(&mut self, _: SimMicros, fact: &ObservedFact<'_>) -> Result<(), String> {
        let ObservedFact::Replicas { node, replicas } = fact else { return Ok(()) };
        replicas
            .iter()
            .find_map(|facts| facts.contradiction().map(|what| format!("{node}: {what}: {facts:?}")))
            .map_or(Ok(()), Err)
    }
}
