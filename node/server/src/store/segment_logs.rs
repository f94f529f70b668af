//! Checks that table logs and derived logs have the segments that snapshots and histories rely on
//! (`docs/internals/protocols.md`, section T, rule R5).
//!
//! Such a log is a series of objects, its *segments*, each named by its first offset and starting where the previous
//! one ends.
//!
//! Two kinds of readers need the segments. Each key range continues at the offset in the *manifest* of its snapshot,
//! and the event history continues at its *bookmark*.

use std::collections::BTreeSet;
use std::sync::Arc;

use featuregrid_actors::ports::ObjectKey;
use featuregrid_archive::reader::ReadAhead;
use featuregrid_archive::segments::SegmentLog;
use featuregrid_base::error::StoreTimeoutError;
use featuregrid_files::stored::control_log::StoredCluster;
use featuregrid_object_store::object::ObjectStore;
use featuregrid_object_store::read::{get, list};
use featuregrid_protocol::codec;
use featuregrid_protocol::history::HistoryBookmark;
use featuregrid_protocol::ids::Offset;
use featuregrid_protocol::plan::SourceKind;
use featuregrid_protocol::table_log::TableSegment;
use futures_util::future::try_join_all;
use tokio::runtime::Handle;

/// How far the snapshots and the history have read the log of a table, or of one partition of a derived source.
#[derive(Debug)]
pub(super) struct NeededRecords {
    log: SegmentLog,
    log_name: String,
    /// The lowest offset at which a snapshot or the history continues.
    from: Offset,
    /// The highest such offset, which the log must have reached.
    until: Offset,
}

impl NeededRecords {
    pub(super) async fn all(
        store: &Arc<dyn ObjectStore>,
        cluster: &StoredCluster,
    ) -> Result<Vec<Self>, StoreTimeoutError> {
        let control_log = &cluster.log;
        let plan = control_log.served();
        // A derived source has a log for each partition of its parent (its root). The snapshots tell which partitions
        // exist.
        let snapshot_partitions =
            control_log.current(&cluster.manifests).flat_map(|manifest| manifest.positions.keys());
        let roots: BTreeSet<_> = snapshot_partitions
            .filter(|partition| !partition.is_import())
            .map(|partition| plan.sources.root_partition(*partition))
            .collect();

        let mut requests = Vec::new();
        for (id, source) in plan.sources.followed() {
            let mut add = |log| requests.push(Self::of(&**store, cluster, log, source.log_name()));
            match &source.kind {
                SourceKind::Events => {}
                SourceKind::Table(_) | SourceKind::ChangingRows(..) => add(SegmentLog::new(Arc::clone(store), id)),
                SourceKind::Derived(derived) => {
                    for parent in roots.iter().filter(|partition| partition.source() == derived.parent) {
                        add(SegmentLog::derived(Arc::clone(store), parent.in_source(id)));
                    }
                }
            }
        }
        try_join_all(requests).await
    }

    async fn of(
        store: &dyn ObjectStore,
        cluster: &StoredCluster,
        log: SegmentLog,
        log_name: String,
    ) -> Result<Self, StoreTimeoutError> {
        // The bookmark records where the history ends.
        let history_offset = match get(store, &ObjectKey::Bookmark(log.partition), None).await? {
            // A damaged bookmark is ignored.
            Some(object) => codec::decode::<HistoryBookmark>(&object.bytes).ok().map(|bookmark| bookmark.link.next),
            // The history still needs the whole log.
            None => Some(0),
        };

        // The control log tells which manifests belong to the current key ranges.
        let control_log = &cluster.log;
        let manifests = control_log.current(&cluster.manifests);
        let snapshot_offsets = manifests.map(|manifest| manifest.positions.get(&log.partition).map_or(0, |at| at.next));
        let offsets: Vec<Offset> = snapshot_offsets.chain(history_offset).collect();
        Ok(Self {
            log,
            log_name,
            from: offsets.iter().copied().min().unwrap_or(0),
            until: offsets.iter().copied().max().unwrap_or(0),
        })
    }
}

/// Returns a message if the last segment is lost. The loader would write other records at its offsets, and nodes would
/// skip them. A damaged segment and an outage are left to the readers of the log, which report them as obstacles.
pub(super) async fn lost_end(needed: &NeededRecords) -> Option<String> {
    let log = &needed.log;
    let end = log.refresh().await.ok()?.end;
    (end < needed.until).then(|| log.lost_segment(&needed.log_name, end, end).to_string())
}

/// Decodes all segments, and checks that those which are needed form a chain. Returns their number.
pub(super) async fn verify_segments(
    store: &Arc<dyn ObjectStore>,
    needed: &NeededRecords,
    on_damage: &mut dyn FnMut(String),
) -> Result<u64, StoreTimeoutError> {
    let log = &needed.log;
    // The offset at which the next segment must start; `None` after a damaged segment, whose end is not known.
    let mut next = Some(needed.from);
    let mut segments = 0;
    let mut stored = ReadAhead::new(store, &Handle::current(), list(&**store, log.prefix()).await?.into_iter());
    while let Some((listed, found)) = stored.fetch_next().await {
        let (ObjectKey::Segment(_, first) | ObjectKey::DerivedSegment(_, first)) = listed.key else { continue };
        // A listing may lack a segment that was written during it, so confirm a gap by fetching one byte.
        if let Some(expected) = next
            && expected < first
            && get(&**store, &log.key(expected), Some(0..1)).await?.is_none()
        {
            on_damage(log.lost_segment(&needed.log_name, expected, first).to_string());
        }

        let Some(object) = found? else { continue };
        segments += 1;
        match TableSegment::decode(&object.bytes) {
            // A gap before `needed.from` is harmless.
            Ok(segment) => next = Some(segment.head.end.max(needed.from)),
            Err(error) => {
                next = None;
                on_damage(log.damaged(&listed.key, &error).to_string());
            }
        }
    }

    if let Some(loss) = lost_end(needed).await {
        on_damage(loss);
    }
    Ok(segments)
}
