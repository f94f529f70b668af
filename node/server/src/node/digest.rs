//! Computes one digest (hash) of the whole cluster's state, with all key ranges at the same log offsets. The state is
//! hashed as *pages*, each of which holds stored aggregates of one entity in one view.

use std::time::Instant;

use featuregrid_actors::shard::{DigestBuilder, PageBytes};
use featuregrid_base::retry::RetryPolicy;
use featuregrid_protocol::ids::ViewId;
use featuregrid_protocol::position::{OffsetVector, offsets};
use featuregrid_protocol::range::RangeId;
use thiserror::Error;

use super::Node;

/// The digest of a cluster's state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeDigest {
    /// sha256 in hexadecimal digits.
    pub sha256: String,
    pub pages: u64,
    /// The offsets of every range.
    pub v: OffsetVector,
}

/// The state changed while it was read. The request can be retried.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("the state changed while it was read; try again without new events, or with a longer timeout")]
pub struct StateChangedError;

/// The digest of all ranges at one offset vector.
///
/// # Errors
/// [`StateChangedError`] if the offsets of the ranges keep differing or changing until the deadline.
pub async fn digest(node: &Node, deadline: Instant) -> Result<NodeDigest, StateChangedError> {
    let mut backoff = RetryPolicy::TRANSITION.backoff();
    loop {
        if let Some(digest) = attempt(node).await {
            return Ok(digest);
        }
        if !backoff.pause_before(deadline).await {
            return Err(StateChangedError);
        }
    }
}

/// Hashes the pages of all ranges. Returns `None` if a range is unavailable or has not switched to the newest
/// definitions, or if the ranges are at different offsets.
async fn attempt(node: &Node) -> Option<NodeDigest> {
    let plan = node.router.plan();
    let mut views: Vec<ViewId> = plan.served_views().map(|view| view.id).collect();
    views.sort();
    let ranges = RangeId::split_evenly(node.router.ranges());

    let mut builder = DigestBuilder::default();
    let mut common_offsets: Option<OffsetVector> = None;
    for view in views {
        for range in &ranges {
            let range_pages = node.router.pages(plan.index, view, *range).await?;
            let at = offsets(&range_pages.positions);
            let first = common_offsets.get_or_insert_with(|| at.clone());
            // Mutual `covers` is equality that ignores partitions without records. Only some replicas may list such a
            // partition, for example that of a table before its first load.
            if !(first.covers(&at) && at.covers(first)) {
                return None;
            }

            for page in &range_pages.pages {
                let hash = page.hash;
                let ladder = page.ladder;
                builder.add(&PageBytes { view, hash, key: &page.key, ladder, bytes: &page.bytes });
            }
        }
    }

    let digest = builder.finish();
    Some(NodeDigest { sha256: digest.to_string(), pages: digest.pages, v: common_offsets? })
}
