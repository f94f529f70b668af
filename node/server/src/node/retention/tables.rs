//! Compacts the partitions of the embedded log that hold pushed rows.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use featuregrid_actors::tables::TopicCompactor;
use featuregrid_base::clock;
use featuregrid_files::schemas::OfflineSchemas;
use featuregrid_protocol::ids::{PartitionId, SourceId};
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::position::OffsetVector;
use featuregrid_protocol::table_log::SourcePosition;
use featuregrid_protocol::time::Span;

use crate::services::NodeServices;

/// The number of records that one transaction deletes. Pushes wait for the transaction.
const BATCH_RECORDS: usize = 1024;

/// Deletes the records that were replaced more than `keep` ago in all `tables` that read them. `holder` is the source
/// in whose partitions the records are stored. This function blocks.
pub(super) fn compact(
    services: &NodeServices,
    plan: &Arc<Plan>,
    holder: SourceId,
    tables: &[SourceId],
    keep: Span,
    is_cancelled: &AtomicBool,
) -> anyhow::Result<()> {
    let Some(log) = services.log.local() else { return Ok(()) };
    let Some(loaded) = loaded_offsets(services, holder, tables) else { return Ok(()) };

    let mut compactor = TopicCompactor::new(plan, tables, loaded, clock::wall() - keep);
    let mut schemas = OfflineSchemas::new(Some(Arc::clone(&services.objects)), None);
    log.for_each(holder, &mut |partition, record| {
        anyhow::ensure!(!is_cancelled.load(Ordering::Relaxed), "cancelled");
        compactor.add(partition, record, |needed| schemas.get(needed))
    })?;

    for (partition, offsets) in compactor.finish() {
        for batch in offsets.chunks(BATCH_RECORDS) {
            // Exclude readers of the topic, which could otherwise see a row and miss its deletion.
            let _no_reader = services.table_sources.reading.write();
            // New definitions may need other records.
            if services.plans.latest().index != plan.index || is_cancelled.load(Ordering::Relaxed) {
                return Ok(());
            }
            let deleted = log.compact(partition, batch, keep)?;
            services.metrics.local_log_deleted.inc_by(deleted);
        }
    }
    Ok(())
}

/// For each partition of `holder`, the offset up to which all `tables` have been loaded. `None` while one of them has
/// no position in the topic.
fn loaded_offsets(services: &NodeServices, holder: SourceId, tables: &[SourceId]) -> Option<OffsetVector> {
    let mut loaded = OffsetVector::default();
    for table in tables {
        let SourcePosition::Topic { next, .. } = services.segment_logs.of(*table).last().cursor.position else {
            return None;
        };
        for (number, next) in next {
            let lowest = loaded.0.entry(PartitionId::of(holder, number)?).or_insert(next);
            *lowest = next.min(*lowest);
        }
    }
    Some(loaded)
}
