//! The shell around the steward: performs what protocols B and C ask for, on a thread of its own. Decides nothing.
//!
//! A life begins before anything is read: lease, control log, activation of changed definitions. From then on the thread claims
//! every range as soon as nobody else may act for it, keeps the lease for as long as readers, shards and disk make
//! progress, makes states durable and reads them back, and gives the lease up at the end. The store is asked on the runtime, so that a slow answer delays no other.

mod applying;
mod company;
mod moving;
mod shell;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc::{SyncSender, sync_channel};
use std::sync::{Arc, OnceLock, PoisonError, RwLock};
use std::thread::JoinHandle;
use std::time::Duration;

use featuregrid_actors::ownership::engine::{ProposeError, StandError};
use featuregrid_actors::ownership::placement::Placement;
use featuregrid_actors::ownership::{CommitError, Lapse, Message, MoveError, Snapshot};
use featuregrid_actors::ports::StoreReply;
use featuregrid_protocol::diagnostics::mistake::Mistakes;
use featuregrid_protocol::ids::{Incarnation, NodeId};
use featuregrid_protocol::manifest::Manifest;
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::position::{OffsetVector, Positions};
use featuregrid_protocol::range::{RangeId, RangeSet};
use thiserror::Error;
use tokio::sync::{oneshot, watch};

pub use self::applying::{Applied, ApplyError};
pub use self::company::{Alone, Company};
pub use self::moving::Moving;
use self::shell::Shell;
use crate::ingest::LogError;
use crate::ingest::barrier::Barrier;
use crate::object_store::object::ObjectStore;
use crate::state::plans::Plans;

/// Inputs that wait for the thread: as many replies as ranges can have asked for at once. With more, askers wait.
const INPUTS_MAX: usize = 1 << 14;
/// A life that has not begun after this long never will: waiting out a predecessor takes 3 s, claims well below 10.
const BEGIN_MAX: Duration = Duration::from_secs(60);

/// Why a life did not begin. The store is as it was, or one entry of the control log further.
#[derive(Debug, Error)]
pub enum KeeperError {
    /// The definitions do not compile under those in force.
    #[error(transparent)]
    Definitions(#[from] Mistakes),
    /// The log does not say where it begins.
    #[error(transparent)]
    Log(#[from] LogError),
    /// Something stored does not decode.
    #[error("stored object {0}: {1}; restore it from a copy of the object store, or start with a new one")]
    Damaged(String, String),
    /// The life ended before it began.
    #[error(
        "another process has taken over the lease of this node ({0:?}); stop that process, then start this one again"
    )]
    Ended(Lapse),
    /// The steward did not take the proposal.
    #[error("changed definitions: {0}")]
    Propose(#[from] ProposeError),
    /// Too slow, or stuck.
    #[error(
        "the node did not start within a minute; last step: {0}; check the object store, and the disk for space and speed"
    )]
    Late(String),
    /// No thread left.
    #[error("lease thread: {0}")]
    Thread(#[from] std::io::Error),
}

/// Where the log begins, in the partitions of a plan's sources.
pub type Earliest = dyn Fn(&Plan) -> Result<OffsetVector, LogError> + Send + Sync;

/// What a life is to begin with.
#[derive(Clone)]
pub struct Beginning {
    /// Which node of the grid begins.
    pub node: NodeId,
    /// The others.
    pub company: Arc<dyn Company>,
    /// How many nodes are to hold each range.
    pub copies: usize,
    /// Where the log begins, in the partitions of a plan's sources.
    pub earliest: Arc<Earliest>,
    /// Stops what reads while definitions are about to change.
    pub barrier: Arc<Barrier>,
    /// Number of ranges, should the grid be new.
    pub ranges: u32,
    /// The definitions wanted.
    pub definitions: String,
    /// How messages name them.
    pub file: String,
}

/// A life that has begun.
#[derive(Clone, Debug)]
pub struct Begun {
    /// Which.
    pub me: Incarnation,
    /// Every plan and from where it holds, now and in future; the newest is that of the wanted definitions.
    pub plans: Arc<Plans>,
    /// Where the log began when each partition joined the grid.
    pub v0: OffsetVector,
    /// How many ranges the grid has.
    pub ranges: u32,
    /// Those that the node is to hold. Who had them may act for some seconds yet, so they are owned here later; what is durable of
    /// them may be read at once.
    pub held: RangeSet,
}

/// Whether readers and shards make progress: asked before the lease is renewed.
pub type Vital = Box<dyn Fn() -> (bool, bool) + Send + Sync>;

/// Why it is not known what is durable of a range.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum StoredError {
    /// It does not decode.
    #[error("stored object {0}: {1}; restore it from a copy of the object store, or start with a new one")]
    Damaged(String, String),
    /// The keeper has ended, and with it the lease.
    #[error("the lease of this node has ended")]
    Ended,
}

/// The manifests of ranges that are owned here, as they were committed last; each stands where the node's record has moved
/// it since.
#[derive(Clone, Debug, Default)]
pub struct Owned {
    manifests: Arc<RwLock<BTreeMap<RangeId, Arc<Manifest>>>>,
    /// Ranges that came, and that went.
    moves: Arc<[AtomicU64; 2]>,
}

/// What the keeper's thread shows to everybody.
#[derive(Clone)]
struct Shown {
    owned: Owned,
    moving: Arc<Moving>,
    placement: Arc<RwLock<Arc<Placement>>>,
    over: watch::Sender<Option<String>>,
}

impl Shown {
    fn placed(&self, placement: &Placement) {
        let mut shown = self.placement.write().unwrap_or_else(PoisonError::into_inner);
        if **shown != *placement {
            *shown = Arc::new(placement.clone());
        }
    }

    /// The life cannot go on; the first reason is the one that counts.
    fn end(&self, why: String) {
        self.over.send_if_modified(|over| over.is_none() && over.replace(why).is_none());
    }
}

impl Owned {
    /// Of one range.
    #[must_use]
    pub fn of(&self, range: RangeId) -> Option<Arc<Manifest>> {
        self.manifests.read().unwrap_or_else(PoisonError::into_inner).get(&range).map(Arc::clone)
    }

    /// In which epochs these ranges are owned here, in their order: 0 while a former owner may act.
    pub fn epochs(&self, ranges: impl Iterator<Item = RangeId>) -> Vec<u64> {
        let owned = self.manifests.read().unwrap_or_else(PoisonError::into_inner);
        ranges.map(|range| owned.get(&range).map_or(0, |manifest| manifest.epoch.0)).collect()
    }

    /// How many ranges came to be owned here, and how many are no longer.
    #[must_use]
    pub fn moves(&self) -> [u64; 2] {
        [0, 1].map(|way| self.moves[way].load(Ordering::Relaxed))
    }

    /// How many there are.
    #[must_use]
    pub fn count(&self) -> usize {
        self.manifests.read().unwrap_or_else(PoisonError::into_inner).len()
    }

    /// Which.
    #[must_use]
    pub fn ranges(&self) -> BTreeSet<RangeId> {
        self.manifests.read().unwrap_or_else(PoisonError::into_inner).keys().copied().collect()
    }

    /// Of all of them.
    #[must_use]
    pub fn all(&self) -> BTreeMap<RangeId, Arc<Manifest>> {
        self.manifests.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn set(&self, manifest: Arc<Manifest>) {
        let mut manifests = self.manifests.write().unwrap_or_else(PoisonError::into_inner);
        if manifests.insert(manifest.range, manifest).is_none() {
            self.moves[0].fetch_add(1, Ordering::Relaxed);
        }
    }

    fn remove(&self, range: RangeId) {
        if self.manifests.write().unwrap_or_else(PoisonError::into_inner).remove(&range).is_some() {
            self.moves[1].fetch_add(1, Ordering::Relaxed);
        }
    }
}

/// Why a state is not durable.
#[derive(Debug, Error)]
pub enum DurableError {
    /// Nothing was written.
    #[error(transparent)]
    Refused(#[from] CommitError),
    /// The node's record stands as it was.
    #[error(transparent)]
    NotRecorded(#[from] StandError),
    /// Somebody else's manifest stands: the range is not owned here any more.
    #[error("range {0} is now owned by another node")]
    Lost(RangeId),
    /// The keeper has ended, and with it the lease.
    #[error("the lease of this node has ended")]
    Ended,
}

/// The newest durable state of a range.
#[derive(Debug)]
pub struct Stored {
    /// `None`: nobody ever had the range.
    pub manifest: Option<Arc<Manifest>>,
    /// The parts it names, in its order.
    pub parts: Vec<Arc<[u8]>>,
}

/// What the keeper's thread is told.
enum Input {
    Reply(StoreReply),
    Commit { range: RangeId, snapshot: Box<Snapshot>, done: oneshot::Sender<Result<(), DurableError>> },
    Stand { stands: Vec<(RangeId, Positions)>, done: oneshot::Sender<Result<Vec<RangeId>, DurableError>> },
    Restore { range: RangeId, done: oneshot::Sender<Result<Stored, StoredError>> },
    Heard { from: Incarnation, to: Incarnation, message: Message },
    Applied { range: RangeId, v: OffsetVector },
    Cut { range: RangeId, snapshot: Box<Snapshot> },
    Give { range: RangeId, to: Incarnation, done: oneshot::Sender<Result<(), MoveError>> },
    Apply { definitions: String, within: Duration, done: oneshot::Sender<Result<Applied, ApplyError>> },
    Stop,
}

/// Asks the keeper's thread for something.
#[derive(Clone)]
pub struct Ledger {
    inputs: SyncSender<Input>,
    shown: Shown,
    leased: Arc<AtomicBool>,
    hurry: Arc<AtomicBool>,
}

impl Ledger {
    /// Whether the lease allowed writes at the last tick: while it does not, there is no use in trying.
    #[must_use]
    pub fn is_leased(&self) -> bool {
        self.leased.load(Ordering::Relaxed)
    }

    /// Somebody waits until everything is durable: no range waits for its turn.
    pub fn hurry(&self) {
        self.hurry.store(true, Ordering::Relaxed);
    }

    /// Whether somebody waits since the last call.
    #[must_use]
    pub fn take_hurry(&self) -> bool {
        self.hurry.swap(false, Ordering::Relaxed)
    }

    /// The manifests as they were committed last.
    #[must_use]
    pub fn owned(&self) -> &Owned {
        &self.shown.owned
    }

    /// What planned moves want of the node.
    #[must_use]
    pub fn moving(&self) -> &Moving {
        &self.shown.moving
    }

    /// Where ranges should be, as this node sees it.
    #[must_use]
    pub fn placement(&self) -> Arc<Placement> {
        Arc::clone(&self.shown.placement.read().unwrap_or_else(PoisonError::into_inner))
    }

    /// Ends, with the reason, when the life cannot go on.
    pub async fn over(&self) -> String {
        let mut over = self.shown.over.subscribe();
        // The sender lives as long as this does.
        let why = over.wait_for(Option::is_some).await.map(|why| why.clone());
        why.ok().flatten().unwrap_or_default()
    }

    /// Another life said something to one of this node. Lost where the keeper is busy: what matters is repeated.
    pub fn heard(&self, from: Incarnation, to: Incarnation, message: Message) {
        let _ = self.inputs.try_send(Input::Heard { from, to, message });
    }

    /// Where the copy of a moving range stands.
    pub fn applied(&self, range: RangeId, v: OffsetVector) {
        let _ = self.inputs.try_send(Input::Applied { range, v });
    }

    /// The state of a range whose effects have stopped: its successor begins with it. What is refused is asked for again.
    pub fn cut(&self, range: RangeId, snapshot: Snapshot) {
        let _ = self.inputs.try_send(Input::Cut { range, snapshot: Box::new(snapshot) });
    }

    /// Begins to move a range that is owned here.
    ///
    /// # Errors
    /// See [`MoveError`].
    pub async fn give(&self, range: RangeId, to: Incarnation) -> Result<(), MoveError> {
        let (done, given) = oneshot::channel();
        let refused = MoveError::NotOwner(range);
        self.inputs.send(Input::Give { range, to, done }).map_err(|_| refused)?;
        given.await.unwrap_or(Err(refused))
    }

    /// Brings definitions into force on the whole grid, which compile under those before them: since when they hold.
    ///
    /// # Errors
    /// See [`ApplyError`].
    pub async fn apply(&self, definitions: String, within: Duration) -> Result<Applied, ApplyError> {
        let (done, applied) = oneshot::channel();
        self.inputs.send(Input::Apply { definitions, within, done }).map_err(|_| ApplyError::Ended)?;
        applied.await.unwrap_or(Err(ApplyError::Ended))
    }

    /// Makes a state of an owned range durable; returns once that is certain, however long the store does not answer.
    ///
    /// # Errors
    /// See [`DurableError`].
    pub async fn commit(&self, range: RangeId, snapshot: Snapshot) -> Result<(), DurableError> {
        let (done, certain) = oneshot::channel();
        let input = Input::Commit { range, snapshot: Box::new(snapshot), done };
        self.inputs.send(input).map_err(|_| DurableError::Ended)?;
        certain.await.unwrap_or(Err(DurableError::Ended))
    }

    /// Moves ranges without news on, all at once and with no write but the lease's next renewal: those that did.
    ///
    /// # Errors
    /// See [`DurableError`].
    pub async fn stand(&self, stands: Vec<(RangeId, Positions)>) -> Result<Vec<RangeId>, DurableError> {
        let (done, certain) = oneshot::channel();
        self.inputs.send(Input::Stand { stands, done }).map_err(|_| DurableError::Ended)?;
        certain.await.unwrap_or(Err(DurableError::Ended))
    }

    /// Reads the newest durable state of a range, whoever owns it.
    ///
    /// # Errors
    /// See [`StoredError`].
    pub async fn restore(&self, range: RangeId) -> Result<Stored, StoredError> {
        let (done, stored) = oneshot::channel();
        self.inputs.send(Input::Restore { range, done }).map_err(|_| StoredError::Ended)?;
        stored.await.unwrap_or(Err(StoredError::Ended))
    }
}

/// Keeps the lease until it is dropped.
pub struct Keeper {
    ledger: Ledger,
    vital: Arc<OnceLock<Vital>>,
    thread: Option<JoinHandle<()>>,
}

/// Begins a life, and keeps it on a thread of its own: returns what is in force. To be called
/// within a tokio runtime.
///
/// # Errors
/// See [`KeeperError`].
pub async fn begin(store: Arc<dyn ObjectStore>, beginning: Beginning) -> Result<(Begun, Keeper), KeeperError> {
    let runtime = tokio::runtime::Handle::current();
    let (vital, leased) = (Arc::new(OnceLock::new()), Arc::new(AtomicBool::new(true)));
    let (asked, shown) = (Arc::clone(&vital), Arc::clone(&leased));
    let (told, begun) = oneshot::channel();
    let (inputs, received) = sync_channel(INPUTS_MAX);
    let (owned, moving, placement, over) = (Owned::default(), Arc::default(), Arc::default(), watch::Sender::new(None));
    let shown_to_all = Shown { owned, moving, placement, over };
    let ledger = Ledger {
        inputs: inputs.clone(),
        shown: shown_to_all.clone(),
        leased: Arc::clone(&leased),
        hurry: Arc::default(),
    };
    beginning.company.tell(ledger.clone());
    let thread = std::thread::Builder::new().name("lease".to_owned()).spawn(move || {
        let began = Shell::begin(store, runtime, (inputs, received), shown_to_all, &beginning);
        let mut shell = match began {
            Ok((shell, begun)) => {
                // Who does not want the life any more has dropped the keeper, which says so, too.
                let _ = told.send(Ok(begun));
                shell
            }
            Err(error) => {
                let _ = told.send(Err(error));
                return;
            }
        };
        shell.keep(&asked, &shown);
        shown.store(false, Ordering::Relaxed);
        shell.leave();
    })?;
    let keeper = Keeper { ledger, vital, thread: Some(thread) };
    match begun.await {
        Ok(begun) => Ok((begun?, keeper)),
        Err(_) => Err(KeeperError::Late("the lease thread ended".to_owned())),
    }
}

impl Keeper {
    /// From now on the lease is renewed only while this says that there is progress.
    pub fn attend(&self, vital: Vital) {
        if self.vital.set(vital).is_err() {
            tracing::error!("the lease already has a health check");
        }
    }

    /// Makes states durable and reads them back.
    #[must_use]
    pub fn ledger(&self) -> &Ledger {
        &self.ledger
    }

    /// Whether the lease allows the node to act, as of the last tick.
    #[must_use]
    pub fn is_leased(&self) -> bool {
        self.ledger.is_leased()
    }
}

impl Drop for Keeper {
    fn drop(&mut self) {
        // A thread that has ended hears nothing, and need not.
        let _ = self.ledger.inputs.send(Input::Stop);
        if let Some(thread) = self.thread.take()
            && thread.join().is_err()
        {
            tracing::error!("the lease thread panicked");
        }
    }
}
