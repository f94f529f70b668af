//! Reads the past for the prepared views of each node, after the fills.

use std::ops::Range;

use featuregrid_actors::backfill::{BackfillStretch, StretchOrigin};
use featuregrid_actors::decode::RawRecord;
use featuregrid_protocol::ids::{Offset, PartitionId};
use featuregrid_protocol::plan::{BackfillPlan, Plan};

use super::world::{DerivedWorld, NODES, start_offset};
use crate::report::CheckResult;

impl DerivedWorld {
    pub(super) fn continue_backfill(&mut self) -> CheckResult {
        let served = self.plan();
        let Some(backfill) = served.backfill() else { return Ok(()) };
        if !self.complete_fills(backfill) {
            return Ok(());
        }
        for node in 0..NODES {
            for partition in backfill.partitions.keys() {
                while !self.is_slow(60) && self.read_stretch(node, backfill, *partition) {}
            }
        }
        let is_complete = self.nodes.iter().all(|node| backfill.is_complete(node.positions()));
        if is_complete && !self.is_slow(300) { self.switch() } else { Ok(()) }
    }

    /// Returns false if the node can read no more now.
    fn read_stretch(&mut self, node: usize, backfill: &BackfillPlan, partition: PartitionId) -> bool {
        let history = &self.control.history;
        let positions = [(self.nodes[node].range, self.nodes[node].positions().clone())].into();
        let Some(stretch) = BackfillStretch::next(history, partition, &positions) else { return false };
        let mut decoder = stretch.decoder(history, backfill, 0);
        let mut offsets = decoder.next_offset()..stretch.until;
        if matches!(stretch.origin, StretchOrigin::History) {
            // A file of the event history has the records of one plan.
            let switch = history.next_switch(backfill.target.sources.root_partition(partition), offsets.start);
            offsets.end = switch.map_or(offsets.end, |(at, _)| at.min(offsets.end));
            for record in self.history_records(&backfill.target, partition, offsets.clone()) {
                decoder.records.set_filled_lookups(self.filled(&backfill.target, partition, record.offset));
                decoder.records.record(&record);
            }
        } else {
            self.records(partition, offsets.clone()).for_each(|record| _ = decoder.records.record(&record));
        }
        decoder.records.advance_to(offsets.end);
        self.nodes[node].apply(&decoder.frame());
        true
    }

    /// What the event history has of payments. That of a derived source begins with its parent's.
    pub(super) fn history_records(
        &self,
        plan: &Plan,
        partition: PartitionId,
        offsets: Range<Offset>,
    ) -> impl Iterator<Item = RawRecord<'_>> {
        let start = start_offset(plan, partition).clamp(offsets.start, offsets.end);
        let inherited = self.records(plan.sources.root_partition(partition), offsets.start..start);
        let known = &self.reference.records[partition.number() as usize];
        let records = inherited.chain(self.records(partition, start..offsets.end));
        records.filter(|it| !known[it.offset as usize].is_late).map(|record| RawRecord { admit: true, ..record })
    }
}
