//! Finds the members and seeds of the cluster that run on another store than this node.
//!
//! All copies of a store have the same cluster id, so their nodes find each other by gossip. They would serve different
//! definitions and erasures under one address, and each side would own all ranges.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use featuregrid_base::error::ClassifiedError;
use featuregrid_base::obstacles::{ObstacleCause, ObstacleReporter};
use featuregrid_base::tasks::{self, TaskHandle, TaskKind};
use featuregrid_object_store::object::ObjectStore;
use featuregrid_protocol::ids::Incarnation;
use futures_util::future::join_all;

use super::{LISTING_INTERVAL, display_name, leases};
use crate::cluster::peers::{ClusterMembers, LeaseBytes};

const ADVICE: &str = "give all nodes the same store.url and S3 endpoint; to change them, stop all nodes first";
const REPLY_TIMEOUT: Duration = Duration::from_secs(2);
/// A comparison is repeated if the holder has renewed its lease meanwhile.
const COMPARISONS_MAX: usize = 5;

enum LeaseComparison {
    Equal,
    Different,
    /// The peer runs an earlier release.
    Unsupported,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct RunningPeer {
    address: SocketAddr,
    incarnation: Incarnation,
    /// `None` for a seed that gossip has not found.
    name: Option<String>,
}

#[derive(Clone)]
struct StoreComparison {
    members: Arc<ClusterMembers>,
    store: Arc<dyn ObjectStore>,
    /// The peers that are known to use this store.
    confirmed: BTreeSet<RunningPeer>,
}

impl StoreComparison {
    /// Describes a peer that uses another store. One that does not answer is asked again by the next call.
    async fn find_other(&mut self) -> Option<String> {
        let mut peers = self.running_peers().await;
        self.confirmed.retain(|known| peers.contains(known));
        peers.retain(|peer| !self.confirmed.contains(peer));

        let verdicts = join_all(peers.iter().map(|peer| self.is_own_store(peer))).await;
        for (peer, is_own_store) in peers.into_iter().zip(verdicts) {
            match is_own_store {
                Some(true) => self.confirmed.extend([peer]),
                Some(false) => return Some(self.describe(peer).await),
                None => {}
            }
        }
        None
    }

    /// The live members, and the seeds of this cluster that are not among them. Gossip alone is not enough: a node on
    /// an old copy repeats one of its earlier incarnations, and the other nodes ignore it.
    async fn running_peers(&self) -> Vec<RunningPeer> {
        let mut peers = Vec::new();
        for peer in self.members.all() {
            if peer.is_up() && peer.member.node() != self.members.node() {
                let (address, incarnation) = (peer.member_id.address, peer.member.incarnation);
                peers.push(RunningPeer { address, incarnation, name: Some(peer.name) });
            }
        }

        let mut seeds = self.members.seed_addresses().await;
        seeds.retain(|seed| peers.iter().all(|peer| peer.address != *seed));
        let running_seeds = join_all(seeds.into_iter().map(|address| self.identify(address))).await;
        peers.extend(running_seeds.into_iter().flatten());
        peers
    }

    /// `None` if no node of this cluster answers at the address.
    async fn identify(&self, address: SocketAddr) -> Option<RunningPeer> {
        let call = self.members.calls_at(address).incarnation();
        let incarnation = tokio::time::timeout(REPLY_TIMEOUT, call).await.ok()?.ok()?;
        Some(RunningPeer { address, incarnation, name: None })
    }

    async fn describe(&self, peer: RunningPeer) -> String {
        let own = self.store.location();
        let place = match self.members.store_of(peer.address).await {
            Some(location) if location == own => format!(", which has the same URL {own} on another server or disk"),
            Some(location) => format!(", at {location} instead of {own}"),
            None => String::new(),
        };
        let name = match peer.name {
            Some(name) => name,
            None => display_name(&*self.store, peer.incarnation).await,
        };
        format!("{name} ({}) uses another copy of the store{place}", peer.address)
    }

    /// Two nodes use the same store if they read the same leases. A copy may contain the lease of one of them, but the
    /// other was written after the copy was made. Locations would not tell: copies on two servers can have the same
    /// one, and a folder can be mounted in several places.
    ///
    /// `None` if that cannot be told at present.
    async fn is_own_store(&self, peer: &RunningPeer) -> Option<bool> {
        for holder in [self.members.incarnation()?, peer.incarnation] {
            match self.compare_lease(peer, holder).await? {
                LeaseComparison::Equal => {}
                LeaseComparison::Different => return Some(false),
                LeaseComparison::Unsupported => return self.probe_earlier_release(peer).await,
            }
        }
        Some(true)
    }

    async fn compare_lease(&self, peer: &RunningPeer, holder: Incarnation) -> Option<LeaseComparison> {
        for _ in 0..COMPARISONS_MAX {
            let before = LeaseBytes::read(&*self.store, holder).await.ok()?;
            let call = self.members.calls_at(peer.address).lease(holder);
            let Some(of_peer) = tokio::time::timeout(REPLY_TIMEOUT, call).await.ok()?.ok()? else {
                return Some(LeaseComparison::Unsupported);
            };
            if of_peer == before {
                return Some(LeaseComparison::Equal);
            }
            // Each write of a lease has a new nonce, so equal bytes prove that nothing was written in between.
            if LeaseBytes::read(&*self.store, holder).await.ok()? == before {
                return Some(LeaseComparison::Different);
            }
        }
        None
    }

    async fn probe_earlier_release(&self, peer: &RunningPeer) -> Option<bool> {
        if self.members.store_of(peer.address).await? == self.store.location() {
            return Some(true);
        }
        let renews_here = leases::is_renewed(&*self.store, peer.incarnation).await?;
        // A member that has stopped meanwhile renews its lease nowhere.
        (renews_here || self.members.store_of(peer.address).await.is_some()).then_some(renews_here)
    }
}

/// Compares the stores of the peers that a starting node can reach. Returns the task that reports those that it reaches
/// later, for example when a network partition ends.
///
/// # Errors
///
/// A peer uses another store.
pub async fn require_same_store(
    members: &Arc<ClusterMembers>,
    store: &Arc<dyn ObjectStore>,
) -> Result<TaskHandle, ClassifiedError> {
    let mut comparison =
        StoreComparison { members: Arc::clone(members), store: Arc::clone(store), confirmed: BTreeSet::new() };
    if let Some(other) = comparison.find_other().await {
        return Err(ClassifiedError::refused(format!("{other}; {ADVICE}")));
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
