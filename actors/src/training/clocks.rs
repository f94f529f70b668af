//! Finds the T of as-known queries: the newest event time among the records of its source that a query sees.
//!
//! Cutoffs are sorted, so a record raises only the first one that sees it. The later ones follow at the end.

use std::collections::BTreeMap;

use featuregrid_protocol::ids::{Offset, PartitionId, SourceId};
use featuregrid_protocol::mutations::{Mutation, enabled};
use featuregrid_protocol::time::{Span, Timestamp};
use serde::{Deserialize, Serialize};

/// The records of one partition that a query sees.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum PartitionCutoff {
    BeforeOffset(Offset),
    AppliedBy(Timestamp),
}

impl PartitionCutoff {
    #[inline]
    #[must_use]
    pub fn sees(self, offset: Offset, applied_at: Timestamp) -> bool {
        match self {
            Self::BeforeOffset(next) => offset < next,
            Self::AppliedBy(time) if enabled(Mutation::TrainingSeesLater) => applied_at - Span::TICK <= time,
            Self::AppliedBy(time) => applied_at <= time,
        }
    }
}

/// A record that has raised the maximum event time of its partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClockAdvance {
    pub(super) offset: Offset,
    pub(super) applied_at: Timestamp,
    pub(super) max: Timestamp,
}

/// The records to which a list of cutoffs applies. All of a list are of one kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum CutoffScope {
    Offsets(PartitionId),
    Times(PartitionId),
    AllTimes(SourceId),
}

#[derive(Clone, Copy, Debug)]
struct QueryCutoff {
    cutoff: PartitionCutoff,
    query: u32,
    clock: Timestamp,
}

#[derive(Debug, Default)]
pub struct QueryClocks {
    lists: BTreeMap<CutoffScope, Vec<QueryCutoff>>,
    is_sorted: bool,
}

impl QueryClocks {
    /// Adds the cutoff of a query in one partition. No record may have been observed.
    pub fn push(&mut self, query: u32, partition: PartitionId, cutoff: PartitionCutoff) {
        let scope = match cutoff {
            PartitionCutoff::BeforeOffset(_) => CutoffScope::Offsets(partition),
            PartitionCutoff::AppliedBy(_) => CutoffScope::Times(partition),
        };
        self.lists.entry(scope).or_default().push(QueryCutoff { cutoff, query, clock: Timestamp::MIN });
    }

    /// Like [`Self::push`], for all partitions of a source.
    pub(super) fn push_time(&mut self, query: u32, source: SourceId, time: Timestamp) {
        let cutoff = QueryCutoff { cutoff: PartitionCutoff::AppliedBy(time), query, clock: Timestamp::MIN };
        self.lists.entry(CutoffScope::AllTimes(source)).or_default().push(cutoff);
    }

    /// Takes records of a partition, in order of offset.
    pub fn observe(&mut self, partition: PartitionId, advances: &[ClockAdvance]) {
        if !std::mem::replace(&mut self.is_sorted, true) {
            self.lists.values_mut().for_each(|list| list.sort_unstable_by_key(|it| it.cutoff));
        }
        let Some(first) = advances.first() else { return };
        let source = CutoffScope::AllTimes(partition.source());
        for scope in [CutoffScope::Offsets(partition), CutoffScope::Times(partition), source] {
            let Some(list) = self.lists.get_mut(&scope) else { continue };
            let mut at = list.partition_point(|it| !it.cutoff.sees(first.offset, first.applied_at));
            for ClockAdvance { offset, applied_at, max } in advances {
                at += list[at..].iter().take_while(|it| !it.cutoff.sees(*offset, *applied_at)).count();
                let Some(seeing) = list.get_mut(at) else { break };
                seeing.clock = seeing.clock.max(*max);
            }
        }
    }

    /// A lower bound of T for each cutoff, with its query. The highest bound of a query is its T.
    pub fn finish(self) -> impl Iterator<Item = (u32, Timestamp)> {
        self.lists.into_values().flat_map(|list| {
            list.into_iter().scan(Timestamp::MIN, |clock, it| {
                *clock = it.clock.max(*clock);
                Some((it.query, *clock))
            })
        })
    }

    pub(super) fn bytes(&self) -> usize {
        self.lists.values().map(|list| list.capacity() * size_of::<QueryCutoff>()).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_cutoff_gets_the_maximum_of_the_records_that_it_sees() {
        let partition = PartitionId(0);
        let mut clocks = QueryClocks::default();
        for (query, next) in (0..).zip([9, 0, 3, 4]) {
            clocks.push(query, partition, PartitionCutoff::BeforeOffset(next));
        }
        for (query, time) in (4..).zip([15, 5, 10, 10, 99]) {
            clocks.push_time(query, partition.source(), Timestamp(time));
        }
        let advance =
            |offset, applied_at, max| ClockAdvance { offset, applied_at: Timestamp(applied_at), max: Timestamp(max) };
        clocks.observe(partition, &[advance(0, 10, 100), advance(3, 10, 200)]);
        clocks.observe(PartitionId(1), &[advance(0, 12, 250), advance(1, 20, 400)]);
        clocks.observe(partition, &[advance(4, 15, 300)]);
        let found: BTreeMap<u32, i64> = clocks.finish().map(|(query, clock)| (query, clock.0)).collect();
        assert!(found.into_values().eq([300, i64::MIN, 100, 200, 300, i64::MIN, 200, 200, 400]));
    }
}
