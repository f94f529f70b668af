//! A shard with all ranges, which follows the table logs at its own pace and has its own snapshots.

use std::collections::BTreeMap;
use std::sync::Arc;

use featuregrid_actors::decode::{RawRecord, RecordDecoder};
use featuregrid_actors::shard::{InstallError, RangeSnapshot, Shard};
use featuregrid_protocol::ids::{Offset, PartitionId, SourceId};
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::position::{self, PartitionPosition, PartitionPositions};
use featuregrid_protocol::range::RangeId;
use featuregrid_protocol::table_log::TableSegment;

pub(super) const RANGES: u32 = 2;

pub(super) struct TableReplica {
    pub(super) shard: Shard,
    /// A base and its deltas.
    parts: BTreeMap<RangeId, Vec<RangeSnapshot>>,
}

impl TableReplica {
    pub(super) fn new(plan: &Arc<Plan>) -> Self {
        let partitions = (0..plan.sources.len() as u16).map(|source| PartitionId::of_table(SourceId(source)));
        let start: PartitionPositions = partitions.map(|partition| (partition, PartitionPosition::start(0))).collect();
        let mut shard = Shard::new(Arc::clone(plan));
        RangeId::split_evenly(RANGES).into_iter().for_each(|range| shard.add_range(range, start.clone()));
        let mut replica = Self { shard, parts: BTreeMap::new() };
        replica.take_snapshots();
        replica
    }

    pub(super) fn position(&self, source: SourceId) -> &PartitionPosition {
        let positions = self.shard.ranges().next().and_then(|range| self.shard.positions(range));
        let Some(positions) = positions else { unreachable!("every range is here") };
        &positions[&PartitionId::of_table(source)]
    }

    /// Applies the records of the only partition of a source, as far as `end`.
    pub(super) fn follow(&mut self, source: SourceId, segments: &[TableSegment], end: Offset) {
        let partition = PartitionId::of_table(source);
        let from = self.position(source).clone();
        let next = from.next;
        let mut decoder = RecordDecoder::new(Arc::clone(self.shard.plan()), partition, from);
        for TableSegment { head, records, .. } in segments.iter().filter(|segment| segment.head.end > next) {
            for (offset, record) in (head.first..end).zip(records).filter(|(offset, _)| *offset >= next) {
                decoder.record(&RawRecord { offset, log_timestamp: head.load_time, ..record.into() });
            }
        }
        decoder.advance_to(end);
        if let Some(chunk) = decoder.cut() {
            self.shard.apply(&chunk.into_local_frame(partition), &self.shard.ranges().collect());
        }
    }

    /// Returns the number of deltas.
    pub(super) fn take_snapshots(&mut self) -> u64 {
        let mut deltas = 0;
        for range in RangeId::split_evenly(RANGES) {
            let parts = self.parts.entry(range).or_default();
            self.shard.begin_scan(range, parts.last().map(|last| position::offsets(&last.head.positions)).as_ref());
            self.shard.scan(range, usize::MAX);
            let Some(part) = self.shard.take_scan(range) else { unreachable!("the scan has ended") };
            match part.head().since {
                Some(_) => deltas += 1,
                None => parts.clear(),
            }
            parts.push(part.into_snapshot());
        }
        deltas
    }

    /// Loses all that the snapshots lack.
    pub(super) fn restore(&mut self) -> Result<(), InstallError> {
        let plan = Arc::clone(self.shard.plan());
        self.shard = Shard::new(Arc::clone(&plan));
        self.parts.values().try_for_each(|parts| self.shard.install(parts, |_| Some(Arc::clone(&plan))))
    }
}
