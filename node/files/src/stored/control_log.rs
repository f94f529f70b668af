//! Reads the control log of a store and checks it, for a start, a verification, a copy and a training set. Nodes may run
//! meanwhile. `StoredControlLog` has the rules.

use std::collections::BTreeSet;

use featuregrid_actors::ownership::control::{ControlLogDamage, StoredControlLog, StoredManifests};
use featuregrid_actors::ports::{ObjectKey, ObjectPrefix};
use featuregrid_base::error::StoreTimeoutError;
use featuregrid_object_store::object::ObjectStore;
use featuregrid_object_store::read::{get_all, list};
use featuregrid_object_store::record::{RecordError, get_stored};
use featuregrid_protocol::ids::ControlIndex;
use featuregrid_protocol::range::RangeId;
use featuregrid_protocol::store_copy::CopyRecord;
use thiserror::Error;

use super::manifests::read_manifests;

/// Why the plans of a store are not known. Nothing was written.
#[derive(Debug, Error)]
pub enum ControlLogError {
    #[error(transparent)]
    Unavailable(#[from] StoreTimeoutError),
    #[error("{store}/{damage}")]
    Damaged { store: String, damage: Box<ControlLogDamage> },
    #[error(
        "{0} is a copy that was interrupted or is still being made; run `featuregrid store copy` again to complete it"
    )]
    IncompleteCopy(String),
    #[error(transparent)]
    CopyRecord(#[from] RecordError),
}

#[derive(Debug)]
pub struct StoredCluster {
    pub log: StoredControlLog,
    /// As they were just before the log was read.
    pub manifests: StoredManifests,
}

/// Returns `None` if the store has no cluster. The last entry may be undecided; it then has no plan.
///
/// # Errors
/// The log is damaged, has a gap or ends before a manifest; or the store is an incomplete copy, or does not answer.
pub async fn read_control_log(store: &dyn ObjectStore) -> Result<Option<StoredCluster>, ControlLogError> {
    if get_stored::<CopyRecord>(store, &ObjectKey::CopyRecord).await?.is_some_and(|copy| !copy.is_complete) {
        return Err(ControlLogError::IncompleteCopy(store.location()));
    }
    let ranges: Vec<RangeId> =
        list(store, ObjectPrefix::Manifests).await?.iter().filter_map(|it| it.key.range()).collect();
    let manifests = read_manifests(store, &ranges).await?;
    let objects = get_all(store, control_keys(store).await?).await?;
    let log = StoredControlLog::replay(&objects, &manifests)
        .map_err(|damage| ControlLogError::Damaged { store: store.location(), damage: Box::new(damage) })?;
    Ok(log.map(|log| StoredCluster { log, manifests }))
}

/// A listing may lack an object that was created during it, and yet have a later one. So the predecessors of each listed
/// object are read too, and only such a read shows that one is missing.
async fn control_keys(store: &dyn ObjectStore) -> Result<Vec<ObjectKey>, StoreTimeoutError> {
    let mut keys = BTreeSet::new();
    for listed in list(store, ObjectPrefix::Control).await? {
        if let ObjectKey::Control(index) | ObjectKey::Decision(index) = listed.key {
            let before = ControlIndex(index.0.saturating_sub(1));
            keys.extend([ObjectKey::Control(before), ObjectKey::Control(index), listed.key]);
            keys.extend((before.0 > 0).then_some(ObjectKey::Decision(before)));
        }
    }
    Ok(keys.into_iter().collect())
}
