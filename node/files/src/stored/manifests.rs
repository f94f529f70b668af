//! Reads the manifests of ranges from the object store. A manifest names a range's owner, snapshot and log positions.
//!
//! An idle range does not rewrite its manifest. The range's owner records the newer positions in its *lease*, the
//! object by which it keeps the right to write. So the leases are read too and merged in (rule R5 of protocol C in
//! `docs/internals/protocols.md`).

use std::collections::BTreeSet;

use featuregrid_actors::ownership::control::StoredManifests;
use featuregrid_actors::ports::ObjectKey;
use featuregrid_base::error::StoreTimeoutError;
use featuregrid_object_store::object::ObjectStore;
use featuregrid_object_store::read::get_all;
use featuregrid_protocol::codec::{self, StoredRecord};
use featuregrid_protocol::ids::Incarnation;
use featuregrid_protocol::lease::Lease;
use featuregrid_protocol::manifest::Manifest;
use featuregrid_protocol::range::RangeId;

/// Reads the existing manifests of `ranges`, and advances their positions from their owners' leases.
pub async fn read_manifests(store: &dyn ObjectStore, ranges: &[RangeId]) -> Result<StoredManifests, StoreTimeoutError> {
    let mut stored = StoredManifests::default();
    add_manifests(store, ranges, &mut stored).await?;
    let owners: BTreeSet<Incarnation> = stored.readable.values().filter_map(|manifest| manifest.owner).collect();
    let leases: Vec<Lease> = read(store, owners.iter().copied().map(ObjectKey::Lease).collect(), &mut stored).await?;

    stored.without_lease = owners;
    // A lease's `record` has the positions of its holder's idle ranges, and `raise` advances a manifest to them.
    for Lease { holder, record, .. } in leases {
        stored.without_lease.remove(&holder);
        // If the lease refers to a later version of a manifest than the one that was read, read that manifest again.
        let is_outdated = |manifest: &&Manifest| manifest.owner == Some(holder) && record.is_newer_than(manifest);
        let outdated: Vec<RangeId> =
            stored.readable.values().filter(is_outdated).map(|manifest| manifest.range).collect();
        add_manifests(store, &outdated, &mut stored).await?;
        for manifest in stored.readable.values_mut().filter(|manifest| manifest.owner == Some(holder)) {
            record.raise(manifest);
        }
    }
    Ok(stored)
}

/// Like [`read_manifests`], but guarantees that no offset is below what was durable before the call. A lease drops the
/// positions of a manifest that is replaced, so the manifests are read again after the leases.
pub async fn read_latest_manifests(
    store: &dyn ObjectStore,
    ranges: &[RangeId],
) -> Result<StoredManifests, StoreTimeoutError> {
    let mut stored = read_manifests(store, ranges).await?;

    let keys = stored.readable.keys().copied().map(ObjectKey::Manifest).collect();
    let reread: Vec<Manifest> = read(store, keys, &mut stored).await?;
    for latest in reread {
        // `epoch` and `nonce` identify a version. An unchanged manifest keeps the positions merged from the lease.
        if let Some(earlier) = stored.readable.get_mut(&latest.range)
            && (earlier.epoch, earlier.nonce) != (latest.epoch, latest.nonce)
        {
            *earlier = latest;
        }
    }
    Ok(stored)
}

async fn add_manifests(
    store: &dyn ObjectStore,
    ranges: &[RangeId],
    stored: &mut StoredManifests,
) -> Result<(), StoreTimeoutError> {
    let manifests: Vec<Manifest> =
        read(store, ranges.iter().copied().map(ObjectKey::Manifest).collect(), stored).await?;
    stored.readable.extend(manifests.into_iter().map(|manifest| (manifest.range, manifest)));
    Ok(())
}

/// Returns the objects that decode, and notes the others.
async fn read<T: StoredRecord>(
    store: &dyn ObjectStore,
    keys: Vec<ObjectKey>,
    stored: &mut StoredManifests,
) -> Result<Vec<T>, StoreTimeoutError> {
    let objects = get_all(store, keys).await?;
    let mut records = Vec::new();
    for (key, bytes) in objects {
        match codec::decode(&bytes) {
            Ok(record) => records.push(record),
            Err(error) => _ = stored.undecodable.insert(key, error),
        }
    }
    Ok(records)
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicUsize;
    use std::sync::atomic::Ordering::Relaxed;
    use std::time::Duration;

    use featuregrid_actors::ports::{StoreReply, StoreRequest};
    use featuregrid_object_store::memory::MemoryStore;
    use featuregrid_object_store::record::get_or_create;
    use featuregrid_protocol::ids::{ControlIndex, Epoch, NodeId, Nonce, PartitionId};
    use featuregrid_protocol::position::PartitionPosition;
    use futures_util::future::BoxFuture;

    use super::*;

    /// Only the first request sees the first version.
    #[derive(Debug, Default)]
    struct ChangingStore {
        versions: [MemoryStore; 2],
        requests: AtomicUsize,
    }

    impl ObjectStore for ChangingStore {
        fn perform_within(&self, request: StoreRequest, _timeout: Duration) -> BoxFuture<'_, StoreReply> {
            self.versions[self.requests.fetch_add(1, Relaxed).min(1)].perform(request)
        }

        fn location(&self) -> String {
            String::new()
        }
    }

    #[tokio::test]
    async fn commit_between_the_reads_of_manifest_and_lease_is_seen() {
        let range = RangeId::split_evenly(1)[0];
        let manifests = [5, 9].map(|next| Manifest {
            range,
            epoch: Epoch(1),
            owner: Some(Incarnation { node: NodeId(1), boot: 1 }),
            released_to: None,
            positions: [(PartitionId(0), PartitionPosition::start(next))].into(),
            index: ControlIndex(0),
            parts: Vec::new(),
            nonce: Nonce(next),
        });
        let store = ChangingStore::default();
        for (version, manifest) in store.versions.iter().zip(&manifests) {
            get_or_create(version, ObjectKey::Manifest(range), manifest).await.unwrap();
        }
        assert_eq!(read_latest_manifests(&store, &[range]).await.unwrap().readable[&range], manifests[1]);
    }
}
