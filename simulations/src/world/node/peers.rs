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

use super::{SimAction, SimNode, SimNodeContext};
use crate::plan::ClusterPlan;
use crate::world::message::SimMessage;

const HEARTBEAT_EVERY: Span = Span::millis(200);
/// Time from suspect to down.
const DOWN_AFTER_SUSPECT: Span = Span::millis(800);
/// A node without heartbeats for this long is no longer a member.
const MEMBER_EXPIRY: Span = Span::seconds(10);

/// A node's view of its peers.
#[derive(Clone, Debug)]
pub(super) struct SimPeers {
    /// The newest incarnation of each node and the time of its last heartbeat.
    heard: BTreeMap<NodeId, (Incarnation, MonotonicTime)>,
    claims: AnnouncedClaims,
    rebalancer: Rebalancer,
    heartbeat_due: MonotonicTime,
}

impl SimPeers {
    pub(super) fn new(me: NodeId, cluster: &ClusterPlan) -> Self {
        let rebalancer = Rebalancer::new(me, 1 + cluster.standbys as usize);
        Self {
            heard: BTreeMap::new(),
            claims: AnnouncedClaims::default(),
            rebalancer,
            heartbeat_due: MonotonicTime::MIN,
        }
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
        self.claims.owner(range).map(|incarnation| incarnation.node)
    }
}

impl SimNode {
    /// All known members, including this node.
    fn members(&self, context: &SimNodeContext<'_>) -> Vec<PlacementMember> {
        let suspect = Span::millis(i64::from(context.cluster.suspect_ms));
        let liveness = |heard: MonotonicTime| match context.mono - heard {
            silence if silence < suspect => MemberLiveness::Alive,
            silence if silence < Span(suspect.0 + DOWN_AFTER_SUSPECT.0) => MemberLiveness::Suspect,
            _ => MemberLiveness::Down,
        };
        let others = self
            .peers
            .heard
            .values()
            .filter(|(incarnation, heard)| incarnation.node != self.id && context.mono - *heard < MEMBER_EXPIRY);
        let all = others
            .map(|(incarnation, heard)| (*incarnation, liveness(*heard)))
            .chain([(self.me, MemberLiveness::Alive)]);
        let member = |(incarnation, liveness): (Incarnation, MemberLiveness)| {
            let weight = context.cluster.weights.get(incarnation.node.0 as usize).copied().unwrap_or(1);
            PlacementMember { incarnation, liveness, zone: Arc::default(), weight, intent: MemberIntent::Stay }
        };
        all.map(member).collect()
    }

    /// Nodes that are not suspected, this one included.
    pub(super) fn living(&self, context: &SimNodeContext<'_>) -> Vec<NodeId> {
        let living = self.members(context).into_iter().filter(|member| member.liveness == MemberLiveness::Alive);
        living.map(|member| member.node()).collect()
    }

    /// Whether the latest placement puts a replica of the range on this node.
    pub(super) fn is_placed(&self, range: RangeId) -> bool {
        self.peers.rebalancer.placement().replicas(range).contains(&self.id)
    }

    /// Where the reader of a partition should be.
    pub(super) fn reader_of(&self, context: &SimNodeContext<'_>, partition: PartitionId) -> NodeId {
        let members = self.members(context);
        let living = || members.iter().filter(|member| member.liveness == MemberLiveness::Alive);
        let requested = context.overrides.readers.get(&partition).copied();
        let requested = requested.filter(|requested| living().any(|member| member.node() == *requested));
        let candidates: Vec<_> = living().map(|member| member.candidate(false)).collect();
        requested.or_else(|| reader_of(partition, &candidates)).unwrap_or(self.id)
    }

    /// Sends heartbeats and runs the rebalancer.
    pub(super) fn maintain_peers(&mut self, context: &mut SimNodeContext<'_>) {
        if self.peers.heartbeat_due <= context.mono {
            self.peers.heartbeat_due = context.mono + HEARTBEAT_EVERY;
            let owned: Vec<_> = self.owned().collect();
            let nodes = context.cluster.nodes + context.cluster.spare_nodes;
            for node in (0..nodes).map(NodeId).filter(|node| *node != self.id) {
                let message = SimMessage::Heartbeat { from: self.me, owned: owned.clone() };
                context.actions.push(SimAction::Send(node, message));
            }
            self.peers.heard(context.mono, self.me, owned);
        }
        if !self.peers.rebalancer.is_due(context.mono) {
            return;
        }
        let members = self.members(context);
        let SimPeers { rebalancer, claims, .. } = &mut self.peers;
        let effects = rebalancer.rebalance(context.mono, &members, claims, &mut self.engine);
        self.perform(context, effects);
        self.start_requested_transfers(context, &members);
        self.update_readers(context);
    }

    /// Updates the reader of every receiver.
    fn update_readers(&mut self, context: &mut SimNodeContext<'_>) {
        #[cfg(feature = "plants")]
        self.set_stale_map(context);
        let partitions: Vec<PartitionId> = self.receivers.keys().copied().collect();
        for partition in partitions {
            let reader = self.reader_of(context, partition);
            self.set_reader(context, partition, reader);
        }
    }

    /// Starts the transfers that the operator requested; they are retried until complete.
    fn start_requested_transfers(&mut self, context: &mut SimNodeContext<'_>, members: &[PlacementMember]) {
        let overrides = context.overrides;
        let me = self.id;
        for (range, to) in overrides.ranges.iter().filter(|(_, to)| **to != me) {
            let to = members.iter().find(|member| member.node() == *to && member.liveness == MemberLiveness::Alive);
            // The engine refuses if it does not own the range or is already transferring it.
            if let Some(to) = to
                && let Ok(effects) = self.engine.transfer(context.mono, *range, to.incarnation)
            {
                self.perform(context, effects);
            }
        }
    }

    /// Ranges this node owns, with their epochs.
    pub(super) fn owned(&self) -> impl Iterator<Item = (RangeId, Epoch)> + '_ {
        let owned = |range: RangeId| self.engine.manifest(range).map(|manifest| (range, manifest.epoch));
        self.engine.ranges().into_iter().filter_map(owned)
    }

    /// The ranges of each node according to heartbeats.
    #[cfg(feature = "plants")]
    pub(super) fn map(&self, context: &SimNodeContext<'_>) -> BTreeMap<NodeId, RangeSet> {
        let nodes = context.cluster.nodes + context.cluster.spare_nodes;
        let mut map: BTreeMap<NodeId, RangeSet> = (0..nodes).map(|node| (NodeId(node), RangeSet::default())).collect();
        for range in self.engine.ranges() {
            if let Some(owner) = self.peers.owner(range) {
                map.entry(owner).or_default().insert(range);
            }
        }
        map
    }
}
