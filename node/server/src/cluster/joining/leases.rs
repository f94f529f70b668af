//! Finds the other processes that use an object store, from their lease objects.
//!
//! A holder renews its lease either by rewriting it or by only reading it. A rewritten lease shows by its age that the
//! holder is running. The holder of a lease that is only read must be probed: this node sets the state to `Asked`, and
//! a running holder answers by writing the lease again (C6 in docs/internals/protocols.md).

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use featuregrid_actors::ports::{ListedObject, ObjectEtag, ObjectKey, ObjectPrefix, PutCondition};
use featuregrid_base::entropy;
use featuregrid_object_store::object::ObjectStore;
use featuregrid_object_store::read::{try_get, try_list};
use featuregrid_object_store::write::put;
use featuregrid_protocol::codec;
use featuregrid_protocol::ids::{Incarnation, NodeId, Nonce};
use featuregrid_protocol::lease::{Lease, LeaseRenewal, LeaseState};
use featuregrid_protocol::limits::{LEASE_HOLDER, STORE_READS_MAX};
use featuregrid_protocol::time::Span;
use futures_util::future::join_all;

/// The maximum age of a lease that is being rewritten, as listed by a store that reports whole seconds.
const REWRITTEN_AGE: Span = Span::seconds(2);
const ANSWER_TIMEOUT: Duration = LEASE_HOLDER.to_duration();
/// Each poll is a billed request, and the holder needs up to one renewal to answer.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

pub(super) struct StoredLeases {
    pub(super) listed: Vec<ListedObject>,
    /// The newest incarnation (run of the process) of each node, if its lease is renewed by reading and has not ended.
    pub(super) open: BTreeSet<Incarnation>,
}

impl StoredLeases {
    /// Lists the leases and reads the newest one of each node. The result is empty if the store is unavailable.
    pub(super) async fn load(store: &dyn ObjectStore) -> Self {
        let listed = try_list(store, ObjectPrefix::Leases).await.unwrap_or_default();
        let ascending: BTreeSet<Incarnation> = listed.iter().filter_map(|lease| lease.key.holder()).collect();
        // A node's later incarnations overwrite its earlier ones.
        let newest: BTreeMap<NodeId, Incarnation> = ascending.into_iter().map(|holder| (holder.node, holder)).collect();

        let mut leases = Vec::new();
        for holders in Vec::from_iter(newest.into_values()).chunks(STORE_READS_MAX) {
            leases.extend(join_all(holders.iter().map(|holder| read(store, *holder))).await);
        }

        let mut open = BTreeSet::new();
        for (lease, _etag) in leases.into_iter().flatten() {
            if lease.renewal == LeaseRenewal::Read && lease.state.is_open() {
                open.insert(lease.holder);
            }
        }
        Self { listed, open }
    }

    /// The holders that may be running.
    pub(super) fn candidates(&self) -> BTreeSet<Incarnation> {
        let rewritten =
            self.listed.iter().filter(|lease| lease.age <= REWRITTEN_AGE).filter_map(|lease| lease.key.holder());
        rewritten.chain(self.open.iter().copied()).collect()
    }

    /// Whether one of the [`Self::candidates`] is running. A candidate outside `open` has just rewritten its lease, and
    /// needs no probe.
    pub(super) async fn confirm(&self, store: &dyn ObjectStore, holder: Incarnation) -> bool {
        !self.open.contains(&holder) || ask(store, holder).await.is_some()
    }
}

/// The newest incarnation of a node that has a lease. `None` also if the store does not answer.
pub(super) async fn newest_of(store: &dyn ObjectStore, node: NodeId) -> Option<Incarnation> {
    let listed = try_list(store, ObjectPrefix::Leases).await?;
    listed.iter().filter_map(|lease| lease.key.holder()).filter(|holder| holder.node == node).max()
}

/// Whether `holder` runs on this store, and not on a copy. `None` if the store does not answer.
pub(super) async fn is_renewed(store: &dyn ObjectStore, holder: Incarnation) -> Option<bool> {
    // The first probe fails if another node writes its own at the same time.
    if ask(store, holder).await.is_some() || ask(store, holder).await.is_some() {
        return Some(true);
    }
    try_get(store, &ObjectKey::Lease(holder), None).await.ok().map(|_| false)
}

async fn read(store: &dyn ObjectStore, holder: Incarnation) -> Option<(Lease, ObjectEtag)> {
    let object = try_get(store, &ObjectKey::Lease(holder), None).await.ok()??;
    Some((codec::decode(&object.bytes).ok()?, object.etag))
}

/// Probes the holder of a lease. Returns `Some` if the holder answers in time.
async fn ask(store: &dyn ObjectStore, holder: Incarnation) -> Option<()> {
    let (lease, etag) = read(store, holder).await?;
    let sequence_before = lease.sequence;
    if lease.state == LeaseState::Active && lease.renewal == LeaseRenewal::Read {
        let body = codec::encode(&Lease { state: LeaseState::Asked, nonce: Nonce(entropy::number()), ..lease }).ok()?;
        put(store, &ObjectKey::Lease(holder), body.into(), PutCondition::Matches(etag), ANSWER_TIMEOUT).await.ok()?;
    }

    let deadline = Instant::now() + ANSWER_TIMEOUT;
    while Instant::now() < deadline {
        tokio::time::sleep(POLL_INTERVAL).await;
        if let Some((current, _etag)) = read(store, holder).await
            && current.sequence > sequence_before
            && current.state.is_open()
        {
            return Some(());
        }
    }
    None
}
