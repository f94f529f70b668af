//! Deletes the bundles of a derived source whose records are all in the event history and in all snapshots.

use std::collections::BTreeMap;

use featuregrid_actors::ports::{ListedObject, ObjectKey, ObjectPrefix};
use featuregrid_object_store::read::{get, list};
use featuregrid_protocol::bundle::BundleHead;
use featuregrid_protocol::history::HistoryCoverage;
use featuregrid_protocol::ids::{Offset, SourceId};
use featuregrid_protocol::position::OffsetVector;
use featuregrid_protocol::time::Span;
use futures_util::future::try_join_all;

use super::{JanitorSweep, SweepError};
use crate::catalog::REQUESTS_MAX;
use crate::catalog::records::{bookmark, record};
use crate::segments::bundle_id;

/// `durable` has the offsets that all snapshots have reached. The last bundle of a lane always stays, and any other
/// until its successor has reached `age`, because a node may still be looking for the successor.
pub(super) async fn sweep(
    sweep: &JanitorSweep<'_>,
    source: SourceId,
    durable: &OffsetVector,
    age: Span,
) -> Result<(), SweepError> {
    let mut listed = list(&**sweep.store, ObjectPrefix::bundles(source)).await?;
    listed.sort_by(|one, other| one.key.cmp(&other.key));
    let lane_of = |object: &ListedObject| bundle_id(&object.key).map(|id| id.lane);
    let mut old_by_lane = Vec::new();
    for lane in listed.chunk_by(|one, other| lane_of(one) == lane_of(other)) {
        let old = lane.array_windows().take_while(|[_, successor]| successor.age >= age);
        old_by_lane.push(Vec::from_iter(old.map(|[bundle, _]| bundle.key.clone())));
    }
    if old_by_lane.iter().all(Vec::is_empty) {
        return Ok(());
    }

    let needed_from = needed_from(sweep, source, durable).await?;
    for old in old_by_lane {
        sweep.delete(&old[..count_unneeded(sweep, &old, &needed_from).await?]).await?;
    }
    Ok(())
}

/// The first offset of each partition that a snapshot or the event history lacks.
async fn needed_from(
    sweep: &JanitorSweep<'_>,
    source: SourceId,
    durable: &OffsetVector,
) -> Result<BTreeMap<u32, Offset>, SweepError> {
    let store = &**sweep.store;
    // A quiet partition must not keep its lane from being swept. It may have no bookmark, or an outdated one.
    let coverage: HistoryCoverage = record(store, ObjectKey::HistoryCoverage).await?.ok().flatten().unwrap_or_default();
    let covered = coverage.sources.get(sweep.activations.latest().plan.sources[source].stored_name());

    let mut needed_from = BTreeMap::new();
    let partitions = Vec::from_iter(durable.0.keys().copied().filter(|it| it.source() == source && !it.is_import()));
    for batch in partitions.chunks(REQUESTS_MAX) {
        let bookmarks = try_join_all(batch.iter().map(|partition| bookmark(store, *partition))).await?;
        for (partition, bookmark) in batch.iter().zip(bookmarks) {
            let bookmarked = bookmark.ok().flatten().map_or(0, |link| link.next);
            let archived = bookmarked.max(covered.map_or(0, |covered| covered.end(partition.number())));
            needed_from.insert(partition.number(), archived.min(durable.get(*partition)));
        }
    }
    Ok(needed_from)
}

/// Counts the leading `bundles` of a lane that no reader needs. An index covers the earlier bundles too, so usually only
/// the last one is read.
async fn count_unneeded(
    sweep: &JanitorSweep<'_>,
    bundles: &[ObjectKey],
    needed_from: &BTreeMap<u32, Offset>,
) -> Result<usize, SweepError> {
    let mut undecided = 0..bundles.len();
    let mut probe = bundles.len().saturating_sub(1);
    while !undecided.is_empty() {
        let found = get(&**sweep.store, &bundles[probe], None).await?;
        let index = found.and_then(|object| BundleHead::decode(&object.bytes).ok()).map(|head| head.index);
        let is_unneeded = index.is_some_and(|index| {
            index
                .tails
                .iter()
                .all(|(partition, tail)| needed_from.get(partition).is_some_and(|it| tail.head.end <= *it))
        });
        if is_unneeded {
            undecided.start = probe + 1;
        } else {
            undecided.end = probe;
        }
        probe = undecided.start.midpoint(undecided.end);
    }
    Ok(undecided.start)
}
