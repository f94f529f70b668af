//! The `SplitRanges` call: divides the key space into more *ranges*, the units that nodes own and snapshot, and waits
//! until the new ranges have owners (`docs/internals/protocols.md`, section H).

use std::time::Instant;

use featuregrid_base::retry::RetryPolicy;
use featuregrid_protocol::control::ControlChange;
use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::limits::{RANGES_MAX, SNAPSHOT_BYTES_ADVISED};
use featuregrid_protocol::range::RangeId;
use featuregrid_protocol::wire::v1;
use tonic::Status;

use crate::cluster::ownership::{ApplyError, RequestedChange};
use crate::node::Node;

pub(super) async fn split(node: &Node, ranges: u32, deadline: Instant) -> Result<v1::SplitRangesResponse, Status> {
    node.services.catch_up_with_changes(deadline.saturating_duration_since(Instant::now())).await?;
    // The plan is read before the number of ranges, so that a split in between supersedes this proposal.
    let plan = node.plans.latest();
    let previous_ranges = node.router.ranges();
    if !ranges.is_power_of_two() || !(previous_ranges..=RANGES_MAX).contains(&ranges) {
        return Err(Status::invalid_argument(format!(
            "the cluster has {previous_ranges} ranges and cannot be split into {ranges}; choose a power of two from {previous_ranges} to {RANGES_MAX}"
        )));
    }

    let mut paused_micros = 0;
    if ranges > previous_ranges {
        if node.plans.format_level() < FormatLevel::SPLITS {
            return Err(Status::failed_precondition("a split needs format level 3; run `featuregrid upgrade` first"));
        }
        if plan.requested_backfill().is_some() {
            return Err(Status::failed_precondition(
                "a backfill is running; wait until it has ended, or end it with `featuregrid apply --cancel`",
            ));
        }

        let change = ControlChange::Split { definitions: node.plans.text(plan.index).to_string(), ranges };
        let upgraded_nodes = node.upgraded_nodes().await;
        let request = RequestedChange::Entry { change, after: plan.revision(), upgraded_nodes };
        let applied = node.ownership.apply(request, deadline.into()).await;
        paused_micros = applied.map_err(refusal)?.paused.0;
    }

    let mut backoff = RetryPolicy::TRANSITION.backoff();
    loop {
        let unowned_ranges = unowned(node);
        if unowned_ranges == 0 || !backoff.pause_before(deadline).await {
            return Ok(v1::SplitRangesResponse { ranges, previous_ranges, paused_micros, unowned_ranges });
        }
    }
}

fn refusal(error: ApplyError) -> Status {
    match error {
        ApplyError::Timeout(why) => Status::deadline_exceeded(format!(
            "the ranges were not split in time: {why}; each needs a running owner, so check `featuregrid members` and the object store, then split again"
        )),
        ApplyError::Superseded | ApplyError::Refused(_) => {
            Status::aborted("the cluster is making another change; split again when it has finished")
        }
        ApplyError::Ended => Status::unavailable("the lease of this node has ended; use another node"),
    }
}

/// The number of ranges that this node does not own, and that no peer has announced as its own.
fn unowned(node: &Node) -> u32 {
    let replicas = node.router.replicas().view();
    let claims = node.cluster_members.as_ref().map(|members| members.advertised_claims()).unwrap_or_default();
    let is_owned = |range: RangeId| replicas.owned.contains(range) || claims.is_announced(range);
    replicas.states().filter(|(range, _)| !is_owned(*range)).count() as u32
}

/// The number of ranges to split into if the largest snapshot has this size, or 0 if no split is advised.
pub(super) fn advised_ranges(ranges: u32, largest_bytes: u64) -> u32 {
    let factor = largest_bytes.div_ceil(SNAPSHOT_BYTES_ADVISED).next_power_of_two();
    let advised = u64::from(ranges).saturating_mul(factor).min(RANGES_MAX.into()) as u32;
    if advised > ranges { advised } else { 0 }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_split_is_advised_above_256_mib() {
        assert_eq!(
            [advised_ranges(256, 0), advised_ranges(256, 256 << 20), advised_ranges(256, (256 << 20) + 1)],
            [0, 0, 512]
        );
        assert_eq!(
            [advised_ranges(4, 900 << 20), advised_ranges(8192, 900 << 20), advised_ranges(RANGES_MAX, 900 << 20)],
            [16, RANGES_MAX, 0]
        );
    }
}
