//! The other nodes of a grid: who they are, what they own, and a way to talk to each. Decides nothing: hearsay goes to the
//! keeper's adviser, messages to its steward.
//!
//! ```text
//! gossip (UDP) -> who lives       streams (TCP, same port number) -> notices: name, zone, what is owned and held; the steward's
//!                                 messages; rows of partitions that another node reads; questions about state that is elsewhere
//! ```

mod asking;
mod hearsay;
mod links;
mod message;
mod server;

use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, Weak};
use std::time::{Duration, Instant};

use featuregrid_actors::feed::Between;
use featuregrid_actors::ownership::Message;
use featuregrid_actors::ownership::placement::{Candidate, Claims, Intent, Member};
use featuregrid_protocol::client::Hearing;
use featuregrid_protocol::ids::{ControlIndex, Incarnation, NodeId, Nonce};
use featuregrid_protocol::position::OffsetVector;
use featuregrid_protocol::range::{RangeId, RangeSet};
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
use crate::listening::Bound;
use crate::routing::{Elsewhere, Grid, Pending, Phase, Question, Reply};
use crate::tls::{Dial, Tls};

/// Everybody hears this often what a node owns, and whether it leaves.
const NOTICE_EVERY: Duration = Duration::from_millis(200);
/// A node that hears of nobody for so long begins alone.
const SETTLED_AFTER: Duration = Duration::from_millis(1500);
/// The usual port of a node among nodes, where an address that is heard is asked for.
const ANY: &str = "0.0.0.0:0";

/// Takes what other nodes say about partitions of the log.
pub type Feeding = Box<dyn Fn(Between) + Send + Sync>;

/// Why a node has no part in a grid.
#[derive(Debug, Error)]
pub enum PeerError {
    /// The address is taken or not ours.
    #[error("listening for other nodes on {0}: {1}; choose another --gossip")]
    Listen(String, std::io::Error),
    /// Nobody knows under which address the others reach it.
    #[error("{0} means all addresses of this machine; set --advertise to the one at which other nodes reach it")]
    NoAddress(SocketAddr),
}

/// How a node takes part in a grid.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GridSettings {
    /// What people call it, and what makes it the same node after a restart; not set, host name and port.
    pub name: Option<String>,
    /// Copies of one range are in different zones.
    pub zone: String,
    /// Its share beside that of others.
    pub weight: u32,
    /// How many nodes hold each range.
    pub copies: usize,
    /// `HOST:PORT` of datagrams and streams between nodes.
    pub listen: String,
    /// Under which host others reach it; not set, that of `listen`, or the one that leads to the first seed.
    pub advertise: Option<String>,
    /// `HOST:PORT` of nodes that may know others.
    pub seeds: Vec<String>,
    /// The grid's keys; `None` is: whoever reaches the port is believed.
    pub keys: Option<String>,
    /// How patient gossip is.
    pub profile: Profile,
}

/// What a node says of itself beside what it owns.
#[derive(Clone, Debug, Default)]
struct Own {
    serves: bool,
    address: String,
}

/// See the module.
pub struct Neighbours {
    settings: GridSettings,
    name: String,
    address: SocketAddr,
    keyring: Arc<Keyring>,
    hearsay: Arc<Hearsay>,
    links: Links,
    /// Of their own, so that nothing else waits behind rows.
    feeds: Links,
    feeding: Arc<OnceLock<Feeding>>,
    asking: Arc<Asking>,
    /// Set once the node has shards.
    grid: Arc<OnceLock<Weak<Grid>>>,
    own: Arc<Mutex<Own>>,
    /// Taken when the life begins.
    socket: Mutex<Option<UdpSocket>>,
    ledger: Arc<OnceLock<Ledger>>,
    /// The life, and when it joined.
    joined: OnceLock<(Incarnation, Instant)>,
    gossip: Mutex<Option<Gossip>>,
    runtime: tokio::runtime::Handle,
    _server: PeerServer,
}

impl Neighbours {
    /// Listens, with certificates only to those who show theirs; the others hear of this node once its life has begun. To be called
    /// within a tokio runtime.
    ///
    /// # Errors
    /// See [`PeerError`].
    pub async fn listen(
        settings: GridSettings,
        keyring: Keyring,
        tls: Option<&Arc<Tls>>,
    ) -> Result<Arc<Self>, PeerError> {
        let refused = |error| PeerError::Listen(settings.listen.clone(), error);
        let bound = Bound::to(&settings.listen).await.map_err(refused)?;
        let socket = UdpSocket::bind(bound.address).map_err(refused)?;
        let address = reached_at(&settings, bound.address).await?;
        let (keyring, hearsay, ledger) = (Arc::new(keyring), Arc::new(Hearsay::default()), Arc::new(OnceLock::new()));
        let (grid, feeding) = (Arc::new(OnceLock::new()), Arc::new(OnceLock::new()));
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
        let (runtime, dial) = (tokio::runtime::Handle::current(), Dial::new(tls.cloned()));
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

    /// Which node it is: the same as long as it has this name.
    #[must_use]
    pub fn node(&self) -> NodeId {
        node_of(&self.name)
    }

    /// Reads are answered here from now on.
    pub fn set_serving(&self, address: SocketAddr) {
        // Clients elsewhere cannot use "every address of this machine".
        let ip = if address.ip().is_unspecified() { self.address.ip() } else { address.ip() };
        let mut own = self.own.lock().unwrap_or_else(PoisonError::into_inner);
        (own.serves, own.address) = (true, SocketAddr::new(ip, address.port()).to_string());
    }

    /// What others ask is answered from here.
    pub fn answer_from(&self, grid: &Arc<Grid>) {
        if self.grid.set(Arc::downgrade(grid)).is_err() {
            tracing::error!("two nodes use the same port");
        }
    }

    /// What others say about partitions of the log is told here.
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

    /// Whether this node is giving everything away.
    #[must_use]
    pub fn is_leaving(&self) -> bool {
        self.hearsay.intent() != Intent::Stay
    }

    /// This node is about to end. Its place stays free for a while, unless an operator wanted it to give that away.
    pub fn pause(&self) {
        if self.hearsay.intent() == Intent::Stay {
            self.hearsay.intend(Intent::Pause);
        }
        // It may be gone before the next notice is due.
        if let Some((me, _)) = self.joined.get() {
            self.tell_all(*me);
        }
    }

    /// Whether other nodes that stay answer for all of these.
    #[must_use]
    pub fn is_held_elsewhere(&self, ranges: &RangeSet) -> bool {
        self.hearsay.is_held_elsewhere(ranges)
    }

    /// All nodes that are heard of, this one included, by name.
    #[must_use]
    pub fn all(&self) -> Vec<Neighbour> {
        self.hearsay.all()
    }

    /// Who is said to own what.
    #[must_use]
    pub fn claims_heard(&self) -> Claims {
        self.hearsay.claims()
    }

    /// In which epochs these are said to be owned, in their order.
    pub fn epochs(&self, ranges: impl Iterator<Item = RangeId>) -> Vec<u64> {
        self.hearsay.epochs(ranges)
    }

    /// Up to where state is durable, whichever of so many ranges an event went to; `None` while some have no owner.
    #[must_use]
    pub fn durable(&self, ranges: u32) -> Option<OffsetVector> {
        self.hearsay.durable(ranges)
    }

    /// Whether this node speaks for all where one is enough.
    #[must_use]
    pub fn is_first(&self) -> bool {
        self.hearsay.is_first()
    }

    /// The others are to make durable what they own, now.
    pub fn hurry(&self) {
        self.hearsay.seats().iter().for_each(|seat| self.links.say(seat.life.node, Word::Hurry));
    }

    /// Whether somebody could take over from a node.
    #[must_use]
    pub fn has_heirs(&self, leaving: NodeId) -> bool {
        self.all().iter().any(|it| it.member.node() != leaving && it.is_there() && it.member.intent == Intent::Stay)
    }

    /// Says goodbye: nobody has to find out that this node is gone.
    pub async fn part(&self) {
        let gossip = self.gossip.lock().unwrap_or_else(PoisonError::into_inner).take();
        if tokio::task::spawn_blocking(move || drop(gossip)).await.is_err() {
            tracing::warn!("cannot announce the departure of this node");
        }
    }

    /// An operator wants this of a node.
    pub fn ask_to_intend(&self, node: NodeId, intent: Intent) {
        if node == self.node() { self.hearsay.intend(intent) } else { self.links.say(node, Word::Intend(intent)) }
    }

    /// Asks the owner of a range to move it.
    pub fn ask_to_give(&self, owner: NodeId, range: RangeId, to: Incarnation) {
        self.links.say(owner, Word::Give { range, to });
    }

    fn notice(&self, me: Incarnation) -> Notice {
        let own = self.own.lock().unwrap_or_else(PoisonError::into_inner).clone();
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

    /// Tells everybody, this node included, what is to be known of it.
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
        let Some(socket) = self.socket.lock().unwrap_or_else(PoisonError::into_inner).take() else {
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
        *self.gossip.lock().unwrap_or_else(PoisonError::into_inner) = Some(gossip);
        // It was taken out above, so this is the first time.
        let _ = self.joined.set((me, Instant::now()));
        Ok(())
    }

    fn is_settled(&self) -> bool {
        let Some((me, since)) = self.joined.get() else { return false };
        self.tell_all(*me);
        self.hearsay.knows_everybody() || since.elapsed() >= SETTLED_AFTER
    }

    fn members(&self) -> Vec<Member> {
        self.hearsay.members()
    }

    fn claims(&self) -> Claims {
        self.claims_heard()
    }

    fn serves(&self) -> bool {
        let me = self.node();
        self.all().iter().any(|it| it.member.node() != me && it.serves && it.is_there())
    }

    fn send(&self, to: Incarnation, message: Message) {
        self.links.say(to.node, Word::Steward { to, message });
    }
}

impl OtherReaders for Neighbours {
    fn candidates(&self) -> Vec<Candidate> {
        self.hearsay.readers()
    }

    fn say(&self, to: NodeId, said: Between) {
        self.feeds.say(to, Word::Feed(said));
    }
}

impl Elsewhere for Neighbours {
    fn holders(&self, range: RangeId) -> Vec<NodeId> {
        self.hearsay.holders(range)
    }

    fn hearing(&self) -> MutexGuard<'_, Hearing<NodeId>> {
        self.hearsay.hearing()
    }

    fn ask(&self, node: NodeId, question: Arc<Question>, deadline: Instant) -> Pending<Option<Reply>> {
        let asking = Arc::clone(&self.asking);
        Box::pin(async move { asking.ask(node, &question, deadline).await })
    }
}

/// Keeps telling the others for as long as `neighbours` is used elsewhere.
pub async fn keep_telling(neighbours: Arc<Neighbours>) {
    loop {
        tokio::time::sleep(NOTICE_EVERY).await;
        if let Some((me, _)) = neighbours.joined.get() {
            neighbours.tell_all(*me);
        }
    }
}

/// Names are what people type; 32 bits of their hash keep a million grids of a hundred nodes apart from a double.
#[must_use]
pub fn node_of(name: &str) -> NodeId {
    NodeId((xxh3_64(name.as_bytes()) >> 32) as u32)
}

fn host_name() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}

/// The address that others use.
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
    // Nothing is sent: the system says which way a datagram would take.
    for seed in &settings.seeds {
        let socket = UdpSocket::bind(ANY).and_then(|socket| socket.connect(seed).and_then(|()| socket.local_addr()));
        if let Ok(own) = socket {
            return Ok(with(own.ip()));
        }
    }
    Err(PeerError::NoAddress(bound))
}
