//! Detects two misconfigurations of a starting node:
//!
//! - The node's store is empty, while its *seeds* (the configured addresses of other nodes) already form a cluster.
//!   Starting would create a second cluster.
//! - The store is in use by nodes that this node cannot reach.
//!
//! Either is reported as an *obstacle*, a reason for waiting that the node's status shows. In addition,
//! `stores` checks that all members use the same copy of the store.
//!
//! The users of a store are found by their leases. Each run of a node's process, an *incarnation*, holds one lease
//! object. A lease can outlive its process, so its holder is only a *candidate* until `confirm` has probed it.

mod leases;
mod stores;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use featuregrid_actors::ownership::placement::AwaitedMembers;
use featuregrid_actors::ports::ObjectKey;
use featuregrid_base::error::StoreTimeoutError;
use featuregrid_base::obstacles::{ObstacleCause, ObstacleReporter};
use featuregrid_base::tasks::{self, TaskHandle, TaskKind};
use featuregrid_object_store::object::ObjectStore;
use featuregrid_object_store::read::{get, try_get};
use featuregrid_object_store::record::get_or_create;
use featuregrid_protocol::codec;
use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::ids::{ControlIndex, Incarnation};
use featuregrid_protocol::lease::NodeName;
use futures_util::future::join_all;

use self::leases::StoredLeases;
pub use self::stores::{require_same_store, require_store_of_seeds};
use super::peers::{ClusterMembers, JoinedSeed};
use crate::state::plans::PlanRegistry;

/// The pause between checks for another process with this node's name. Each check lists the leases and writes a
/// liveness probe, and the wait may last for hours.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The holder of a lease is reported if it is unknown in two listings this far apart.
const LISTING_INTERVAL: Duration = Duration::from_secs(5);
/// The first entry of the control log, which is written when a cluster is created.
const GENESIS: ObjectKey = ObjectKey::Control(ControlIndex(0));

/// Returns immediately unless the store is empty while a seed is a member of a cluster. In that case, waits until the
/// store contains a cluster, even if the seeds stop: they may be restarting with the same wrong setting.
async fn refuse_second_cluster(members: &ClusterMembers, store: &dyn ObjectStore) -> Result<(), StoreTimeoutError> {
    if has_cluster(store).await? {
        return Ok(());
    }
    let Some(JoinedSeed { address, store: other }) = members.joined_seed().await else { return Ok(()) };
    let other = other.unwrap_or_else(|| "another store".to_owned());

    let obstacle = ObstacleReporter::new(ObstacleCause::Cluster);
    // The seed may have created its cluster in this store a moment ago.
    while !has_cluster(store).await? {
        obstacle.report(
            format!(
                "a cluster in {}, which is empty, while the seed {address} serves one from {other}",
                store.location()
            ),
            "correct store.url; for a second cluster, set other seeds; to start over, stop all nodes first",
        );
        tokio::time::sleep(LISTING_INTERVAL).await;
    }
    Ok(())
}

/// Waits until the node may acquire its lease. Returns the task that reports unreachable users of the store.
///
/// # Errors
///
/// The store does not answer.
pub async fn prepare(
    members: &Arc<ClusterMembers>,
    store: &Arc<dyn ObjectStore>,
) -> Result<TaskHandle, StoreTimeoutError> {
    refuse_second_cluster(members, &**store).await?;
    let watched = (Arc::clone(members), Arc::clone(store));
    let mut report_while_waiting = None;
    let leases = loop {
        let leases = StoredLeases::load(&**store).await;
        if !is_name_in_use(members, &**store, &leases).await {
            break leases;
        }
        report_while_waiting.get_or_insert_with(|| {
            tasks::spawn(TaskKind::ClusterJoin, watched.clone(), |(members, store)| report_unreachable(members, store))
        });
        tokio::time::sleep(POLL_INTERVAL).await;
    };

    // The leases also tell which other nodes to wait for during the join.
    members.prepare_join(Arc::clone(store), AwaitedMembers::of(members.node(), &leases.listed, &leases.open));
    Ok(tasks::spawn(TaskKind::ClusterJoin, watched, |(members, store)| async move {
        // Until its gossip has started, the node can reach nobody, and would take its own lease for another node's.
        while members.incarnation().is_none() {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        report_unreachable(members, store).await;
    }))
}

/// Whether another installation seems to use the store, and has a running node with this node's name. Starting would
/// take over the lease of that node, which would then stop.
async fn is_name_in_use(members: &ClusterMembers, store: &dyn ObjectStore, leases: &StoredLeases) -> bool {
    let (same_name, other_names): (Vec<_>, Vec<_>) =
        leases.candidates().into_iter().partition(|holder| holder.node == members.node());
    let Some(&newest) = same_name.last() else { return false };
    // Only nodes with other names indicate another installation. A holder of the same name alone may be this node's
    // previous process.
    if other_names.is_empty() {
        return false;
    }
    // If a seed is a member of a cluster, this node is joining that cluster, and is no second installation.
    if members.joined_seed().await.is_some() {
        return false;
    }
    leases.confirm(store, newest).await
}

/// Stores the name of the node as soon as the cluster's format level (the version of what nodes may write) allows it.
pub fn store_name(members: &ClusterMembers, store: Arc<dyn ObjectStore>, plans: Arc<PlanRegistry>) -> TaskHandle {
    let key = ObjectKey::NodeName(members.node());
    let name = NodeName(members.name().to_owned());
    tasks::spawn(TaskKind::ClusterJoin, (store, plans, key, name), |(store, plans, key, name)| async move {
        loop {
            let may_store = plans.format_level() >= FormatLevel::NODE_NAMES;
            if may_store && get_or_create(&*store, key.clone(), &name).await.is_ok() {
                break;
            }
            tokio::time::sleep(LISTING_INTERVAL).await;
        }
    })
}

/// Reports the running lease holders that gossip cannot reach. Ends when this node serves and reaches all of them.
async fn report_unreachable(members: Arc<ClusterMembers>, store: Arc<dyn ObjectStore>) {
    let obstacle = ObstacleReporter::new(ObstacleCause::Cluster);
    let mut previously_unknown = BTreeSet::new();
    // The holders that did not answer a liveness probe, and so are not running.
    let mut silent = BTreeSet::new();
    loop {
        let leases = StoredLeases::load(&*store).await;
        let known = members.all();
        let is_unknown =
            |holder: &Incarnation| !known.iter().any(|peer| peer.member.incarnation == *holder && peer.is_up());
        let unknown: BTreeSet<Incarnation> =
            leases.candidates().difference(&silent).copied().filter(is_unknown).collect();

        // Gossip needs time to discover a node, so probe only the holders that were unknown in the previous round too.
        let still_unknown = || unknown.intersection(&previously_unknown).copied();
        let probes = join_all(still_unknown().map(|holder| leases.confirm(&*store, holder))).await;
        let mut names = Vec::new();
        for (holder, is_running) in still_unknown().zip(probes) {
            if is_running {
                names.push(display_name(&*store, holder).await);
            } else {
                silent.insert(holder);
            }
        }

        names.sort();
        match names.is_empty() {
            true => obstacle.clear(),
            false => obstacle.report(
                format!("nodes that use {} and that this one cannot reach: {}", store.location(), names.join(", ")),
                "a second cluster needs its own store.url; to join these nodes, check seeds, gossip keys and network",
            ),
        }

        if unknown.is_empty() && members.is_serving() {
            return;
        }
        previously_unknown = unknown;
        tokio::time::sleep(LISTING_INTERVAL).await;
    }
}

/// The stored name of the holder's node, or a description with its id if the name cannot be read.
async fn display_name(store: &dyn ObjectStore, holder: Incarnation) -> String {
    if let Ok(Some(object)) = try_get(store, &ObjectKey::NodeName(holder.node), None).await
        && let Ok(NodeName(name)) = codec::decode(&object.bytes)
    {
        return name;
    }
    format!("the node with the id {}", holder.node.0)
}

/// Whether a node has started in this store before.
///
/// # Errors
///
/// The store does not answer.
pub async fn has_cluster(store: &dyn ObjectStore) -> Result<bool, StoreTimeoutError> {
    Ok(get(store, &GENESIS, None).await?.is_some())
}
