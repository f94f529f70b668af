//! What is heard of the grid's nodes, for everybody who asks. Knows no socket.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};

use featuregrid_actors::ownership::placement::{Candidate, Claims, Intent, Liveness, Member};
use featuregrid_protocol::client::Hearing;
use featuregrid_protocol::ids::{ControlIndex, Incarnation, NodeId, Nonce};
use featuregrid_protocol::position::OffsetVector;
use featuregrid_protocol::range::{RangeId, RangeSet};

use super::message::Notice;
use crate::cluster::gossip::Seat;
use crate::telemetry::names::MEMBER_STATES;

/// A node, as people are told of it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Neighbour {
    /// What placement is told.
    pub member: Member,
    /// What people call it.
    pub name: String,
    /// Where other nodes reach it.
    pub seat: Seat,
    /// Whether it answers reads, and where.
    pub serves: bool,
    /// See `serves`.
    pub address: String,
    /// Its definitions.
    pub index: ControlIndex,
    /// How many ranges it owns.
    pub owned: usize,
    /// How many it answers for.
    pub held: usize,
}

impl Neighbour {
    /// One of [`MEMBER_STATES`].
    #[must_use]
    pub fn state(&self) -> &'static str {
        MEMBER_STATES[match self.member.liveness {
            Liveness::Alive if self.member.intent == Intent::Stay => 0,
            Liveness::Alive => 1,
            Liveness::Suspect => 2,
            Liveness::Down => 3,
        }]
    }

    /// Whether it is held to live.
    #[must_use]
    pub fn is_there(&self) -> bool {
        self.member.liveness < Liveness::Down
    }
}

#[derive(Debug, Default)]
struct Heard {
    me: Option<(Seat, Nonce)>,
    /// What this node has in mind.
    intent: Intent,
    /// The others, as gossip has them.
    seats: BTreeMap<NodeId, (Seat, Liveness)>,
    notices: BTreeMap<NodeId, Notice>,
    claims: Claims,
}

/// A node that is there, and has said what it is.
struct Present<'h> {
    seat: &'h Seat,
    liveness: Liveness,
    notice: &'h Notice,
}

impl Present<'_> {
    fn member(&self) -> Member {
        let Self { seat, liveness, notice } = self;
        let zone = Arc::from(notice.zone.as_str());
        Member { life: seat.life, liveness: *liveness, zone, weight: notice.weight, intent: notice.intent }
    }
}

impl Heard {
    /// This node and the others, by name.
    fn present<'h>(&'h self) -> Vec<Present<'h>> {
        let me = self.me.iter().map(|(seat, _)| (seat, Liveness::Alive));
        let seats = self.seats.values().map(|(seat, liveness)| (seat, *liveness)).chain(me);
        let present = |(seat, liveness): (&'h Seat, Liveness)| {
            let notice = self.notices.get(&seat.life.node).filter(|notice| notice.from == seat.life)?;
            Some(Present { seat, liveness, notice })
        };
        let mut all: Vec<_> = seats.filter_map(present).collect();
        all.sort_by(|one, other| one.notice.name.cmp(&other.notice.name));
        all
    }

    /// What a node owned when it was last heard, without what others have claimed since: a node that is lost says nothing any more.
    fn owned<'h>(&'h self, notice: &'h Notice) -> impl Iterator<Item = RangeId> + 'h {
        let ranges = notice.owned.iter().map(|(range, _)| *range);
        ranges.filter(|range| self.claims.owner(*range) == Some(notice.from))
    }

    /// See [`Hearsay::holders`].
    fn holders(&self, range: RangeId) -> Vec<NodeId> {
        let me = self.me.as_ref().map(|(seat, _)| seat.life.node);
        let owner = self.claims.owner(range);
        let mut holders: Vec<(Liveness, bool, NodeId)> = Vec::new();
        for notice in self.notices.values().filter(|notice| Some(notice.from.node) != me && notice.held.contains(range))
        {
            // What an earlier life held says nothing.
            let seat = self.seats.get(&notice.from.node).filter(|(seat, _)| seat.life == notice.from);
            if let Some((_, liveness)) = seat.filter(|(_, liveness)| *liveness < Liveness::Down) {
                holders.push((*liveness, owner != Some(notice.from), notice.from.node));
            }
        }
        holders.sort_unstable();
        holders.into_iter().map(|(.., node)| node).collect()
    }
}

/// See the module.
#[derive(Debug, Default)]
pub(super) struct Hearsay {
    heard: RwLock<Heard>,
    /// Who has stopped to answer, which gossip notices half a second later.
    hearing: Mutex<Hearing<NodeId>>,
}

impl Hearsay {
    fn read(&self) -> RwLockReadGuard<'_, Heard> {
        self.heard.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn write(&self) -> RwLockWriteGuard<'_, Heard> {
        self.heard.write().unwrap_or_else(PoisonError::into_inner)
    }

    /// This node's life has begun, in this grid.
    pub(super) fn join(&self, me: Seat, grid: Nonce) {
        self.write().me = Some((me, grid));
    }

    /// This life and its grid, once it has begun.
    pub(super) fn me(&self) -> Option<(Incarnation, Nonce)> {
        self.read().me.as_ref().map(|(seat, grid)| (seat.life, *grid))
    }

    /// Gossip says who is there; of several lives of a node the newest counts.
    pub(super) fn heard(&self, all: Vec<(Seat, Liveness)>) {
        let mut heard = self.write();
        heard.seats.clear();
        for (seat, liveness) in all {
            let is_news = heard.seats.get(&seat.life.node).is_none_or(|(known, _)| known.life <= seat.life);
            if is_news {
                heard.seats.insert(seat.life.node, (seat, liveness));
            }
        }
    }

    /// Who answers questions.
    pub(super) fn hearing(&self) -> MutexGuard<'_, Hearing<NodeId>> {
        self.hearing.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// A node says what it is. One that speaks may answer, too.
    pub(super) fn notice(&self, notice: Notice) {
        self.hearing().answered(&notice.from.node);
        let mut heard = self.write();
        let is_old = heard.notices.get(&notice.from.node).is_some_and(|known| known.from > notice.from);
        if !is_old {
            heard.claims.heard(notice.from, notice.owned.iter().copied());
            heard.notices.insert(notice.from.node, notice);
        }
    }

    /// This node has something else in mind.
    pub(super) fn intend(&self, intent: Intent) {
        self.write().intent = intent;
    }

    /// What this node has in mind.
    pub(super) fn intent(&self) -> Intent {
        self.read().intent
    }

    /// Others that are not held to be dead.
    pub(super) fn seats(&self) -> Vec<Seat> {
        let heard = self.read();
        heard.seats.values().filter(|(_, liveness)| *liveness < Liveness::Down).map(|(seat, _)| seat.clone()).collect()
    }

    /// Where a node is reached.
    pub(super) fn seat(&self, node: NodeId) -> Option<Seat> {
        self.read().seats.get(&node).map(|(seat, _)| seat.clone())
    }

    /// Other nodes that answer for a range: those that are well first, of them the owner.
    pub(super) fn holders(&self, range: RangeId) -> Vec<NodeId> {
        let mut holders = self.read().holders(range);
        self.hearing().order(&mut holders);
        holders
    }

    /// Whether other nodes that stay answer for all of these.
    pub(super) fn is_held_elsewhere(&self, ranges: &RangeSet) -> bool {
        let heard = self.read();
        let stays = |node: &NodeId| heard.notices.get(node).is_some_and(|notice| notice.intent == Intent::Stay);
        ranges.iter().all(|range| heard.holders(range).iter().any(stays))
    }

    /// Whether there are others and each of them has said what it is.
    pub(super) fn knows_everybody(&self) -> bool {
        let (seats, heard) = (self.seats(), self.read());
        !seats.is_empty()
            && seats.iter().all(|seat| heard.notices.get(&seat.life.node).is_some_and(|it| it.from == seat.life))
    }

    /// Up to where state is durable, whichever of so many ranges an event went to; `None` while nobody is heard to own some of them.
    /// A range that changed its owner since a notice stands further than the notice says.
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

    /// Whether this node speaks for all where one is enough.
    pub(super) fn is_first(&self) -> bool {
        let heard = self.read();
        let me = heard.me.as_ref().map(|(seat, _)| seat.life.node);
        let others = heard.seats.iter().filter(|(_, (_, liveness))| *liveness < Liveness::Down);
        others.map(|(node, _)| Some(*node)).all(|node| me <= node)
    }

    /// In which epochs these are said to be owned, in their order.
    pub(super) fn epochs(&self, ranges: impl Iterator<Item = RangeId>) -> Vec<u64> {
        let heard = self.read();
        ranges.map(|range| heard.claims.epoch(range).0).collect()
    }

    pub(super) fn claims(&self) -> Claims {
        self.read().claims.clone()
    }

    pub(super) fn members(&self) -> Vec<Member> {
        self.read().present().into_iter().map(|present| present.member()).collect()
    }

    /// Who may read partitions of the log for everybody: nobody who begins, leaves or is silent.
    pub(super) fn readers(&self) -> Vec<Candidate> {
        let heard = self.read();
        let reads =
            |it: &Present<'_>| it.notice.serves && it.notice.intent == Intent::Stay && it.liveness == Liveness::Alive;
        heard.present().into_iter().filter(reads).map(|it| it.member().candidate(false)).collect()
    }

    /// Everybody of whom both is known: that it is there, and what it is.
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
