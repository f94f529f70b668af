//! Lists leases, and finds those that are open. A lease is a process's time-limited right to write, and is *open* until
//! its holder releases it or another process *fences* (revokes) it. A lease that has ended never opens again, so it is
//! read only once.

use std::collections::BTreeMap;

use featuregrid_protocol::codec;
use featuregrid_protocol::ids::{Incarnation, NodeId};
use featuregrid_protocol::lease::{Lease, LeaseState};
use featuregrid_protocol::limits::{LEASE_SUCCESSOR, STORE_RETRY_AFTER};
use featuregrid_protocol::time::Span;

use super::OwnershipEffect;
use crate::ports::batch_get::{BatchGet, FetchedObjects};
use crate::ports::{
    ListOutcome, MonotonicTime, ObjectKey, ObjectPrefix, RequestId, RequestIdAllocator, StoreReply, StoreRequest,
};

/// The holders of the listed leases, each with the time since its lease was last written.
pub(super) type ListedLeases = BTreeMap<Incarnation, Span>;

/// The leases that were found fenced, released or deleted, each with the time by which its holder has stopped writing.
#[derive(Clone, Debug, Default)]
pub struct EndedLeases(BTreeMap<Incarnation, MonotonicTime>);

impl EndedLeases {
    pub(super) fn contains(&self, holder: Incarnation) -> bool {
        self.0.contains_key(&holder)
    }

    pub(super) fn has_stopped(&self, now: MonotonicTime, holder: Incarnation) -> bool {
        self.0.get(&holder).is_some_and(|stopped| *stopped <= now)
    }

    pub(super) fn have_all_stopped(&self, now: MonotonicTime) -> bool {
        self.0.values().all(|stopped| *stopped <= now)
    }

    /// Records a holder that has already stopped, with a time that is always in the past.
    pub(super) fn add_stopped(&mut self, holder: Incarnation) {
        self.0.insert(holder, MonotonicTime::MIN);
    }

    pub(super) fn merge(&mut self, other: Self) {
        for (holder, stopped) in other.0 {
            self.0.entry(holder).or_insert(stopped);
        }
    }

    /// Adds the ended leases among those that were just read. An undecodable lease is reported, and may be open.
    pub(super) fn add_read(&mut self, now: MonotonicTime, leases: &FetchedObjects, out: &mut Vec<OwnershipEffect>) {
        for (key, object) in leases {
            let Some(holder) = key.holder() else { continue };
            let state = object.as_ref().map(|object| codec::decode::<Lease>(&object.bytes).map(|lease| lease.state));
            match state {
                Some(Ok(LeaseState::Released)) => self.add_stopped(holder),
                // Fenced or deleted. The holder may trust its last renewal for up to `LEASE_SUCCESSOR`.
                Some(Ok(LeaseState::Fenced)) | None => {
                    self.0.entry(holder).or_insert(now + LEASE_SUCCESSOR);
                }
                // Still open. `Asked` means that another node is checking whether the holder is alive.
                Some(Ok(LeaseState::Active | LeaseState::Asked)) => {}
                Some(Err(error)) => out.push(OwnershipEffect::Damaged { key: key.clone(), error }),
            }
        }
    }
}

/// Lists the names of leases, with retries.
#[derive(Clone, Debug)]
pub(super) struct LeaseListing {
    /// Set to list only the leases of one node.
    node: Option<NodeId>,
    pending: Option<RequestId>,
    due: MonotonicTime,
    listed: Option<ListedLeases>,
}

impl LeaseListing {
    pub(super) fn all() -> Self {
        Self { node: None, pending: None, due: MonotonicTime::MIN, listed: None }
    }

    pub(super) fn of_node(node: NodeId) -> Self {
        Self { node: Some(node), ..Self::all() }
    }

    pub(super) fn done(&self) -> Option<&ListedLeases> {
        self.listed.as_ref()
    }

    pub(super) fn poll(&mut self, now: MonotonicTime, requests: &mut RequestIdAllocator) -> Option<StoreRequest> {
        if self.listed.is_some() || self.pending.is_some() || now < self.due {
            return None;
        }

        let id = requests.next_id();
        self.pending = Some(id);
        let prefix = self.node.map_or(ObjectPrefix::Leases, ObjectPrefix::LeasesOf);
        Some(StoreRequest::List { id, prefix })
    }

    /// Handles a store reply. Returns whether it belongs to the pending request.
    pub(super) fn accept(&mut self, now: MonotonicTime, reply: &StoreReply) -> bool {
        if self.pending != Some(reply.id()) {
            return false;
        }

        self.pending = None;
        match reply {
            StoreReply::List { outcome: ListOutcome::Objects(objects), .. } => {
                self.listed = Some(objects.iter().filter_map(|lease| Some((lease.key.holder()?, lease.age))).collect());
            }
            _ => self.due = now + STORE_RETRY_AFTER,
        }
        true
    }
}

/// Lists all leases, and reads those that are not known to have ended.
#[derive(Clone, Debug)]
pub(super) struct LeaseSurvey {
    listing: LeaseListing,
    reads: Option<BatchGet>,
}

impl LeaseSurvey {
    pub(super) fn new() -> Self {
        Self { listing: LeaseListing::all(), reads: None }
    }

    /// Advances the survey. Call this repeatedly, until it returns the listing:
    ///
    /// 1. When the listing has arrived, this creates the reads of the leases that are not in `ended`.
    /// 2. When these reads are done, this updates `ended`. A listed lease that is still not in `ended` was open.
    pub(super) fn finish(
        &mut self,
        now: MonotonicTime,
        ended: &mut EndedLeases,
        out: &mut Vec<OwnershipEffect>,
    ) -> Option<ListedLeases> {
        let listed = self.listing.done()?;
        let unknown = listed.keys().copied().filter(|holder| !ended.contains(*holder));
        let reads = self.reads.get_or_insert_with(|| BatchGet::keys(unknown.map(ObjectKey::Lease)));

        ended.add_read(now, reads.done()?, out);
        ended.0.retain(|holder, _| listed.contains_key(holder));
        Some(listed.clone())
    }

    /// The requests that are due. Call [`Self::finish`] first, which creates the reads when the listing has arrived.
    pub(super) fn poll(&mut self, now: MonotonicTime, requests: &mut RequestIdAllocator) -> Vec<StoreRequest> {
        match &mut self.reads {
            Some(reads) => reads.poll(now, requests),
            None => self.listing.poll(now, requests).into_iter().collect(),
        }
    }

    /// Handles a store reply. Returns whether it belongs to a pending request.
    pub(super) fn accept(&mut self, now: MonotonicTime, reply: &StoreReply) -> bool {
        match &mut self.reads {
            Some(reads) => reads.accept(now, reply),
            None => self.listing.accept(now, reply),
        }
    }
}
