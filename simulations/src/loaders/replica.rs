//! A shard with all ranges, which follows the table logs at its own pace and has its own snapshots.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use featuregrid_actors::backfill::BackfillStretch;
use featuregrid_actors::feed::PartitionDecoder;
use featuregrid_actors::ownership::control::ActivationHistory;
use featuregrid_actors::shard::{
    BoundedShard, InstallError, MemoryBound, MemoryEvictionStore, RangeSnapshot, RecordQuery, ScanProgress, Shard,
    StoredKey, StoredRow, SweepBudget, TableSection, ViewReading,
};
use featuregrid_actors::window::AsOf;
use featuregrid_protocol::frame::Frame;
use featuregrid_protocol::ids::{Offset, PartitionId, SourceId};
use featuregrid_protocol::key::KeyHash;
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::position::{self, PartitionPosition, PartitionPositions};
use featuregrid_protocol::range::RangeId;
use featuregrid_protocol::snapshot::SnapshotPage;
use featuregrid_protocol::table_log::TableSegment;

use super::{RANGES, RunContext, records};
use crate::report::CheckResult;

pub(crate) struct TableReplica {
    history: Arc<ActivationHistory>,
    shard: BoundedShard,
    /// A base and its deltas.
    parts: BTreeMap<RangeId, Vec<RangeSnapshot>>,
}

impl TableReplica {
    pub(crate) fn new(plan: &Arc<Plan>) -> Self {
        let partitions = (0..plan.sources.len() as u16).map(|source| PartitionId::of_table(SourceId(source)));
        let start: PartitionPositions = partitions.map(|partition| (partition, PartitionPosition::start(0))).collect();
        let mut shard = empty_shard(plan);
        RangeId::split_evenly(RANGES).into_iter().for_each(|range| shard.shard_mut().add_range(range, start.clone()));
        let history = Arc::new(ActivationHistory::new(Arc::clone(plan)));
        let mut replica = Self { history, shard, parts: BTreeMap::new() };
        replica.take_snapshots();
        replica
    }

    pub(crate) fn shard(&self) -> &Shard {
        self.shard.shard()
    }

    /// The shard with all entities in memory.
    pub(crate) fn reloaded(&mut self) -> &mut Shard {
        RangeId::split_evenly(RANGES).into_iter().for_each(|range| _ = intact(self.shard.with_range(range)));
        self.shard.shard_mut()
    }

    pub(crate) fn positions(&self) -> &PartitionPositions {
        let positions = self.shard().ranges().next().and_then(|range| self.shard().positions(range));
        positions.unwrap_or_else(|| unreachable!("every range is here"))
    }

    pub(crate) fn position(&self, source: SourceId) -> &PartitionPosition {
        &self.positions()[&PartitionId::of_table(source)]
    }

    pub(crate) fn read(&mut self, view: usize, key: &[u8], as_of: AsOf) -> ViewReading {
        let shard = intact(self.shard.with_entities([KeyHash::of(key)].into_iter()));
        shard.read(view, key, as_of).unwrap_or_else(|| unreachable!("every range is here"))
    }

    pub(super) fn stored_keys(&mut self, section: TableSection) -> Option<Vec<StoredKey>> {
        let mut hashes = self.shard.shard_mut().table_rows().row_hashes(section)?;
        hashes.sort_unstable();
        hashes.dedup();
        intact(self.shard.stored_keys(section, &hashes))
    }

    pub(super) fn stored_records(&mut self, query: &RecordQuery) -> Option<Vec<StoredRow>> {
        intact(self.shard.stored_records(query))
    }

    /// Applies the records of the only partition of a source, as far as `end`.
    pub(crate) fn follow(&mut self, source: SourceId, segments: &[TableSegment], end: Offset) {
        let partition = PartitionId::of_table(source);
        let from = self.position(source).clone();
        if from.next >= end {
            return;
        }
        let mut decoder = PartitionDecoder::new(Arc::clone(&self.history), partition, from);
        records(segments, decoder.next()..end).for_each(|record| _ = decoder.record(&record));
        decoder.advance_to(end);
        decoder.cut();
        decoder.take().into_iter().for_each(|chunk| self.apply(&chunk.into_local_frame(partition)));
    }

    /// Reads up to `most` offsets for the prepared views, if there are any.
    pub(crate) fn backfill(&mut self, source: SourceId, segments: &[TableSegment], most: Offset) {
        let Some(backfill) = self.history.latest().plan.backfill() else { return };
        let positions = self.shard().ranges().map(|range| (range, self.positions().clone())).collect();
        let Some(stretch) = BackfillStretch::next(&self.history, PartitionId::of_table(source), &positions) else {
            return;
        };
        let mut decoder = stretch.decoder(&self.history, backfill, 0);
        let end = stretch.until.min(decoder.next_offset() + most);
        records(segments, decoder.next_offset()..end).for_each(|record| _ = decoder.records.record(&record));
        decoder.records.advance_to(end);
        self.apply(&decoder.frame());
    }

    fn apply(&mut self, frame: &Frame) {
        let shard = intact(self.shard.with_entities_of(frame));
        shard.apply(frame, &shard.ranges().collect());
    }

    /// Switches to the plan at its own offsets. No restore leads back to before that.
    pub(crate) fn activate(&mut self, plan: &Arc<Plan>) {
        // A backfill ends only when its rows are in the snapshots.
        self.take_snapshots();
        let at = position::offsets(self.positions());
        let past = intact(self.shard.switch(plan, &at));
        assert!(past.is_empty(), "no range is past its own offsets");
        Arc::make_mut(&mut self.history).activate(plan.index, at, Arc::clone(plan));
        self.take_snapshots();
    }

    /// Frees expired entities and evicts others. Returns whether any entity is evicted afterwards.
    pub(crate) fn evict(&mut self, bytes: usize) -> bool {
        intact(self.shard.sweep(SweepBudget::PER_RUN));
        intact(self.shard.evict(bytes)) && self.shard.evicted_bytes() > 0
    }

    /// Does each with this chance.
    pub(crate) fn snapshot_or_restore(&mut self, per_mille: u32, run: &mut RunContext) -> CheckResult {
        if run.random.chance(per_mille) {
            *run.report.marks.entry("deltas").or_default() += self.take_snapshots();
        }
        if run.random.chance(per_mille) {
            run.mark("restores");
            self.restore().map_err(|error| run.violation("snapshot_restorable", error.to_string()))?;
        }
        Ok(())
    }

    /// Replaces all parts by bases, and returns their pages.
    pub(super) fn write_bases(&mut self) -> impl Iterator<Item = &SnapshotPage> {
        self.parts.clear();
        self.take_snapshots();
        self.parts.values().flatten().flat_map(|part| &part.pages)
    }

    /// Returns the number of deltas.
    fn take_snapshots(&mut self) -> u64 {
        let mut deltas = 0;
        for range in RangeId::split_evenly(RANGES) {
            let parts = self.parts.entry(range).or_default();
            let since = parts.last().map(|last| position::all_offsets(&last.head.positions));
            self.shard.shard_mut().scanner().begin_scan(range, since.as_ref());
            while let Some(ScanProgress::More) = intact(self.shard.scan(range, usize::MAX)) {}
            let Some(part) = self.shard.shard_mut().scanner().take_scan(range) else {
                unreachable!("the scan has ended")
            };
            match part.head().since {
                Some(_) => deltas += 1,
                None => parts.clear(),
            }
            parts.push(part.into_snapshot());
        }
        deltas
    }

    /// Loses all that the snapshots lack.
    fn restore(&mut self) -> Result<(), InstallError> {
        self.shard = empty_shard(&self.history.latest().plan);
        let shard = self.shard.shard_mut();
        self.history.iter().for_each(|activation| shard.register_plan(Arc::clone(&activation.plan)));
        self.parts.values().try_for_each(|parts| shard.install(parts, |index| self.history.plan(index).cloned()))
    }
}

/// A shard that evicts only on request.
fn empty_shard(plan: &Arc<Plan>) -> BoundedShard {
    let bound = MemoryBound { bytes: usize::MAX, store: Box::new(MemoryEvictionStore::default()) };
    BoundedShard::new(Shard::new(Arc::clone(plan)), Some(bound))
}

fn intact<T>(result: io::Result<T>) -> T {
    result.unwrap_or_else(|error| unreachable!("evicted entities are readable: {error}"))
}
