//! A substitute for gossip: heartbeats carry ownership hints, and missing heartbeats cause suspicion. Errors here cost
//! only time (law 5). The product's [`Rebalancer`] acts on the result.

use std::collections::BTreeMap;
use std::sync::Arc;

use featuregrid_actors::ownership::placement::{
    AnnouncedClaims, MemberIntent, MemberLiveness, PlacementMember, Rebalancer, reader_of,
};
use featuregrid_actors::ports::MonotonicTime;
use featuregrid_protocol::ids::{Epoch, Incarnation, NodeId, PartitionId};
use featuregrid_protocol::range::RangeId;
#[cfg(feature = "plants")]
use featuregrid_protocol::range::RangeSet;
use featuregrid_protocol::time::Span;

use super::{Act, Around, Node};
use crate::plan::ClusterPlan;
use crate::world::message::Message;

const HEARTBEAT_EVERY: Span = Span::millis(200);
/// Time from suspect to down.
const DOWN_AFTER_SUSPECT: Span = Span::millis(800);
/// A node without heartbeats for this long is no longer a member.
const FORGOTTEN_AFTER: Span = Span::seconds(10);

/// A node's view of its peers.
#[derive(Clone, Debug)]
pub(super) struct Peers {
    /// The newest incarnation of each node and the time of its last heartbeat.
    heard: BTreeMap<NodeId, (Incarnation, MonotonicTime)>,
    claims: AnnouncedClaims,
    adviser: Rebalancer,
    beat: MonotonicTime,
}

impl Peers {
    pub(super) fn new(me: NodeId, cluster: &ClusterPlan) -> Self {
        let adviser = Rebalancer::new(me, 1 + cluster.standbys as usize);
        Self { heard: BTreeMap::new(), claims: AnnouncedClaims::default(), adviser, beat: MonotonicTime::MIN }
    }

    /// Handles a heartbeat. One from an older incarnation does not count towards liveness.
    pub(super) fn heard(&mut self, now: MonotonicTime, from: Incarnation, owned: Vec<(RangeId, Epoch)>) {
        let known = self.heard.entry(from.node).or_insert((from, now));
        if from >= known.0 {
            *known = (from, now);
        }
        self.claims.update(from, owned);
    }

    /// The owner of a range according to heartbeats.
    pub(super) fn owner(&self, range: RangeId) -> Option<NodeId> {
        self.claims.owner(range).map(|life| life.node)
    }
}

impl Node {
    /// All known members, including this node.
    fn members(&self, around: &Around<'_>) -> Vec<PlacementMember> {
        let suspect = Span::millis(i64::from(around.cluster.suspect_ms));
        let liveness = |heard: MonotonicTime| match around.mono - heard {
            silence if silence < suspect => MemberLiveness::Alive,
            silence if silence < Span(suspect.0 + DOWN_AFTER_SUSPECT.0) => MemberLiveness::Suspect,
            _ => MemberLiveness::Down,
        };
        let others = self
            .peers
            .heard
            .values()
            .filter(|(life, heard)| life.node != self.id && around.mono - *heard < FORGOTTEN_AFTER);
        let all = others.map(|(life, heard)| (*life, liveness(*heard))).chain([(self.me, MemberLiveness::Alive)]);
        let member = |(life, liveness): (Incarnation, MemberLiveness)| {
            let weight = around.cluster.weights.get(life.node.0 as usize).copied().unwrap_or(1);
            PlacementMember { incarnation: life, liveness, zone: Arc::default(), weight, intent: MemberIntent::Stay }
        };
        all.map(member).collect()
    }

    /// Nodes that are not suspected, this one included.
    pub(super) fn living(&self, around: &Around<'_>) -> Vec<NodeId> {
        let living = self.members(around).into_iter().filter(|member| member.liveness == MemberLiveness::Alive);
        living.map(|member| member.node()).collect()
    }

    /// Whether the latest placement puts a replica of the range on this node.
    pub(super) fn is_placed(&self, range: RangeId) -> bool {
        self.peers.adviser.placement().replicas(range).contains(&self.id)
    }

    /// Where the reader of a partition should be.
    pub(super) fn reader_of(&self, around: &Around<'_>, partition: PartitionId) -> NodeId {
        let members = self.members(around);
        let living = || members.iter().filter(|member| member.liveness == MemberLiveness::Alive);
        let wish = around.wishes.readers.get(&partition).copied();
        let wish = wish.filter(|wish| living().any(|member| member.node() == *wish));
        let candidates: Vec<_> = living().map(|member| member.candidate(false)).collect();
        wish.or_else(|| reader_of(partition, &candidates)).unwrap_or(self.id)
    }

    /// Sends heartbeats and runs the rebalancer.
    pub(super) fn look_after_peers(&mut self, around: &mut Around<'_>) {
        if self.peers.beat <= around.mono {
            self.peers.beat = around.mono + HEARTBEAT_EVERY;
            let owned: Vec<_> = self.owned().collect();
            let nodes = around.cluster.nodes + around.cluster.spare_nodes;
            for node in (0..nodes).map(NodeId).filter(|node| *node != self.id) {
                let message = Message::Heartbeat { from: self.me, owned: owned.clone() };
                around.acts.push(Act::Send(node, message));
            }
            self.peers.heard(around.mono, self.me, owned);
        }
        if !self.peers.adviser.is_due(around.mono) {
            return;
        }
        let members = self.members(around);
        let Peers { adviser, claims, .. } = &mut self.peers;
        let effects = adviser.rebalance(around.mono, &members, claims, &mut self.steward);
        self.perform(around, effects);
        self.give_as_wished(around, &members);
        self.look_after_readers(around);
    }

    /// Updates the reader of every receiver.
    fn look_after_readers(&mut self, around: &mut Around<'_>) {
        #[cfg(feature = "plants")]
        self.believe_map(around);
        let partitions: Vec<PartitionId> = self.receivers.keys().copied().collect();
        for partition in partitions {
            let reader = self.reader_of(around, partition);
            self.listen_to(around, partition, reader);
        }
    }

    /// Starts the transfers that the operator requested; they are retried until complete.
    fn give_as_wished(&mut self, around: &mut Around<'_>, members: &[PlacementMember]) {
        let wishes = around.wishes;
        let me = self.id;
        for (range, to) in wishes.ranges.iter().filter(|(_, to)| **to != me) {
            let to = members.iter().find(|member| member.node() == *to && member.liveness == MemberLiveness::Alive);
            // The engine refuses if it does not own the range or is already transferring it.
            if let Some(to) = to
                && let Ok(effects) = self.steward.transfer(around.mono, *range, to.incarnation)
            {
                self.perform(around, effects);
            }
        }
    }

    /// Ranges this node owns, with their epochs.
    pub(super) fn owned(&self) -> impl Iterator<Item = (RangeId, Epoch)> + '_ {
        let owned = |range: RangeId| self.steward.manifest(range).map(|manifest| (range, manifest.epoch));
        self.steward.ranges().into_iter().filter_map(owned)
    }

    /// The ranges of each node according to heartbeats.
    #[cfg(feature = "plants")]
    pub(super) fn map(&self, around: &Around<'_>) -> BTreeMap<NodeId, RangeSet> {
        let nodes = around.cluster.nodes + around.cluster.spare_nodes;
        let mut map: BTreeMap<NodeId, RangeSet> = (0..nodes).map(|node| (NodeId(node), RangeSet::default())).collect();
        for range in self.steward.ranges() {
            if let Some(owner) = self.peers.owner(range) {
                map.entry(owner).or_default().insert(range);
            }
        }
        map
    }
}
