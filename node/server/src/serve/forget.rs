//! The `ForgetMember` call: deletes the stored records of a node that is gone for good. The node's last lease stays, so
//! that a later node with the same name continues the numbering of its runs (incarnations).

use featuregrid_actors::ports::{ObjectKey, ObjectPrefix};
use featuregrid_base::error::ClassifiedError;
use featuregrid_object_store::read::list;
use featuregrid_object_store::record::get_stored;
use featuregrid_object_store::write::delete;
use featuregrid_protocol::ids::NodeId;
use featuregrid_protocol::lease::Lease;
use featuregrid_protocol::sinks::SinkPositions;
use featuregrid_protocol::wire::v1;

use crate::cluster::peers::node_of;
use crate::node::Node;

pub(super) async fn forget(node: &Node, name: &str) -> Result<v1::ForgetMemberResponse, ClassifiedError> {
    let store = &*node.objects;
    let absent = node_of(name);
    let Some(newest) = list(store, ObjectPrefix::LeasesOf(absent)).await?.pop() else {
        return Err(ClassifiedError::invalid(format!("the cluster has never had a node `{name}`")));
    };
    // An open lease can still be renewed by its holder.
    if get_stored::<Lease>(store, &newest.key).await?.is_none_or(|lease| lease.state.is_open()) {
        return Err(ClassifiedError::refused(format!(
            "node `{name}` may still be running; stop it, and wait until its ranges are taken over"
        )));
    }

    let kept_sink_positions = has_newest_sink_positions(node, absent).await?;
    if !kept_sink_positions {
        delete(store, &ObjectKey::SinkPositions(absent)).await?;
    }
    delete(store, &ObjectKey::NodeName(absent)).await?;
    delete(store, &ObjectKey::NodeErasure(absent)).await?;
    tracing::info!(node = name, kept_sink_positions, "forgot an absent node");
    Ok(v1::ForgetMemberResponse { kept_sink_positions })
}

/// Whether `absent` has stored a sink position (how far a current sink has delivered) beyond those of all live nodes.
async fn has_newest_sink_positions(node: &Node, absent: NodeId) -> Result<bool, ClassifiedError> {
    let store = &*node.objects;
    let Some(mut positions) = get_stored::<SinkPositions>(store, &ObjectKey::SinkPositions(absent)).await? else {
        return Ok(false);
    };
    positions.retain_sinks_of(&node.plans.latest());

    let mut of_live_nodes = SinkPositions::default();
    for member in node.live_members() {
        // The member without a `peer` is this node.
        let live = member.peer.as_ref().map_or(node.me, |peer| peer.member).node;
        if live != absent {
            of_live_nodes.merge(get_stored(store, &ObjectKey::SinkPositions(live)).await?.unwrap_or_default());
        }
    }
    Ok(!of_live_nodes.covers(&positions))
}
