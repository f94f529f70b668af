//! Checks that the log of a table has the segments that its snapshots and its history rely on (PROTOCOLS T R5).

use std::sync::Arc;

use featuregrid_actors::ports::{ObjectKey, ObjectPrefix};
use featuregrid_base::error::StoreTimeoutError;
use featuregrid_files::stored::control_log::StoredCluster;
use featuregrid_object_store::object::ObjectStore;
use featuregrid_object_store::read::{get, list};
use featuregrid_protocol::codec;
use featuregrid_protocol::history::HistoryBookmark;
use featuregrid_protocol::ids::{Offset, PartitionId, SourceId};
use featuregrid_protocol::table_log::TableSegment;
use featuregrid_tables::log::TableLog;

/// How far the snapshots and the history have read the log of one table.
#[derive(Debug)]
pub(super) struct NeededRecords {
    source: SourceId,
    table: String,
    /// One of them continues at this offset, and none before it.
    from: Offset,
    /// The log has reached this offset.
    until: Offset,
}

impl NeededRecords {
    pub(super) async fn of_tables(
        store: &dyn ObjectStore,
        cluster: &StoredCluster,
    ) -> Result<Vec<Self>, StoreTimeoutError> {
        let mut tables = Vec::new();
        for (source, plan) in (0..).map(SourceId).zip(&cluster.log.served().sources) {
            if plan.table.is_none() {
                continue;
            }
            let partition = PartitionId::of_table(source);
            let bookmark = get(store, &ObjectKey::Bookmark(partition), None).await?;
            let end_of = |bytes: &[u8]| codec::decode::<HistoryBookmark>(bytes).ok().map(|it| it.link.next);
            let history = bookmark.map_or(Some(0), |object| end_of(&object.bytes));
            let snapshots = cluster.log.current(&cluster.manifests);
            let snapshots = snapshots.map(|manifest| manifest.positions.get(&partition).map_or(0, |at| at.next));
            let offsets: Vec<Offset> = snapshots.chain(history).collect();
            tables.push(Self {
                source,
                table: plan.name.clone(),
                from: offsets.iter().copied().min().unwrap_or(0),
                until: offsets.iter().copied().max().unwrap_or(0),
            });
        }
        Ok(tables)
    }
}

/// Names the last segment if it is lost. The loader would write other records at its offsets, and nodes would skip them.
/// A damaged segment and an outage are left to the readers of the log, which report them as obstacles.
pub(super) async fn lost_end(store: &Arc<dyn ObjectStore>, needed: &NeededRecords) -> Option<String> {
    let log = TableLog::new(Arc::clone(store), needed.source);
    let end = log.refresh().await.ok()?.end;
    (end < needed.until).then(|| log.lost_segment(&needed.table, end, end).to_string())
}

/// Decodes all segments, and checks that those which are needed form a chain. Returns their number.
pub(super) async fn verify_segments(
    store: &Arc<dyn ObjectStore>,
    needed: &NeededRecords,
    on_damage: &mut dyn FnMut(String),
) -> Result<u64, StoreTimeoutError> {
    let log = TableLog::new(Arc::clone(store), needed.source);
    // `None` after a damaged segment, whose end is not known.
    let mut next = Some(needed.from);
    let mut segments = 0;
    for listed in list(&**store, ObjectPrefix::Segments(needed.source)).await? {
        let ObjectKey::Segment(_, first) = listed.key else { continue };
        // A listing may lack a segment that was written during it.
        if let Some(gap) = next.filter(|next| *next < first)
            && get(&**store, &ObjectKey::Segment(needed.source, gap), Some(0..1)).await?.is_none()
        {
            on_damage(log.lost_segment(&needed.table, gap, first).to_string());
        }
        let Some(object) = get(&**store, &listed.key, None).await? else { continue };
        segments += 1;
        let decoded = TableSegment::decode(&object.bytes);
        next = decoded.as_ref().ok().map(|segment| segment.head.end.max(needed.from));
        if let Err(error) = decoded {
            on_damage(log.damaged(&listed.key, &error).to_string());
        }
    }
    if let Some(loss) = lost_end(store, needed).await {
        on_damage(loss);
    }
    Ok(segments)
}
