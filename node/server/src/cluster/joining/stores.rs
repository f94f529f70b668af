//! Finds the members of the cluster that run on another store than this node.
//!
//! All copies of a store have the same cluster id, so their nodes find each other by gossip. They would serve different
//! definitions and erasures under one address, and each side would own all ranges.

use std::collections::BTreeSet;
use std::sync::Arc;

use featuregrid_base::error::ClassifiedError;
use featuregrid_base::obstacles::{ObstacleCause, ObstacleReporter};
use featuregrid_base::tasks::{self, TaskHandle, TaskKind};
use featuregrid_object_store::object::ObjectStore;
use featuregrid_protocol::ids::Incarnation;
use futures_util::future::join_all;

use super::{LISTING_INTERVAL, leases};
use crate::cluster::peers::{ClusterMember, ClusterMembers};

const ADVICE: &str = "give all nodes the same store.url and S3 endpoint; to change them, stop all nodes first";

#[derive(Clone)]
struct StoreComparison {
    members: Arc<ClusterMembers>,
    store: Arc<dyn ObjectStore>,
    /// The members that are known to use this store.
    confirmed: BTreeSet<Incarnation>,
}

impl StoreComparison {
    /// Describes a member that uses another store. One that does not answer is asked again by the next call.
    async fn find_other(&mut self) -> Option<String> {
        let mut peers = self.members.all();
        peers.retain(|peer| peer.is_up() && peer.member.node() != self.members.node());
        self.confirmed.retain(|known| peers.iter().any(|peer| peer.member.incarnation == *known));
        peers.retain(|peer| !self.confirmed.contains(&peer.member.incarnation));

        let locations = join_all(peers.iter().map(|peer| self.members.store_of(peer))).await;
        for (peer, location) in peers.iter().zip(locations) {
            let Some(location) = location else { continue };
            match self.is_own_store(peer, &location).await {
                Some(true) => self.confirmed.extend([peer.member.incarnation]),
                Some(false) => {
                    let own = self.store.location();
                    return Some(format!(
                        "{} uses another copy of the store, at {location}, than this one at {own}",
                        peer.name
                    ));
                }
                None => {}
            }
        }
        None
    }

    /// `None` if that cannot be told at present.
    async fn is_own_store(&self, peer: &ClusterMember, location: &str) -> Option<bool> {
        // Copies on two servers can have the same location.
        if location == self.store.location() && leases::was_created_in(&*self.store, peer.member.incarnation).await? {
            return Some(true);
        }
        // One store can have several spellings, for example a folder that is mounted in different places.
        let renews_here = leases::is_renewed(&*self.store, peer.member.incarnation).await?;
        // A member that has stopped meanwhile renews its lease nowhere.
        (renews_here || self.members.store_of(peer).await.is_some()).then_some(renews_here)
    }
}

/// Compares the stores of the members that a starting node has discovered. Returns the task that reports those that it
/// discovers later, for example when a network partition ends.
///
/// # Errors
///
/// A member uses another store.
pub async fn require_same_store(
    members: &Arc<ClusterMembers>,
    store: &Arc<dyn ObjectStore>,
) -> Result<TaskHandle, ClassifiedError> {
    let mut comparison =
        StoreComparison { members: Arc::clone(members), store: Arc::clone(store), confirmed: BTreeSet::new() };
    if let Some(other) = comparison.find_other().await {
        return Err(ClassifiedError::refused(format!("the node {other}; {ADVICE}")));
    }

    Ok(tasks::spawn(TaskKind::ClusterJoin, comparison, report_other_stores))
}

async fn report_other_stores(mut comparison: StoreComparison) {
    let obstacle = ObstacleReporter::new(ObstacleCause::Cluster);
    loop {
        tokio::time::sleep(LISTING_INTERVAL).await;
        match comparison.find_other().await {
            Some(other) => obstacle.report(format!("one store for all nodes: {other}"), ADVICE),
            None => obstacle.clear(),
        }
    }
}
