//! A substitute for gossip: all nodes signal each other, and silence causes suspicion. Errors cost only time (law 5).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use featuregrid_actors::ownership::placement::AwaitedMembers;
use featuregrid_actors::ownership::placement::{
    AnnouncedClaims, HeartbeatChange, HeartbeatSchedule, MemberIntent, MemberLiveness, PlacementCandidate,
    PlacementMember,
};
use featuregrid_actors::ports::MonotonicTime;
use featuregrid_actors::ports::{
    ListOutcome, ObjectKey, ObjectPrefix, RequestId, RequestIdAllocator, StoreReply, StoreRequest,
};
use featuregrid_actors::replicas::RangeController;
use featuregrid_protocol::ids::{Incarnation, NodeId, PartitionId};
use featuregrid_protocol::range::RangeId;
use featuregrid_protocol::time::Span;

use super::message::{SimHeartbeat, SimMessage};
use super::ports::SimAction;
use super::ports::SimNodeContext;

const HEARTBEAT_EVERY: Span = Span::millis(200);
/// Time from suspect to down.
const DOWN_AFTER_SUSPECT: Span = Span::millis(800);
/// A node without heartbeats for this long is no longer a member.
const MEMBER_EXPIRY: Span = Span::seconds(10);

/// A node's view of its peers.
#[derive(Clone, Debug, Default)]
pub(super) struct SimGossip {
    /// The last heartbeat of the newest incarnation of each node.
    heard: BTreeMap<NodeId, (Incarnation, MonotonicTime, Arc<SimHeartbeat>)>,
    schedule: HeartbeatSchedule,
    pub(super) claims: AnnouncedClaims,
    /// All members, including this node, as of its last own heartbeat; empty until it has had time to hear others.
    pub(super) members: Vec<PlacementMember>,
    /// The request for the leases, and the members that they name.
    listing: Option<RequestId>,
    awaited: AwaitedMembers,
    joined: Option<MonotonicTime>,
}

impl SimGossip {
    /// Lists the leases, if this is the first call.
    pub(super) fn list_leases(&mut self, context: &mut SimNodeContext<'_>) {
        if self.listing.is_none() {
            let id = *self.listing.insert(RequestIdAllocator::new(0, u32::MAX - 1).next_id());
            context.actions.push(SimAction::Store(StoreRequest::List { id, prefix: ObjectPrefix::Leases }));
        }
    }

    /// Returns whether the reply is that listing.
    pub(super) fn accept(&mut self, me: Incarnation, reply: &StoreReply) -> bool {
        let is_listing = self.listing == Some(reply.id());
        if let StoreReply::List { outcome: ListOutcome::Objects(leases), .. } = reply
            && is_listing
        {
            // A run is so short that the age of every lease is within the grace.
            let earlier: Vec<_> = leases.iter().filter(|it| it.key != ObjectKey::Lease(me)).cloned().collect();
            self.awaited = AwaitedMembers::of(me.node, &earlier, &BTreeSet::new());
        }
        is_listing
    }

    /// As in the server, a node is no member before its first heartbeat.
    pub(super) fn on_alive(
        &mut self,
        now: MonotonicTime,
        from: Incarnation,
        heartbeat: Option<Arc<SimHeartbeat>>,
    ) -> HeartbeatChange {
        match (self.heard.get_mut(&from.node), heartbeat) {
            (Some((known, at, last)), heartbeat)
                if *known == from && heartbeat.as_ref().is_none_or(|it| it == last) =>
            {
                *at = now
            }
            (known, Some(heartbeat)) if known.as_ref().is_none_or(|(known, ..)| from >= *known) => {
                self.claims.update(from, heartbeat.owned.iter().copied());
                self.heard.insert(from.node, (from, now, heartbeat));
                return HeartbeatChange::Role;
            }
            _ => {}
        }
        HeartbeatChange::None
    }

    /// Sends heartbeats and detects failures, when that is due.
    pub(super) fn on_tick(&mut self, context: &mut SimNodeContext<'_>, me: Incarnation, controller: &RangeController) {
        if self.heard.get(&me.node).is_some_and(|(_, at, _)| context.mono - *at < HEARTBEAT_EVERY) {
            return;
        }
        let view = controller.view();
        let with_epoch = |range| Some((range, controller.engine.manifest(range)?.epoch));
        let owned: Vec<_> = view.owned.iter().filter_map(with_epoch).collect();
        let serves = view.has_started && view.recovering.is_empty();
        let heartbeat = Arc::new(SimHeartbeat { owned, held: view.serving(), serves });
        let is_discovering = !self.heard.contains_key(&me.node);
        let change = self.on_alive(context.mono, me, Some(Arc::clone(&heartbeat)));
        let suspect = Span::millis(i64::from(context.cluster.suspect_ms));
        let member = |&(incarnation, at, _): &(Incarnation, MonotonicTime, _)| {
            let liveness = match context.mono - at {
                silence if silence < suspect => MemberLiveness::Alive,
                silence if silence < Span(suspect.0 + DOWN_AFTER_SUSPECT.0) => MemberLiveness::Suspect,
                silence if silence < MEMBER_EXPIRY => MemberLiveness::Down,
                _ => return None,
            };
            let weight = context.cluster.weights.get(incarnation.node.0 as usize).copied().unwrap_or(1);
            Some(PlacementMember { incarnation, liveness, zone: Arc::default(), weight, intent: MemberIntent::Stay })
        };
        let members: Vec<_> = self.heard.values().filter_map(member).collect();
        let peers = members.iter().map(|it| (it.incarnation, it.liveness)).collect();
        let recipients = self.schedule.recipients(me.node, peers, change);
        for node in (0..context.cluster.nodes + context.cluster.spare_nodes).map(NodeId).filter(|node| *node != me.node)
        {
            // Real gossip would introduce the two to each other.
            let is_due = recipients.contains(&node) || !serves || !self.heard.contains_key(&node);
            context.send(node, SimMessage::Alive { from: me, heartbeat: is_due.then(|| Arc::clone(&heartbeat)) });
        }
        if is_discovering {
            return;
        }
        let waited = context.mono - *self.joined.get_or_insert(context.mono);
        let serves = |it: &PlacementMember| it.liveness < MemberLiveness::Down && self.heard[&it.node()].2.serves;
        if !self.members.is_empty() || !self.awaited.are_missing(waited, &members, members.iter().any(serves)) {
            self.members = members;
        }
        if me.boot > 1 && self.living().count() == 1 && view.serving().len() == context.cluster.ranges as usize {
            context.mark("serves_all_alone");
        }
    }

    pub(super) fn living(&self) -> impl Iterator<Item = &PlacementMember> {
        self.members.iter().filter(|member| member.liveness == MemberLiveness::Alive)
    }

    /// The nodes other than `me` that advertise a range.
    pub(super) fn holders(&self, me: NodeId, range: RangeId) -> Vec<NodeId> {
        let serves = |node: &NodeId| *node != me && self.heard[node].2.held.contains(range);
        self.living().map(PlacementMember::node).filter(serves).collect()
    }

    /// The nodes that may read a partition for others: the one that the scenario names, or else all living ones.
    pub(super) fn readers(&self, context: &SimNodeContext<'_>, partition: PartitionId) -> Vec<PlacementCandidate> {
        match self.living().find(|member| context.overrides.readers.get(&partition) == Some(&member.node())) {
            Some(requested) => vec![requested.candidate(false)],
            None => self.living().map(|member| member.candidate(false)).collect(),
        }
    }
}
