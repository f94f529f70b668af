//! The preconditions of an erasure: the format level, valid keys, and no running backfill.

use featuregrid_actors::erasure::CheckedKeys;
use featuregrid_base::error::ClassifiedError;
use featuregrid_protocol::erasure::ErasureKey;
use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::plan::Plan;

use crate::services::NodeServices;

pub(super) fn require_level(services: &NodeServices) -> Result<(), ClassifiedError> {
    if services.plans.format_level() < FormatLevel::ERASURES {
        return Err(ClassifiedError::refused("erasures need format level 4; run `featuregrid upgrade` first"));
    }
    Ok(())
}

pub(super) fn check_keys(plan: &Plan, keys: &[ErasureKey]) -> Result<CheckedKeys, ClassifiedError> {
    let checked = CheckedKeys::to_erase(plan, keys).map_err(ClassifiedError::invalid)?;
    if plan.requested_backfill().is_some() {
        return Err(ClassifiedError::refused(
            "a backfill is running; wait until it has ended, or end it with `featuregrid apply --cancel`",
        ));
    }
    Ok(checked)
}
