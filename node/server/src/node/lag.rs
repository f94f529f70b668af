//! Up to where state is durable, over all ranges; and tells the log so, for tools that watch lag and for nobody else. Knows no consumer group.

use std::sync::Arc;
use std::time::{Duration, Instant};

use featuregrid_protocol::position::OffsetVector;

use super::Node;

/// What became durable is told at most so often: tools look every few seconds.
const TELL_EVERY: Duration = Duration::from_secs(2);
/// A log that does not take it is mentioned this often; nothing depends on it.
const COMPLAIN_EVERY: Duration = Duration::from_secs(600);

/// Tells it for as long as the node runs.
pub async fn tell_durable(node: &Node) {
    let (mut told, mut complained) = (OffsetVector::default(), None::<Instant>);
    loop {
        tokio::time::sleep(TELL_EVERY).await;
        // Of several nodes one tells it: else offsets would fall with who spoke last.
        if node.neighbours.as_ref().is_some_and(|neighbours| !neighbours.is_first()) {
            continue;
        }
        let Some(mut durable) = node.durable() else { continue };
        // Offsets of a partition that has halted may be those of another topic by now.
        durable.0.retain(|partition, _| node.progress.halted(*partition).is_none());
        if durable == told {
            continue;
        }
        let (log, next) = (Arc::clone(&node.log), durable.clone());
        match tokio::task::spawn_blocking(move || log.tell_durable(&next)).await {
            Ok(Ok(())) => told = durable,
            Ok(Err(error)) if complained.is_none_or(|since| since.elapsed() >= COMPLAIN_EVERY) => {
                complained = Some(Instant::now());
                tracing::warn!(%error, "cannot commit snapshot offsets to the consumer group; only lag monitoring is affected");
            }
            Ok(Err(_)) => {}
            Err(panicked) => tracing::error!(error = %panicked, "the commit of snapshot offsets panicked"),
        }
    }
}
