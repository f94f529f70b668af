//! Finds the T of as-known queries, which no bucket knows: it follows from the records of all keys.
//!
//! The driver has the maximum event time between groups. A cutoff within a group goes to a task that has the advances
//! of that group, unless they cannot raise T.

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
    max_before: Timestamp,
    max_after: Timestamp,
}

/// The groups of each partition, in order.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct ProgressIndex(BTreeMap<PartitionId, Vec<GroupSpan>>);

impl ProgressIndex {
    pub(super) fn push(&mut self, partition: PartitionId, group: u32, span: &PartitionSpan) {
        let span =
            span.first.map(|first| GroupSpan { group, first, max_before: span.start.max, max_after: span.end.max });
        self.0.entry(partition).or_default().extend(span);
    }

    /// A lower bound for the T of a query, and the groups that may raise it.
    pub(super) fn locate(
        &self,
        source: SourceId,
        cutoff_in: impl Fn(PartitionId) -> PartitionCutoff,
    ) -> (Timestamp, impl Iterator<Item = (u32, PartitionId, PartitionCutoff)>) {
        let last_seen = |(partition, spans): (&PartitionId, &Vec<GroupSpan>)| {
            let cutoff = cutoff_in(*partition);
            let seen = spans.partition_point(|span| cutoff.sees(span.first.0, span.first.1));
            Some((spans[seen.checked_sub(1)?], *partition, cutoff))
        };
        let own = self.0.iter().filter(|(partition, _)| partition.source() == source);
        let spans: Vec<_> = own.filter_map(last_seen).collect();
        let clock = spans.iter().map(|(span, ..)| span.max_before).fold(Timestamp::MIN, Ord::max);
        let open = spans.into_iter().filter(move |(span, ..)| span.max_after > clock);
        (clock, open.map(|(span, partition, cutoff)| (span.group, partition, cutoff)))
    }
}

/// Takes the cutoffs within a group and then its advances, and sends the clocks to the buckets of their queries.
pub(super) fn find(inbox: StepInbox, outbox: &mut StepOutbox) -> anyhow::Result<()> {
    let mut clocks = QueryClocks::default();
    let mut queries = Vec::new();
    for message in inbox {
        match message? {
            StepMessage::Cutoffs(cutoffs) => cutoffs.into_iter().for_each(|sent| {
                clocks.push(queries.len() as u32, sent.partition, sent.cutoff);
                queries.push((sent.bucket, sent.id));
            }),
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
