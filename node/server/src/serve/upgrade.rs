//! The `Upgrade` call: asks all members for their newest format level, then raises that of the cluster.
//!
//! The *format level* is the version of what nodes may write. The list of members comes from gossip, which may miss a
//! node. So `ownership.apply` aborts unless every node that holds a lease in the object store has confirmed the level
//! (`docs/internals/protocols.md`, B7).

use std::time::{Duration, Instant};

use featuregrid_actors::ownership::control::LevelUpgrade;
use featuregrid_base::error::ClassifiedError;
use featuregrid_object_store::selftest;
use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::wire::v1;
use tonic::Status;

use crate::cluster::ownership::{ApplyError, RequestedChange};
use crate::node::Node;
use crate::services::MemberLevels;

/// Lets ingest continue between two attempts, each of which may pause it.
const RETRY_DELAY: Duration = Duration::from_secs(1);

pub(super) async fn upgrade(node: &Node, deadline: Instant) -> Result<v1::UpgradeResponse, Status> {
    let to = FormatLevel::NEWEST;
    let previous = node.plans.format_level();
    if previous < to {
        // The upgrade's control entry would end a running backfill.
        if node.plans.latest().backfill().is_some() {
            return Err(Status::failed_precondition(
                "a backfill is running; wait until it has ended, or end it with `featuregrid apply --cancel`",
            ));
        }
        // From format level 3 on, leases depend on strongly consistent reads of the object store.
        selftest::check(&node.objects).await.map_err(ClassifiedError::from)?;
    }

    loop {
        // The check is repeated after the activation: an old node may have started while the decision was being
        // written.
        let MemberLevels { confirmed, too_old, unreachable } = node.member_levels(to, deadline).await;
        let level = node.plans.format_level();
        if !too_old.is_empty() {
            return Err(Status::failed_precondition(format!(
                "these nodes run a release that cannot read format level {to}: {}; restart them with this release, then run `featuregrid upgrade` again; the cluster is at level {level}",
                too_old.join(", ")
            )));
        }
        if level >= to {
            return Ok(v1::UpgradeResponse { format_level: level.0, previous_format_level: previous.0 });
        }

        let why = if unreachable.is_empty() {
            let change = RequestedChange::Level(LevelUpgrade { to, confirmed });
            match node.ownership.apply(change, deadline.into()).await {
                Ok(_) => continue,
                Err(ApplyError::Timeout(why)) => why,
                Err(ApplyError::Superseded | ApplyError::Refused(_)) => "another change is in progress".to_owned(),
                Err(ApplyError::Ended) => {
                    return Err(Status::unavailable("the lease of this node has ended; use another node"));
                }
            }
        } else {
            format!("no reply from {}", unreachable.join(", "))
        };

        if Instant::now() + RETRY_DELAY >= deadline {
            return Err(Status::deadline_exceeded(format!(
                "the upgrade did not finish in time: {why}; check `featuregrid members` and the object store, then run it again"
            )));
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
}
