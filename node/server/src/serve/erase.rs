//! The `Erase` and `VerifyErasure` calls: converts their messages for the erasure service.

use std::time::Instant;

use featuregrid_base::error::ClassifiedError;
use featuregrid_protocol::erasure::ErasureKey;
use featuregrid_protocol::wire::v1;

use crate::node::Node;

pub(super) async fn erase(
    node: &Node,
    request: v1::EraseRequest,
    deadline: Instant,
) -> Result<v1::EraseResponse, ClassifiedError> {
    let mut prepared = node.erasures.prepare(keys_of(request.keys), deadline).await?;
    let index = if request.dry_run { None } else { Some(node.erasures.erase(&mut prepared, deadline).await?) };
    Ok(v1::EraseResponse {
        control_index: index.map(|index| index.0),
        keys: prepared.key_count as u32,
        views: prepared.views,
        sources: prepared.sources,
        warnings: prepared.warnings,
    })
}

pub(super) async fn verify(
    node: &Node,
    request: v1::VerifyErasureRequest,
) -> Result<v1::VerifyErasureResponse, ClassifiedError> {
    node.erasures.verify(&keys_of(request.keys)).await
}

fn keys_of(keys: Vec<v1::JoinKeyValue>) -> Vec<ErasureKey> {
    keys.into_iter().map(|v1::JoinKeyValue { join_key, value }| ErasureKey { join_key, value }).collect()
}
