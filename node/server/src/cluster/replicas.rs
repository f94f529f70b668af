//! Brings copies of ranges to a node of a grid, and lets go of them, as placement and ownership want it. Decides neither.
//!
//! ```text
//! wanted -> restore (object store) -> catch up (a reading thread of their own) -> join (the node's readers) -> answer
//! unwanted, and everybody who should hold it does -> others hear that it goes -> readers forget it -> the shard does
//! ```
//! A copy that is behind holds up nobody: until it has caught up its reads go where they went before.

mod catch_up;

use std::sync::Arc;
use std::time::{Duration, Instant};

use featuregrid_protocol::position::{OffsetVector, offsets};
use featuregrid_protocol::range::{RangeId, RangeSet};
use thiserror::Error;
use tokio::runtime::Handle;
use tokio::task::{JoinHandle, JoinSet};

use self::catch_up::catch_up;
use super::ownership::Ledger;
use super::peers::Neighbours;
use super::snapshots::restore::{RestoreError, restore};
use crate::background;
use crate::ingest::reader::Listeners;
use crate::ingest::surroundings::{Command, Stand, Surroundings};
use crate::routing::{Elsewhere, Grid, Phase};

/// How often is looked what is wanted.
const LOOK_EVERY: Duration = Duration::from_millis(100);
/// Copies are fetched once they were wanted for so long: a node that only flickers moves no state.
const SETTLED_AFTER: Duration = Duration::from_secs(1);
/// A copy that goes answers for so long after it was last said to be here: until everybody has heard that, however a notice is late.
const FAREWELL: Duration = Duration::from_millis(500);
/// What did not come is tried again after so long.
const AGAIN_AFTER: Duration = Duration::from_secs(5);

/// Offsets that some read of this node may have seen.
pub type Shown = Arc<dyn Fn() -> OffsetVector + Send + Sync>;

/// Why copies did not come. Nothing is lost: those who have them go on.
#[derive(Debug, Error)]
enum BringError {
    #[error(transparent)]
    Restore(#[from] RestoreError),
    #[error("the log of the ranges: {0}")]
    Log(String),
    #[error("a shard of the ranges was restarted")]
    Gone,
}

/// What it takes to move copies.
#[derive(Clone)]
pub struct Needs {
    /// Where copies are put.
    pub grid: Arc<Grid>,
    /// What is read, by whom.
    pub around: Surroundings,
    /// What is owned and placed here.
    pub ledger: Ledger,
    /// The node's readers.
    pub listeners: Listeners,
    /// Who holds the rest.
    pub neighbours: Arc<Neighbours>,
    /// See [`Shown`].
    pub shown: Shown,
}

/// Copies that are fed, and from where on they may answer.
struct Joining {
    ranges: RangeSet,
    from: OffsetVector,
}

/// Copies that go, and since when.
type Going = Option<(RangeSet, Instant)>;

/// Moves copies until it is dropped.
pub struct Copies(JoinHandle<()>);

impl Copies {
    /// Begins with what the node began with, which answers from `ends` on.
    #[must_use]
    pub fn start(needs: Needs, ends: OffsetVector) -> Self {
        Self(tokio::spawn(run(needs, ends)))
    }
}

impl Drop for Copies {
    fn drop(&mut self) {
        self.0.abort();
    }
}

async fn run(needs: Needs, ends: OffsetVector) {
    let mut joining = vec![Joining { ranges: needs.grid.holdings().fed(), from: ends }];
    let mut coming: JoinSet<Result<Joining, BringError>> = JoinSet::new();
    let (mut seen, mut since, mut again) = (RangeSet::default(), Instant::now(), Instant::now());
    let mut going = None;
    loop {
        tokio::time::sleep(LOOK_EVERY).await;
        needs.settle(&mut joining).await;
        match coming.try_join_next() {
            Some(Ok(Ok(joined))) => joining.push(joined),
            Some(Ok(Err(error))) => {
                tracing::warn!(%error, "cannot restore some replicas; trying again");
                again = Instant::now() + AGAIN_AFTER;
            }
            Some(Err(_)) | None => {}
        }
        let (urgent, wanted) = needs.missing();
        if wanted != seen {
            (seen, since) = (wanted.clone(), Instant::now());
        }
        let next = if urgent.is_empty() && since.elapsed() >= SETTLED_AFTER { wanted } else { urgent };
        if coming.is_empty() && !next.is_empty() && Instant::now() >= again {
            // Who answers meanwhile needs the machine for that.
            let others_answer = next.iter().all(|range| !needs.neighbours.holders(range).is_empty());
            let runtime = if others_answer { background::handle() } else { Handle::current() };
            coming.spawn_on(needs.clone().bring(next), &runtime);
        }
        needs.let_go(&mut going).await;
    }
}

impl Needs {
    /// Ranges that are not here: those that nobody else may have in the end, and all that are wanted.
    fn missing(&self) -> (RangeSet, RangeSet) {
        let away = self.grid.holdings().at(|phase| phase == Phase::Away);
        let (owned, moving) = (self.ledger.owned().ranges(), self.ledger.moving().wanted().followed);
        let (placement, me) = (self.ledger.placement(), self.neighbours.node());
        let is_urgent = |range: &RangeId| owned.contains(range) || moving.contains(range);
        let is_wanted = |range: &RangeId| is_urgent(range) || placement.copies(*range).contains(&me);
        (away.iter().filter(is_urgent).collect(), away.iter().filter(is_wanted).collect())
    }

    /// Copies that have caught up with what was seen here answer from now on.
    async fn settle(&self, joining: &mut Vec<Joining>) {
        if !self.grid.recovery().is_complete() {
            return;
        }
        for Joining { ranges, from } in joining.iter_mut() {
            from.0.retain(|partition, _| self.around.progress.halted(*partition).is_none());
            let standing = self.grid.standing(ranges).await;
            let is_there = |(_, positions): &&(RangeId, _)| offsets(positions).covers(from);
            let there: RangeSet = standing.iter().filter(is_there).map(|(range, _)| *range).collect();
            self.grid.holdings().enter(&there, Phase::Here);
            // Their shard ended when they had just come: they come again.
            let lost = ranges.iter().filter(|range| standing.iter().all(|(standing, _)| standing != range)).collect();
            self.grid.holdings().enter(&lost, Phase::Away);
            *ranges = ranges.iter().filter(|range| !there.contains(*range) && !lost.contains(*range)).collect();
        }
        joining.retain(|joining| !joining.ranges.is_empty());
    }

    async fn bring(self, ranges: RangeSet) -> Result<Joining, BringError> {
        let began = Instant::now();
        self.grid.holdings().enter(&ranges, Phase::Coming);
        self.feed_no_more(&ranges).await;
        match self.fetch(&ranges).await {
            Ok(stands) => {
                let from = (self.shown)();
                self.grid.holdings().enter(&ranges, Phase::Joining);
                self.listeners.tell_all(|| Command::Joined(stands.clone()));
                tracing::info!(
                    ranges = ranges.len(),
                    took_ms = began.elapsed().as_millis() as u64,
                    "replicas restored"
                );
                Ok(Joining { ranges, from })
            }
            Err(error) => {
                self.forget(&ranges);
                Err(error)
            }
        }
    }

    /// What is durable of them, and everything since.
    async fn fetch(&self, ranges: &RangeSet) -> Result<Vec<Stand>, BringError> {
        let progress = &self.around.progress;
        let begins =
            progress.partitions().into_iter().map(|partition| (partition, progress.start(partition))).collect();
        let mut restoring = JoinSet::new();
        for (shard, homed) in self.grid.homes(ranges) {
            let (needs, begins) = (self.clone(), Clone::clone(&begins));
            restoring.spawn(async move {
                let Self { ledger, around, grid, .. } = &needs;
                restore(&shard, ledger, &around.plans, &begins, &homed, grid.recovery()).await
            });
        }
        while let Some(restored) = restoring.join_next().await {
            restored.map_err(|_| BringError::Gone)??;
        }
        catch_up(&self.around, &self.grid, ranges, &self.shown).await.map_err(BringError::Log)?;
        let standing = self.grid.standing(ranges).await;
        if standing.len() < ranges.len() {
            return Err(BringError::Gone);
        }
        Ok(Stand::group(standing))
    }

    /// Copies that are wanted elsewhere only, and are there.
    fn unwanted(&self) -> RangeSet {
        let (placement, owned) = (self.ledger.placement(), self.ledger.owned().ranges());
        let (me, moving) = (self.neighbours.node(), self.ledger.moving().wanted().followed);
        let is_unwanted = |range: &RangeId| {
            let (copies, holders) = (placement.copies(*range), self.neighbours.holders(*range));
            let is_safe = !copies.is_empty() && copies.iter().all(|node| *node != me && holders.contains(node));
            is_safe && !owned.contains(range) && !moving.contains(range)
        };
        self.grid.holdings().at(|phase| phase >= Phase::Here).iter().filter(is_unwanted).collect()
    }

    /// Lets go of copies that are not wanted, some at a time: first others hear of it. A node that leaves answers as long as it can.
    async fn let_go(&self, going: &mut Going) {
        if self.neighbours.is_leaving() {
            return;
        }
        let (holdings, unwanted) = (self.grid.holdings(), self.unwanted());
        let Some((ranges, since)) = going.take() else {
            // Readers know where to go on as long as they feed something.
            if !unwanted.is_empty() && unwanted.len() < holdings.fed().len() {
                holdings.enter(&unwanted, Phase::Going);
                *going = Some((unwanted, Instant::now()));
            }
            return;
        };
        let wanted = ranges.iter().filter(|range| !unwanted.contains(*range)).collect();
        holdings.enter(&wanted, Phase::Here);
        let ranges: RangeSet = ranges.iter().filter(|range| unwanted.contains(*range)).collect();
        if since.elapsed() < FAREWELL {
            *going = Some((ranges, since));
        } else if !ranges.is_empty() {
            holdings.enter(&ranges, Phase::Coming);
            self.feed_no_more(&ranges).await;
            self.forget(&ranges);
            tracing::info!(ranges = ranges.len(), "replicas dropped; other nodes hold these ranges");
        }
    }

    /// Returns once no reader feeds these: only then may they be moved by anybody else.
    async fn feed_no_more(&self, ranges: &RangeSet) {
        let token = Arc::new(());
        self.listeners.tell_all(|| Command::Left(ranges.clone(), Arc::clone(&token)));
        while Arc::strong_count(&token) > 1 {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }

    fn forget(&self, ranges: &RangeSet) {
        for range in ranges.iter() {
            // A shard that ended has forgotten it.
            let _ = self.grid.shard_of(range).remove(range);
        }
        self.grid.holdings().enter(ranges, Phase::Away);
    }
}
