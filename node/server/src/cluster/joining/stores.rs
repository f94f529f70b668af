//! Finds the members and seeds of the cluster that run on another store than this node.
//!
//! All copies of a store have the same cluster id, so their nodes find each other by gossip. They would serve different
//! definitions and erasures under one address, and each side would own all ranges.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;

use featuregrid_base::error::ClassifiedError;
use featuregrid_base::obstacles::{ObstacleCause, ObstacleReporter};
use featuregrid_base::tasks::{self, TaskHandle, TaskKind};
use featuregrid_object_store::object::ObjectStore;
use featuregrid_protocol::ids::{Incarnation, Nonce};
use futures_util::future::join_all;

use super::{LISTING_INTERVAL, display_name, leases};
use crate::cluster::peers::{ClusterMembers, LeaseBytes, PROBE_TIMEOUT, PeerStores};

const ADVICE: &str = "use the same store.url and endpoint on all nodes; to change them, stop all nodes first";
/// A comparison is repeated if the holder has renewed its lease meanwhile.
const COMPARISONS_MAX: usize = 5;

enum LeaseComparison {
    Equal,
    Different,
    /// The peer runs an earlier release.
    Unsupported,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct RunningPeer {
    address: SocketAddr,
    incarnation: Incarnation,
}

#[derive(Clone)]
struct StoreComparison {
    members: Arc<ClusterMembers>,
    store: Arc<dyn ObjectStore>,
    cluster: Nonce,
    /// The peers that are known to use this store.
    confirmed: BTreeSet<RunningPeer>,
    /// The peers that are known to use another store.
    foreign: BTreeSet<RunningPeer>,
}

impl StoreComparison {
    fn new(members: &Arc<ClusterMembers>, store: &Arc<dyn ObjectStore>, cluster: Nonce) -> Self {
        let members = Arc::clone(members);
        let store = Arc::clone(store);
        Self { members, store, cluster, confirmed: BTreeSet::new(), foreign: BTreeSet::new() }
    }

    /// # Errors
    /// A peer uses another store.
    async fn require_same(&mut self) -> Result<(), ClassifiedError> {
        match self.find_other().await {
            Some(other) => Err(ClassifiedError::refused(format!("{other}; {ADVICE}"))),
            None => Ok(()),
        }
    }

    /// Describes a peer that uses another store. One that does not answer is asked again by the next call.
    async fn find_other(&mut self) -> Option<String> {
        let mut peers = self.running_peers().await;
        self.confirmed.retain(|known| peers.contains(known));
        self.foreign.retain(|known| peers.contains(known));
        peers.retain(|peer| !self.confirmed.contains(peer));

        // A node that has no lease yet compares its previous one, so only a difference is conclusive then.
        let own_lease = match self.members.incarnation() {
            None if !peers.is_empty() => leases::newest_of(&*self.store, self.members.node()).await,
            current => current,
        };
        let verdicts = join_all(peers.iter().map(|peer| self.is_own_store(peer, own_lease))).await;
        for (peer, is_own_store) in peers.into_iter().zip(verdicts) {
            match is_own_store {
                Some(true) => {
                    self.foreign.remove(&peer);
                    self.confirmed.insert(peer);
                }
                Some(false) => self.foreign.extend([peer]),
                None => {}
            }
        }
        if self.members.incarnation().is_some() {
            let same = self.confirmed.iter().map(|peer| peer.incarnation).collect();
            let foreign = self.foreign.iter().map(|peer| peer.incarnation).collect();
            self.members.set_stores(PeerStores { same, foreign });
        }
        Some(self.describe(self.foreign.first()?).await)
    }

    /// The live members, and the seeds and foreign peers that answer. Gossip alone is not enough: a node on an old copy
    /// repeats one of its earlier incarnations, and the other nodes ignore it.
    async fn running_peers(&self) -> Vec<RunningPeer> {
        let mut peers = Vec::new();
        for peer in self.members.all() {
            if peer.is_up() && peer.member.node() != self.members.node() {
                peers.push(RunningPeer { address: peer.member_id.address, incarnation: peer.member.incarnation });
            }
        }

        let mut others = BTreeSet::from_iter(self.members.seed_addresses().await);
        others.extend(self.foreign.iter().map(|peer| peer.address));
        others.retain(|address| peers.iter().all(|peer| peer.address != *address));
        let answers = join_all(others.into_iter().map(|address| self.identify(address))).await;
        peers.extend(answers.into_iter().flatten());
        peers
    }

    /// `None` if no node of this cluster answers at the address.
    async fn identify(&self, address: SocketAddr) -> Option<RunningPeer> {
        let call = self.members.calls_at(self.cluster, address).incarnation();
        let incarnation = tokio::time::timeout(PROBE_TIMEOUT, call).await.ok()?.ok()?;
        Some(RunningPeer { address, incarnation })
    }

    async fn describe(&self, peer: &RunningPeer) -> String {
        let own = self.store.location();
        let place = match self.members.store_of(peer.address).await {
            Some(location) if location == own => format!(", which has the same URL {own} on another server or disk"),
            Some(location) => format!(", at {location} instead of {own}"),
            None => String::new(),
        };
        let name = display_name(&*self.store, peer.incarnation).await;
        format!("{name} ({}) uses another copy of the store{place}", peer.address)
    }

    /// Two nodes use the same store if they read the same leases. A copy may contain the lease of one of them, but the
    /// other was written after the copy was made. Locations would not tell: copies on two servers can have the same
    /// one, and a folder can be mounted in several places.
    ///
    /// `None` if that cannot be told at present.
    async fn is_own_store(&self, peer: &RunningPeer, own_lease: Option<Incarnation>) -> Option<bool> {
        for holder in own_lease.into_iter().chain([peer.incarnation]) {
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
            let call = self.members.calls_at(self.cluster, peer.address).lease(holder);
            let Some(of_peer) = tokio::time::timeout(PROBE_TIMEOUT, call).await.ok()?.ok()? else {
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
        let renews_here = leases::is_renewed(&*self.store, peer.incarnation).await?;
        // A member that has stopped meanwhile renews its lease nowhere.
        (renews_here || self.identify(peer.address).await == Some(*peer)).then_some(renews_here)
    }
}

/// Compares the stores of the seeds before this node takes a lease. A refusal then leaves a backup unused, and repeated
/// starts announce no incarnations that the cluster's own store has not given out. The only write is the probe in the
/// lease of a seed that runs an earlier release.
///
/// # Errors
///
/// A seed uses another store.
pub async fn require_store_of_seeds(
    members: &Arc<ClusterMembers>,
    store: &Arc<dyn ObjectStore>,
    cluster: Nonce,
) -> Result<(), ClassifiedError> {
    StoreComparison::new(members, store, cluster).require_same().await
}

/// Compares the stores of the peers that a node can reach when it has joined. Returns the task that reports those that
/// it reaches later, for example when a network partition ends.
///
/// # Errors
///
/// A peer uses another store.
pub async fn require_same_store(
    members: &Arc<ClusterMembers>,
    store: &Arc<dyn ObjectStore>,
    cluster: Nonce,
) -> Result<TaskHandle, ClassifiedError> {
    let mut comparison = StoreComparison::new(members, store, cluster);
    comparison.require_same().await?;
    Ok(tasks::spawn(TaskKind::ClusterJoin, comparison, report_other_stores))
}

async fn report_other_stores(mut comparison: StoreComparison) {
    let obstacle = ObstacleReporter::new(ObstacleCause::Cluster);
    loop {
        tokio::time::sleep(LISTING_INTERVAL).await;
        match comparison.find_other().await {
            Some(other) => obstacle.report(format!("all nodes to use the same store: {other}"), ADVICE),
            None => obstacle.clear(),
        }
    }
}
