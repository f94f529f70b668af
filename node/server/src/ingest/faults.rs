//! Finds the sources that cannot be read while the rest of the log can, and reports each as an obstacle.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use featuregrid_base::log::{EventLog, LogError};
use featuregrid_base::obstacles::{ObstacleCause, ObstacleReporter};
use featuregrid_protocol::ids::SourceId;
use featuregrid_protocol::plan::Plan;

use crate::state::progress::IngestProgress;

/// How often the brokers are asked for a topic that has a fault.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// The topics that an update asks the brokers about. Segment logs are always checked, because that takes no request.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum SuspectedTopics {
    All,
    WithKnownFault,
}

#[derive(Default)]
pub struct FaultWatch {
    obstacles: BTreeMap<SourceId, ObstacleReporter>,
    retried_at: Option<Instant>,
}

impl FaultWatch {
    /// Updates the faults in `progress`, and returns whether one has begun or ended. Blocks.
    pub(super) fn update(
        &mut self,
        log: &dyn EventLog,
        plan: &Plan,
        progress: &IngestProgress,
        suspected: SuspectedTopics,
    ) -> Result<bool, LogError> {
        let is_retry_due = self.retried_at.is_none_or(|at| at.elapsed() >= RETRY_INTERVAL);
        if is_retry_due {
            self.retried_at = Some(Instant::now());
        }

        let mut has_changed = false;
        for (id, source) in plan.sources.with_ids() {
            // A source that has ended or been resumed has lost its fault.
            if !progress.faults.contains(id)
                && let Some(obstacle) = self.obstacles.remove(&id)
            {
                obstacle.clear();
            }

            let is_retried = is_retry_due && progress.faults.contains(id);
            let is_suspected = source.has_segments() || is_retried || suspected == SuspectedTopics::All;
            let of_readers = log.reader_fault(id);
            let is_new_to_readers = of_readers.is_some() && !progress.faults.contains(id);
            if source.has_ended() || !(is_suspected || is_new_to_readers) {
                continue;
            }

            let fault = log.fault(id)?.or(of_readers);
            if let Some(fault) = &fault {
                let obstacle = self.obstacles.entry(id).or_insert_with(|| ObstacleReporter::new(ObstacleCause::Log));
                obstacle.report(format!("{} `{}`: {fault}", source.noun(), source.name), fault.help());
            } else if let Some(obstacle) = self.obstacles.remove(&id) {
                obstacle.clear();
            }
            has_changed |= progress.unless_outdated(plan, || progress.set_fault(id, fault)).unwrap_or(true);
        }
        Ok(has_changed)
    }
}
