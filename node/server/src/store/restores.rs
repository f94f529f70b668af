//! Records that a cluster was started from a copy of its store, and keeps drills apart from production.
//!
//! A *drill* runs nodes on a copy without writing to Kafka or to any sink. Its sinks advance without delivering, so a
//! store on which a drill has run must never serve as production.

use std::time::Duration;

use featuregrid_actors::ports::{ObjectKey, ObjectPrefix};
use featuregrid_base::clock;
use featuregrid_base::error::{ClassifiedError, StoreTimeoutError};
use featuregrid_files::stored::control_log::StoredCluster;
use featuregrid_object_store::object::ObjectStore;
use featuregrid_object_store::read::list;
use featuregrid_object_store::record::{get_stored, update};
use featuregrid_protocol::codec;
use featuregrid_protocol::history::HistoryCoverage;
use featuregrid_protocol::position::OffsetVector;
use featuregrid_protocol::store_copy::{ClusterRestore, CopyRecord, RestoreHistory, StoreUse};
use featuregrid_protocol::time::Timestamp;
use xxhash_rust::xxh3::xxh3_64;

const WRITE_TIMEOUT: Duration = Duration::from_secs(30);

/// Records a restore if no node has run on the copy yet, and returns all restores. Must precede the node's lease.
///
/// # Errors
/// The store is not fit for this use, or does not answer.
pub(crate) async fn begin(
    store: &dyn ObjectStore,
    cluster: Option<&StoredCluster>,
    intended: StoreUse,
) -> Result<RestoreHistory, ClassifiedError> {
    let copy: Option<CopyRecord> = get_stored(store, &ObjectKey::CopyRecord).await?;
    if let (Some(copy), Some(cluster)) = (&copy, cluster)
        && new_lease(store, copy).await?.is_none()
    {
        let restore = describe(store, copy, cluster, intended).await?;
        change(store, |restores| {
            if restores.0.iter().all(|earlier| earlier.copy != restore.copy) {
                restores.0.push(restore.clone());
            }
        })
        .await?;
    }

    let restores = read(store).await?;
    let place = store.location();
    match (intended, restores.is_drill()) {
        (StoreUse::Drill, false) => Err(ClassifiedError::refused(format!(
            "--drill needs a copy on which no other node has run, and {place} is not such a copy; make one with `featuregrid store copy`"
        ))),
        (StoreUse::Production, true) => Err(ClassifiedError::refused(format!(
            "a drill has run on {place}, so its sinks have skipped records; add --drill, or restore from another copy"
        ))),
        _ => Ok(restores),
    }
}

/// A lease that was not copied, and so shows that a node has run on the copy.
pub(super) async fn new_lease(
    store: &dyn ObjectStore,
    copy: &CopyRecord,
) -> Result<Option<ObjectKey>, StoreTimeoutError> {
    let mut leases = list(store, ObjectPrefix::Leases).await?.into_iter().map(|listed| listed.key);
    Ok(leases.find(|key| key.holder().is_some_and(|holder| !copy.leases.contains(&holder))))
}

async fn describe(
    store: &dyn ObjectStore,
    copy: &CopyRecord,
    cluster: &StoredCluster,
    intended: StoreUse,
) -> Result<ClusterRestore, ClassifiedError> {
    let coverage: HistoryCoverage =
        get_stored(store, &ObjectKey::HistoryCoverage).await.ok().flatten().unwrap_or_default();
    let plan = &cluster.log.history.latest().plan;
    let of_sources = plan.sources.followed().filter_map(|(_, source)| coverage.sources.get(source.stored_name()));

    let manifests = || cluster.manifests.readable.values();
    let lowest = |partition| {
        let of_ranges =
            manifests().map(|manifest| manifest.positions.get(&partition).map_or(0, |position| position.next));
        (partition, of_ranges.min().unwrap_or(0))
    };
    let partitions = manifests().flat_map(|manifest| manifest.positions.keys().copied());
    Ok(ClusterRestore {
        copy: xxh3_64(&codec::encode(copy).map_err(ClassifiedError::internal)?),
        is_drill: intended == StoreUse::Drill,
        copied_at: of_sources.filter_map(|source| source.complete_until).min().unwrap_or(Timestamp::MIN),
        restored_at: clock::wall(),
        snapshots: OffsetVector(partitions.map(lowest).collect()),
        ends: OffsetVector::default(),
        unsearched_before: None,
    })
}

/// Adds the ends of the log to the latest restore, unless another node was first. Must precede the event history.
pub(crate) async fn record_ends(
    store: &dyn ObjectStore,
    restores: RestoreHistory,
    ends: &OffsetVector,
) -> Result<RestoreHistory, ClassifiedError> {
    let lacks_ends = |restore: &ClusterRestore| restore.ends.0.is_empty();
    if !restores.0.last().is_some_and(lacks_ends) {
        return Ok(restores);
    }
    change(store, |restores| {
        if let Some(latest) = restores.0.last_mut().filter(|latest| lacks_ends(latest)) {
            latest.ends = ends.clone();
        }
    })
    .await?;
    read(store).await
}

pub(crate) async fn read(store: &dyn ObjectStore) -> Result<RestoreHistory, ClassifiedError> {
    Ok(get_stored(store, &ObjectKey::Restores).await?.unwrap_or_default())
}

/// `apply` must be idempotent.
pub(crate) async fn change(
    store: &dyn ObjectStore,
    apply: impl Fn(&mut RestoreHistory),
) -> Result<(), ClassifiedError> {
    update(store, &ObjectKey::Restores, WRITE_TIMEOUT, |stored: Result<Option<RestoreHistory>, _>| {
        let before = stored?.unwrap_or_default();
        let mut after = before.clone();
        apply(&mut after);
        Ok((after != before).then_some(after))
    })
    .await?;
    Ok(())
}
