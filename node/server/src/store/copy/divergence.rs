//! Finds out whether an earlier copy has another past than the store that is to refresh it.
//!
//! A cluster that was restored from an older copy writes its history files and segments anew, under some of the same
//! names. A refresh would mix them with those of the lost cluster. Each file continues the one before, so it suffices
//! to compare the newest of each chain.

use std::collections::BTreeMap;
use std::sync::Arc;

use featuregrid_actors::ports::{ListedObject, ObjectKey, ObjectPrefix};
use featuregrid_archive::catalog::{PartitionHistory, REQUESTS_MAX, SourceHistory};
use featuregrid_archive::merged_file::find_merged;
use featuregrid_archive::{ListedHistoryFile, PastError};
use featuregrid_object_store::bulk::list_page;
use featuregrid_object_store::object::ObjectStore;
use featuregrid_object_store::read::get;
use featuregrid_protocol::plan::Plan;
use futures_util::future::try_join_all;

/// An object of `copy` that `source` neither has nor has deleted on purpose. `present` lists the segments of the copy.
pub(super) async fn find_divergence(
    source: &Arc<dyn ObjectStore>,
    copy: &Arc<dyn ObjectStore>,
    present: &[ListedObject],
    plan: &Plan,
) -> anyhow::Result<Option<ObjectKey>> {
    for (_, stored) in plan.sources.stored() {
        let original = SourceHistory::open(source, stored.stored_name(), Some(plan)).await?;
        let copied = SourceHistory::open(copy, stored.stored_name(), Some(plan)).await?;
        for partitions in Vec::from_iter(copied.partitions()).chunks(REQUESTS_MAX) {
            let found = try_join_all(partitions.iter().map(|partition| diverged_file(&original, partition))).await?;
            if let Some(key) = found.into_iter().flatten().next() {
                return Ok(Some(key));
            }
        }
    }

    for (log, newest) in newest_segments(present) {
        if is_diverged_segment(&**source, &**copy, &log, newest, plan).await? {
            return Ok(Some(newest.clone()));
        }
    }
    Ok(None)
}

async fn diverged_file(original: &SourceHistory, copied: &PartitionHistory) -> anyhow::Result<Option<ObjectKey>> {
    let Some(newest) = copied.newest_first().next().await? else { return Ok(None) };
    let original = original.partition(copied.extent.number);
    if original.extent.has_trimmed(newest.name.start()) {
        return Ok(None);
    }

    let listed = original.files(newest.name.from..newest.name.from + 1).await?.find(|file| file.name == newest.name);
    // If the source has merged the file, it can still be read under its own name.
    let is_merged = listed.is_none() && find_merged(&*original.store, &newest.name).await?.is_some();
    let Some(listed) = listed.or_else(|| is_merged.then(|| newest.clone())) else { return Ok(Some(newest.key())) };
    // An erasure changes the content of a file, but not the offsets and times at which it begins and ends.
    let bounds = async |file: &ListedHistoryFile, history: &PartitionHistory| match file.footer(&*history.store).await {
        Ok(footer) => Ok(Some((footer.from, footer.to))),
        // The verification reports damage.
        Err(PastError::Damaged(_)) => Ok(None),
        Err(error) => Err(error),
    };
    let both = bounds(&listed, &original).await?.zip(bounds(&newest, copied).await?);
    Ok(both.filter(|(original, copied)| original != copied).map(|_| newest.key()))
}

/// The newest segment of each log of a table or a derived source.
fn newest_segments(present: &[ListedObject]) -> BTreeMap<ObjectPrefix, &ObjectKey> {
    let mut newest = BTreeMap::new();
    for ListedObject { key, .. } in present {
        let log = match key {
            ObjectKey::Segment(source, _) => ObjectPrefix::Segments(*source),
            ObjectKey::DerivedSegment(partition, _) => ObjectPrefix::DerivedSegments(*partition),
            ObjectKey::Bundle(source, id) => ObjectPrefix::lane(*source, id.lane),
            _ => continue,
        };
        let known = newest.entry(log).or_insert(key);
        *known = key.max(known);
    }
    newest
}

async fn is_diverged_segment(
    source: &dyn ObjectStore,
    copy: &dyn ObjectStore,
    log: &ObjectPrefix,
    key: &ObjectKey,
    plan: &Plan,
) -> anyhow::Result<bool> {
    let Some(original) = get(source, key, None).await? else {
        // Segments are deleted from the oldest on.
        let oldest = list_page(source, log, None).await?.objects.into_iter().next();
        return Ok(oldest.is_some_and(|oldest| oldest.key < *key));
    };
    // An erasure may have rewritten the segment. The history of the same log then shows a divergence.
    let may_be_rewritten = !plan.erasures.is_empty();
    Ok(!may_be_rewritten && get(copy, key, None).await?.is_some_and(|copied| copied.bytes != original.bytes))
}
