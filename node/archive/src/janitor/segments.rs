//! Deletes the log segments of tables and derived sources whose records are already in the event history and in all
//! snapshots (docs/internals/protocols.md, protocol T, rule R5).
//!
//! A segment is an object with consecutive records. Each is named after its first offset, so it ends where its
//! successor starts.

use std::collections::BTreeSet;

use featuregrid_actors::ports::{ListedObject, ObjectPrefix};
use featuregrid_object_store::bulk::children;
use featuregrid_protocol::ids::{Offset, PartitionId, SourceId};
use featuregrid_protocol::limits::GARBAGE_AGE;
use featuregrid_protocol::time::Span;
use futures_util::future::join_all;

use super::{JanitorSweep, SweepError};
use crate::catalog::records::bookmark;
use crate::segments::segment_start;

/// The number of logs that are swept concurrently. Each has one request in flight, which deletes up to 1,000 segments.
const LOGS_MAX: usize = 4;

pub(super) async fn sweep(sweep: &JanitorSweep<'_>) -> Result<(), SweepError> {
    super::purged::sweep_segments(sweep).await?;
    let plan = &sweep.activations.latest().plan;
    let durable = (sweep.durable)().ok_or(SweepError::Superseded)?;
    let mut logs: Vec<PartitionId> = durable.0.keys().copied().collect();
    logs.retain(|partition| plan.sources.has_segments(partition.source()) && !partition.is_import());

    // A log that fails must not keep the others from being swept.
    let mut outcome = Ok(());
    let sources = BTreeSet::from_iter(logs.iter().map(|log| log.source()));
    for source in sources.into_iter().filter(|source| plan.sources.derived(*source).is_some()) {
        // A source that has always had bundles has no folders for its partitions, which saves a listing for each.
        let folders = children(&**sweep.store, &ObjectPrefix::derived_logs(source)).await?;
        let has_folder = |prefix: ObjectPrefix| folders.contains(&ObjectPrefix::Path(prefix.path()));
        logs.retain(|log| log.source() != source || has_folder(ObjectPrefix::DerivedSegments(*log)));
        if has_folder(ObjectPrefix::bundles(source)) {
            outcome = outcome.and(super::bundles::sweep(sweep, source, &durable, age_min(sweep, source)).await);
        }
    }
    for batch in logs.chunks(LOGS_MAX) {
        sweep.require_current()?;
        for swept in join_all(batch.iter().map(|log| sweep_log(sweep, *log, durable.get(*log)))).await {
            outcome = outcome.and(swept);
        }
    }
    outcome
}

/// `durable` is the offset that all snapshots have reached.
async fn sweep_log(sweep: &JanitorSweep<'_>, partition: PartitionId, durable: Offset) -> Result<(), SweepError> {
    // The bookmark tells how far the event history reaches. If the bookmark is absent or damaged, nothing is deleted.
    let Ok(Some(archived)) = bookmark(&**sweep.store, partition).await? else { return Ok(()) };
    let plan = &sweep.activations.latest().plan;
    let folder = match plan.sources.derived(partition.source()) {
        Some(_) => ObjectPrefix::DerivedSegments(partition),
        None => ObjectPrefix::Segments(partition.source()),
    };

    let age = age_min(sweep, partition.source());
    let needed_from = durable.min(archived.next);
    sweep.delete_oldest(&folder, |segments| count_unneeded(segments, needed_from, age)).await
}

/// A sink that is behind reads the log again, going back by up to its `slack`.
fn age_min(sweep: &JanitorSweep<'_>, source: SourceId) -> Span {
    let sinks = sweep.activations.latest().plan.sinks.iter().filter(|sink| sink.source == source);
    GARBAGE_AGE + sinks.map(|sink| sink.slack).max().unwrap_or_default()
}

/// Counts the leading segments that can be deleted. The last segment always stays. A segment's successor must have
/// reached `age`, because a node may still be looking for the successor.
fn count_unneeded(segments: &[ListedObject], needed_from: Offset, age: Span) -> usize {
    let is_unneeded = |pair: &&[ListedObject]| {
        let segment = &pair[0];
        let successor = &pair[1];
        let is_listed_in_order = segment.key < successor.key;
        let ends_before_needed = segment_start(&successor.key).is_some_and(|(_, start)| start <= needed_from);
        is_listed_in_order && ends_before_needed && successor.age >= age
    };
    segments.windows(2).take_while(is_unneeded).count()
}

#[cfg(test)]
mod tests {
    use featuregrid_actors::ports::ObjectKey;

    use super::*;

    #[test]
    fn segment_stays_while_it_is_needed_young_or_the_last() {
        let segment = |first, age| ListedObject { key: ObjectKey::Segment(SourceId(0), first), bytes: 1, age };
        let old = [segment(0, GARBAGE_AGE), segment(5, GARBAGE_AGE), segment(9, GARBAGE_AGE)];
        assert_eq!([4, 5, 8, 9, 99].map(|needed_from| count_unneeded(&old, needed_from, GARBAGE_AGE)), [0, 1, 1, 2, 2]);
        assert_eq!(count_unneeded(&[segment(0, GARBAGE_AGE), segment(5, Span(1))], 99, GARBAGE_AGE), 0);
        assert_eq!(count_unneeded(&[segment(9, GARBAGE_AGE), segment(5, GARBAGE_AGE)], 99, GARBAGE_AGE), 0);
    }
}
