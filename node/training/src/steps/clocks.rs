//! Finds the clock of each as-known query in a distributed training set.
//!
//! An as-known query sees only the records that had arrived by its *cutoff*, an offset or a time. The query's clock is
//! the newest event time among all these records. The task that evaluates the query (its *bucket*) cannot compute the
//! clock, because it holds the records of only some keys.
//!
//! `ProgressIndex` has the maximum event time before and after each group of files, which gives a lower bound. If the
//! group that contains the cutoff could raise that bound, the cutoff is sent to the group's `clocks` task. This task
//! has the group's *advances*: the records that raised the maximum event time.

use std::collections::BTreeMap;

use featuregrid_actors::training::{PartitionCutoff, PartitionSpan, QueryClocks};
use featuregrid_protocol::ids::{Offset, PartitionId, SourceId};
use featuregrid_protocol::time::Timestamp;
use serde::{Deserialize, Serialize};

use super::messages::{ItemSender, StepInbox, StepMessage, StepOutbox, misrouted};

/// The records of one partition in one group.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
struct GroupSpan {
    group: u32,
    /// The offset of the first record, and when it became visible.
    first: (Offset, Timestamp),
    /// The partition's maximum event time before the group.
    max_before: Timestamp,
    max_after: Timestamp,
}

/// The groups of each partition, in order.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct ProgressIndex(BTreeMap<PartitionId, Vec<GroupSpan>>);

impl ProgressIndex {
    pub(super) fn push(&mut self, partition: PartitionId, group: u32, span: &PartitionSpan) {
        let spans = self.0.entry(partition).or_default();
        if let Some(first) = span.first {
            spans.push(GroupSpan { group, first, max_before: span.start.max, max_after: span.end.max });
        }
    }

    /// Returns a lower bound for the clock of a query, and the group number, partition and cutoff of each group that
    /// may raise it.
    pub(super) fn locate(
        &self,
        source: SourceId,
        cutoff_in: impl Fn(PartitionId) -> PartitionCutoff,
    ) -> (Timestamp, impl Iterator<Item = (u32, PartitionId, PartitionCutoff)>) {
        // In each partition, the cutoff lies in the last group whose first record is visible.
        let mut containing = Vec::new();
        for (partition, spans) in self.0.iter().filter(|(partition, _)| partition.source() == source) {
            let cutoff = cutoff_in(*partition);
            let visible = spans.partition_point(|span| cutoff.sees(span.first.0, span.first.1));
            if let Some(span) = spans[..visible].last() {
                containing.push((*span, *partition, cutoff));
            }
        }

        let lower_bound = containing.iter().map(|(span, ..)| span.max_before).fold(Timestamp::MIN, Ord::max);
        let may_raise = containing.into_iter().filter(move |(span, ..)| span.max_after > lower_bound);
        (lower_bound, may_raise.map(|(span, partition, cutoff)| (span.group, partition, cutoff)))
    }
}

/// The step `clocks`: receives the cutoffs within a group and then its advances, and sends each resulting clock to the
/// bucket of its query.
pub(super) fn find(inbox: StepInbox, outbox: &mut StepOutbox) -> anyhow::Result<()> {
    let mut clocks = QueryClocks::default();
    let mut queries = Vec::new();
    for message in inbox {
        match message? {
            StepMessage::Cutoffs(cutoffs) => {
                for sent in cutoffs {
                    clocks.push(queries.len() as u32, sent.partition, sent.cutoff);
                    queries.push((sent.bucket, sent.id));
                }
            }
            StepMessage::Advances(partition, advances) => clocks.observe(partition, &advances),
            _ => return Err(misrouted()),
        }
    }

    let mut sender = ItemSender::new("replay", StepMessage::Clocks);
    for (query, clock) in clocks.finish() {
        let (bucket, id) = queries[query as usize];
        sender.push(outbox, bucket, (id, clock))?;
    }
    sender.flush(outbox)
}
