//! Commits the offsets up to which all ranges are snapshotted and all sinks have delivered, for lag monitoring only.

use std::sync::Arc;
use std::time::{Duration, Instant};

use featuregrid_base::log::outage::OutagePolicy;
use featuregrid_base::obstacles::{ObstacleCause, ObstacleReporter};
use featuregrid_base::retry::RetryPolicy;
use featuregrid_protocol::position::OffsetVector;

use super::Node;

/// Minimum interval between commits; monitoring tools poll every few seconds.
const COMMIT_INTERVAL: Duration = Duration::from_secs(2);
/// Unchanged offsets are committed again, because Kafka expires those of a group without members.
const REPEAT_INTERVAL: Duration = Duration::from_secs(60);

/// Commits the snapshot offsets periodically; never returns.
pub async fn commit_durable_offsets(node: &Node) {
    // The consumer group belongs to production.
    if node.restores.is_drill() {
        return std::future::pending().await;
    }

    let mut committed = OffsetVector::default();
    let mut committed_at = Instant::now();
    let mut backoff = RetryPolicy::OUTAGE.backoff();
    let obstacle = ObstacleReporter::new(ObstacleCause::OffsetCommit);

    loop {
        tokio::time::sleep(COMMIT_INTERVAL).await;
        // Only one node commits; otherwise the offsets could go backwards.
        if node.cluster_members.as_ref().is_some_and(|cluster_members| !cluster_members.has_lowest_id()) {
            obstacle.clear();
            continue;
        }

        let Some(mut durable) = node.durable() else { continue };
        node.sinks.limit_to_delivered(&mut durable).await;
        // Offsets of a blocked partition may be those of another topic by now.
        durable.0.retain(|partition, _| !node.progress.is_blocked(*partition));
        if durable.0.is_empty() || (durable == committed && committed_at.elapsed() < REPEAT_INTERVAL) {
            obstacle.clear();
            continue;
        }

        let log = Arc::clone(&node.log);
        let next = durable.clone();
        match OutagePolicy::Fail.spawn_request(move || log.commit_durable_offsets(&next)).await {
            Ok(()) => {
                committed = durable;
                committed_at = Instant::now();
                backoff.reset();
                obstacle.clear();
            }
            Err(error) => {
                error.report(&obstacle);
                tokio::time::sleep(backoff.next_delay().saturating_sub(COMMIT_INTERVAL)).await;
            }
        }
    }
}
