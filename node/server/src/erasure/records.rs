//! Reads and writes the small objects (*records*) that track the progress of erasures, which delete all data of some
//! keys. The object store has one record for the cluster, and one for each node. A damaged record is treated as no
//! progress, and the next write replaces it.

use std::collections::BTreeSet;
use std::time::Duration;

use featuregrid_actors::erasure::ErasureMember;
use featuregrid_actors::ports::{ObjectKey, ObjectPrefix};
use featuregrid_base::error::ClassifiedError;
use featuregrid_object_store::read::list;
use featuregrid_object_store::record::{RecordError, get_stored, update};
use featuregrid_protocol::codec::StoredRecord;
use featuregrid_protocol::ids::{Incarnation, NodeId};
use featuregrid_protocol::lease::NodeName;
use featuregrid_protocol::limits::STORE_READS_MAX;
use futures_util::future::try_join_all;

use crate::services::{LiveMember, NodeServices};

const WRITE_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) async fn read<T: StoredRecord>(services: &NodeServices, key: ObjectKey) -> Result<Option<T>, RecordError> {
    match get_stored(&*services.objects, &key).await {
        Err(RecordError::Damaged(..)) => Ok(None),
        stored => stored,
    }
}

/// Applies `modify` to a stored record, provided that this node holds its lease (its right to write). Returns whether
/// the change was stored.
pub(super) async fn change<T>(services: &NodeServices, key: ObjectKey, modify: impl Fn(&mut T)) -> bool
where
    T: StoredRecord + Clone + Default,
{
    if !services.ownership.is_leased() {
        return false;
    }

    let written = update::<T>(&*services.objects, &key, WRITE_TIMEOUT, |stored| {
        let mut record = stored.ok().flatten().unwrap_or_default();
        modify(&mut record);
        Ok(Some(record))
    });
    written.await.is_ok()
}

/// The progress of all live nodes. `boot` numbers the runs of a node's process, and progress that an earlier run has
/// stored is ignored.
pub(super) async fn live_members(services: &NodeServices) -> Result<Vec<ErasureMember>, RecordError> {
    let read_member = |member: LiveMember| async move {
        let Incarnation { node, boot } = incarnation(services, &member);
        let stored = read(services, ObjectKey::NodeErasure(node)).await?;
        Ok(ErasureMember::new(member.name, Some(boot), stored.unwrap_or_default()))
    };
    try_join_all(services.live_members().into_iter().map(read_member)).await
}

/// The progress of all nodes that were ever members and are not live now, sorted by name.
pub(super) async fn absent_members(services: &NodeServices) -> Result<Vec<ErasureMember>, ClassifiedError> {
    let live = BTreeSet::from_iter(live_incarnations(services).into_iter().map(|live| live.node));
    let names = list(&*services.objects, ObjectPrefix::NodeNames).await?;
    let absent = Vec::from_iter(names.iter().filter_map(|listed| match listed.key {
        ObjectKey::NodeName(node) if !live.contains(&node) => Some(node),
        _ => None,
    }));

    let mut members = Vec::new();
    for nodes in absent.chunks(STORE_READS_MAX) {
        members.extend(try_join_all(nodes.iter().map(|node| absent_member(services, *node))).await?);
    }
    members.sort_by(|one, other| one.name.cmp(&other.name));
    Ok(members)
}

async fn absent_member(services: &NodeServices, node: NodeId) -> Result<ErasureMember, RecordError> {
    let name = read(services, ObjectKey::NodeName(node)).await?.map_or_else(|| node.to_string(), |NodeName(name)| name);
    Ok(ErasureMember::new(name, None, read(services, ObjectKey::NodeErasure(node)).await?.unwrap_or_default()))
}

pub(super) fn live_incarnations(services: &NodeServices) -> Vec<Incarnation> {
    services.live_members().iter().map(|member| incarnation(services, member)).collect()
}

/// The current run of a member's process. The member without a `peer` is this node.
fn incarnation(services: &NodeServices, member: &LiveMember) -> Incarnation {
    member.peer.as_ref().map_or(services.me, |peer| peer.member)
}
