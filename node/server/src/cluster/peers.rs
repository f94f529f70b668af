//! The cluster members and communication with them.
//!
//! ```text
//! gossip (UDP)                   liveness
//! gRPC (TCP, same port number)   heartbeats, ownership messages, feed frames, forwarded reads
//! ```
//! `membership` holds the membership state, `message` the message types, `links` the outgoing streams, `read_client`
//! the client for requests, `seeds` the questions of a node that has not joined, and `server` the receiving side.
//!
//! An *incarnation* is one run of a node's process. A member's *intent* tells whether it stays in the cluster, pauses
//! for a restart, or leaves. The *feed* carries decoded rows from the node that reads a partition to the nodes that
//! need them. A key range is *held* by every node that serves it, and *owned* by the one that writes its snapshots.
//!
//! A node starts in this order: `listen` binds the port, `join` starts the gossip, and *discovery* waits to hear from
//! the other members. Members also record *leases* in the object store, from which a starting node learns whom to
//! expect.

mod read_client;
mod membership;
mod links;
mod message;
mod seeds;
mod server;

use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, Instant};

use featuregrid_actors::feed::FeedBundle;
use featuregrid_actors::ownership::OwnershipMessage;
use featuregrid_actors::ownership::placement::{
    AnnouncedClaims, AwaitedMembers, HeartbeatChange, HeartbeatSchedule, MemberIntent, PeerRotation,
    PlacementCandidate, PlacementMember,
};
use featuregrid_actors::ports::MonotonicTime;
use featuregrid_base::clock;
use featuregrid_base::tasks::{self, TaskHandle, TaskKind};
use featuregrid_object_store::object::ObjectStore;
use featuregrid_protocol::bundle::SegmentNotice;
use featuregrid_protocol::client::UnresponsiveNodes;
use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::ids::{ControlIndex, Incarnation, NodeId, Nonce};
use featuregrid_protocol::position::OffsetVector;
use featuregrid_protocol::range::{RangeId, RangeSet};
use featuregrid_protocol::time::{Span, Timestamp};
use parking_lot::Mutex;
use thiserror::Error;
use tokio::sync::futures::Notified;
use xxhash_rust::xxh3::xxh3_64;

use self::links::PeerLinks;
pub use self::membership::ClusterMember;
use self::membership::Membership;
pub(crate) use self::membership::PeerStores;
pub(crate) use self::message::LeaseBytes;
pub use self::message::{CostReport, SinkQuery, SupportedLevel};
use self::message::{Heartbeat, PeerMessage};
use self::read_client::PeerReadClient;
pub(crate) use self::read_client::{DirectCalls, PeerCalls};
pub use self::seeds::JoinedSeed;
pub(crate) use self::seeds::PROBE_TIMEOUT;
use self::seeds::SeedProbe;
pub use self::server::PeerRequests;
use self::server::{AttachedNode, PeerServer, SealedCalls};
use super::gossip;
use super::gossip::{ClusterKeyring, GossipProfile, GossipService, MemberId};
use super::ownership::{ClusterView, OwnershipHandle};
use super::snapshots::offsets::DurableCache;
use crate::ingest::context::FeedPeers;
use crate::listening::BoundPort;
use crate::routing::{RemoteFuture, RemoteReads, RemoteReply, RemoteRequest};
use crate::state::replicas::PublishedReplicas;
use crate::tls::{NodeDialer, TlsContext};

const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(200);
/// A node that discovers no peer within this time starts alone, unless the leases in the store show other members.
const DISCOVERY_TIMEOUT: Duration = Duration::from_millis(1500);

/// Why a node cannot join a cluster.
#[derive(Debug, Error)]
pub enum PeerError {
    /// The address is in use or not local.
    #[error("listening for other nodes on {0}: {1}; choose another --gossip")]
    Listen(String, std::io::Error),
    /// The address to advertise cannot be determined.
    #[error("{0} means all addresses of this machine; set --advertise to the address that other nodes use to reach it")]
    NoAddress(SocketAddr),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterSettings {
    /// The node's name, which identifies it across restarts. Defaults to host name and port.
    pub name: Option<String>,
    /// Replicas of a range are placed in different zones.
    pub zone: String,
    /// The node's relative share of ranges.
    pub weight: u32,
    /// How many nodes hold each range.
    pub replicas: usize,
    /// `HOST:PORT` of datagrams and streams between nodes.
    pub listen: String,
    /// The host at which other nodes reach this one. Defaults to that of `listen`, or the local address towards the
    /// first seed.
    pub advertise: Option<String>,
    /// `HOST:PORT` of the seed nodes.
    pub seeds: Vec<String>,
    /// The cluster's keys. With `None`, any sender that reaches the port is trusted.
    pub keys: Option<String>,
    pub profile: GossipProfile,
}

/// The serving state that this node advertises in heartbeats.
#[derive(Clone, Debug, Default)]
struct ServingState {
    serves: bool,
    /// Where clients send reads.
    address: String,
}

pub struct ClusterMembers {
    settings: ClusterSettings,
    name: String,
    /// Where other nodes reach this one.
    address: SocketAddr,
    keyring: Arc<ClusterKeyring>,
    membership: Arc<Membership>,
    links: PeerLinks,
    /// Separate streams, so that other messages do not queue behind rows.
    feeds: PeerLinks,
    read_client: Arc<PeerReadClient>,
    /// The handler of other nodes' requests, which is set when this node has started.
    requests: AttachedNode,
    serving: Arc<Mutex<ServingState>>,
    /// Taken when the incarnation joins.
    socket: Mutex<Option<UdpSocket>>,
    ownership: Arc<OnceLock<OwnershipHandle>>,
    /// The incarnation, and when it joined.
    joined: OnceLock<(Incarnation, Instant)>,
    /// The members that discovery waits for, according to the leases in the store.
    awaited: Mutex<AwaitedMembers>,
    heartbeats: Mutex<HeartbeatSchedule>,
    /// Caches the offsets up to which this node's ranges are snapshotted.
    durable: Mutex<DurableCache>,
    dialer: NodeDialer,
    gossip: Mutex<Option<GossipService>>,
    runtime: tokio::runtime::Handle,
    _server: PeerServer,
}

impl ClusterMembers {
    /// Binds the peer port. With `tls`, peers must present a certificate. The node is announced only once its
    /// incarnation has started. Must be called within a tokio runtime.
    pub async fn listen(
        settings: ClusterSettings,
        keyring: ClusterKeyring,
        tls: Option<&Arc<TlsContext>>,
    ) -> Result<Arc<Self>, PeerError> {
        let refused = |error| PeerError::Listen(settings.listen.clone(), error);
        let bound = BoundPort::bind(&settings.listen).await.map_err(refused)?;
        let socket = UdpSocket::bind(bound.address).map_err(refused)?;
        let address = advertised_address(&settings, bound.address).await?;

        let keyring = Arc::new(keyring);
        let membership = Arc::new(Membership::default());
        let ownership = Arc::new(OnceLock::new());
        let requests = AttachedNode::default();
        let service = SealedCalls {
            keyring: Arc::clone(&keyring),
            membership: Arc::clone(&membership),
            ownership: Arc::clone(&ownership),
            requests: requests.clone(),
        };
        let server = PeerServer::start(bound, service, tls);
        let name = settings.name.clone().unwrap_or_else(|| format!("{}:{}", host_name(), address.port()));
        tracing::info!(name, %address, "listening for other nodes");

        let runtime = tokio::runtime::Handle::current();
        let dialer = NodeDialer::new(tls.cloned());
        Ok(Arc::new(Self {
            links: PeerLinks::new(runtime.clone(), Arc::clone(&membership), Arc::clone(&keyring), dialer.clone()),
            feeds: PeerLinks::new(runtime.clone(), Arc::clone(&membership), Arc::clone(&keyring), dialer.clone()),
            read_client: Arc::new(PeerReadClient::new(Arc::clone(&membership), Arc::clone(&keyring), dialer.clone())),
            dialer,
            awaited: Mutex::default(),
            heartbeats: Mutex::default(),
            durable: Mutex::default(),
            requests,
            settings,
            name,
            address,
            keyring,
            membership,
            serving: Arc::default(),
            socket: Mutex::new(Some(socket)),
            ownership,
            joined: OnceLock::new(),
            gossip: Mutex::default(),
            runtime,
            _server: server,
        }))
    }

    /// This node's id, derived from its name.
    #[must_use]
    pub fn node(&self) -> NodeId {
        node_of(&self.name)
    }

    /// `None` before this node has joined.
    pub(crate) fn incarnation(&self) -> Option<Incarnation> {
        self.membership.me().map(|(incarnation, _)| incarnation)
    }

    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// One of the seeds that is a member of some cluster.
    pub async fn joined_seed(&self) -> Option<JoinedSeed> {
        SeedProbe { keyring: &self.keyring, dialer: &self.dialer }.find(&self.settings.seeds).await
    }

    /// The current addresses of the seeds, apart from this node's.
    pub(crate) async fn seed_addresses(&self) -> Vec<SocketAddr> {
        let mut addresses = seeds::current_addresses(&self.settings.seeds).await;
        addresses.retain(|address| *address != self.address);
        addresses
    }

    /// The location of another node's object store; `None` if it does not answer.
    pub async fn store_of(&self, address: SocketAddr) -> Option<String> {
        SeedProbe { keyring: &self.keyring, dialer: &self.dialer }.ask(address).await?.store
    }

    /// Sets the object store, and the members that discovery waits for.
    pub fn prepare_join(&self, store: Arc<dyn ObjectStore>, awaited: AwaitedMembers) {
        self.membership.store.get_or_init(|| store);
        *self.awaited.lock() = awaited;
    }

    #[must_use]
    pub fn is_serving(&self) -> bool {
        self.serving.lock().serves
    }

    /// Advertises that this node serves reads at `address`.
    pub fn set_serving(&self, address: SocketAddr) {
        // Remote clients cannot use an unspecified address.
        let ip = if address.ip().is_unspecified() { self.address.ip() } else { address.ip() };
        let mut serving = self.serving.lock();
        *serving = ServingState { serves: true, address: SocketAddr::new(ip, address.port()).to_string() };
    }

    /// Routes the requests of other nodes to `node` for as long as it exists. The port is bound earlier, because a node
    /// needs heartbeats to start.
    pub fn accept(&self, node: Weak<dyn PeerRequests>) {
        if self.requests.0.set(node).is_err() {
            tracing::error!("two nodes use the same port");
        }
    }

    pub(crate) fn calls_to(&self, member: Incarnation) -> PeerCalls {
        PeerCalls { client: Arc::clone(&self.read_client), member }
    }

    pub(crate) fn calls_at(&self, cluster: Nonce, address: SocketAddr) -> DirectCalls {
        DirectCalls { client: Arc::clone(&self.read_client), cluster, address }
    }

    /// See [`Membership::set_stores`].
    pub(crate) fn set_stores(&self, stores: PeerStores) {
        self.membership.set_stores(stores);
    }

    /// How many nodes are to hold each range.
    #[must_use]
    pub fn replicas(&self) -> usize {
        self.settings.replicas
    }

    #[must_use]
    pub fn is_leaving(&self) -> bool {
        self.membership.intent() != MemberIntent::Stay
    }

    /// Announces that this node is about to stop. Its placement stays reserved for a while, unless an operator has
    /// asked it to leave.
    pub fn pause(&self) {
        if self.membership.intent() == MemberIntent::Stay {
            self.membership.set_intent(MemberIntent::Pause);
        }
        // The node may exit before the next heartbeat is due.
        if let Some((me, _)) = self.joined.get() {
            self.send_heartbeat(*me);
        }
    }

    /// Whether all these ranges are served by other nodes that are not leaving.
    #[must_use]
    pub fn is_held_elsewhere(&self, ranges: &RangeSet) -> bool {
        self.membership.is_held_elsewhere(ranges)
    }

    /// Resolves at the next heartbeat of any node, including this one.
    pub fn next_heartbeat(&self) -> Notified<'_> {
        self.membership.heard.notified()
    }

    /// All known members, including this node, sorted by name.
    #[must_use]
    pub fn all(&self) -> Vec<ClusterMember> {
        self.membership.all()
    }

    /// Range ownership as advertised in heartbeats.
    #[must_use]
    pub fn advertised_claims(&self) -> AnnouncedClaims {
        self.membership.claims()
    }

    /// The advertised epoch (a number that rises with each new owner) of each range, in input order.
    pub fn epochs(&self, ranges: impl Iterator<Item = RangeId>) -> Vec<u64> {
        self.membership.epochs(ranges)
    }

    /// The offsets up to which all ranges are snapshotted; `None` while some have no owner.
    #[must_use]
    pub fn durable(&self) -> Option<OffsetVector> {
        self.membership.durable()
    }

    /// Whether this is the live node with the lowest id, which does the work that only one node should do.
    #[must_use]
    pub fn has_lowest_id(&self) -> bool {
        self.membership.has_lowest_id()
    }

    /// Requests immediate snapshots from the other nodes.
    pub fn request_snapshots(&self) {
        self.broadcast(&PeerMessage::SnapshotNow);
    }

    /// Needs format level 5.
    pub(crate) fn announce_segment(&self, notice: SegmentNotice) {
        self.broadcast(&PeerMessage::Segment(notice));
    }

    /// Needs format level 5.
    pub(crate) fn announce_costs(&self, report: &CostReport) {
        self.broadcast(&PeerMessage::Costs(report.clone()));
    }

    fn broadcast(&self, message: &PeerMessage) {
        for peer in self.membership.peers() {
            self.links.send(peer.incarnation.node, message.clone());
        }
    }

    /// Sends this node's time, which agrees with the object store's clock, to the next two peers in the rotation. Needs
    /// format level 3.
    pub fn announce_verified_time(&self, time: Timestamp, rotation: &mut PeerRotation) {
        let peers = self.membership.peers();
        for _ in 0..peers.len().min(2) {
            let nodes = peers.iter().map(|peer| peer.incarnation.node);
            let Some(node) = rotation.next_peer(self.node(), nodes) else { break };
            self.links.send(node, PeerMessage::VerifiedTime(time));
        }
    }

    /// When a peer's verified time last arrived, and how far the local clock was ahead of it.
    #[must_use]
    pub fn ahead_of_verified_time(&self) -> Option<(MonotonicTime, Span)> {
        *self.membership.verified_time.lock()
    }

    /// The nodes that have caught up with the log and serve some range, including this one.
    #[must_use]
    pub fn serving_members(&self) -> Vec<PlacementMember> {
        self.membership.serving_members()
    }

    /// Whether some node can take over from `leaving`.
    #[must_use]
    pub fn has_successors(&self, leaving: NodeId) -> bool {
        self.all()
            .iter()
            .any(|peer| peer.member.node() != leaving && peer.is_up() && peer.member.intent == MemberIntent::Stay)
    }

    /// Announces departure, so that peers need not wait for failure detection.
    pub async fn announce_departure(&self) {
        let gossip = self.gossip.lock().take();
        // The service announces the departure as it stops. Dropping it waits for its thread, and so blocks.
        if tokio::task::spawn_blocking(move || drop(gossip)).await.is_err() {
            tracing::warn!("cannot announce the departure of this node");
        }
    }

    /// Sets a node's intent (whether it stays in the cluster) on behalf of an operator.
    pub fn request_intent(&self, node: NodeId, intent: MemberIntent) {
        if node == self.node() {
            self.membership.set_intent(intent)
        } else {
            self.links.send(node, PeerMessage::SetIntent(intent))
        }
    }

    /// Asks the owner of a range to move it.
    pub fn request_transfer(&self, owner: NodeId, range: RangeId, to: Incarnation) {
        self.links.send(owner, PeerMessage::Transfer { range, to });
    }

    /// This node's current state. Until `accept` has attached the node, it reports no held ranges, no snapshotted
    /// offsets, and 0 as the control index (the version of the definitions).
    fn heartbeat(&self, me: Incarnation) -> Heartbeat {
        let ServingState { serves, address } = self.serving.lock().clone();
        let owned = self.ownership.get().map(|ownership| ownership.owned().all()).unwrap_or_default();
        let node = self.requests.get();
        let router = node.as_ref().map(|node| node.router());
        let held = router.map(|router| router.replicas().view().serving()).unwrap_or_default();
        let index = router.map_or(ControlIndex(0), |router| router.plan().index);
        let durable = router.map(|router| self.durable.lock().get(&owned, router.progress())).unwrap_or_default();

        Heartbeat {
            from: me,
            name: self.name.clone(),
            zone: self.settings.zone.clone(),
            weight: self.settings.weight,
            intent: self.membership.intent(),
            serves,
            index,
            address,
            owned: owned.into_iter().map(|(range, manifest)| (range, manifest.epoch)).collect(),
            durable,
            held,
        }
    }

    /// Records a heartbeat locally, and sends it to the members that are due.
    fn send_heartbeat(&self, me: Incarnation) {
        // The lock keeps an older heartbeat from overtaking a newer one.
        let mut schedule = self.heartbeats.lock();
        let heartbeat = self.heartbeat(me);
        let mut change = self.membership.record_heartbeat(heartbeat.clone());
        if !heartbeat.serves {
            // Peers may not know a starting node yet. Declare a change of its role, because that is sent to all peers.
            change = HeartbeatChange::Role;
        }
        for node in schedule.recipients(me.node, self.membership.liveness(), change) {
            self.links.send(node, PeerMessage::Heartbeat(heartbeat.clone()));
        }
    }
}

impl ClusterView for ClusterMembers {
    fn attach(&self, ownership: OwnershipHandle) {
        if self.ownership.set(ownership).is_err() {
            tracing::error!("two node processes use the same port");
        }
    }

    fn join(&self, me: Incarnation, cluster: Nonce) -> std::io::Result<()> {
        let Some(socket) = self.socket.lock().take() else {
            return Err(std::io::Error::other("this port is already part of a cluster"));
        };
        let joined = u32::try_from(clock::wall().0 / 1_000_000).unwrap_or(0);
        let member_id = MemberId { incarnation: me, address: self.address, joined };
        self.membership.join(member_id.clone(), cluster);
        self.membership.record_heartbeat(self.heartbeat(me));

        let _guard = self.runtime.enter();
        let membership = Arc::clone(&self.membership);
        let gossip = GossipService::start(gossip::GossipSettings {
            socket,
            me: member_id,
            cluster,
            keyring: Arc::clone(&self.keyring),
            seeds: self.settings.seeds.clone(),
            profile: self.settings.profile,
            listener: Box::new(move |members| membership.set_members(members)),
        })?;
        *self.gossip.lock() = Some(gossip);
        // The socket can be taken only once, so this is the first call.
        let _ = self.joined.set((me, Instant::now()));
        Ok(())
    }

    /// Whether this starting node knows enough of the other members. Each call also sends a heartbeat, so that they
    /// learn of this node while it waits.
    fn is_discovery_done(&self) -> bool {
        let Some((me, since)) = self.joined.get() else { return false };
        self.send_heartbeat(*me);

        let waited = Span::millis(since.elapsed().as_millis() as i64);
        let has_lasting_peer =
            self.all().iter().any(|peer| peer.serves && peer.is_up() && peer.member.intent == MemberIntent::Stay);

        // First wait for the heartbeats of the members that gossip has found.
        let has_heard_enough = self.membership.has_all_heartbeats() || since.elapsed() >= DISCOVERY_TIMEOUT;
        if !has_heard_enough {
            return false;
        }
        // Then wait, up to a separate time limit, for members that only the leases show. A lasting peer ends this
        // second wait, because such a peer knows all members.
        !self.awaited.lock().are_missing(waited, &self.members(), has_lasting_peer)
    }

    fn members(&self) -> Vec<PlacementMember> {
        self.membership.members()
    }

    fn claims(&self) -> AnnouncedClaims {
        self.advertised_claims()
    }

    fn serving_peers(&self, range: RangeId) -> Vec<NodeId> {
        self.membership.holders(range)
    }

    fn has_serving_peer(&self) -> bool {
        let me = self.node();
        self.all().iter().any(|peer| peer.member.node() != me && peer.serves && peer.is_up())
    }

    fn send(&self, to: Incarnation, message: OwnershipMessage) {
        self.links.send(to.node, PeerMessage::Ownership { to, message });
    }
}

impl FeedPeers for ClusterMembers {
    fn candidates(&self) -> Vec<PlacementCandidate> {
        self.membership.readers()
    }

    fn send_feed(&self, FeedBundle { to, messages }: FeedBundle, level: FormatLevel) {
        // Nodes of older releases cannot decode a bundle.
        if level >= FormatLevel::FEED_BUNDLES {
            self.feeds.send(to, PeerMessage::FeedBundle(messages));
        } else {
            for message in messages {
                self.feeds.send(to, PeerMessage::Feed(message));
            }
        }
    }
}

impl RemoteReads for ClusterMembers {
    fn holders(&self, range: RangeId) -> Vec<NodeId> {
        self.membership.holders(range)
    }

    /// The other nodes that are assigned the range. Unlike `holders`, this includes nodes that do not serve it yet.
    fn placed(&self, range: RangeId) -> Vec<NodeId> {
        let placement = self.ownership.get().map(OwnershipHandle::placement).unwrap_or_default();
        placement.replicas(range).iter().copied().filter(|node| *node != self.node()).collect()
    }

    fn next_heartbeat(&self) -> Notified<'_> {
        Self::next_heartbeat(self)
    }

    fn unresponsive_nodes(&self) -> &Mutex<UnresponsiveNodes<NodeId>> {
        &self.membership.unresponsive_nodes
    }

    fn send_request(
        &self,
        node: NodeId,
        request: Arc<RemoteRequest>,
        deadline: Instant,
    ) -> RemoteFuture<Option<RemoteReply>> {
        let read_client = Arc::clone(&self.read_client);
        Box::pin(async move { read_client.send(node, &request, deadline).await })
    }
}

/// Sends heartbeats periodically, and at once when the served ranges change.
pub fn start_heartbeats(cluster_members: Arc<ClusterMembers>, replicas: PublishedReplicas) -> TaskHandle {
    tasks::spawn(TaskKind::Heartbeats, cluster_members, move |members| send_heartbeats(members, replicas.clone()))
}

async fn send_heartbeats(cluster_members: Arc<ClusterMembers>, replicas: PublishedReplicas) {
    loop {
        let advertised = replicas.view();
        if let Some((me, _)) = cluster_members.joined.get() {
            cluster_members.send_heartbeat(*me);
        }

        // The pointer comparison avoids computing the served ranges of an unchanged view.
        let changed =
            replicas.wait_until(|view| !std::ptr::eq(view, &*advertised) && view.serving() != advertised.serving());
        tokio::select! {
            () = clock::next_tick(HEARTBEAT_INTERVAL) => {}
            _ = changed => {}
        }
    }
}

/// A 32-bit hash of the name. About one in a million clusters of a hundred nodes has a collision.
#[must_use]
pub fn node_of(name: &str) -> NodeId {
    NodeId((xxh3_64(name.as_bytes()) >> 32) as u32)
}

fn host_name() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}

/// The address to advertise to other nodes.
async fn advertised_address(settings: &ClusterSettings, bound: SocketAddr) -> Result<SocketAddr, PeerError> {
    let with_port = |ip: IpAddr| SocketAddr::new(ip, bound.port());
    if let Some(host) = &settings.advertise {
        let found = tokio::net::lookup_host((host.as_str(), bound.port())).await;
        let found = found.map_err(|error| PeerError::Listen(host.clone(), error))?.next();
        return found.ok_or(PeerError::NoAddress(bound));
    }
    if !bound.ip().is_unspecified() {
        return Ok(bound);
    }

    // Connecting a UDP socket sends nothing; it only selects the route.
    for seed in &settings.seeds {
        let socket =
            UdpSocket::bind((bound.ip(), 0)).and_then(|socket| socket.connect(seed).and_then(|()| socket.local_addr()));
        if let Ok(local) = socket {
            return Ok(with_port(local.ip().to_canonical()));
        }
    }
    Err(PeerError::NoAddress(bound))
}
