//! Checks that table logs and derived logs have the segments that snapshots and histories rely on
//! (`docs/internals/protocols.md`, section T, rule R5).
//!
//! Such a log is a series of objects, its *segments*, each named by its first offset and starting where the previous
//! one ends.
//!
//! Two kinds of readers need the segments. Each key range continues at the offset in the *manifest* of its snapshot,
//! and the event history continues at its *bookmark*.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use featuregrid_actors::ports::{ObjectKey, ObjectPrefix};
use featuregrid_archive::reader::ReadAhead;
use featuregrid_archive::segments::{SegmentLog, SourceBundles, damaged};
use featuregrid_base::error::StoreTimeoutError;
use featuregrid_files::stored::control_log::StoredCluster;
use featuregrid_object_store::object::ObjectStore;
use featuregrid_object_store::read::{get, list};
use featuregrid_protocol::bundle::BundleHead;
use featuregrid_protocol::codec::{self, CodecError};
use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::history::HistoryBookmark;
use featuregrid_protocol::ids::{Offset, SourceId};
use featuregrid_protocol::plan::SourceKind;
use featuregrid_protocol::table_log::TableSegment;
use futures_util::future::try_join_all;
use tokio::runtime::Handle;

/// How far the snapshots and the history have read the log of a table, or of one partition of a derived source.
#[derive(Debug)]
pub(super) struct NeededRecords {
    log: SegmentLog,
    log_name: String,
    is_derived: bool,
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
                    let bundles = SourceBundles::new(Arc::clone(store), id);
                    let is_always_bundled = control_log.history.has_always_had(id, FormatLevel::BUNDLED_SEGMENTS);
                    bundles.is_always_bundled.store(is_always_bundled, Ordering::Relaxed);
                    for parent in roots.iter().filter(|partition| partition.source() == derived.parent) {
                        add(SegmentLog::derived(&bundles, parent.in_source(id)));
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
            is_derived: control_log.served().sources.derived(log.partition.source()).is_some(),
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

/// The offsets of a stored segment.
struct StoredSegment {
    first: Offset,
    /// `None` if the segment is damaged.
    end: Option<Offset>,
}

/// The segments in the bundles of one source.
#[derive(Default)]
struct BundledSegments {
    by_partition: BTreeMap<u32, Vec<StoredSegment>>,
    /// Whether a bundle has a damaged index, so that it may fill any gap.
    has_unknown: bool,
}

/// Decodes all segments, and checks that those which are needed form chains. Returns their number.
pub(super) async fn verify_segments(
    store: &Arc<dyn ObjectStore>,
    logs: &[NeededRecords],
    on_damage: &mut dyn FnMut(String),
) -> Result<u64, StoreTimeoutError> {
    let mut count = 0;
    for of_source in logs.chunk_by(|one, other| one.log.partition.source() == other.log.partition.source()) {
        let mut bundled = match of_source[0].is_derived {
            true => read_bundles(store, of_source[0].log.partition.source(), on_damage).await?,
            false => BundledSegments::default(),
        };
        // The loss of one bundle leaves a gap in each of its partitions.
        let mut losses = BTreeSet::new();
        for needed in of_source {
            let mut segments = read_singles(store, &needed.log, on_damage).await?;
            segments.extend(bundled.by_partition.remove(&needed.log.partition.number()).unwrap_or_default());
            count += segments.iter().filter(|segment| segment.end != Some(segment.first)).count() as u64;

            losses.extend(lost_end(needed).await);
            for gap in gaps(segments, needed.from).into_iter().filter(|_| !bundled.has_unknown) {
                // A listing may lack a segment that was written during it, so confirm the gap.
                if matches!(needed.log.segment_with(gap.start).await, Ok(None)) {
                    losses.insert(needed.log.lost_segment(&needed.log_name, gap.start, gap.end).to_string());
                }
            }
        }
        losses.into_iter().for_each(&mut *on_damage);
    }
    Ok(count)
}

/// The offsets from `needed_from` on that lie before a segment, and in none.
fn gaps(mut segments: Vec<StoredSegment>, needed_from: Offset) -> Vec<Range<Offset>> {
    segments.sort_by_key(|segment| (segment.first, segment.end));
    let mut gaps = Vec::new();
    let mut next = Some(needed_from);
    for StoredSegment { first, end } in segments {
        gaps.extend(next.filter(|expected| *expected < first).map(|expected| expected..first));
        next = end.map(|end| end.max(needed_from));
    }
    gaps
}

async fn read_singles(
    store: &Arc<dyn ObjectStore>,
    log: &SegmentLog,
    on_damage: &mut dyn FnMut(String),
) -> Result<Vec<StoredSegment>, StoreTimeoutError> {
    let mut segments = Vec::new();
    let mut stored = ReadAhead::new(store, &Handle::current(), list(&**store, log.prefix()).await?.into_iter());
    while let Some((listed, found)) = stored.fetch_next().await {
        let (ObjectKey::Segment(_, first) | ObjectKey::DerivedSegment(_, first)) = listed.key else { continue };
        let Some(object) = found? else { continue };
        let decoded = TableSegment::decode(&object.bytes);
        let decoded = decoded.inspect_err(|error| on_damage(damaged(&**store, &listed.key, error).to_string()));
        segments.push(StoredSegment { first, end: decoded.ok().map(|segment| segment.head.end) });
    }
    Ok(segments)
}

async fn read_bundles(
    store: &Arc<dyn ObjectStore>,
    source: SourceId,
    on_damage: &mut dyn FnMut(String),
) -> Result<BundledSegments, StoreTimeoutError> {
    let mut bundled = BundledSegments::default();
    let listed = list(&**store, ObjectPrefix::bundles(source)).await?;
    let mut stored = ReadAhead::new(store, &Handle::current(), listed.into_iter());
    while let Some((listed, found)) = stored.fetch_next().await {
        let Some(object) = found? else { continue };
        if let Err(error) = bundled.add(&object.bytes) {
            on_damage(damaged(&**store, &listed.key, &error).to_string());
        }
    }
    Ok(bundled)
}

impl BundledSegments {
    fn add(&mut self, bundle: &[u8]) -> Result<(), CodecError> {
        let head = BundleHead::decode(bundle).inspect_err(|_| self.has_unknown = true)?;
        for segment in &head.segments {
            let stored = StoredSegment { first: segment.offsets.start, end: Some(segment.offsets.end) };
            self.by_partition.entry(segment.partition).or_default().push(stored);
        }
        head.segments.iter().try_for_each(|segment| segment.within(bundle).and_then(TableSegment::decode).map(drop))
    }
}
