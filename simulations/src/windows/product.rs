//! The product's record path without a network: one interpreter per partition, frames, one shard of several ranges.

use std::collections::BTreeMap;
use std::sync::Arc;

use featuregrid_actors::decode::{DecodedChunk, RecordDecoder, RecordOutcome};
use featuregrid_actors::shard::{BoundedShard, MemoryBound, MemoryEvictionStore, RangeSnapshot, Shard, SweepBudget};
use featuregrid_actors::{decode, window};
use featuregrid_oracle::{ReferenceAnswer, ReferenceAsOf, ReferenceRecord};
use featuregrid_protocol::ids::{PartitionId, SourceId, ViewId};
use featuregrid_protocol::key::KeyHash;
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::position::{self, OffsetVector, PartitionCounters, PartitionPosition};
use featuregrid_protocol::range::{RangeId, RangeSet};
use featuregrid_protocol::request::TypedRequestRow;
use featuregrid_protocol::time::Timestamp;

use crate::random::RandomStream;

#[derive(Debug)]
pub struct ProductPipeline {
    interpreters: BTreeMap<PartitionId, RecordDecoder>,
    /// Record outcomes, without the per-view counters.
    outcomes: PartitionCounters,
    shard: BoundedShard,
    ranges: RangeSet,
    /// Chunks that were applied.
    applied: usize,
    /// Evicting an entity also drops its cache of merged tiles.
    pub(super) evicts: bool,
}

/// Number of chunks between evictions.
const EVICT_EVERY: usize = 4;
/// Bytes per eviction; usually a subset of the pages.
const EVICTED_BYTES: usize = 4096;

/// A shard that evicts to an in-memory store.
fn bounded(plan: Arc<Plan>) -> BoundedShard {
    BoundedShard::new(
        Shard::new(plan),
        Some(MemoryBound { bytes: usize::MAX, store: Box::new(MemoryEvictionStore::default()) }),
    )
}

impl ProductPipeline {
    /// At the beginning of these partitions.
    #[must_use]
    pub fn new(plan: Arc<Plan>, partitions: &[PartitionId]) -> Self {
        let start = |partition: &PartitionId| (*partition, PartitionPosition::start(0));
        let positions: BTreeMap<_, _> = partitions.iter().map(start).collect();
        let interpreter = |(partition, position): (&PartitionId, &PartitionPosition)| {
            (*partition, RecordDecoder::new(Arc::clone(&plan), *partition, position.clone()))
        };
        let interpreters = positions.iter().map(interpreter).collect();
        let mut shard = bounded(Arc::clone(&plan));
        let ranges: RangeSet = RangeId::split_evenly(4).into_iter().collect();
        ranges.iter().for_each(|range| shard.shard_mut().add_range(range, positions.clone()));
        Self { interpreters, outcomes: PartitionCounters::default(), shard, ranges, applied: 0, evicts: true }
    }

    /// Decodes a record; its rows are applied at the next cut.
    pub fn record(&mut self, partition: PartitionId, record: &ReferenceRecord) {
        let ReferenceRecord { offset, log_timestamp, admit, ref payload } = *record;
        let record = decode::RawRecord {
            offset,
            log_timestamp,
            admit,
            payload: payload.as_deref(),
            ..decode::RawRecord::default()
        };
        let outcome = self.interpreter(partition).record(&record);
        self.outcomes.records += 1;
        *match outcome {
            None => unreachable!("offsets of {partition} rise"),
            Some(RecordOutcome::Routed(_)) => &mut self.outcomes.routed,
            Some(RecordOutcome::Unmatched) => &mut self.outcomes.unmatched,
            Some(RecordOutcome::Tombstone) => &mut self.outcomes.tombstones,
            Some(RecordOutcome::Late) => &mut self.outcomes.late,
            Some(RecordOutcome::Dead(_)) => &mut self.outcomes.dead_lettered,
        } += 1;
    }

    fn interpreter(&mut self, partition: PartitionId) -> &mut RecordDecoder {
        let Some(interpreter) = self.interpreters.get_mut(&partition) else { unreachable!("{partition} is known") };
        interpreter
    }

    /// Sends what a partition has read so far.
    pub fn cut(&mut self, partition: PartitionId) {
        if let Some(chunk) = self.interpreter(partition).cut() {
            self.apply(partition, chunk);
        }
    }

    fn apply(&mut self, partition: PartitionId, chunk: DecodedChunk) {
        let frame = chunk.into_local_frame(partition);
        let ranges = self.ranges.clone();
        self.with(frame.chunk.rows.iter().map(|row| row.head.hash).collect()).apply(&frame, &ranges);
        self.applied += 1;
        if self.evicts
            && self.applied.is_multiple_of(EVICT_EVERY)
            && let Err(error) = self.shard.sweep(SweepBudget::PER_RUN).and_then(|_| self.shard.evict(EVICTED_BYTES))
        {
            unreachable!("records in memory are written: {error}");
        }
    }

    /// The shard with these entities in memory.
    fn with(&mut self, hashes: Vec<KeyHash>) -> &mut Shard {
        match self.shard.with_entities(hashes.into_iter()) {
            Ok(shard) => shard,
            Err(error) => unreachable!("records in memory are read: {error}"),
        }
    }

    fn snapshot(&mut self, range: RangeId) -> Option<RangeSnapshot> {
        match self.shard.with_range(range) {
            Ok(shard) => shard.snapshot(range),
            Err(error) => unreachable!("records in memory are read: {error}"),
        }
    }

    /// Applies all decoded records and switches to `plan`. Returns the activation offsets.
    pub fn switch(&mut self, plan: Arc<Plan>) -> OffsetVector {
        let at = self.read_to();
        let partitions: Vec<PartitionId> = self.interpreters.keys().copied().collect();
        for partition in partitions {
            if let Some(chunk) = self.interpreter(partition).switch(Arc::clone(&plan)) {
                self.apply(partition, chunk);
            }
        }
        let past = self.shard.switch(&plan, &at);
        assert!(past.is_ok_and(|past| past.is_empty()), "no range is past the decoded offsets");
        at
    }

    /// Next offset to read, per partition.
    #[must_use]
    pub fn read_to(&self) -> OffsetVector {
        let next = |(partition, interpreter): (&PartitionId, &RecordDecoder)| (*partition, interpreter.position().next);
        OffsetVector(self.interpreters.iter().map(next).collect())
    }

    /// Snapshots one range or all, and restores them from the encoded bytes.
    ///
    /// # Errors
    /// A snapshot is rejected, or the restored state encodes differently.
    pub fn restore(&mut self, random: &mut RandomStream) -> Result<(), String> {
        let all: Vec<RangeId> = self.ranges.iter().collect();
        let chosen = if random.chance(500) { all.clone() } else { random.pick(&all).copied().into_iter().collect() };
        let plan = Arc::clone(self.shard.shard().plan());
        let mut bytes = Vec::new();
        for range in &chosen {
            bytes.extend(self.snapshot(*range).and_then(|snapshot| snapshot.encode().ok()));
            self.shard.shard_mut().remove_range(*range);
        }
        if chosen.len() == all.len() {
            self.shard = bounded(Arc::clone(&plan));
        }
        for (range, bytes) in chosen.iter().zip(&bytes) {
            let snapshot = RangeSnapshot::decode(bytes).map_err(|error| format!("{range}: {error}"))?;
            let shard = self.shard.shard_mut();
            shard.install(&[snapshot], |_| Some(Arc::clone(&plan))).map_err(|error| error.to_string())?;
            let again = self.snapshot(*range).and_then(|snapshot| snapshot.encode().ok());
            if again.as_ref() != Some(bytes) {
                return Err(format!("{range} is not what its own snapshot says"));
            }
        }
        Ok(())
    }

    /// Outcomes of all decoded records.
    #[must_use]
    pub fn outcomes(&self) -> OutcomeCounts {
        OutcomeCounts::from(&self.outcomes)
    }

    /// Next offset to apply, per partition.
    #[must_use]
    pub fn token(&self) -> OffsetVector {
        position::offsets(self.positions())
    }

    /// Counters of the partitions that have records.
    #[must_use]
    pub fn accounting(&self) -> BTreeMap<PartitionId, PartitionCounters> {
        let read = self.positions().iter().filter(|(_, position)| position.counters.records > 0);
        read.map(|(partition, position)| (*partition, position.counters.clone())).collect()
    }

    /// T(v) of a source.
    #[must_use]
    pub fn t_max(&self, source: SourceId) -> Timestamp {
        let t_max = position::t_max(self.positions(), source);
        if t_max == Timestamp::MIN { Timestamp(1_767_268_800_000_000) } else { t_max }
    }

    /// The keys of a view that have a page.
    pub fn keys(&mut self, view: usize) -> Vec<Vec<u8>> {
        let id = self.shard.shard().plan().views[view].id;
        let ranges: Vec<RangeId> = self.ranges.iter().collect();
        let snapshots = ranges.into_iter().filter_map(|range| self.snapshot(range));
        let pages = snapshots.flat_map(|snapshot| snapshot.pages);
        pages.filter(|page| page.view == id).map(|page| page.key).collect()
    }

    fn positions(&self) -> &position::PartitionPositions {
        let positions = self.ranges.iter().next().and_then(|range| self.shard.shard().positions(range));
        let Some(positions) = positions else { unreachable!("every range is here") };
        positions
    }

    /// The (applied, duplicate) row counts of a view.
    #[must_use]
    pub fn rows(&self, view: ViewId) -> (u64, u64) {
        let rows = self.shard.shard().statistics().rows(view);
        (rows.applied, rows.duplicate)
    }

    /// Tells that the next read differs from the last one only in its request values.
    pub(super) fn repeat_read(&mut self) {
        self.shard.shard_mut().reader().repeat_read();
    }

    pub fn read(
        &mut self,
        view: usize,
        key: &[u8],
        as_of: ReferenceAsOf,
        sent: TypedRequestRow<'_>,
    ) -> ReferenceAnswer {
        let as_of = match as_of {
            ReferenceAsOf::At(t) => window::AsOf::At(t),
            ReferenceAsOf::Now(clock) => window::AsOf::Now { clock },
        };
        let shard = self.with(vec![KeyHash::of(key)]);
        let Some(reading) = shard.reader().read_with(view, key, as_of, sent) else {
            unreachable!("every range is here")
        };
        ReferenceAnswer { evaluation_time: reading.evaluation_time, edge: reading.edge, readings: reading.readings }
    }
}

/// Record counts: (late, dead-lettered, tombstones, unmatched, routed).
#[derive(Debug, PartialEq, Eq)]
pub struct OutcomeCounts([u64; 5]);

impl From<&PartitionCounters> for OutcomeCounts {
    fn from(counters: &PartitionCounters) -> Self {
        let PartitionCounters { late, dead_lettered, tombstones, unmatched, routed, .. } = *counters;
        Self([late, dead_lettered, tombstones, unmatched, routed])
    }
}
