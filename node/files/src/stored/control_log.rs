//! Reads and validates the control log, the numbered changes of a cluster's definitions. Node startup, verification,
//! store copies and training sets all use this, possibly while nodes are running. `StoredControlLog` has the validation
//! rules.
//!
//! A change is proposed as an *entry*, and a separate *decision* object records whether it was activated. Entry 0 has
//! the first definitions and needs no decision. An *amendment* changes only metadata, and is in force without an
//! activation.

use std::collections::{BTreeMap, BTreeSet};

use featuregrid_actors::ownership::control::stored_log::ControlObjects;
use featuregrid_actors::ownership::control::{ControlLogDamage, ControlLogReplay, StoredControlLog, StoredManifests};
use featuregrid_actors::ports::{ObjectKey, ObjectPrefix};
use featuregrid_base::error::StoreTimeoutError;
use featuregrid_object_store::object::ObjectStore;
use featuregrid_object_store::read::{get, list};
use featuregrid_object_store::record::{RecordError, get_stored};
use featuregrid_protocol::control::{ControlDecision, ControlEntry};
use featuregrid_protocol::ids::ControlIndex;
use featuregrid_protocol::range::RangeId;
use featuregrid_protocol::store_copy::CopyRecord;
use futures_util::future::try_join_all;
use thiserror::Error;

use super::manifests::read_manifests;

/// The number of objects that are read concurrently. Most are small, so the store's latency determines the total time.
const BATCH_OBJECTS_MAX: usize = 128;
/// Large entries come in smaller batches, so that each read meets its deadline.
const BATCH_BYTES_MAX: u64 = 8 << 20;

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
    /// The manifests (owner, snapshot and offsets) of the key ranges, as they were just before the log was read.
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
        list(store, ObjectPrefix::Manifests).await?.iter().filter_map(|listed| listed.key.range()).collect();
    let manifests = read_manifests(store, &ranges).await?;

    let damaged = |damage| ControlLogError::Damaged { store: store.location(), damage: Box::new(damage) };
    let mut replay = ControlLogReplay::default();
    for batch in batches(list_entries(store).await?) {
        replay.add(&read_batch(store, batch).await?).map_err(damaged)?;
    }
    let log = replay.finish(&manifests).map_err(damaged)?;
    Ok(log.map(|log| StoredCluster { log, manifests }))
}

/// The text of the definitions in force, from the end of the log; `None` if the store has no cluster.
///
/// # Errors
/// The store does not answer, or an entry is damaged.
pub async fn read_definitions_in_force(store: &dyn ObjectStore) -> anyhow::Result<Option<String>> {
    for index in list_entries(store).await?.into_keys().rev() {
        let Some(entry) = get_stored::<ControlEntry>(store, &ObjectKey::Control(index)).await? else { continue };
        if has_taken_effect(store, &entry).await? {
            return Ok(Some(entry.change.definitions().to_owned()));
        }
    }
    Ok(None)
}

/// The last entry after `known` that has taken effect, if any. Usually there is none, which takes one read to find out.
///
/// # Errors
/// The store does not answer, or an entry is damaged.
pub async fn read_newer_revision(
    store: &dyn ObjectStore,
    known: ControlIndex,
) -> Result<Option<ControlIndex>, RecordError> {
    let mut newest = None;
    for index in (known.0 + 1..).map(ControlIndex) {
        let Some(entry) = get_stored::<ControlEntry>(store, &ObjectKey::Control(index)).await? else { break };
        if has_taken_effect(store, &entry).await? {
            newest = Some(index);
        }
    }
    Ok(newest)
}

async fn has_taken_effect(store: &dyn ObjectStore, entry: &ControlEntry) -> Result<bool, RecordError> {
    if entry.index.0 == 0 || entry.change.is_amendment() {
        return Ok(true);
    }
    let decision = get_stored::<ControlDecision>(store, &ObjectKey::Decision(entry.index)).await?;
    Ok(decision.is_some_and(|decision| decision.activation().is_some()))
}

/// The objects to read for one control index, and their listed size.
#[derive(Default)]
struct EntryObjects {
    keys: BTreeSet<ObjectKey>,
    bytes: u64,
}

/// Lists the objects to read for each entry. A listing may miss an object that was created while it ran, yet include a
/// later one. So the predecessors of each listed object are added, and only a failed read proves that one is missing.
async fn list_entries(store: &dyn ObjectStore) -> Result<BTreeMap<ControlIndex, EntryObjects>, StoreTimeoutError> {
    let mut entries: BTreeMap<ControlIndex, EntryObjects> = BTreeMap::new();
    for listed in list(store, ObjectPrefix::Control).await? {
        let (ObjectKey::Control(index) | ObjectKey::Decision(index)) = listed.key else { continue };
        let entry = entries.entry(index).or_default();
        entry.bytes += listed.bytes;
        entry.keys.extend([ObjectKey::Control(index), listed.key]);

        let before = ControlIndex(index.0.saturating_sub(1));
        let predecessor = entries.entry(before).or_default();
        predecessor.keys.insert(ObjectKey::Control(before));
        // Entry 0 has no decision.
        if before.0 > 0 {
            predecessor.keys.insert(ObjectKey::Decision(before));
        }
    }
    Ok(entries)
}

fn batches(entries: BTreeMap<ControlIndex, EntryObjects>) -> Vec<Vec<ObjectKey>> {
    let mut batches = Vec::new();
    let mut batch = Vec::new();
    let mut bytes = 0;
    for entry in entries.into_values() {
        if batch.len() + entry.keys.len() > BATCH_OBJECTS_MAX || bytes + entry.bytes > BATCH_BYTES_MAX {
            batches.push(std::mem::take(&mut batch));
            bytes = 0;
        }
        batch.extend(entry.keys);
        bytes += entry.bytes;
    }
    batches.push(batch);
    batches
}

async fn read_batch(store: &dyn ObjectStore, keys: Vec<ObjectKey>) -> Result<ControlObjects, StoreTimeoutError> {
    let objects = try_join_all(keys.iter().map(|key| get(store, key, None))).await?;
    Ok(keys.into_iter().zip(objects).filter_map(|(key, object)| Some((key, object?.bytes))).collect())
}
