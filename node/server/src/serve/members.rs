//! Admin calls for cluster members and range ownership. Move and drain requests are forwarded to the responsible node.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use featuregrid_actors::ownership::TransferError;
use featuregrid_actors::ownership::placement::MemberIntent;
use featuregrid_actors::shard::HotKey;
use featuregrid_protocol::ids::NodeId;
use featuregrid_protocol::key;
use featuregrid_protocol::range::RangeId;
use featuregrid_protocol::wire::v1;
use tonic::Status;

use crate::cluster::peers::PeerCalls;
use crate::cluster::peers::{ClusterMember, ClusterMembers};
use crate::node::Node;

/// Snapshot sizes are optional in the listing of ranges, so it waits only briefly for an unresponsive node.
const SIZES_TIMEOUT: Duration = Duration::from_secs(1);

fn all(node: &Node) -> Vec<ClusterMember> {
    node.cluster_members.as_ref().map_or_else(Vec::new, |cluster_members| cluster_members.all())
}

/// The addresses at which clients can read.
pub(super) fn addresses(node: &Node) -> Vec<String> {
    let serving = all(node).into_iter().filter(|member| member.state() != "down" && !member.address.is_empty());
    serving.map(|member| member.address).collect()
}

pub(super) fn members(node: &Node) -> v1::GetMembersResponse {
    let member = |peer: ClusterMember| v1::Member {
        state: peer.state().to_owned(),
        name: peer.name,
        zone: peer.member.zone.to_string(),
        weight: peer.member.weight,
        address: peer.address,
        gossip: peer.member_id.address.to_string(),
        boot: peer.member.incarnation.boot,
        ranges: peer.owned as u32,
        held: peer.held as u32,
        control_index: peer.index.0,
        is_self: peer.member.incarnation == node.me,
    };
    v1::GetMembersResponse { members: all(node).into_iter().map(member).collect() }
}

fn busy_key(busy: &HotKey) -> v1::BusyKey {
    v1::BusyKey { parts: key::parts(&busy.key), per_mille: busy.per_mille }
}

pub(super) async fn ranges(node: &Node, request: &v1::GetRangesRequest) -> v1::GetRangesResponse {
    let busy = if request.busy { node.router.busy().await } else { BTreeMap::new() };
    let sizes = if request.sizes { snapshot_bytes(node).await } else { BTreeMap::new() };
    let peers = all(node);
    let placement = node.ownership.placement();
    let owned = node.ownership.owned().all();
    let claims =
        node.cluster_members.as_ref().map(|cluster_members| cluster_members.advertised_claims()).unwrap_or_default();

    let name = |id: NodeId| {
        let found = peers.iter().find(|peer| peer.member.node() == id);
        found.map_or_else(|| id.to_string(), |peer| peer.name.clone())
    };
    let describe = |range: RangeId| {
        // This node knows its own ranges. The other owners are known from the claims that peers advertise.
        let local = owned.get(&range).map(|manifest| (node.me.node, manifest.epoch));
        let owner = local.or_else(|| claims.owner(range).map(|incarnation| (incarnation.node, claims.epoch(range))));
        v1::Range {
            range: range.to_string(),
            owner: owner.map(|(owner, _)| name(owner)).unwrap_or_default(),
            epoch: owner.map(|(_, epoch)| epoch.0).unwrap_or_default(),
            placed: placement.replicas(range).iter().map(|id| name(*id)).collect(),
            busy: busy.get(&range).into_iter().flatten().map(busy_key).collect(),
            snapshot_bytes: sizes.get(&range).copied(),
        }
    };
    v1::GetRangesResponse { ranges: RangeId::split_evenly(node.router.ranges()).into_iter().map(describe).collect() }
}

/// The snapshot size of each range, omitting the ranges of nodes that do not answer.
async fn snapshot_bytes(node: &Node) -> BTreeMap<RangeId, u64> {
    let deadline = Instant::now() + SIZES_TIMEOUT;
    let replies = node.ask_members(node.ownership.owned().snapshot_bytes(), deadline, PeerCalls::snapshot_bytes).await;
    replies.into_iter().filter_map(|answer| answer.reply.ok()).flatten().collect()
}

fn require_cluster(node: &Node) -> Result<&ClusterMembers, Status> {
    let single_node = || {
        Status::failed_precondition("this is a single node; start it with --gossip and --seeds, and start other nodes")
    };
    node.cluster_members.as_deref().ok_or_else(single_node)
}

/// Finds a live member by name.
fn find(cluster_members: &ClusterMembers, name: &str) -> Result<ClusterMember, Status> {
    let all = cluster_members.all();
    let names = all.iter().filter(|peer| peer.is_up()).map(|peer| peer.name.as_str()).collect::<Vec<_>>().join(", ");
    let found = all.iter().find(|peer| peer.name == name && peer.is_up()).cloned();
    found.ok_or_else(|| Status::not_found(format!("there is no node `{name}`; available: {names}")))
}

pub(super) async fn move_range(node: &Node, request: &v1::MoveRangeRequest) -> Result<v1::MoveRangeResponse, Status> {
    let cluster_members = require_cluster(node)?;
    let range: RangeId = request.range.parse().map_err(|error| Status::invalid_argument(format!("{error}")))?;
    // A cluster with 2^n ranges identifies each by a prefix of n hash bits.
    if u32::from(range.bits) != node.router.ranges().trailing_zeros() {
        return Err(Status::invalid_argument(format!(
            "there is no range {range}; the cluster has {} ranges",
            node.router.ranges()
        )));
    }

    let to = find(cluster_members, &request.node)?.member.incarnation;
    if node.ownership.owned().of(range).is_some() {
        let transferred = node.ownership.transfer(range, to).await;
        transferred.map_err(|error| match error {
            TransferError::NotOwner(_) | TransferError::InProgress(_) => Status::unavailable(error.to_string()),
            TransferError::TargetIsSelf(_) => Status::failed_precondition(error.to_string()),
        })?;
    } else {
        let no_owner = || Status::unavailable(format!("{range} has no owner at the moment; try again"));
        cluster_members.request_transfer(
            cluster_members.advertised_claims().owner(range).ok_or_else(no_owner)?.node,
            range,
            to,
        );
    }
    Ok(v1::MoveRangeResponse {})
}

pub(super) fn drain(node: &Node, request: &v1::DrainRequest) -> Result<v1::DrainResponse, Status> {
    let cluster_members = require_cluster(node)?;
    let leaving = match request.node.as_str() {
        "" => cluster_members.node(),
        name => find(cluster_members, name)?.member.node(),
    };
    if !request.undo && !cluster_members.has_successors(leaving) {
        return Err(Status::failed_precondition("there is no other node for its ranges; start one first"));
    }

    cluster_members.request_intent(leaving, if request.undo { MemberIntent::Stay } else { MemberIntent::Leave });
    Ok(v1::DrainResponse {})
}
