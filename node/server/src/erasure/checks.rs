//! The preconditions of an erasure: the format level, valid keys, and no running backfill.

use std::sync::Arc;
use std::time::Instant;

use featuregrid_actors::erasure::CheckedKeys;
use featuregrid_base::error::ClassifiedError;
use featuregrid_protocol::erasure::ErasureKey;
use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::plan::Plan;
use tokio::time::timeout_at;

use crate::services::NodeServices;

pub(super) fn require_level(services: &NodeServices) -> Result<(), ClassifiedError> {
    if services.plans.format_level() < FormatLevel::ERASURES {
        return Err(ClassifiedError::refused("erasures need format level 4; run `featuregrid upgrade` first"));
    }
    Ok(())
}

pub(super) fn check_keys(plan: &Plan, keys: &[ErasureKey]) -> Result<CheckedKeys, ClassifiedError> {
    CheckedKeys::to_erase(plan, keys).map_err(ClassifiedError::invalid)
}

/// Waits for the end of a backfill or an import that someone has requested. Returns the plan then in force.
pub(super) async fn after_requested_backfill(
    services: &NodeServices,
    deadline: Instant,
) -> Result<Arc<Plan>, ClassifiedError> {
    loop {
        let plan = services.plans.latest();
        if plan.requested_backfill().is_none() {
            return Ok(plan);
        }
        timeout_at(deadline.into(), services.plans.wait_for_change(&plan)).await.map_err(|_| {
            ClassifiedError::refused(
                "a backfill is running, and nothing was erased; see its progress in `featuregrid status`, and wait for it with a longer timeout",
            )
        })?;
    }
}
