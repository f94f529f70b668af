//! Passes events from the log readers of a node to its sinks.
//!
//! A log reader hands decoded events to the shards in *frames*, each for some key ranges and an interval of offsets.
//! For each event that a sink must evaluate, the frame has a *trigger row* with the event's key and fields.
//!
//! The feed buffers the trigger rows of recent frames, one *chunk* per frame. The feed also tracks how far each range
//! has received the log.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use featuregrid_protocol::frame::DecodedChunk;
use featuregrid_protocol::ids::{Offset, PartitionId, SourceId, TopicId, ViewId};
use featuregrid_protocol::plan::sink::SinkPlan;
use featuregrid_protocol::position::RangePositions;
use featuregrid_protocol::range::{RangeId, RangeSet};
use featuregrid_protocol::row::{EventId, RowHead};
use featuregrid_protocol::sinks::LogCursor;
use featuregrid_protocol::time::Timestamp;

use super::pacing::SourcePace;
use crate::ownership::control::ActivationHistory;

/// The size of the buffer, enough for a takeover at 10,000 trigger rows per second. Older rows are read from the log.
const RECENT_BYTES_MAX: usize = 16 << 20;
/// The fixed memory cost of a chunk, including its entries in the indexes.
const CHUNK_BYTES: usize = 256;

#[derive(Debug)]
pub(super) struct TriggerRow {
    /// The sink as it was defined when the event was decoded.
    pub(super) sink: Arc<SinkPlan>,
    pub(super) partition: PartitionId,
    pub(super) head: RowHead,
    pub(super) key: Vec<u8>,
    /// The view under which the event's id is checked for duplicates.
    pub(super) view: ViewId,
    pub(super) id: Option<EventId>,
    /// The trace header and the event's fields, packed into one string.
    pub(super) texts: String,
}

/// All trigger rows of an interval of offsets.
#[derive(Debug)]
pub struct TriggerChunk {
    partition: PartitionId,
    pub(super) from: Offset,
    pub(super) end: LogCursor,
    /// The ranges whose rows the chunk contains. `None` means all ranges, and is used when a sink reads the log itself.
    /// Such a chunk never passes through `SinkFeed::push`.
    ranges: Option<Arc<RangeSet>>,
    pub(super) rows: Vec<Arc<TriggerRow>>,
}

impl TriggerChunk {
    #[must_use]
    pub fn new(
        history: &ActivationHistory,
        partition: PartitionId,
        chunk: &DecodedChunk,
        ranges: Option<Arc<RangeSet>>,
    ) -> Self {
        let plan = history.plan_at(partition, chunk.from);
        let rows = chunk.rows.iter().filter_map(|row| {
            // Trigger rows use the view indexes from `first_trigger` on, one per sink. All other rows are skipped.
            let sink_index = usize::from(row.head.view).checked_sub(plan.first_trigger())?;
            let sink = plan.sinks.get(sink_index)?;
            Some(Arc::new(TriggerRow {
                sink: Arc::clone(sink),
                partition,
                head: *row.head,
                key: row.key.to_vec(),
                // The first number of a trigger row is its view id.
                view: ViewId(*row.numbers.first()? as u64),
                id: row.id.copied(),
                texts: row.texts.packed().to_owned(),
            }))
        });
        let end = LogCursor { next: chunk.to, max: chunk.max_after };
        Self { partition, from: chunk.from, end, ranges, rows: rows.collect() }
    }

    /// An empty chunk in place of records that the log has deleted.
    pub(super) fn gap(partition: PartitionId, from: Offset, end: LogCursor) -> Self {
        Self { partition, from, end, ranges: None, rows: Vec::new() }
    }

    /// Whether the chunk has the rows of `range` at the offset `next`.
    pub(super) fn covers(&self, range: RangeId, next: Offset) -> bool {
        (self.from..self.end.next).contains(&next) && self.ranges.as_ref().is_none_or(|ranges| ranges.contains(range))
    }

    fn bytes(&self) -> usize {
        let rows = self.rows.iter().map(|row| size_of::<TriggerRow>() + row.key.len() + row.texts.len());
        CHUNK_BYTES + rows.sum::<usize>()
    }
}

#[derive(Clone, Copy, Debug, Default)]
pub struct SourcePartition {
    pub topic: TopicId,
    /// The first offset that belongs to the state.
    pub start: Offset,
    /// Where the log ended at `sampled_at`, a time of the wall clock.
    pub end: Offset,
    pub sampled_at: Timestamp,
    pub is_halted: bool,
}

/// Partition, end offset and a serial number.
type ChunkKey = (PartitionId, Offset, u64);

#[derive(Debug, Default)]
pub struct SinkFeed {
    /// The state of the log's partitions, which the caller updates before each tick.
    pub partitions: BTreeMap<PartitionId, SourcePartition>,
    /// How far the ingest of each source may run ahead of the sinks.
    pub(super) sources: BTreeMap<SourceId, SourcePace>,
    /// How far the rows of each partition were handed to the shards. After a range is split, the entry of the parent
    /// applies until its child has one.
    applied: BTreeMap<(RangeId, PartitionId), LogCursor>,
    recent: BTreeMap<ChunkKey, TriggerChunk>,
    /// The keys of `recent` in order of arrival, in which chunks are dropped.
    oldest_first: VecDeque<ChunkKey>,
    bytes: usize,
}

impl SinkFeed {
    /// Records that a log reader begins to feed these ranges from `partition`.
    pub fn attach(&mut self, partition: PartitionId, ranges: &RangePositions) {
        for (range, positions) in ranges {
            let cursor = match positions.get(&partition) {
                Some(position) => LogCursor { next: position.next, max: position.max },
                None => LogCursor::start(0),
            };
            self.applied.insert((*range, partition), cursor);
        }
    }

    /// Buffers the trigger rows of a frame. Call it after the frame was handed to the shards.
    pub fn push(&mut self, chunk: TriggerChunk) {
        if chunk.from == chunk.end.next {
            return;
        }
        for range in chunk.ranges.iter().flat_map(|ranges| ranges.iter()) {
            self.applied.insert((range, chunk.partition), chunk.end);
        }

        let serial = self.oldest_first.back().map_or(0, |(_, _, serial)| serial + 1);
        let key = (chunk.partition, chunk.end.next, serial);
        self.bytes += chunk.bytes();
        self.oldest_first.push_back(key);
        self.recent.insert(key, chunk);

        while self.bytes > RECENT_BYTES_MAX
            && let Some(oldest) = self.oldest_first.pop_front().and_then(|key| self.recent.remove(&key))
        {
            self.bytes -= oldest.bytes();
        }
    }

    pub(super) fn of_source(&self, source: SourceId) -> impl Iterator<Item = (PartitionId, &SourcePartition)> {
        self.partitions.iter().map(|(id, partition)| (*id, partition)).filter(move |(id, _)| id.source() == source)
    }

    pub(super) fn applied(&self, range: RangeId, partition: PartitionId) -> LogCursor {
        range
            .and_ancestors()
            .find_map(|range| self.applied.get(&(range, partition)))
            .copied()
            .unwrap_or(LogCursor::start(0))
    }

    /// The maximum event time that a range has applied.
    pub(super) fn applied_time(&self, range: RangeId, source: SourceId) -> Timestamp {
        self.of_source(source).map(|(partition, _)| self.applied(range, partition).max).max().unwrap_or(Timestamp::MIN)
    }

    /// The recent chunks that end after `next`, in order of their ends.
    pub(super) fn chunks_after(&self, partition: PartitionId, next: Offset) -> impl Iterator<Item = &TriggerChunk> {
        // The greatest serial number in the lower bound excludes the chunks that end exactly at `next`.
        self.recent.range((partition, next, u64::MAX)..=(partition, Offset::MAX, u64::MAX)).map(|(_, chunk)| chunk)
    }
}
