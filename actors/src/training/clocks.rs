//! Finds the *clock* of each query of an as-known training set: the maximum event time among the records of its source
//! that were visible to the query. Other modules call this time T.
//!
//! The serving node used that time to merge rows into tiles and to round reads, so reproducing a read requires it. The
//! clock depends on the records of all keys, so it cannot be derived from the rows of the queried entity.
//!
//! Each query has *cutoffs*, which are offsets or times that limit the records that it sees. In sorted order, each
//! cutoff sees everything that the earlier ones see. So `observe` assigns a record only to the first cutoff that sees
//! it, and `finish` carries the running maximum forward:
//!
//! ```text
//! records (offset: event time)   0: 100   3: 200   7: 300
//!
//! cutoff (before offset)         0      2      3      9
//! clock after `observe`          -      100    -      300
//! clock after `finish`           -      100    100    300
//! ```
//!
//! `enabled(Mutation::..)` guards a deliberate bug that only the simulator turns on. In production it is false.

use std::collections::BTreeMap;

use featuregrid_protocol::ids::{Offset, PartitionId, SourceId};
use featuregrid_protocol::mutations::{Mutation, enabled};
use featuregrid_protocol::time::{Span, Timestamp};
use serde::{Deserialize, Serialize};

/// The records of one partition that a query sees.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum PartitionCutoff {
    /// The records below this offset.
    BeforeOffset(Offset),
    /// The records that the cluster had applied by this time of the wall clock.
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
    /// When the record became visible to reads.
    pub(super) applied_at: Timestamp,
    /// The partition's maximum event time after the record.
    pub(super) max: Timestamp,
}

/// Identifies a list of cutoffs that apply to the same records. Offsets and times are not comparable, so they have
/// separate lists.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum CutoffScope {
    /// Cutoffs by offset in one partition.
    PartitionOffsets(PartitionId),
    /// Cutoffs by time in one partition.
    PartitionTimes(PartitionId),
    /// Cutoffs by time in all partitions of a source.
    SourceTimes(SourceId),
}

#[derive(Clone, Copy, Debug)]
struct QueryCutoff {
    cutoff: PartitionCutoff,
    /// The index of the query.
    query: u32,
    /// The maximum event time of the records for which this is the first cutoff in its list that sees them.
    clock: Timestamp,
}

/// Computes the clocks of queries. First `push` all cutoffs, then `observe` all records, and then call `finish`.
#[derive(Debug, Default)]
pub struct QueryClocks {
    lists: BTreeMap<CutoffScope, Vec<QueryCutoff>>,
    is_sorted: bool,
}

impl QueryClocks {
    /// Adds the cutoff of a query in one partition. Must be called before any record is observed.
    pub fn push(&mut self, query: u32, partition: PartitionId, cutoff: PartitionCutoff) {
        let scope = match cutoff {
            PartitionCutoff::BeforeOffset(_) => CutoffScope::PartitionOffsets(partition),
            PartitionCutoff::AppliedBy(_) => CutoffScope::PartitionTimes(partition),
        };
        self.lists.entry(scope).or_default().push(QueryCutoff { cutoff, query, clock: Timestamp::MIN });
    }

    /// Like [`Self::push`], for all partitions of a source.
    pub(super) fn push_time(&mut self, query: u32, source: SourceId, time: Timestamp) {
        let cutoff = QueryCutoff { cutoff: PartitionCutoff::AppliedBy(time), query, clock: Timestamp::MIN };
        self.lists.entry(CutoffScope::SourceTimes(source)).or_default().push(cutoff);
    }

    /// Accounts for records of a partition, which must be in order of offset.
    pub fn observe(&mut self, partition: PartitionId, advances: &[ClockAdvance]) {
        if !self.is_sorted {
            self.is_sorted = true;
            for list in self.lists.values_mut() {
                list.sort_unstable_by_key(|entry| entry.cutoff);
            }
        }

        let scopes = [
            CutoffScope::PartitionOffsets(partition),
            CutoffScope::PartitionTimes(partition),
            CutoffScope::SourceTimes(partition.source()),
        ];
        for scope in scopes {
            if let Some(list) = self.lists.get_mut(&scope) {
                raise_clocks(list, advances);
            }
        }
    }

    /// Returns a pair of query and clock for each cutoff. A query with cutoffs in several partitions occurs several
    /// times, and its clock is the maximum of these.
    pub fn finish(self) -> impl Iterator<Item = (u32, Timestamp)> {
        self.lists.into_values().flat_map(|mut list| {
            let mut running_max = Timestamp::MIN;
            for entry in &mut list {
                running_max = running_max.max(entry.clock);
                entry.clock = running_max;
            }
            list.into_iter().map(|entry| (entry.query, entry.clock))
        })
    }

    pub(super) fn bytes(&self) -> usize {
        self.lists.values().map(|list| list.capacity() * size_of::<QueryCutoff>()).sum()
    }
}

/// For each record in `advances`, raises the clock of the first cutoff in the sorted `list` that sees it.
fn raise_clocks(list: &mut [QueryCutoff], advances: &[ClockAdvance]) {
    let Some(first) = advances.first() else { return };

    // Offsets and visibility times never decrease within a partition, so the index only moves forward.
    let mut index = list.partition_point(|entry| !entry.cutoff.sees(first.offset, first.applied_at));
    for ClockAdvance { offset, applied_at, max } in advances {
        index += list[index..].iter().take_while(|entry| !entry.cutoff.sees(*offset, *applied_at)).count();
        let Some(entry) = list.get_mut(index) else { break };
        entry.clock = entry.clock.max(*max);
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
