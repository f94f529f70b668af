//! The membership state, built from gossip and heartbeats.

use std::collections::BTreeMap;
use std::sync::Arc;

use featuregrid_actors::ownership::placement::{
    AnnouncedClaims, MemberIntent, MemberLiveness, PlacementCandidate, PlacementMember,
};
use featuregrid_protocol::client::UnresponsiveNodes;
use featuregrid_protocol::ids::{ControlIndex, Incarnation, NodeId, Nonce};
use featuregrid_protocol::position::OffsetVector;
use featuregrid_protocol::range::{RangeId, RangeSet};
use parking_lot::{Mutex, MutexGuard, RwLock, RwLockReadGuard, RwLockWriteGuard};

use super::message::Notice;
use crate::cluster::gossip::Seat;
use crate::telemetry::names::MEMBER_STATES;

/// A member as displayed to users.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Neighbour {
    /// The input to placement.
    pub member: PlacementMember,
    pub name: String,
    /// Where other nodes reach it.
    pub seat: Seat,
    /// Whether it serves reads.
    pub serves: bool,
    /// The address at which it serves reads.
    pub address: String,
    /// The control index of its active definitions.
    pub index: ControlIndex,
    /// How many ranges it owns.
    pub owned: usize,
    /// How many ranges it serves.
    pub held: usize,
}

impl Neighbour {
    /// One of [`MEMBER_STATES`].
    #[must_use]
    pub fn state(&self) -> &'static str {
        MEMBER_STATES[match self.member.liveness {
            MemberLiveness::Alive if self.member.intent == MemberIntent::Stay => 0,
            MemberLiveness::Alive => 1,
            MemberLiveness::Suspect => 2,
            MemberLiveness::Down => 3,
        }]
    }

    /// Whether it is alive or only suspected.
    #[must_use]
    pub fn is_there(&self) -> bool {
        self.member.liveness < MemberLiveness::Down
    }
}

#[derive(Debug, Default)]
struct Heard {
    me: Option<(Seat, Nonce)>,
    /// This node's own intent.
    intent: MemberIntent,
    /// The other members, from gossip.
    seats: BTreeMap<NodeId, (Seat, MemberLiveness)>,
    notices: BTreeMap<NodeId, Notice>,
    claims: AnnouncedClaims,
}

/// A member known from both gossip and a heartbeat.
struct Present<'h> {
    seat: &'h Seat,
    liveness: MemberLiveness,
    notice: &'h Notice,
}

impl Present<'_> {
    fn member(&self) -> PlacementMember {
        let Self { seat, liveness, notice } = self;
        let zone = Arc::from(notice.zone.as_str());
        PlacementMember {
            incarnation: seat.life,
            liveness: *liveness,
            zone,
            weight: notice.weight,
            intent: notice.intent,
        }
    }
}

impl Heard {
    /// All such members, including this node, sorted by name.
    fn present<'h>(&'h self) -> Vec<Present<'h>> {
        let me = self.me.iter().map(|(seat, _)| (seat, MemberLiveness::Alive));
        let seats = self.seats.values().map(|(seat, liveness)| (seat, *liveness)).chain(me);
        let present = |(seat, liveness): (&'h Seat, MemberLiveness)| {
            let notice = self.notices.get(&seat.life.node).filter(|notice| notice.from == seat.life)?;
            Some(Present { seat, liveness, notice })
        };
        let mut all: Vec<_> = seats.filter_map(present).collect();
        all.sort_by(|one, other| one.notice.name.cmp(&other.notice.name));
        all
    }

    /// The ranges owned according to a heartbeat, minus those claimed by other nodes since: a failed node sends no
    /// update.
    fn owned<'h>(&'h self, notice: &'h Notice) -> impl Iterator<Item = RangeId> + 'h {
        let ranges = notice.owned.iter().map(|(range, _)| *range);
        ranges.filter(|range| self.claims.owner(*range) == Some(notice.from))
    }

    /// See [`Hearsay::holders`].
    fn holders(&self, range: RangeId) -> Vec<NodeId> {
        let me = self.me.as_ref().map(|(seat, _)| seat.life.node);
        let owner = self.claims.owner(range);
        let mut holders: Vec<(MemberLiveness, bool, NodeId)> = Vec::new();
        for notice in self.notices.values().filter(|notice| Some(notice.from.node) != me && notice.held.contains(range))
        {
            // Ignore heartbeats of an earlier incarnation.
            let seat = self.seats.get(&notice.from.node).filter(|(seat, _)| seat.life == notice.from);
            if let Some((_, liveness)) = seat.filter(|(_, liveness)| *liveness < MemberLiveness::Down) {
                holders.push((*liveness, owner != Some(notice.from), notice.from.node));
            }
        }
        holders.sort_unstable();
        holders.into_iter().map(|(.., node)| node).collect()
    }
}

#[derive(Debug, Default)]
pub(super) struct Hearsay {
    heard: RwLock<Heard>,
    /// Nodes that have stopped replying. Gossip detects them half a second later.
    hearing: Mutex<UnresponsiveNodes<NodeId>>,
}

impl Hearsay {
    fn read(&self) -> RwLockReadGuard<'_, Heard> {
        self.heard.read()
    }

    fn write(&self) -> RwLockWriteGuard<'_, Heard> {
        self.heard.write()
    }

    /// Records this node's identity and cluster.
    pub(super) fn join(&self, me: Seat, grid: Nonce) {
        self.write().me = Some((me, grid));
    }

    /// This incarnation and its cluster's nonce, once it has joined.
    pub(super) fn me(&self) -> Option<(Incarnation, Nonce)> {
        self.read().me.as_ref().map(|(seat, grid)| (seat.life, *grid))
    }

    /// Replaces the member list with that from gossip, keeping the newest incarnation of each node.
    pub(super) fn heard(&self, all: Vec<(Seat, MemberLiveness)>) {
        let mut heard = self.write();
        heard.seats.clear();
        for (seat, liveness) in all {
            let is_news = heard.seats.get(&seat.life.node).is_none_or(|(known, _)| known.life <= seat.life);
            if is_news {
                heard.seats.insert(seat.life.node, (seat, liveness));
            }
        }
    }

    pub(super) fn hearing(&self) -> MutexGuard<'_, UnresponsiveNodes<NodeId>> {
        self.hearing.lock()
    }

    /// Records a heartbeat, which also marks its sender as responsive.
    pub(super) fn notice(&self, notice: Notice) {
        self.hearing().record_reply(&notice.from.node);
        let mut heard = self.write();
        let is_old = heard.notices.get(&notice.from.node).is_some_and(|known| known.from > notice.from);
        if !is_old {
            heard.claims.update(notice.from, notice.owned.iter().copied());
            heard.notices.insert(notice.from.node, notice);
        }
    }

    pub(super) fn intend(&self, intent: MemberIntent) {
        self.write().intent = intent;
    }

    pub(super) fn intent(&self) -> MemberIntent {
        self.read().intent
    }

    /// The other members that are not down.
    pub(super) fn seats(&self) -> Vec<Seat> {
        let heard = self.read();
        heard
            .seats
            .values()
            .filter(|(_, liveness)| *liveness < MemberLiveness::Down)
            .map(|(seat, _)| seat.clone())
            .collect()
    }

    pub(super) fn seat(&self, node: NodeId) -> Option<Seat> {
        self.read().seats.get(&node).map(|(seat, _)| seat.clone())
    }

    /// The other nodes that serve a range: healthy ones first, and among them the owner.
    pub(super) fn holders(&self, range: RangeId) -> Vec<NodeId> {
        let mut holders = self.read().holders(range);
        self.hearing().order(&mut holders);
        holders
    }

    /// Whether all these ranges are served by other nodes that are not leaving.
    pub(super) fn is_held_elsewhere(&self, ranges: &RangeSet) -> bool {
        let heard = self.read();
        let stays = |node: &NodeId| heard.notices.get(node).is_some_and(|notice| notice.intent == MemberIntent::Stay);
        ranges.iter().all(|range| heard.holders(range).iter().any(stays))
    }

    /// Whether there are peers and each has sent a heartbeat.
    pub(super) fn knows_everybody(&self) -> bool {
        let seats = self.seats();
        let heard = self.read();
        !seats.is_empty()
            && seats.iter().all(|seat| heard.notices.get(&seat.life.node).is_some_and(|it| it.from == seat.life))
    }

    /// The offsets up to which all ranges are snapshotted; `None` while some have no known owner. This is a lower
    /// bound: a range that changed owner since a heartbeat may be further ahead.
    pub(super) fn durable(&self, ranges: u32) -> Option<OffsetVector> {
        let heard = self.read();
        let owners = || heard.notices.values().filter(|notice| heard.owned(notice).next().is_some());
        let owned: RangeSet = owners().flat_map(|notice| heard.owned(notice)).collect();
        let least = |least: OffsetVector, durable: &OffsetVector| {
            OffsetVector(
                least.0.into_iter().map(|(partition, at)| (partition, at.min(durable.get(partition)))).collect(),
            )
        };
        let mut durable = owners().map(|notice| &notice.durable);
        let first = durable.next().filter(|_| owned.len() == ranges as usize)?.clone();
        Some(durable.fold(first, least))
    }

    /// Whether this node has the lowest id among the members that are not down.
    pub(super) fn is_first(&self) -> bool {
        let heard = self.read();
        let me = heard.me.as_ref().map(|(seat, _)| seat.life.node);
        let others = heard.seats.iter().filter(|(_, (_, liveness))| *liveness < MemberLiveness::Down);
        others.map(|(node, _)| Some(*node)).all(|node| me <= node)
    }

    /// The advertised epoch of each range, in input order.
    pub(super) fn epochs(&self, ranges: impl Iterator<Item = RangeId>) -> Vec<u64> {
        let heard = self.read();
        ranges.map(|range| heard.claims.epoch(range).0).collect()
    }

    pub(super) fn claims(&self) -> AnnouncedClaims {
        self.read().claims.clone()
    }

    pub(super) fn members(&self) -> Vec<PlacementMember> {
        self.read().present().into_iter().map(|present| present.member()).collect()
    }

    /// The nodes eligible to read partitions for the cluster: serving, alive and not leaving.
    pub(super) fn readers(&self) -> Vec<PlacementCandidate> {
        let heard = self.read();
        let reads = |it: &Present<'_>| {
            it.notice.serves && it.notice.intent == MemberIntent::Stay && it.liveness == MemberLiveness::Alive
        };
        heard.present().into_iter().filter(reads).map(|it| it.member().candidate(false)).collect()
    }

    /// All members known from both gossip and a heartbeat.
    pub(super) fn all(&self) -> Vec<Neighbour> {
        let heard = self.read();
        let neighbour = |present: Present<'_>| Neighbour {
            member: present.member(),
            name: present.notice.name.clone(),
            seat: present.seat.clone(),
            serves: present.notice.serves,
            address: present.notice.address.clone(),
            index: present.notice.index,
            owned: heard.owned(present.notice).count(),
            held: present.notice.held.len(),
        };
        heard.present().into_iter().map(neighbour).collect()
    }
}

#[cfg(test)]
mod tests;
