//! Detects replicas that make no progress towards serving, and reports what they wait for as an obstacle in the node's
//! status, unless another task has already reported a cause.

use std::sync::Arc;
use std::time::{Duration, Instant};

use featuregrid_actors::ports::ObjectKey;
use featuregrid_actors::replicas::ReplicaState;
use featuregrid_base::obstacles::{self, ObstacleCause, ObstacleReporter};
use featuregrid_protocol::position::OffsetVector;
use featuregrid_protocol::range::RangeSet;

use super::ReplicaContext;

/// A small part of [`STALL_AFTER`], so that a stall is reported on time.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// Longer than the restore of a range of the largest size usually takes.
const STALL_AFTER: Duration = Duration::from_secs(30);
const HELP: &str = "run `featuregrid snapshot verify`, and see the node's log and docs/operate/recovery.md";

impl ReplicaContext {
    /// Runs until it is dropped.
    pub(super) async fn report_stalls(self: Arc<Self>) {
        let obstacle = ObstacleReporter::new(ObstacleCause::Store);
        let mut last_awaited = None;
        let mut since = Instant::now();
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            let awaited = self.awaited().await;
            if awaited != last_awaited {
                last_awaited = awaited;
                since = Instant::now();
            }

            match &last_awaited {
                Some(awaited) if since.elapsed() >= STALL_AFTER && !is_explained() => obstacle.report(awaited, HELP),
                _ => obstacle.clear(),
            }
        }
    }

    /// Describes what the first non-serving range is waiting for. The text changes whenever that range advances, so an
    /// unchanged text indicates a stall.
    async fn awaited(&self) -> Option<String> {
        let view = self.router.replicas().view();
        let restoring = view.ranges_where(|state| state == ReplicaState::Restoring);
        let waiting: RangeSet =
            if restoring.is_empty() { view.ranges_where(|state| state == ReplicaState::CatchingUp) } else { restoring };
        let first = waiting.iter().next()?;

        // A range has positions only after it has been loaded into its shard.
        let positions = self.router.positions(&waiting, &OffsetVector::default()).await;
        if let Some(range) = waiting.iter().find(|range| !positions.contains_key(range)) {
            let why = self.last_failure.lock().as_ref().map(|why| format!(": {why}")).unwrap_or_default();
            let manifest = ObjectKey::Manifest(range);
            return Some(format!(
                "the restore of {manifest}, with {} of {} ranges loaded{why}",
                positions.len(),
                waiting.len()
            ));
        }

        let progress = &self.ingest.progress;
        let first_positions = positions.get(&first)?;
        // To serve, a range must reach the log's end offsets as of the node's start, and all offsets that reads may
        // have seen.
        let mut target = progress.rebuild.target();
        target.raise(&self.ingest.visible.offsets());
        let mut behind = Vec::new();
        for (partition, end) in progress.reachable(target).0 {
            let next = match first_positions.get(&partition) {
                Some(position) => position.next,
                None => progress.start_offset(partition),
            };
            if next < end {
                let log = self.ingest.log.name(partition);
                behind.push(format!("offset {next} in partition {} of `{log}`", partition.number()));
            }
        }
        Some(match behind.is_empty() {
            true => format!("range {first}, which is restored but is not serving"),
            false => format!("the records that range {first} needs, from {}", behind.join(", ")),
        })
    }
}

/// Whether another obstacle is listed that can hold up replicas. This task's own obstacle is recognized by `HELP`.
fn is_explained() -> bool {
    use ObstacleCause::{DeadLetters, Disk, Log, Memory, Schema, SignIn, Store};
    let holds_up = |cause| matches!(cause, DeadLetters | Disk | Log | Memory | Schema | SignIn | Store);
    obstacles::active().iter().any(|obstacle| holds_up(obstacle.cause) && obstacle.help != HELP)
}
