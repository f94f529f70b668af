//! The cluster members and communication with them.
//!
//! ```text
//! gossip (UDP)                   liveness
//! gRPC (TCP, same port number)   heartbeats, ownership messages, feed frames, forwarded reads
//! ```
//! `hearsay` holds the membership state, `message` the message types, `links` the outgoing streams, `asking` the client
//! for forwarded reads, and `server` the receiving side.

mod asking;
mod hearsay;
mod links;
mod message;
mod server;

use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, Instant};

use featuregrid_actors::feed::FeedMessage;
use featuregrid_actors::ownership::OwnershipMessage;
use featuregrid_actors::ownership::placement::{AnnouncedClaims, MemberIntent, PlacementCandidate, PlacementMember};
use featuregrid_protocol::client::UnresponsiveNodes;
use featuregrid_protocol::ids::{ControlIndex, Incarnation, NodeId, Nonce};
use featuregrid_protocol::position::OffsetVector;
use featuregrid_protocol::range::{RangeId, RangeSet};
use parking_lot::{Mutex, MutexGuard};
use thiserror::Error;
use xxhash_rust::xxh3::xxh3_64;

use self::asking::Asking;
use self::hearsay::Hearsay;
pub use self::hearsay::Neighbour;
use self::links::Links;
use self::message::{Notice, Word};
use self::server::{Ear, PeerServer};
use super::gossip;
use super::gossip::{Gossip, Keyring, Profile, Seat};
use super::ownership::{Company, Ledger};
use super::snapshots::offsets::durable;
use crate::ingest::surroundings::OtherReaders;
use crate::listening::BoundPort;
use crate::routing::{Elsewhere, Grid, Pending, Phase, Question, Reply};
use crate::tls::{Dial, Tls};

const NOTICE_EVERY: Duration = Duration::from_millis(200);
/// A node that discovers no peer within this time starts alone.
const SETTLED_AFTER: Duration = Duration::from_millis(1500);
/// Bind address of the probe socket that finds the local address towards a seed.
const ANY: &str = "0.0.0.0:0";

/// Handles feed messages from other nodes.
pub type Feeding = Box<dyn Fn(FeedMessage) + Send + Sync>;

/// Why a node cannot join a cluster.
#[derive(Debug, Error)]
pub enum PeerError {
    /// The address is in use or not local.
    #[error("listening for other nodes on {0}: {1}; choose another --gossip")]
    Listen(String, std::io::Error),
    /// The address to advertise cannot be determined.
    #[error("{0} means all addresses of this machine; set --advertise to the one at which other nodes reach it")]
    NoAddress(SocketAddr),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GridSettings {
    /// The node's name, which identifies it across restarts. Defaults to host name and port.
    pub name: Option<String>,
    /// Replicas of a range are placed in different zones.
    pub zone: String,
    /// The node's relative share of ranges.
    pub weight: u32,
    /// How many nodes hold each range.
    pub copies: usize,
    /// `HOST:PORT` of datagrams and streams between nodes.
    pub listen: String,
    /// The host at which other nodes reach this one. Defaults to that of `listen`, or the local address towards the
    /// first seed.
    pub advertise: Option<String>,
    /// `HOST:PORT` of the seed nodes.
    pub seeds: Vec<String>,
    /// The cluster's keys. With `None`, any sender that reaches the port is trusted.
    pub keys: Option<String>,
    pub profile: Profile,
}

/// The serving state that this node advertises in heartbeats.
#[derive(Clone, Debug, Default)]
struct Own {
    serves: bool,
    address: String,
}

pub struct Neighbours {
    settings: GridSettings,
    name: String,
    address: SocketAddr,
    keyring: Arc<Keyring>,
    hearsay: Arc<Hearsay>,
    links: Links,
    /// Separate streams, so that other messages do not queue behind rows.
    feeds: Links,
    feeding: Arc<OnceLock<Feeding>>,
    asking: Arc<Asking>,
    /// Set once the node has shards.
    grid: Arc<OnceLock<Weak<Grid>>>,
    own: Arc<Mutex<Own>>,
    /// Taken when the incarnation joins.
    socket: Mutex<Option<UdpSocket>>,
    ledger: Arc<OnceLock<Ledger>>,
    /// The incarnation, and when it joined.
    joined: OnceLock<(Incarnation, Instant)>,
    gossip: Mutex<Option<Gossip>>,
    runtime: tokio::runtime::Handle,
    _server: PeerServer,
}

impl Neighbours {
    /// Binds the peer port. With `tls`, peers must present a certificate. The node is announced only once its
    /// incarnation has started. Must be called within a tokio runtime.
    pub async fn listen(
        settings: GridSettings,
        keyring: Keyring,
        tls: Option<&Arc<Tls>>,
    ) -> Result<Arc<Self>, PeerError> {
        let refused = |error| PeerError::Listen(settings.listen.clone(), error);
        let bound = BoundPort::bind(&settings.listen).await.map_err(refused)?;
        let socket = UdpSocket::bind(bound.address).map_err(refused)?;
        let address = reached_at(&settings, bound.address).await?;
        let keyring = Arc::new(keyring);
        let hearsay = Arc::new(Hearsay::default());
        let ledger = Arc::new(OnceLock::new());
        let grid = Arc::new(OnceLock::new());
        let feeding = Arc::new(OnceLock::new());
        let ear = Ear {
            keyring: Arc::clone(&keyring),
            hearsay: Arc::clone(&hearsay),
            ledger: Arc::clone(&ledger),
            grid: Arc::clone(&grid),
            feeding: Arc::clone(&feeding),
        };
        let server = PeerServer::start(bound, ear, tls);
        let name = settings.name.clone().unwrap_or_else(|| format!("{}:{}", host_name(), address.port()));
        tracing::info!(name, %address, "listening for other nodes");
        let runtime = tokio::runtime::Handle::current();
        let dial = Dial::new(tls.cloned());
        Ok(Arc::new(Self {
            links: Links::new(runtime.clone(), Arc::clone(&hearsay), Arc::clone(&keyring), dial.clone()),
            feeds: Links::new(runtime.clone(), Arc::clone(&hearsay), Arc::clone(&keyring), dial.clone()),
            feeding,
            asking: Arc::new(Asking::new(Arc::clone(&hearsay), Arc::clone(&keyring), dial)),
            grid,
            settings,
            name,
            address,
            keyring,
            hearsay,
            own: Arc::default(),
            socket: Mutex::new(Some(socket)),
            ledger,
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

    /// Advertises that this node serves reads at `address`.
    pub fn set_serving(&self, address: SocketAddr) {
        // Remote clients cannot use an unspecified address.
        let ip = if address.ip().is_unspecified() { self.address.ip() } else { address.ip() };
        let mut own = self.own.lock();
        (own.serves, own.address) = (true, SocketAddr::new(ip, address.port()).to_string());
    }

    /// Sets the router that answers forwarded reads.
    pub fn answer_from(&self, grid: &Arc<Grid>) {
        if self.grid.set(Arc::downgrade(grid)).is_err() {
            tracing::error!("two nodes use the same port");
        }
    }

    pub fn feed(&self, feeding: Feeding) {
        if self.feeding.set(feeding).is_err() {
            tracing::error!("two nodes use the same port");
        }
    }

    /// How many nodes are to hold each range.
    #[must_use]
    pub fn copies(&self) -> usize {
        self.settings.copies
    }

    #[must_use]
    pub fn is_leaving(&self) -> bool {
        self.hearsay.intent() != MemberIntent::Stay
    }

    /// Announces that this node is about to stop. Its placement stays reserved for a while, unless an operator has
    /// asked it to leave.
    pub fn pause(&self) {
        if self.hearsay.intent() == MemberIntent::Stay {
            self.hearsay.intend(MemberIntent::Pause);
        }
        // The node may exit before the next heartbeat is due.
        if let Some((me, _)) = self.joined.get() {
            self.tell_all(*me);
        }
    }

    /// Whether all these ranges are served by other nodes that are not leaving.
    #[must_use]
    pub fn is_held_elsewhere(&self, ranges: &RangeSet) -> bool {
        self.hearsay.is_held_elsewhere(ranges)
    }

    /// All known members, including this node, sorted by name.
    #[must_use]
    pub fn all(&self) -> Vec<Neighbour> {
        self.hearsay.all()
    }

    /// Range ownership as advertised in heartbeats.
    #[must_use]
    pub fn claims_heard(&self) -> AnnouncedClaims {
        self.hearsay.claims()
    }

    /// The advertised epoch of each range, in input order.
    pub fn epochs(&self, ranges: impl Iterator<Item = RangeId>) -> Vec<u64> {
        self.hearsay.epochs(ranges)
    }

    /// The offsets up to which all ranges are snapshotted; `None` while some have no owner.
    #[must_use]
    pub fn durable(&self, ranges: u32) -> Option<OffsetVector> {
        self.hearsay.durable(ranges)
    }

    /// Whether this is the live node with the lowest id, which does the work that only one node should do.
    #[must_use]
    pub fn is_first(&self) -> bool {
        self.hearsay.is_first()
    }

    /// Requests immediate snapshots from the other nodes.
    pub fn hurry(&self) {
        self.hearsay.seats().iter().for_each(|seat| self.links.say(seat.life.node, Word::Hurry));
    }

    /// Whether some node can take over from `leaving`.
    #[must_use]
    pub fn has_heirs(&self, leaving: NodeId) -> bool {
        self.all()
            .iter()
            .any(|it| it.member.node() != leaving && it.is_there() && it.member.intent == MemberIntent::Stay)
    }

    /// Announces departure, so that peers need not wait for failure detection.
    pub async fn part(&self) {
        let gossip = self.gossip.lock().take();
        if tokio::task::spawn_blocking(move || drop(gossip)).await.is_err() {
            tracing::warn!("cannot announce the departure of this node");
        }
    }

    /// Sets a node's intent on behalf of an operator.
    pub fn ask_to_intend(&self, node: NodeId, intent: MemberIntent) {
        if node == self.node() { self.hearsay.intend(intent) } else { self.links.say(node, Word::Intend(intent)) }
    }

    /// Asks the owner of a range to move it.
    pub fn ask_to_give(&self, owner: NodeId, range: RangeId, to: Incarnation) {
        self.links.say(owner, Word::Give { range, to });
    }

    fn notice(&self, me: Incarnation) -> Notice {
        let own = self.own.lock().clone();
        let owned = self.ledger.get().map(|ledger| ledger.owned().all()).unwrap_or_default();
        let Own { serves, address } = own;
        let grid = self.grid.get().and_then(Weak::upgrade);
        let held = grid.as_ref().map(|grid| grid.holdings().at(|phase| phase == Phase::Here)).unwrap_or_default();
        let index = grid.as_ref().map_or(ControlIndex(0), |grid| grid.plan().index);
        let durable = grid.map(|grid| durable(&owned, grid.progress())).unwrap_or_default();
        Notice {
            from: me,
            name: self.name.clone(),
            zone: self.settings.zone.clone(),
            weight: self.settings.weight,
            intent: self.hearsay.intent(),
            serves,
            index,
            address,
            owned: owned.into_iter().map(|(range, manifest)| (range, manifest.epoch)).collect(),
            durable,
            held,
        }
    }

    /// Sends a heartbeat to all members and records it locally.
    fn tell_all(&self, me: Incarnation) {
        let notice = self.notice(me);
        self.hearsay.notice(notice.clone());
        for seat in self.hearsay.seats() {
            if seat.life.node != me.node {
                self.links.say(seat.life.node, Word::Notice(notice.clone()));
            }
        }
    }
}

impl Company for Neighbours {
    fn tell(&self, ledger: Ledger) {
        if self.ledger.set(ledger).is_err() {
            tracing::error!("two node processes use the same port");
        }
    }

    fn join(&self, me: Incarnation, grid: Nonce) -> std::io::Result<()> {
        let Some(socket) = self.socket.lock().take() else {
            return Err(std::io::Error::other("this port is already part of a cluster"));
        };
        let seat = Seat { life: me, address: self.address, denials: 0 };
        self.hearsay.join(seat.clone(), grid);
        self.hearsay.notice(self.notice(me));
        let _guard = self.runtime.enter();
        let hearsay = Arc::clone(&self.hearsay);
        let gossip = Gossip::start(gossip::Beginning {
            socket,
            me: seat,
            grid,
            keyring: Arc::clone(&self.keyring),
            seeds: self.settings.seeds.clone(),
            profile: self.settings.profile,
            listener: Box::new(move |seats| hearsay.heard(seats)),
        })?;
        *self.gossip.lock() = Some(gossip);
        // The socket can be taken only once, so this is the first call.
        let _ = self.joined.set((me, Instant::now()));
        Ok(())
    }

    fn is_settled(&self) -> bool {
        let Some((me, since)) = self.joined.get() else { return false };
        self.tell_all(*me);
        self.hearsay.knows_everybody() || since.elapsed() >= SETTLED_AFTER
    }

    fn members(&self) -> Vec<PlacementMember> {
        self.hearsay.members()
    }

    fn claims(&self) -> AnnouncedClaims {
        self.claims_heard()
    }

    fn serves(&self) -> bool {
        let me = self.node();
        self.all().iter().any(|it| it.member.node() != me && it.serves && it.is_there())
    }

    fn send(&self, to: Incarnation, message: OwnershipMessage) {
        self.links.say(to.node, Word::Steward { to, message });
    }
}

impl OtherReaders for Neighbours {
    fn candidates(&self) -> Vec<PlacementCandidate> {
        self.hearsay.readers()
    }

    fn say(&self, to: NodeId, said: FeedMessage) {
        self.feeds.say(to, Word::Feed(said));
    }
}

impl Elsewhere for Neighbours {
    fn holders(&self, range: RangeId) -> Vec<NodeId> {
        self.hearsay.holders(range)
    }

    fn hearing(&self) -> MutexGuard<'_, UnresponsiveNodes<NodeId>> {
        self.hearsay.hearing()
    }

    fn ask(&self, node: NodeId, question: Arc<Question>, deadline: Instant) -> Pending<Option<Reply>> {
        let asking = Arc::clone(&self.asking);
        Box::pin(async move { asking.ask(node, &question, deadline).await })
    }
}

/// Sends heartbeats until the task is aborted.
pub async fn keep_telling(neighbours: Arc<Neighbours>) {
    loop {
        tokio::time::sleep(NOTICE_EVERY).await;
        if let Some((me, _)) = neighbours.joined.get() {
            neighbours.tell_all(*me);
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
async fn reached_at(settings: &GridSettings, bound: SocketAddr) -> Result<SocketAddr, PeerError> {
    let with = |ip: IpAddr| SocketAddr::new(ip, bound.port());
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
        let socket = UdpSocket::bind(ANY).and_then(|socket| socket.connect(seed).and_then(|()| socket.local_addr()));
        if let Ok(own) = socket {
            return Ok(with(own.ip()));
        }
    }
    Err(PeerError::NoAddress(bound))
}
