//! The `Erase` and `VerifyErasure` calls (PROTOCOLS X R1 and R7).
//!
//! An erasure is a control entry that removes all records of some keys before its activation offsets. The call first
//! waits until the cluster has read its logs to the end. It then *holds* (pauses) the loaders of the affected tables,
//! so that they append no row of these keys after the activation offsets, and activates the entry. If a hold turns out
//! to have ended early, the keys are erased again.

mod unknown_keys;

use std::sync::Arc;
use std::time::{Duration, Instant};

use featuregrid_actors::erasure::{CheckedKeys, shared_record_warnings};
use featuregrid_base::crash::{self, CrashPoint};
use featuregrid_base::error::ClassifiedError;
use featuregrid_base::retry::RetryPolicy;
use featuregrid_base::{clock, entropy};
use featuregrid_protocol::control::ControlChange;
use featuregrid_protocol::erasure::{ErasureKey, ErasureSalt};
use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::ids::{ControlIndex, PartitionId};
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::position::OffsetVector;
use featuregrid_protocol::wire::v1;
use tokio::time::timeout_at;

use crate::cluster::ownership::ApplyError;
use crate::node::Node;

/// The longest wait for all nodes to apply the deletions of rows. Even a node that is behind does not return the erased
/// entities.
const DELETIONS_TIMEOUT: Duration = Duration::from_secs(10);

enum AttemptError {
    NotErased(ClassifiedError),
    /// The entry may still be activated.
    Undecided(String),
}

impl From<ClassifiedError> for AttemptError {
    fn from(error: ClassifiedError) -> Self {
        Self::NotErased(error)
    }
}

pub(super) async fn erase(
    node: &Node,
    request: v1::EraseRequest,
    deadline: Instant,
) -> Result<v1::EraseResponse, ClassifiedError> {
    require_level(node)?;
    let keys = keys_of(request.keys);
    let plan = node.plans.latest();
    let checked = check(&plan, &keys)?;
    let join_keys = checked.join_keys();

    let unknown = unknown_keys::warnings(node, &plan, &checked.keys, deadline).await;
    let views = plan.views.iter().filter(|view| view.keys.iter().any(|(name, _)| join_keys.contains(name)));
    let sources = Vec::from_iter(plan.sources.iter().filter(|source| source.has_any_key(&join_keys)));
    let response = v1::EraseResponse {
        control_index: None,
        keys: checked.keys.len() as u32,
        views: views.map(|view| view.name.clone()).collect(),
        sources: sources.iter().map(|source| source.name.clone()).collect(),
        warnings: [checked.warnings, unknown, shared_record_warnings(&plan, &join_keys)].concat(),
    };
    if request.dry_run {
        return Ok(response);
    }

    let mut index = erase_once(node, &keys, deadline).await?;
    let incomplete =
        |error: ClassifiedError| error.context("a loader may have brought back erased rows; erase the keys again");
    while has_broken_hold(node, index).await.map_err(incomplete)? {
        index = erase_once(node, &keys, deadline).await.map_err(incomplete)?;
    }
    tracing::info!(%index, keys = response.keys, "keys are erased");

    if sources.iter().any(|source| source.has_row_key()) {
        await_deletions(node, index, deadline.min(Instant::now() + DELETIONS_TIMEOUT)).await;
    }
    Ok(v1::EraseResponse { control_index: Some(index.0), ..response })
}

pub(super) async fn verify(
    node: &Node,
    request: v1::VerifyErasureRequest,
) -> Result<v1::VerifyErasureResponse, ClassifiedError> {
    require_level(node)?;
    let keys = CheckedKeys::to_search(&node.plans.latest(), &keys_of(request.keys));
    Ok(node.erasures.verify(keys.map_err(ClassifiedError::invalid)?).await)
}

fn require_level(node: &Node) -> Result<(), ClassifiedError> {
    if node.plans.format_level() < FormatLevel::ERASURES {
        return Err(ClassifiedError::refused("erasures need format level 4; run `featuregrid upgrade` first"));
    }
    Ok(())
}

fn keys_of(keys: Vec<v1::JoinKeyValue>) -> Vec<ErasureKey> {
    keys.into_iter().map(|v1::JoinKeyValue { join_key, value }| ErasureKey { join_key, value }).collect()
}

fn check(plan: &Plan, keys: &[ErasureKey]) -> Result<CheckedKeys, ClassifiedError> {
    let checked = CheckedKeys::to_erase(plan, keys).map_err(ClassifiedError::invalid)?;
    if plan.requested_backfill().is_some() {
        return Err(ClassifiedError::refused(
            "a backfill is running; wait until it has ended, or end it with `featuregrid apply --cancel`",
        ));
    }
    Ok(checked)
}

async fn erase_once(node: &Node, keys: &[ErasureKey], deadline: Instant) -> Result<ControlIndex, ClassifiedError> {
    let index = activate(node, keys, deadline).await.map_err(|error| match error {
        AttemptError::NotErased(error) => error.context("the keys were not erased"),
        AttemptError::Undecided(why) => ClassifiedError::timed_out(format!(
            "it is not known whether the keys were erased: {why}; check `featuregrid members`, then erase them again"
        )),
    })?;
    crash::at(CrashPoint::AfterErasureDecision);
    await_switch(node, index, deadline).await?;
    Ok(index)
}

/// Whether a loader has appended after the activation offsets without knowing the erasure. This can happen because a
/// hold is lost when its node stops.
async fn has_broken_hold(node: &Node, index: ControlIndex) -> Result<bool, ClassifiedError> {
    let history = node.plans.wait_for(index).await;
    let Some(erasure) = history.plan(index).and_then(|plan| plan.erasures.all().last()) else { return Ok(false) };
    for (table, held) in &erasure.request.tables {
        let log = node.segment_logs.of(*table);
        if log.refresh().await?.end > held.log_end
            && log.segment_with(held.log_end).await?.is_none_or(|next| next.head.cursor.ledger.last_erasure < index)
        {
            return Ok(true);
        }
    }
    Ok(false)
}

async fn activate(node: &Node, keys: &[ErasureKey], deadline: Instant) -> Result<ControlIndex, AttemptError> {
    reach(node, &node.all_log_ends().await.map_err(ClassifiedError::from)?, deadline).await?;
    let _permit = timeout_at(deadline.into(), node.erasures.proposals.acquire()).await.map_err(|_| other_change())?;

    let mut backoff = RetryPolicy::OUTAGE.backoff();
    loop {
        let plan = after_repairs(node, deadline).await?;
        // The loaders of an undecided entry stay held: they must not append after its activation offsets.
        let error = match attempt(node, &plan, &check(&plan, keys)?.keys, deadline).await {
            Err(AttemptError::NotErased(error)) => error,
            ended => return ended,
        };
        node.tables.release_holds(&plan).await;
        if error.is_permanent() || !backoff.pause_before(deadline).await {
            return Err(error.into());
        }
    }
}

/// Waits until no repair is running, because the erasure's entry would cancel it. Returns the plan then in force.
async fn after_repairs(node: &Node, deadline: Instant) -> Result<Arc<Plan>, ClassifiedError> {
    loop {
        let plan = node.plans.latest();
        if !plan.backfill().is_some_and(|backfill| backfill.is_repair()) {
            return Ok(plan);
        }
        timeout_at(deadline.into(), node.plans.wait_for_change(&plan)).await.map_err(|_| {
            ClassifiedError::unavailable("a backfill is repairing lookups; try again when it has ended")
        })?;
    }
}

async fn attempt(
    node: &Node,
    plan: &Plan,
    keys: &[ErasureKey],
    deadline: Instant,
) -> Result<ControlIndex, AttemptError> {
    let mut request = plan.erasures.request(keys, ErasureSalt([entropy::number(), entropy::number()]), clock::wall());
    request.tables = node.tables.hold_for_erasure(plan, &request, deadline).await?;
    let ends = request.tables.iter().map(|(table, held)| (PartitionId::of_table(*table), held.log_end));
    let ends = OffsetVector(ends.collect());
    reach(node, &ends, deadline).await?;

    let change = ControlChange::Erase { definitions: node.plans.text(plan.index).to_string(), request: request.into() };
    node.activate(&change, plan.revision(), deadline.into()).await.map(|applied| applied.index).map_err(|error| {
        match error {
            ApplyError::Superseded | ApplyError::Refused(_) => other_change().into(),
            // Only an aborted entry ends the wait early.
            ApplyError::Timeout(why) if Instant::now() < deadline => {
                ClassifiedError::unavailable(format!("{why}; check `featuregrid members`, then try again")).into()
            }
            ApplyError::Timeout(why) => AttemptError::Undecided(why),
            ApplyError::Ended => AttemptError::Undecided("the lease of this node has ended".to_owned()),
        }
    })
}

fn other_change() -> ClassifiedError {
    ClassifiedError::aborted("the cluster is making another change; try again when that has ended")
}

/// Waits until the offsets of the next activation cannot be below `ends`.
async fn reach(node: &Node, ends: &OffsetVector, deadline: Instant) -> Result<(), ClassifiedError> {
    // A node without replicas, such as a drained one, has only the snapshots of the others to go by.
    let has_replicas = || !node.router.replicas().view().fed().is_empty();
    if node.reaches(ends, deadline).await
        && (has_replicas() || timeout_at(deadline.into(), node.make_durable(ends)).await.is_ok())
    {
        return Ok(());
    }

    Err(match node.progress.any_halted() {
        Some(_) => ClassifiedError::refused("a partition is halted before its end; see `featuregrid status`"),
        None => ClassifiedError::unavailable(
            "the cluster has not read its logs to the end; see `featuregrid status`, or use a longer timeout",
        ),
    })
}

/// Waits until every serving node has activated the entry `index`. Shards need no check, because they answer only under
/// the definitions of the node that was called.
async fn await_switch(node: &Node, index: ControlIndex, deadline: Instant) -> Result<(), ClassifiedError> {
    let Some(members) = &node.cluster_members else { return Ok(()) };
    let mut backoff = RetryPolicy::TRANSITION.backoff();
    while let Some(behind) =
        members.all().into_iter().find(|member| member.is_up() && member.serves && member.index < index)
    {
        if !backoff.pause_before(deadline).await {
            return Err(ClassifiedError::timed_out(format!(
                "the keys are erased, but node {} may still return them; check its connection to the object store",
                behind.name
            )));
        }
    }
    Ok(())
}

/// Waits until all nodes have applied the deletions of rows, which also change the aggregates of other entities.
async fn await_deletions(node: &Node, index: ControlIndex, deadline: Instant) {
    let mut backoff = RetryPolicy::OUTAGE.backoff();
    while timeout_at(deadline.into(), node.erasures.is_passed(index)).await == Ok(false) {
        let has_time = backoff.pause_before(deadline).await;
        if !has_time {
            break;
        }
    }
}
