//! Deletes the segments of a table log that the event history and all snapshots have passed (PROTOCOLS T R5).

use std::sync::Arc;

use featuregrid_actors::ports::{ListedObject, RequestIdAllocator, StoreRequest};
use featuregrid_base::entropy;
use featuregrid_protocol::ids::{Offset, PartitionId};
use featuregrid_protocol::limits::GARBAGE_AGE;
use featuregrid_protocol::plan::ViewPlan;

use crate::backfill::BackfillContext;
use crate::cluster::snapshots::offsets::durable;
use crate::history::HistoryChain;
use crate::ingest::table_log::TableLog;

/// What fails is left to the next time.
pub(super) async fn delete(context: &BackfillContext, log: &TableLog, table: &ViewPlan) {
    let partition = PartitionId::of_table(table.source);
    let ranges = context.router.ranges();
    let snapshots = match &context.members {
        Some(members) => members.durable(),
        None => {
            let owned = context.ownership.owned().all();
            (owned.len() == ranges as usize).then(|| durable(&owned, &context.ingest.progress))
        }
    };
    let chain = HistoryChain::find(Arc::clone(&context.objects), &table.name, partition).await;
    let (Some(snapshots), Ok(Some(chain)), Ok(segments)) = (snapshots, chain, log.list().await) else { return };
    let mut requests = RequestIdAllocator::new(entropy::number(), 0);
    for segment in unneeded(&segments, snapshots.get(partition).min(chain.end().next)) {
        if context.ingest.plans.latest().backfill().is_none() {
            context.objects.perform(StoreRequest::Delete { id: requests.next_id(), key: segment.key.clone() }).await;
        }
    }
}

/// The last segment always stays. The age is that of the next one, which a node may still be looking for.
fn unneeded(segments: &[(Offset, ListedObject)], needed_from: Offset) -> impl Iterator<Item = &ListedObject> {
    let pairs = segments.iter().zip(segments.iter().skip(1));
    pairs
        .take_while(move |(_, (end, next))| *end <= needed_from && next.age >= GARBAGE_AGE)
        .map(|((_, segment), _)| segment)
}

#[cfg(test)]
mod tests {
    use featuregrid_actors::ports::ObjectKey;
    use featuregrid_protocol::ids::SourceId;
    use featuregrid_protocol::time::Span;

    use super::*;

    #[test]
    fn segment_stays_while_it_is_needed_young_or_the_last() {
        let segment = |first, age| (first, ListedObject { key: ObjectKey::Segment(SourceId(0), first), bytes: 1, age });
        let old = [segment(0, GARBAGE_AGE), segment(5, GARBAGE_AGE), segment(9, GARBAGE_AGE)];
        assert_eq!([4, 5, 8, 9, 99].map(|needed_from| unneeded(&old, needed_from).count()), [0, 1, 1, 2, 2]);
        assert_eq!(unneeded(&[segment(0, GARBAGE_AGE), segment(5, Span(1))], 99).count(), 0);
    }
}
