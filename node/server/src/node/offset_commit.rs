//! Commits the offsets up to which all ranges are snapshotted to the log, for lag monitoring only.

use std::sync::Arc;
use std::time::{Duration, Instant};

use featuregrid_protocol::position::OffsetVector;

use super::Node;

/// Minimum interval between commits; monitoring tools poll every few seconds.
const COMMIT_INTERVAL: Duration = Duration::from_secs(2);
/// Minimum interval between warnings about failed commits. Long, because no state depends on them.
const WARN_INTERVAL: Duration = Duration::from_secs(600);

/// Commits the snapshot offsets periodically; never returns.
pub async fn commit_durable_offsets(node: &Node) {
    let mut committed = OffsetVector::default();
    let mut last_warning = None::<Instant>;
    loop {
        tokio::time::sleep(COMMIT_INTERVAL).await;
        // Only one node commits; otherwise the offsets could go backwards.
        if node.cluster_members.as_ref().is_some_and(|cluster_members| !cluster_members.has_lowest_id()) {
            continue;
        }
        let Some(mut durable) = node.durable() else { continue };
        // Offsets of a partition that has halted may be those of another topic by now.
        durable.0.retain(|partition, _| node.progress.halted(*partition).is_none());
        if durable == committed {
            continue;
        }
        let log = Arc::clone(&node.log);
        let next = durable.clone();
        match tokio::task::spawn_blocking(move || log.commit_durable_offsets(&next)).await {
            Ok(Ok(())) => committed = durable,
            Ok(Err(error)) if last_warning.is_none_or(|since| since.elapsed() >= WARN_INTERVAL) => {
                last_warning = Some(Instant::now());
                tracing::warn!(%error, "cannot commit snapshot offsets to the consumer group; only lag monitoring is affected");
            }
            Ok(Err(_)) => {}
            Err(panicked) => tracing::error!(error = %panicked, "the commit of snapshot offsets panicked"),
        }
    }
}
