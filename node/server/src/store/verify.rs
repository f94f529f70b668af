//! Checks everything in a store that a restore, a backfill or a training set needs. Read-only; nodes may run meanwhile.

use std::sync::Arc;

use featuregrid_actors::ports::ObjectKey;
use featuregrid_actors::schemas::StoredSchema;
use featuregrid_archive::catalog::folders::list_undated;
use featuregrid_archive::{VerifiedFiles, verify_past};
use featuregrid_base::error::StoreTimeoutError;
use featuregrid_files::stored::control_log::ControlLogError;
use featuregrid_object_store::object::ObjectStore;
use featuregrid_object_store::read::{get, get_all};
use featuregrid_protocol::codec::{self, CodecError, StoredRecord};
use featuregrid_protocol::control::PartitionStart;
use featuregrid_protocol::history::FirstBacklog;
use featuregrid_protocol::lease::Lease;
use featuregrid_protocol::replay_marks::ReplayMarks;
use featuregrid_protocol::sinks::SinkPositions;
use featuregrid_protocol::store_copy::RestoreHistory;
use featuregrid_protocol::topics::KnownTopic;

use super::restorable::read_with_losses;
use super::segment_logs::{NeededRecords, verify_segments};
use crate::cluster::snapshots::inventory::InventoryError;
use crate::cluster::snapshots::inventory::verify::{self as snapshots, SnapshotVerification};

const RESTORE: &str = "restore it from a copy of the object store";

/// What was checked.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StoreVerification {
    pub snapshots: SnapshotVerification,
    /// Segments of table logs and derived logs.
    pub segments: u64,
    /// The number of problems found, including those in snapshots.
    pub damaged: u64,
}

/// Verifies the store except for the `skipped` files, and passes a line for each problem to `on_damage`.
///
/// The control log records the definitions. If it is damaged, the table logs, the history and the imports cannot be
/// checked.
///
/// # Errors
/// The store does not answer, or has no cluster.
pub async fn verify_store(
    store: &Arc<dyn ObjectStore>,
    skipped: &VerifiedFiles,
    on_damage: &mut dyn FnMut(String),
) -> anyhow::Result<StoreVerification> {
    let mut verified = StoreVerification::default();
    let mut damaged = 0;
    let mut report = |damage: String| {
        damaged += 1;
        on_damage(damage);
    };

    let cluster = match read_with_losses(&**store, |_| true).await {
        Ok(None) => return Err(InventoryError::Empty(store.location()).into()),
        Ok(Some((cluster, losses))) => {
            for loss in &losses {
                report(format!("{}/{loss}", store.location()));
            }
            Some(cluster)
        }
        Err(ControlLogError::Unavailable(error)) => return Err(error.into()),
        Err(damage) => {
            report(damage.to_string());
            None
        }
    };

    verified.snapshots = match snapshots::verify(store, &mut |damage| report(damage.to_string())).await {
        // The missing manifests are reported already.
        Err(InventoryError::Empty(_)) => SnapshotVerification::default(),
        result => result?,
    };

    verify_records(&**store, &mut report).await?;
    if let Some(cluster) = cluster {
        verified.segments = verify_segments(store, &NeededRecords::all(store, &cluster).await?, &mut report).await?;
        for damage in verify_past(store, cluster.log.served(), skipped).await? {
            report(damage.to_string());
        }
    }
    Ok(StoreVerification { damaged, ..verified })
}

/// Checks the small objects that no other check reads, and that every schema which a source has used is stored.
async fn verify_records(store: &dyn ObjectStore, report: &mut dyn FnMut(String)) -> Result<(), StoreTimeoutError> {
    let keys: Vec<ObjectKey> = list_undated(store).await?.into_iter().map(|listed| listed.key).collect();
    let records = keys.iter().filter(|key| decoder(key).is_some()).cloned().collect();
    for (key, bytes) in get_all(store, records).await? {
        if let Some(decode) = decoder(&key)
            && let Err(error) = decode(&bytes)
        {
            report(format!("{}/{key}: {error}; {RESTORE}", store.location()));
        }
    }

    for used in &keys {
        let ObjectKey::SchemaUse(_, id) = used else { continue };
        let schema = ObjectKey::Schema(*id);
        // The listing may have missed a schema that was written meanwhile.
        if !keys.contains(&schema) && get(store, &schema, None).await?.is_none() {
            report(format!(
                "{}/{schema} is missing, although {used} was written after it; {RESTORE}",
                store.location()
            ));
        }
    }
    Ok(())
}

type RecordCheck = fn(&[u8]) -> Result<(), CodecError>;

/// The function that test-decodes an object, or `None` if `verify_records` does not check such objects.
fn decoder(key: &ObjectKey) -> Option<RecordCheck> {
    fn check<T: StoredRecord>(bytes: &[u8]) -> Result<(), CodecError> {
        codec::decode::<T>(bytes).map(drop)
    }
    let check: RecordCheck = match key {
        ObjectKey::Lease(_) => check::<Lease>,
        ObjectKey::StartOffset(_) => check::<PartitionStart>,
        ObjectKey::Topic(_) => check::<KnownTopic>,
        ObjectKey::FirstBacklog => check::<FirstBacklog>,
        ObjectKey::Restores => check::<RestoreHistory>,
        ObjectKey::ReplayMarks(..) => check::<ReplayMarks>,
        ObjectKey::SinkPositions(_) => check::<SinkPositions>,
        ObjectKey::Schema(_) | ObjectKey::TopicSchema(..) => |bytes| StoredSchema::decode(bytes).map(drop),
        _ => return None,
    };
    Some(check)
}
