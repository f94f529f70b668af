//! Reads manifests from the object store, together with the positions that leases have for idle ranges (PROTOCOLS C5).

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

/// Those of `ranges` that exist.
pub async fn read_manifests(store: &dyn ObjectStore, ranges: &[RangeId]) -> Result<StoredManifests, StoreTimeoutError> {
    let mut stored = StoredManifests::default();
    add_manifests(store, ranges, &mut stored).await?;
    let owners: BTreeSet<Incarnation> = stored.readable.values().filter_map(|manifest| manifest.owner).collect();
    let leases: Vec<Lease> = read(store, owners.iter().copied().map(ObjectKey::Lease).collect(), &mut stored).await?;
    stored.without_lease = owners;
    for Lease { holder, record, .. } in leases {
        stored.without_lease.remove(&holder);
        let is_outdated = |manifest: &&Manifest| manifest.owner == Some(holder) && record.is_newer_than(manifest);
        let outdated: Vec<RangeId> = stored.readable.values().filter(is_outdated).map(|it| it.range).collect();
        add_manifests(store, &outdated, &mut stored).await?;
        stored.readable.values_mut().filter(|it| it.owner == Some(holder)).for_each(|it| record.raise(it));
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
