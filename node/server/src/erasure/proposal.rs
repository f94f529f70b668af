//! Proposes and activates the control entry of an erasure (`docs/internals/protocols.md`, section X, rule R1).
//!
//! The entry removes all records of some keys before its activation offsets. So the proposer first waits until the
//! cluster has read its logs to the end. It then *holds* (pauses) the loaders of the affected tables, so that they
//! append no row of these keys after the activation offsets, and activates the entry.
//!
//! A *control entry* is a numbered change that comes into force on all nodes at the same log offsets, its *activation
//! offsets*. A *loader* copies a table's rows to the table's log in the object store, as *segments*.

use std::sync::Arc;
use std::time::Instant;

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
use tokio::time::timeout_at;

use super::ErasureService;
use super::checks::{after_requested_backfill, check_keys};
use super::unread::ErasedLogs;
use crate::cluster::ownership::ApplyError;
use crate::services::NodeServices;

enum AttemptError {
    /// The attempt has certainly failed.
    NotErased(ClassifiedError),
    /// The entry may still be activated.
    Undecided(String),
}

impl From<ClassifiedError> for AttemptError {
    fn from(error: ClassifiedError) -> Self {
        Self::NotErased(error)
    }
}

/// Activates one entry, and waits until every serving node has switched to it.
pub(super) async fn erase_once(
    erasures: &ErasureService,
    keys: &[ErasureKey],
    deadline: Instant,
) -> Result<ControlIndex, ClassifiedError> {
    let index = activate(erasures, keys, deadline).await.map_err(|error| match error {
        AttemptError::NotErased(error) => error.context("the keys were not erased"),
        AttemptError::Undecided(why) => ClassifiedError::timed_out(format!(
            "it is not known whether the keys were erased: {why}; check `featuregrid members`, then erase them again"
        )),
    })?;
    crash::at(CrashPoint::AfterErasureDecision);
    await_switch(&erasures.services, index, deadline).await?;
    Ok(index)
}

/// Whether a loader has appended after the activation offsets without knowing the erasure. This can happen because a
/// hold is lost when its node stops.
pub(super) async fn has_broken_hold(services: &NodeServices, index: ControlIndex) -> Result<bool, ClassifiedError> {
    let history = services.plans.wait_for(index).await;
    let Some(erasure) = history.plan(index).and_then(|plan| plan.erasures.all().last()) else { return Ok(false) };
    for (table, held) in &erasure.request.tables {
        let log = services.segment_logs.of(*table);
        let has_appended = log.refresh().await?.end > held.log_end;
        if !has_appended {
            continue;
        }

        // Each segment records the last erasure that its loader knew.
        let first_after_hold = log.segment_with(held.log_end).await?;
        let knew_erasure = first_after_hold.is_some_and(|segment| segment.head.cursor.ledger.last_erasure >= index);
        if !knew_erasure {
            return Ok(true);
        }
    }
    Ok(false)
}

async fn activate(
    erasures: &ErasureService,
    keys: &[ErasureKey],
    deadline: Instant,
) -> Result<ControlIndex, AttemptError> {
    let ErasureService { services, tables, proposals, .. } = erasures;
    let logs = ErasedLogs::now(services)?;
    await_ingest(services, &logs.ends(services).await?, deadline).await?;
    let _permit = timeout_at(deadline.into(), proposals.acquire()).await.map_err(|_| other_change())?;

    let mut backoff = RetryPolicy::OUTAGE.backoff();
    loop {
        let plan = after_backfills(services, deadline).await?;
        let error = match attempt(erasures, &plan, &check_keys(&plan, keys)?.keys, &logs, deadline).await {
            Ok(index) => return Ok(index),
            // The entry may still be activated, so the loaders stay held.
            Err(undecided @ AttemptError::Undecided(_)) => return Err(undecided),
            Err(AttemptError::NotErased(error)) => error,
        };
        tables.release_holds(&plan).await;
        if error.is_permanent() || !backoff.pause_before(deadline).await {
            return Err(error.into());
        }
    }
}

/// Waits until no backfill is running, because the erasure's entry would cancel it. Returns the plan then in force.
async fn after_backfills(services: &NodeServices, deadline: Instant) -> Result<Arc<Plan>, ClassifiedError> {
    loop {
        let plan = after_requested_backfill(services, deadline).await?;
        // Any other backfill is a repair, which the cluster has started to correct lookups.
        if plan.backfill().is_none() {
            return Ok(plan);
        }
        timeout_at(deadline.into(), services.plans.wait_for_change(&plan)).await.map_err(|_| {
            ClassifiedError::unavailable("a backfill is repairing lookups; try again when it has ended")
        })?;
    }
}

async fn attempt(
    erasures: &ErasureService,
    plan: &Plan,
    keys: &[ErasureKey],
    logs: &ErasedLogs,
    deadline: Instant,
) -> Result<ControlIndex, AttemptError> {
    let ErasureService { services, tables, .. } = erasures;
    let mut request = plan.erasures.request(keys, ErasureSalt([entropy::number(), entropy::number()]), clock::wall());
    request.tables = tables.hold_for_erasure(plan, &request, deadline).await?;
    let ends = request.tables.iter().map(|(table, held)| (PartitionId::of_table(*table), held.log_end));
    let ends = OffsetVector(ends.collect());
    await_ingest(services, &ends, deadline).await?;

    let unread = logs.unread(plan, &request.join_keys);
    let change = ControlChange::erase(services.plans.text(plan.index).to_string(), request, unread);
    services.activate(&change, plan.revision(), deadline.into()).await.map(|applied| applied.index).map_err(|error| {
        match error {
            ApplyError::Superseded | ApplyError::Refused(_) => other_change().into(),
            // A timeout before the deadline means that the entry was aborted, so nothing was erased.
            ApplyError::Timeout(why) if Instant::now() < deadline => {
                ClassifiedError::unavailable(format!("{why}; check `featuregrid members`, then try again")).into()
            }
            ApplyError::Timeout(why) => AttemptError::Undecided(why),
            ApplyError::Ended => AttemptError::Undecided("the lease of this node has ended".to_owned()),
        }
    })
}

fn other_change() -> ClassifiedError {
    ClassifiedError::aborted("the cluster is making another change; try again when it has finished")
}

/// Waits until the offsets of the next activation cannot be below `ends`.
async fn await_ingest(services: &NodeServices, ends: &OffsetVector, deadline: Instant) -> Result<(), ClassifiedError> {
    // An activation takes effect no earlier than the offsets that this node's replicas have reached. A node without
    // replicas, such as a drained one, must wait until the snapshots of the other nodes have reached `ends`.
    let has_replicas = || !services.router.replicas().view().fed().is_empty();
    if services.reaches(ends, deadline).await
        && (has_replicas() || timeout_at(deadline.into(), services.make_durable(ends)).await.is_ok())
    {
        return Ok(());
    }

    let is_halted = ends.0.keys().any(|partition| services.progress.halted(*partition).is_some());
    Err(match is_halted {
        true if services.plans.format_level() < FormatLevel::UNREAD_ERASURES => ClassifiedError::refused(
            "a partition is halted before its end; see `featuregrid status`, or run `featuregrid upgrade`, after which an erasure skips it",
        ),
        true => ClassifiedError::refused("a partition is halted before its end; see `featuregrid status`"),
        false => ClassifiedError::unavailable(format!(
            "{}; see `featuregrid status`, or use a longer timeout",
            services.describe_lag(ends)
        )),
    })
}

/// Waits until every serving node has activated the entry `index`. Shards need no check, because they answer only under
/// the definitions of the node that was called.
async fn await_switch(services: &NodeServices, index: ControlIndex, deadline: Instant) -> Result<(), ClassifiedError> {
    let Some(members) = &services.cluster_members else { return Ok(()) };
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
