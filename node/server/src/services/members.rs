//! Sends a request to all live nodes of the cluster and collects their replies. A single node is a cluster of one
//! member.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use featuregrid_actors::ownership::control::MANIFESTS_IN_HOLD_MAX;
use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::ids::Incarnation;
use futures_util::future::join_all;

use super::NodeServices;
use crate::cluster::peers::{PeerCalls, SupportedLevel};

/// The timeout of a request that a node answers from memory.
pub(crate) const REPLY_TIMEOUT: Duration = Duration::from_secs(2);

pub(crate) struct LiveMember {
    pub(crate) name: String,
    /// The connection to the member; `None` for this node.
    pub(crate) peer: Option<PeerCalls>,
}

pub(crate) struct MemberReply<T> {
    pub(crate) name: String,
    pub(crate) reply: anyhow::Result<T>,
}

/// The live members, by whether they can read a format level (a version of the stored and sent formats).
#[derive(Default)]
pub(crate) struct MemberLevels {
    pub(crate) confirmed: BTreeSet<Incarnation>,
    pub(crate) too_old: Vec<String>,
    pub(crate) unreachable: Vec<String>,
}

/// Where the reply of one member comes from.
enum ReplySource<T, F> {
    Local(T),
    /// The pending request to another node.
    Peer(F),
}

impl NodeServices {
    /// This node and the others that are up, sorted by name.
    pub(crate) fn live_members(&self) -> Vec<LiveMember> {
        let Some(members) = &self.cluster_members else {
            return vec![LiveMember { name: "this node".to_owned(), peer: None }];
        };

        let peers = members.all().into_iter().filter(|peer| peer.is_up() && peer.member.node() != self.me.node);
        let peers =
            peers.map(|other| LiveMember { peer: Some(members.calls_to(other.member.incarnation)), name: other.name });
        let mut all: Vec<_> = peers.chain([LiveMember { name: members.name().to_owned(), peer: None }]).collect();
        all.sort_by(|one, other| one.name.cmp(&other.name));
        all
    }

    /// The members that have confirmed that they run release 0.4.0 or later.
    ///
    /// To activate a change of definitions, the coordinator needs the furthest offsets that any node has committed.
    /// Newer nodes report these offsets. With older nodes, the coordinator must read the manifest of every range while
    /// ingest is paused (`docs/internals/protocols.md`, section B, rule R12).
    ///
    /// Returns an empty set, without asking, if the answer is not needed: either the format level already rules out
    /// older nodes, or the ranges are so few that their manifests are read anyway.
    pub(crate) async fn upgraded_nodes(&self) -> BTreeSet<Incarnation> {
        if self.plans.format_level() >= FormatLevel::TRUSTED_REPORTS
            || self.router.ranges() as usize <= MANIFESTS_IN_HOLD_MAX
        {
            return BTreeSet::new();
        }
        self.member_levels(FormatLevel::TRUSTED_REPORTS, Instant::now() + REPLY_TIMEOUT).await.confirmed
    }

    pub(crate) async fn member_levels(&self, needed: FormatLevel, deadline: Instant) -> MemberLevels {
        let mut levels = MemberLevels::default();
        let local = SupportedLevel { incarnation: self.me, newest: FormatLevel::NEWEST };
        let deadline = deadline.min(Instant::now() + REPLY_TIMEOUT);
        for MemberReply { name, reply } in self.ask_members(local, deadline, PeerCalls::level).await {
            match reply {
                Ok(level) if level.newest >= needed => {
                    levels.confirmed.insert(level.incarnation);
                }
                Ok(_) => levels.too_old.push(name),
                Err(error) => levels.unreachable.push(format!("{name} ({error})")),
            }
        }
        levels
    }

    /// The reply of each live member: `local` for this node, and for the others what `ask` gets by the deadline.
    pub(crate) async fn ask_members<T: Clone, F: Future<Output = anyhow::Result<T>>>(
        &self,
        local: T,
        deadline: Instant,
        ask: impl Fn(PeerCalls) -> F,
    ) -> Vec<MemberReply<T>> {
        let request = |LiveMember { name, peer }| {
            let source = match peer {
                Some(peer) => ReplySource::Peer(ask(peer)),
                None => ReplySource::Local(local.clone()),
            };
            async move {
                let reply = match source {
                    ReplySource::Peer(pending) => tokio::time::timeout_at(deadline.into(), pending)
                        .await
                        .unwrap_or_else(|_| Err(anyhow::anyhow!("no reply in time"))),
                    ReplySource::Local(value) => Ok(value),
                };
                MemberReply { name, reply }
            }
        };

        let requests: Vec<_> = self.live_members().into_iter().map(request).collect();
        join_all(requests).await
    }
}
