//! Adds and drops this node's replicas as placement and ownership require. `catch_up` replays the log for new replicas.
//!
//! ```text
//! add:  restore (object store) -> catch up (dedicated reader thread) -> join the node's readers -> serve
//! drop: all placed nodes serve the range -> stop advertising it -> detach from readers -> remove from the shard
//! ```
//! A lagging replica delays no reads: other nodes serve them until it has caught up.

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

const LOOK_EVERY: Duration = Duration::from_millis(100);
/// Placement must be stable for this long before replicas are restored, so that a flapping node moves no state.
const SETTLED_AFTER: Duration = Duration::from_secs(1);
/// How long a replica keeps serving after it was last advertised. Allows for delayed heartbeats.
const FAREWELL: Duration = Duration::from_millis(500);
const AGAIN_AFTER: Duration = Duration::from_secs(5);

/// Offsets that some read of this node may have seen.
pub type Shown = Arc<dyn Fn() -> OffsetVector + Send + Sync>;

/// Failure to add replicas. No data is lost: the existing replicas keep serving.
#[derive(Debug, Error)]
enum BringError {
    #[error(transparent)]
    Restore(#[from] RestoreError),
    #[error("the log of the ranges: {0}")]
    Log(String),
    #[error("a shard of the ranges was restarted")]
    Gone,
}

#[derive(Clone)]
pub struct Needs {
    pub grid: Arc<Grid>,
    pub around: Surroundings,
    pub ledger: Ledger,
    pub listeners: Listeners,
    pub neighbours: Arc<Neighbours>,
    pub shown: Shown,
}

/// Replicas that the readers feed, and the offsets they must reach before they serve.
struct Joining {
    ranges: RangeSet,
    from: OffsetVector,
}

/// Draining replicas, and when they started to drain.
type Going = Option<(RangeSet, Instant)>;

/// The task that adds and drops replicas. Stops on drop.
pub struct Copies(JoinHandle<()>);

impl Copies {
    /// Starts the task. The node's initial replicas serve once they reach `ends`.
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
    let mut seen = RangeSet::default();
    let mut since = Instant::now();
    let mut again = Instant::now();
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
            // While other nodes serve these ranges, restore at low priority and leave the CPU to reads.
            let others_answer = next.iter().all(|range| !needs.neighbours.holders(range).is_empty());
            let runtime = if others_answer { background::handle() } else { Handle::current() };
            coming.spawn_on(needs.clone().bring(next), &runtime);
        }
        needs.let_go(&mut going).await;
    }
}

impl Needs {
    /// Absent ranges: the urgent ones (owned by or moving to this node), and all that this node should hold.
    fn missing(&self) -> (RangeSet, RangeSet) {
        let away = self.grid.holdings().at(|phase| phase == Phase::Away);
        let owned = self.ledger.owned().ranges();
        let moving = self.ledger.moving().wanted().followed;
        let placement = self.ledger.placement();
        let me = self.neighbours.node();
        let is_urgent = |range: &RangeId| owned.contains(range) || moving.contains(range);
        let is_wanted = |range: &RangeId| is_urgent(range) || placement.replicas(*range).contains(&me);
        (away.iter().filter(is_urgent).collect(), away.iter().filter(is_wanted).collect())
    }

    /// Marks replicas as serving once they reach the offsets already visible on this node.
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
            // Their shard restarted just after they were restored, so they are restored again.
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

    /// Restores the ranges from their snapshots and replays the log.
    async fn fetch(&self, ranges: &RangeSet) -> Result<Vec<Stand>, BringError> {
        let progress = &self.around.progress;
        let begins =
            progress.partitions().into_iter().map(|partition| (partition, progress.start(partition))).collect();
        let mut restoring = JoinSet::new();
        for (shard, homed) in self.grid.homes(ranges) {
            let needs = self.clone();
            let begins = Clone::clone(&begins);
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

    /// Local replicas whose ranges are placed only on other nodes, all of which already serve them.
    fn unwanted(&self) -> RangeSet {
        let placement = self.ledger.placement();
        let owned = self.ledger.owned().ranges();
        let me = self.neighbours.node();
        let moving = self.ledger.moving().wanted().followed;
        let is_unwanted = |range: &RangeId| {
            let copies = placement.replicas(*range);
            let holders = self.neighbours.holders(*range);
            let is_safe = !copies.is_empty() && copies.iter().all(|node| *node != me && holders.contains(node));
            is_safe && !owned.contains(range) && !moving.contains(range)
        };
        self.grid.holdings().at(|phase| phase >= Phase::Here).iter().filter(is_unwanted).collect()
    }

    /// Drains, then drops unwanted replicas, one batch at a time. A leaving node keeps serving as long as it can.
    async fn let_go(&self, going: &mut Going) {
        if self.neighbours.is_leaving() {
            return;
        }
        let holdings = self.grid.holdings();
        let unwanted = self.unwanted();
        let Some((ranges, since)) = going.take() else {
            // Keep at least one range: readers derive their position from the ranges they feed.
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

    /// Waits until no reader feeds these ranges. Only then may anything else advance them.
    async fn feed_no_more(&self, ranges: &RangeSet) {
        let token = Arc::new(());
        self.listeners.tell_all(|| Command::Left(ranges.clone(), Arc::clone(&token)));
        while Arc::strong_count(&token) > 1 {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }

    fn forget(&self, ranges: &RangeSet) {
        for range in ranges.iter() {
            // A stopped shard no longer holds the range.
            let _ = self.grid.shard_of(range).remove(range);
        }
        self.grid.holdings().enter(ranges, Phase::Away);
    }
}
