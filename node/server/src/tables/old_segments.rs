//! Deletes the segments of a table log that the event history and all snapshots have passed (PROTOCOLS T R5).

use std::sync::Arc;

use featuregrid_actors::ports::ListedObject;
use featuregrid_object_store::write::try_delete;
use featuregrid_protocol::ids::Offset;
use featuregrid_protocol::limits::GARBAGE_AGE;
use featuregrid_protocol::time::Span;
use featuregrid_tables::log::TableLog;

use crate::history::HistoryChain;
use crate::services::NodeServices;

/// What fails is left to the next time.
pub(crate) async fn delete(services: &NodeServices, log: &TableLog, source: &str) {
    let partition = log.partition;
    let snapshots = services.durable();
    let chain = HistoryChain::find(Arc::clone(&services.objects), source, partition).await;
    let (Some(snapshots), Ok(Some(chain)), Ok(segments)) = (snapshots, chain, log.list().await) else { return };
    // A sink that is behind reads the log again, as far as `slack` reaches.
    let plan = services.plans.latest();
    let slack = plan.sinks.iter().filter(|sink| sink.source == partition.source()).map(|sink| sink.slack).max();
    let age = GARBAGE_AGE + slack.unwrap_or_default();
    for segment in unneeded(&segments, snapshots.get(partition).min(chain.end().next), age) {
        if services.plans.latest().backfill().is_none() {
            try_delete(&*services.objects, &segment.key).await;
        }
    }
}

/// The last segment always stays. The age is that of the next one, which a node may still be looking for.
fn unneeded(
    segments: &[(Offset, ListedObject)],
    needed_from: Offset,
    age: Span,
) -> impl Iterator<Item = &ListedObject> {
    let pairs = segments.iter().zip(segments.iter().skip(1));
    pairs.take_while(move |(_, (end, next))| *end <= needed_from && next.age >= age).map(|((_, segment), _)| segment)
}

#[cfg(test)]
mod tests {
    use featuregrid_actors::ports::ObjectKey;
    use featuregrid_protocol::ids::SourceId;

    use super::*;

    #[test]
    fn segment_stays_while_it_is_needed_young_or_the_last() {
        let segment = |first, age| (first, ListedObject { key: ObjectKey::Segment(SourceId(0), first), bytes: 1, age });
        let old = [segment(0, GARBAGE_AGE), segment(5, GARBAGE_AGE), segment(9, GARBAGE_AGE)];
        assert_eq!(
            [4, 5, 8, 9, 99].map(|needed_from| unneeded(&old, needed_from, GARBAGE_AGE).count()),
            [0, 1, 1, 2, 2]
        );
        assert_eq!(unneeded(&[segment(0, GARBAGE_AGE), segment(5, Span(1))], 99, GARBAGE_AGE).count(), 0);
    }
}
