//! This node's view of the cluster members. Gossip supplies each member's address and liveness, and heartbeats supply
//! its name and the ranges that it owns and serves.
//!
//! Several nodes may *hold* a range, which means that they serve its reads. One node *owns* the range, and writes its
//! snapshots.
//!
//! An *incarnation* is one run of a node's process, and later ones compare as greater. Liveness is ordered `Alive` <
//! `Suspect` < `Down`. A member's *intent* tells whether it stays in the cluster, pauses or leaves.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::OnceLock;

use featuregrid_actors::ownership::placement::{
    AnnouncedClaims, HeartbeatChange, MemberIntent, MemberLiveness, PlacementCandidate, PlacementMember,
};
use featuregrid_actors::ports::MonotonicTime;
use featuregrid_object_store::object::ObjectStore;
use featuregrid_protocol::client::UnresponsiveNodes;
use featuregrid_protocol::ids::{ControlIndex, Incarnation, NodeId, Nonce};
use featuregrid_protocol::position::OffsetVector;
use featuregrid_protocol::range::{RangeId, RangeSet};
use featuregrid_protocol::time::Span;
use parking_lot::{Mutex, MutexGuard, RwLock, RwLockReadGuard, RwLockWriteGuard};
use tokio::sync::Notify;

use super::message::Heartbeat;
use crate::cluster::gossip::MemberId;
use crate::telemetry::names::MEMBER_STATES;

/// A member as displayed to users.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterMember {
    /// The input to placement.
    pub member: PlacementMember,
    pub name: String,
    /// The member's gossip identity, including the address at which other nodes reach it.
    pub member_id: MemberId,
    /// Whether the member serves reads.
    pub serves: bool,
    /// The address at which it serves reads.
    pub address: String,
    /// The control index of its active definitions.
    pub index: ControlIndex,
    /// The number of ranges that the member owns.
    pub owned: usize,
    /// The number of ranges that the member serves.
    pub held: usize,
}

impl ClusterMember {
    /// One of [`MEMBER_STATES`]: `alive`, `leaving`, `suspect` or `down`, in this order.
    #[must_use]
    pub fn state(&self) -> &'static str {
        MEMBER_STATES[match self.member.liveness {
            MemberLiveness::Alive if self.member.intent == MemberIntent::Stay => 0,
            MemberLiveness::Alive => 1,
            MemberLiveness::Suspect => 2,
            MemberLiveness::Down => 3,
        }]
    }

    /// Whether the member has not been declared down. A suspected member is still up.
    #[must_use]
    pub fn is_up(&self) -> bool {
        self.member.liveness < MemberLiveness::Down
    }
}

/// The running peers whose object store has been compared with that of this node.
#[derive(Debug, Default)]
pub(crate) struct PeerStores {
    pub(crate) same: BTreeSet<Incarnation>,
    /// The peers that run on another copy of the store.
    pub(crate) foreign: BTreeSet<Incarnation>,
}

#[derive(Debug, Default)]
struct MembershipState {
    /// This node's identity and the nonce of its cluster, after it has joined.
    me: Option<(MemberId, Nonce)>,
    /// This node's own intent.
    intent: MemberIntent,
    /// The other members, from gossip.
    peers: BTreeMap<NodeId, (MemberId, MemberLiveness)>,
    heartbeats: BTreeMap<NodeId, Heartbeat>,
    /// The owner of each range according to the heartbeats, with its epoch, which rises with each new owner.
    claims: AnnouncedClaims,
    stores: PeerStores,
    /// The peers that have contributed to `claims`, although their store is not known yet.
    unverified: BTreeSet<Incarnation>,
}

/// A member known from both gossip and a heartbeat.
struct KnownMember<'h> {
    member_id: &'h MemberId,
    liveness: MemberLiveness,
    heartbeat: &'h Heartbeat,
}

impl KnownMember<'_> {
    fn member(&self) -> PlacementMember {
        let Self { member_id, liveness, heartbeat } = self;
        let zone = Arc::from(heartbeat.zone.as_str());
        PlacementMember {
            incarnation: member_id.incarnation,
            liveness: *liveness,
            zone,
            weight: heartbeat.weight,
            intent: heartbeat.intent,
        }
    }
}

impl MembershipState {
    /// This node's id, after it has joined.
    fn own_node(&self) -> Option<NodeId> {
        self.me.as_ref().map(|(member_id, _)| member_id.incarnation.node)
    }

    fn is_up(&self, peer: Incarnation) -> bool {
        let known = self.peers.get(&peer.node);
        known.is_some_and(|(member_id, liveness)| member_id.incarnation == peer && *liveness < MemberLiveness::Down)
    }

    /// The latest heartbeat of a member, unless that came from another incarnation of its node.
    fn heartbeat_of(&self, member_id: &MemberId) -> Option<&Heartbeat> {
        self.heartbeats.get(&member_id.incarnation.node).filter(|heartbeat| heartbeat.from == member_id.incarnation)
    }

    /// All members known from both gossip and a heartbeat, including this node, sorted by name.
    fn present(&self) -> Vec<KnownMember<'_>> {
        let me = self.me.iter().map(|(member_id, _)| (member_id, MemberLiveness::Alive));
        let peers = self.peers.values().map(|(member_id, liveness)| (member_id, *liveness));

        let mut all = Vec::new();
        for (member_id, liveness) in peers.chain(me) {
            if let Some(heartbeat) = self.heartbeat_of(member_id) {
                all.push(KnownMember { member_id, liveness, heartbeat });
            }
        }
        all.sort_by(|one, other| one.heartbeat.name.cmp(&other.heartbeat.name));
        all
    }

    /// The ranges owned according to a heartbeat, minus those claimed by other nodes since: a failed node sends no
    /// update.
    fn owned<'h>(&'h self, heartbeat: &'h Heartbeat) -> impl Iterator<Item = RangeId> + 'h {
        let ranges = heartbeat.owned.iter().map(|(range, _)| *range);
        ranges.filter(|range| self.claims.owner(*range) == Some(heartbeat.from))
    }

    /// See [`Membership::holders`].
    fn holders(&self, range: RangeId) -> Vec<NodeId> {
        let me = self.own_node();
        let owner = self.claims.owner(range);

        // The tuples are sort keys: (liveness, is not the owner, node).
        let mut holders: Vec<(MemberLiveness, bool, NodeId)> = Vec::new();
        for heartbeat in self.heartbeats.values() {
            let sender = heartbeat.from;
            if Some(sender.node) == me || !heartbeat.held.contains(range) {
                continue;
            }
            let Some((member_id, liveness)) = self.peers.get(&sender.node) else { continue };
            let is_current_incarnation = member_id.incarnation == sender;
            if is_current_incarnation && *liveness < MemberLiveness::Down {
                holders.push((*liveness, owner != Some(sender), sender.node));
            }
        }

        holders.sort_unstable();
        holders.into_iter().map(|(.., node)| node).collect()
    }
}

#[derive(Debug, Default)]
pub(super) struct Membership {
    state: RwLock<MembershipState>,
    /// Nodes that have stopped replying. Gossip detects them half a second later.
    pub(super) unresponsive_nodes: Mutex<UnresponsiveNodes<NodeId>>,
    /// Notified of each heartbeat.
    pub(super) heard: Notify,
    pub(super) store: OnceLock<Arc<dyn ObjectStore>>,
    /// The last clock comparison with a peer whose clock agrees with the object store's: when it was made, and how far
    /// the local clock was ahead.
    pub(super) verified_time: Mutex<Option<(MonotonicTime, Span)>>,
}

impl Membership {
    fn read(&self) -> RwLockReadGuard<'_, MembershipState> {
        self.state.read()
    }

    fn write(&self) -> RwLockWriteGuard<'_, MembershipState> {
        self.state.write()
    }

    /// Records this node's identity and cluster.
    pub(super) fn join(&self, me: MemberId, cluster: Nonce) {
        self.write().me = Some((me, cluster));
    }

    /// This incarnation and its cluster's nonce, once it has joined.
    pub(super) fn me(&self) -> Option<(Incarnation, Nonce)> {
        self.read().me.as_ref().map(|(member_id, cluster)| (member_id.incarnation, *cluster))
    }

    /// Replaces the member list with that from gossip, keeping the newest incarnation of each node.
    pub(super) fn set_members(&self, all: Vec<(MemberId, MemberLiveness)>) {
        let mut state = self.write();
        let before = std::mem::take(&mut state.peers);
        for (member_id, liveness) in all {
            let is_newest = state
                .peers
                .get(&member_id.incarnation.node)
                .is_none_or(|(known, _)| known.incarnation <= member_id.incarnation);
            if is_newest {
                state.peers.insert(member_id.incarnation.node, (member_id, liveness));
            }
        }

        // Gossip drops a member some minutes after it went down.
        let me = state.own_node();
        for node in before.into_keys().filter(|node| Some(*node) != me) {
            if !state.peers.contains_key(&node) {
                state.heartbeats.remove(&node);
            }
        }
    }

    pub(super) fn unresponsive_nodes(&self) -> MutexGuard<'_, UnresponsiveNodes<NodeId>> {
        self.unresponsive_nodes.lock()
    }

    /// Records a heartbeat, which also marks its sender as responsive.
    pub(super) fn record_heartbeat(&self, heartbeat: Heartbeat) -> HeartbeatChange {
        self.unresponsive_nodes().record_reply(&heartbeat.from.node);
        let mut state = self.write();
        if state.stores.foreign.contains(&heartbeat.from) {
            return HeartbeatChange::None;
        }
        let change = match state.heartbeats.get(&heartbeat.from.node) {
            Some(known) if known.from > heartbeat.from => return HeartbeatChange::None,
            Some(known) => heartbeat.change_since(known),
            None => HeartbeatChange::Role,
        };

        // `Role` means that more than the offsets has changed, so the owned ranges may have.
        if change == HeartbeatChange::Role {
            state.claims.update(heartbeat.from, heartbeat.owned.iter().copied());
            let is_verified =
                state.stores.same.contains(&heartbeat.from) || Some(heartbeat.from.node) == state.own_node();
            if !is_verified && !heartbeat.owned.is_empty() {
                state.unverified.insert(heartbeat.from);
            }
        }
        state.heartbeats.insert(heartbeat.from.node, heartbeat);
        self.heard.notify_waiters();
        change
    }

    /// Forgets the claims of the peers that run on another copy of the store, and of those that have gone before that
    /// could be told. Epochs from another copy would hide the true owners of ranges for good.
    pub(super) fn set_stores(&self, mut stores: PeerStores) {
        let state = &mut *self.write();
        stores.foreign.retain(|peer| Some(peer.node) != state.own_node());
        state.unverified.retain(|peer| !stores.same.contains(peer));
        let of_foreign = state.heartbeats.extract_if(.., |_, heartbeat| stores.foreign.contains(&heartbeat.from));
        state.unverified.extend(of_foreign.map(|(_, heartbeat)| heartbeat.from));

        let is_void = |peer: &Incarnation| stores.foreign.contains(peer) || !state.is_up(*peer);
        let void = BTreeSet::from_iter(state.unverified.iter().copied().filter(is_void));
        if !void.is_empty() {
            state.unverified.retain(|peer| !void.contains(peer));
            state.claims = AnnouncedClaims::default();
            for heartbeat in state.heartbeats.values_mut() {
                if void.contains(&heartbeat.from) {
                    heartbeat.owned.clear();
                }
                state.claims.update(heartbeat.from, heartbeat.owned.iter().copied());
            }
        }
        state.stores = stores;
    }

    /// The liveness of the other members, according to gossip.
    pub(super) fn liveness(&self) -> Vec<(Incarnation, MemberLiveness)> {
        self.read().peers.values().map(|(member_id, liveness)| (member_id.incarnation, *liveness)).collect()
    }

    pub(super) fn set_intent(&self, intent: MemberIntent) {
        self.write().intent = intent;
    }

    pub(super) fn intent(&self) -> MemberIntent {
        self.read().intent
    }

    /// The other members that are not down.
    pub(super) fn peers(&self) -> Vec<MemberId> {
        let state = self.read();
        state
            .peers
            .values()
            .filter(|(_, liveness)| *liveness < MemberLiveness::Down)
            .map(|(member_id, _)| member_id.clone())
            .collect()
    }

    pub(super) fn member_id(&self, node: NodeId) -> Option<MemberId> {
        self.read().peers.get(&node).map(|(member_id, _)| member_id.clone())
    }

    /// The other nodes that serve a range: healthy ones first, and among them the owner.
    pub(super) fn holders(&self, range: RangeId) -> Vec<NodeId> {
        let mut holders = self.read().holders(range);
        self.unresponsive_nodes().order(&mut holders);
        holders
    }

    /// Whether all these ranges are served by other nodes that are not leaving.
    pub(super) fn is_held_elsewhere(&self, ranges: &RangeSet) -> bool {
        let state = self.read();
        let stays =
            |node: &NodeId| state.heartbeats.get(node).is_some_and(|heartbeat| heartbeat.intent == MemberIntent::Stay);
        ranges.iter().all(|range| state.holders(range).iter().any(stays))
    }

    /// Whether there are peers and each has sent a heartbeat.
    pub(super) fn has_all_heartbeats(&self) -> bool {
        let peers = self.peers();
        let state = self.read();
        !peers.is_empty() && peers.iter().all(|member_id| state.heartbeat_of(member_id).is_some())
    }

    /// The offsets up to which all ranges are snapshotted; `None` while some have no known owner. This is a lower
    /// bound: a range that changed owner since a heartbeat may be further ahead.
    pub(super) fn durable(&self) -> Option<OffsetVector> {
        let state = self.read();
        let owners = || state.heartbeats.values().filter(|heartbeat| state.owned(heartbeat).next().is_some());
        let owned: RangeSet = owners().flat_map(|heartbeat| state.owned(heartbeat)).collect();

        // `RangeId::WHOLE` spans all keys, so the set contains it only if every range has an owner.
        if !owned.contains(RangeId::WHOLE) {
            return None;
        }

        let mut heartbeats = owners();
        let mut lowest = heartbeats.next()?.durable.clone();
        for heartbeat in heartbeats {
            for (partition, offset) in &mut lowest.0 {
                *offset = heartbeat.durable.get(*partition).min(*offset);
            }
        }
        Some(lowest)
    }

    /// Whether this node has the lowest id among the members that are not down.
    pub(super) fn has_lowest_id(&self) -> bool {
        let state = self.read();
        let Some(me) = state.own_node() else { return true };
        let mut live_peers = state.peers.iter().filter(|(_, (_, liveness))| *liveness < MemberLiveness::Down);
        live_peers.all(|(node, _)| me <= *node)
    }

    /// The advertised epoch of each range, in input order.
    pub(super) fn epochs(&self, ranges: impl Iterator<Item = RangeId>) -> Vec<u64> {
        let state = self.read();
        ranges.map(|range| state.claims.epoch(range).0).collect()
    }

    pub(super) fn claims(&self) -> AnnouncedClaims {
        self.read().claims.clone()
    }

    pub(super) fn members(&self) -> Vec<PlacementMember> {
        self.read().present().into_iter().map(|present| present.member()).collect()
    }

    /// The nodes eligible to read partitions for the cluster: serving, alive and not leaving.
    pub(super) fn readers(&self) -> Vec<PlacementCandidate> {
        let state = self.read();
        let reads = |known: &KnownMember<'_>| {
            known.heartbeat.serves
                && known.heartbeat.intent == MemberIntent::Stay
                && known.liveness == MemberLiveness::Alive
        };
        let is_absent = false;
        state.present().into_iter().filter(reads).map(|known| known.member().candidate(is_absent)).collect()
    }

    pub(super) fn serving_members(&self) -> Vec<PlacementMember> {
        let state = self.read();
        let serves = |known: &KnownMember<'_>| {
            known.heartbeat.serves && !known.heartbeat.held.is_empty() && known.liveness < MemberLiveness::Down
        };
        state.present().into_iter().filter(serves).map(|known| known.member()).collect()
    }

    /// All members known from both gossip and a heartbeat.
    pub(super) fn all(&self) -> Vec<ClusterMember> {
        let state = self.read();
        let to_member = |present: KnownMember<'_>| ClusterMember {
            member: present.member(),
            name: present.heartbeat.name.clone(),
            member_id: present.member_id.clone(),
            serves: present.heartbeat.serves,
            address: present.heartbeat.address.clone(),
            index: present.heartbeat.index,
            owned: state.owned(present.heartbeat).count(),
            held: present.heartbeat.held.len(),
        };
        state.present().into_iter().map(to_member).collect()
    }
}

#[cfg(test)]
mod tests;
