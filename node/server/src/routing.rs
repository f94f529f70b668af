//! From keys to shards and back: which shard holds a key, and one answer of many. Knows no wire and no log.
//!
//! Every read names the least offsets it accepts; the grid adds its own: what the log held when the node started, and
//! after a shard's restart what that shard had shown before. So nobody sees a state older than one that was shown. A
//! partition that has halted is the exception: nobody waits for what it will never hold, and the reads of all other
//! partitions go on. Who says how old the state may be gets it as it stands, if it is no older.
//!
//! What this node has no copy of, another one answers: [`elsewhere`] asks it.

mod elsewhere;
mod holdings;
mod question;

use std::collections::BTreeMap;
use std::sync::{Arc, PoisonError, RwLock};
use std::time::{Duration, Instant};

use featuregrid_actors::host::{Item, Outcome, Read, ShardHandle, ShardStatus};
use featuregrid_actors::shard::{ActorFacts, Selection, ViewReading};
use featuregrid_actors::window::AsOf;
use featuregrid_protocol::ids::{ControlIndex, PartitionId};
use featuregrid_protocol::key::KeyHash;
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::position::{OffsetVector, Positions};
use featuregrid_protocol::range::{RangeId, RangeSet};
use featuregrid_protocol::request::SentColumns;
use featuregrid_protocol::time::Span;
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use serde::{Deserialize, Serialize};
use thiserror::Error;
use tokio::sync::Notify;

pub use self::elsewhere::{Elsewhere, Pending};
pub use self::holdings::{Holdings, Phase};
pub use self::question::{Question, Reply};
use crate::state::plans::Plans;
use crate::state::progress::Progress;
use crate::state::recovery::Recovery;

/// A shard that is being restarted, or hears of new definitions, is asked again this often.
pub const ASK_AGAIN: Duration = Duration::from_millis(10);
/// A read that waits looks this often whether what it waits for has halted.
const LOOK_AGAIN: Duration = Duration::from_millis(200);

/// Why a read has no answer. It may be repeated.
#[derive(Clone, Debug, PartialEq, Eq, Error, Serialize, Deserialize)]
pub enum ReadError {
    /// The offsets demanded were not reached in time.
    #[error(
        "the state did not reach the offsets of `at_least` within the deadline; try again later, or with lower offsets"
    )]
    Behind,
    /// It is older than the asker takes.
    #[error(
        "the state is older than `max_staleness` and did not catch up within the deadline; try again later, or with a higher limit"
    )]
    Stale,
    /// The node still reads what the log held when it started, or restarts a shard.
    #[error("the node is still rebuilding its state from the log; try again")]
    Rebuilding,
    /// Nobody who answers holds the key.
    #[error("no node that holds the key answers; try again")]
    Elsewhere,
    /// Views and results have other numbers now.
    #[error("the definitions changed during the read; try again")]
    Redefined,
}

/// An entity at an instant.
#[derive(Clone, Debug)]
pub struct Asked {
    /// Canonical key bytes.
    pub key: Arc<[u8]>,
    /// The instant.
    pub as_of: AsOf,
}

/// Views of entities. One entity at several instants is read in one turn, so its answers are of one state.
#[derive(Clone, Debug)]
pub struct GridRead {
    /// The definitions by which views and results are numbered.
    pub index: ControlIndex,
    /// Which results of which views.
    pub selections: Arc<[Selection]>,
    /// What was sent, for each of the selections: a row for each entity. Nothing, where the list ends before.
    pub sent: Arc<[SentColumns]>,
    /// Whom, and when.
    pub entities: Vec<Asked>,
    /// Only from state at or after this.
    pub at_least: OffsetVector,
    /// Until when to wait for it.
    pub deadline: Instant,
}

/// What the grid asks of the state of one shard.
#[derive(Clone, Copy)]
enum Accepts {
    /// No less than was shown before.
    Shown,
    /// No older than this.
    Fresh(Span),
}

/// One view of one entity, and the offsets it is a function of.
pub type Answer = (ViewReading, Arc<OffsetVector>);

/// What a grid is made of beside its shards.
pub struct Parts {
    /// The definitions that answer.
    pub plans: Arc<Plans>,
    /// Which ranges are held.
    pub holdings: Arc<Holdings>,
    /// Who holds the others; `None` where there is nobody else.
    pub elsewhere: Option<Arc<dyn Elsewhere>>,
    /// Which partitions have halted.
    pub progress: Arc<Progress>,
    /// Which ranges stand already.
    pub recovery: Arc<Recovery>,
}

/// The shards of a node, and the way to those of others.
pub struct Grid {
    plans: Arc<Plans>,
    bits: u8,
    holdings: Arc<Holdings>,
    elsewhere: Option<Arc<dyn Elsewhere>>,
    shards: Vec<Slot>,
    /// Which partitions have halted.
    progress: Arc<Progress>,
    /// Which ranges stand already.
    recovery: Arc<Recovery>,
    /// A frame became visible.
    pub visible: Notify,
}

struct Slot {
    handle: RwLock<ShardHandle>,
    /// The least offsets a read of this shard accepts.
    floor: RwLock<Arc<OffsetVector>>,
}

impl Grid {
    /// Shards that are home to an equal share of all ranges each, in order; they hold those of them that the node holds, or will
    /// once they are restored.
    #[must_use]
    pub fn new(parts: Parts, shards: Vec<ShardHandle>) -> Self {
        let slot = |handle| Slot { handle: RwLock::new(handle), floor: RwLock::default() };
        let shards = shards.into_iter().map(slot).collect();
        let Parts { plans, holdings, elsewhere, progress, recovery } = parts;
        let bits = holdings.bits();
        Self { plans, bits, holdings, elsewhere, shards, progress, recovery, visible: Notify::new() }
    }

    /// Which ranges this node holds.
    #[must_use]
    pub fn holdings(&self) -> &Holdings {
        &self.holdings
    }

    /// Which partitions there are, and how far reading is.
    #[must_use]
    pub fn progress(&self) -> &Progress {
        &self.progress
    }

    /// Which ranges stand already.
    #[must_use]
    pub fn recovery(&self) -> &Recovery {
        &self.recovery
    }

    /// The ranges of each of `shards` shards.
    #[must_use]
    pub fn split(ranges: u32, shards: usize) -> Vec<Vec<RangeId>> {
        let all = RangeId::split_evenly(ranges);
        let mut split = vec![Vec::new(); shards];
        for range in all {
            split[shard_of(range, ranges as usize, shards)].push(range);
        }
        split
    }

    /// The definitions that answer.
    #[must_use]
    pub fn plan(&self) -> Arc<Plan> {
        self.plans.latest()
    }

    /// How many ranges there are.
    #[must_use]
    pub fn ranges(&self) -> u32 {
        1 << self.bits
    }

    /// The present handles.
    #[must_use]
    pub fn handles(&self) -> Vec<ShardHandle> {
        self.shards.iter().map(|slot| slot.handle.read().unwrap_or_else(PoisonError::into_inner).clone()).collect()
    }

    /// A shard has a new life, and must not be read before it is where the old one was.
    pub fn restarted(&self, at: usize, handle: ShardHandle, shown: OffsetVector) {
        self.raise_floor(at, &shown);
        *self.shards[at].handle.write().unwrap_or_else(PoisonError::into_inner) = handle;
    }

    /// The shard that holds a range, in its present life.
    #[must_use]
    pub fn shard_of(&self, range: RangeId) -> ShardHandle {
        let slot = &self.shards[shard_of(range, 1 << self.bits, self.shards.len())];
        slot.handle.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// No read accepts less from now on.
    pub fn raise_floors(&self, least: &OffsetVector) {
        for at in 0..self.shards.len() {
            self.raise_floor(at, least);
        }
    }

    fn raise_floor(&self, at: usize, least: &OffsetVector) {
        let mut floor = self.shards[at].floor.write().unwrap_or_else(PoisonError::into_inner);
        let mut raised = (**floor).clone();
        raised.raise(least);
        *floor = Arc::new(raised);
    }

    /// The least offsets a read of a shard accepts, of partitions that go on.
    fn floor(&self, at: usize) -> Arc<OffsetVector> {
        let floor = Arc::clone(&self.shards[at].floor.read().unwrap_or_else(PoisonError::into_inner));
        if self.progress.any_halted().is_none() {
            return floor;
        }
        let goes_on = |partition: &PartitionId| self.progress.halted(*partition).is_none();
        let of_others = floor.0.iter().filter(|(partition, _)| goes_on(partition));
        Arc::new(OffsetVector(of_others.map(|(partition, offset)| (*partition, *offset)).collect()))
    }

    /// Reads; the answers are in the order of entities, then of views.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub async fn read(&self, read: GridRead) -> Result<Vec<Vec<Answer>>, ReadError> {
        self.read_from(read, Accepts::Shown).await
    }

    /// The same from state that is at most so old, even where a newer one was shown before.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub async fn read_fresh(&self, read: GridRead, max_staleness: Span) -> Result<Vec<Vec<Answer>>, ReadError> {
        self.read_from(read, Accepts::Fresh(max_staleness)).await
    }

    async fn read_from(&self, read: GridRead, accepts: Accepts) -> Result<Vec<Vec<Answer>>, ReadError> {
        match &self.elsewhere {
            Some(elsewhere) if !read.entities.iter().all(|asked| self.is_here(&asked.key)) => {
                self.read_everywhere(elsewhere, &read, accepts).await
            }
            _ => self.read_here(read, accepts).await,
        }
    }

    /// Whether a key's range is held and up to date.
    fn is_here(&self, key: &[u8]) -> bool {
        self.holdings.answers(RangeId::of(KeyHash::of(key), self.bits))
    }

    async fn read_here(&self, read: GridRead, accepts: Accepts) -> Result<Vec<Vec<Answer>>, ReadError> {
        let views = read.selections.len();
        let mut answers: Vec<Option<Answer>> = vec![None; read.entities.len() * views];
        let mut waiting = self.items(&read);
        loop {
            let shown = self.visible.notified();
            tokio::pin!(shown);
            shown.as_mut().enable();
            let (behind, rebuilding) = self.ask(&read, accepts, std::mem::take(&mut waiting), &mut answers).await?;
            if behind.is_empty() {
                break;
            }
            waiting = behind;
            let again = Instant::now() + if rebuilding { ASK_AGAIN } else { LOOK_AGAIN };
            let until = again.min(read.deadline);
            let late = tokio::time::timeout_at(until.into(), shown).await.is_err();
            if late && Instant::now() >= read.deadline {
                let own = |at| read.at_least.covers(&self.floor(at));
                return Err(match accepts {
                    Accepts::Fresh(_) => ReadError::Stale,
                    Accepts::Shown if (0..self.shards.len()).all(own) => ReadError::Behind,
                    Accepts::Shown => ReadError::Rebuilding,
                });
            }
        }
        let mut rows = Vec::with_capacity(read.entities.len());
        let mut answers = answers.into_iter();
        for _ in &read.entities {
            rows.push(answers.by_ref().take(views).collect::<Option<Vec<Answer>>>().ok_or(ReadError::Elsewhere)?);
        }
        Ok(rows)
    }

    /// What to ask of which shard, in order of range.
    fn items(&self, read: &GridRead) -> BTreeMap<usize, Vec<Item>> {
        let views = read.selections.len();
        let mut items: BTreeMap<usize, Vec<Item>> = BTreeMap::new();
        let mut order: Vec<(KeyHash, usize)> =
            read.entities.iter().enumerate().map(|(at, entity)| (KeyHash::of(&entity.key), at)).collect();
        order.sort_unstable();
        for (hash, entity) in order {
            let at = shard_of(RangeId::of(hash, self.bits), 1 << self.bits, self.shards.len());
            let of_shard = items.entry(at).or_default();
            for selection in 0..views {
                let Asked { key, as_of } = read.entities[entity].clone();
                of_shard.push(Item { slot: entity * views + selection, selection, key, as_of, row: entity });
            }
        }
        items
    }

    /// Asks all shards at once; returns what has to be asked again, and whether some shard was gone or is not whole yet.
    async fn ask(
        &self,
        read: &GridRead,
        accepts: Accepts,
        items: BTreeMap<usize, Vec<Item>>,
        answers: &mut [Option<Answer>],
    ) -> Result<(BTreeMap<usize, Vec<Item>>, bool), ReadError> {
        let mut asked = FuturesUnordered::new();
        for (at, items) in items {
            let mut at_least = read.at_least.clone();
            if let Accepts::Shown = accepts {
                at_least.raise(&self.floor(at));
            }
            let handle = self.shards[at].handle.read().unwrap_or_else(PoisonError::into_inner).clone();
            // Before the shard is asked: a range may come to stand between its answer and another look.
            let awaited: Vec<bool> = items.iter().map(|item| self.awaits(item)).collect();
            let items: Arc<[Item]> = items.into();
            let (selections, at_least) = (Arc::clone(&read.selections), Arc::new(at_least));
            let request = Read {
                index: read.index,
                selections,
                sent: Arc::clone(&read.sent),
                items: Arc::clone(&items),
                at_least,
            };
            asked.push(async move { (at, items, awaited, handle.read(request).await) });
        }
        let (mut again, mut gone) = (BTreeMap::new(), false);
        while let Some((at, items, awaited, outcomes)) = asked.next().await {
            let Ok(outcomes) = outcomes else {
                gone = true;
                again.insert(at, items.to_vec());
                continue;
            };
            for (((slot, outcome), item), awaited) in outcomes.into_iter().zip(&*items).zip(awaited) {
                match outcome {
                    Outcome::Reading(reading, token) if self.accepts(accepts, read, item, &token) => {
                        answers[slot] = Some((reading, token));
                    }
                    Outcome::Elsewhere if awaited => {
                        gone = true;
                        again.entry(at).or_insert_with(Vec::new).push(item.clone());
                    }
                    Outcome::Reading(..) | Outcome::Behind => {
                        again.entry(at).or_insert_with(Vec::new).push(item.clone());
                    }
                    Outcome::Elsewhere => return Err(ReadError::Elsewhere),
                    Outcome::Redefined => return Err(ReadError::Redefined),
                }
            }
        }
        Ok((again, gone))
    }

    /// Whether the range of an item is still to come.
    fn awaits(&self, item: &Item) -> bool {
        !self.recovery.is_complete() && self.recovery.awaits(RangeId::of(KeyHash::of(&item.key), self.bits))
    }

    fn accepts(&self, accepts: Accepts, read: &GridRead, item: &Item, v: &OffsetVector) -> bool {
        let Accepts::Fresh(max) = accepts else { return true };
        let plan = self.plan();
        let view = plan.views.get(read.selections[item.selection].view);
        let staleness = view.and_then(|view| self.progress.staleness(view.source, v));
        staleness.is_some_and(|staleness| staleness <= max)
    }

    async fn inspect_here(&self, index: ControlIndex, view: usize, key: Arc<[u8]>) -> Result<ActorFacts, ReadError> {
        let range = RangeId::of(KeyHash::of(&key), self.bits);
        let slot = &self.shards[shard_of(range, 1 << self.bits, self.shards.len())];
        let handle = slot.handle.read().unwrap_or_else(PoisonError::into_inner).clone();
        let missing = if self.recovery.awaits(range) { ReadError::Rebuilding } else { ReadError::Elsewhere };
        let facts = handle.inspect(view, key).await.map_err(|_| ReadError::Rebuilding)?;
        match facts.ok_or(missing)? {
            facts if facts.index == index => Ok(facts),
            _ => Err(ReadError::Redefined),
        }
    }

    /// What every shard holds of ranges that readers feed; waits for shards that are being restarted.
    pub async fn statuses(&self) -> Vec<ShardStatus> {
        let mut statuses = self.all_statuses().await;
        for status in &mut statuses {
            status.ranges.retain(|range, _| self.holdings.phase(*range) >= Phase::Joining);
        }
        statuses
    }

    /// Where those of some ranges stand that are here.
    pub async fn standing(&self, ranges: &RangeSet) -> Vec<(RangeId, Positions)> {
        let all = self.all_statuses().await.into_iter().flat_map(|status| status.ranges);
        all.filter(|(range, _)| ranges.contains(*range)).collect()
    }

    /// The shards that are home to some ranges, and to which.
    #[must_use]
    pub fn homes(&self, ranges: &RangeSet) -> Vec<(ShardHandle, Vec<RangeId>)> {
        let mut homes: BTreeMap<usize, Vec<RangeId>> = BTreeMap::new();
        for range in ranges.iter() {
            homes.entry(shard_of(range, 1 << self.bits, self.shards.len())).or_default().push(range);
        }
        homes.into_values().map(|ranges| (self.shard_of(ranges[0]), ranges)).collect()
    }

    async fn all_statuses(&self) -> Vec<ShardStatus> {
        let mut statuses = Vec::with_capacity(self.shards.len());
        for slot in &self.shards {
            loop {
                let handle = slot.handle.read().unwrap_or_else(PoisonError::into_inner).clone();
                match handle.status().await {
                    Ok(status) => break statuses.push(status),
                    Err(_) => tokio::time::sleep(ASK_AGAIN).await,
                }
            }
        }
        statuses
    }

    /// Bytes of entity state.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.handles().iter().map(ShardHandle::bytes).sum()
    }
}

fn shard_of(range: RangeId, ranges: usize, shards: usize) -> usize {
    range.index() * shards / ranges
}
