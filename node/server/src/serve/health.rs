//! The `GetFeatureHealth` and `SetHealthReference` calls, which report the distributions of served values and set the
//! reference that they are compared with.

use featuregrid_access::{AccessRole, CallerIdentity};
use featuregrid_actors::health::{ProfileRecord as _, ReferenceProfiles};
use featuregrid_base::error::ClassifiedError;
use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::wire::v1;
use tonic::Status;

use super::requested::find_with_advice;
use super::rights::CallerRights;
use crate::node::Node;

pub(super) async fn get(
    node: &Node,
    caller: &CallerIdentity,
    request: &v1::GetFeatureHealthRequest,
) -> Result<v1::GetFeatureHealthResponse, Status> {
    let plan = node.router.plan();
    let is_named = !request.view.is_empty() || !request.feature.is_empty();
    let rights = CallerRights::new(caller, &plan, &[AccessRole::Read, AccessRole::Operate]);
    let mut report = if is_named {
        rights.require_feature(&request.view, &request.feature)?;
        let (view, feature) = find_with_advice(&plan, &request.view, &request.feature)?;
        node.health.report(&plan, Some(view), feature).await
    } else {
        node.health.report(&plan, None, None).await
    };

    // Remove what the caller may not see.
    report.features.retain(|health| rights.sees_feature(&health.view, &health.feature));
    if rights.is_limited()
        && let Some(reference) = &mut report.reference
    {
        reference.file.clear();
    }
    let hidden = rights.hidden_names();
    report.warnings.retain(|warning| !hidden.occur_in(warning));
    Ok(report)
}

pub(super) async fn set_reference(node: &Node, request: &v1::SetHealthReferenceRequest) -> Result<(), Status> {
    node.plans
        .format_level()
        .require(FormatLevel::HEALTH_PROFILES, "a health reference")
        .map_err(ClassifiedError::from)?;

    let reference = if request.clear { None } else { Some(decode_reference(&request.profiles)?) };
    Ok(node.health.set_reference(reference).await?)
}

/// Decodes and validates the *profiles* of a reference: the expected distribution of each feature.
fn decode_reference(bytes: &[u8]) -> Result<ReferenceProfiles, Status> {
    if let Ok(profiles) = ReferenceProfiles::decode(bytes)
        && !profiles.features.is_empty()
        && profiles.features.values().all(|(_, profile)| profile.is_consistent())
    {
        return Ok(profiles);
    }
    Err(Status::invalid_argument("the profiles are damaged; use `featuregrid health reference`"))
}
