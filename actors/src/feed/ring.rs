//! A ring buffer of the most recent decoded chunks of a partition. A subscriber whose position is inside the buffer is
//! served from memory, without a replay of the log.
//!
//! A *chunk* holds the rows of the offsets `from..to`. A *position* is an offset with the maximum event time, counters
//! and last record before it, and `chunk.advance` moves a position past the chunk. `Mutation` branches are deliberate
//! bugs that only tests enable.

use std::collections::VecDeque;
use std::sync::Arc;

use featuregrid_protocol::ids::Offset;
use featuregrid_protocol::limits::{FRAME_CREDITS, RING_CHUNKS_MAX};
use featuregrid_protocol::mutations;
use featuregrid_protocol::mutations::Mutation;
use featuregrid_protocol::position::{PartitionPosition, RecordFingerprint};
use featuregrid_protocol::row::RowBatch;

use crate::decode::DecodedChunk;

/// The number of chunks that are retained regardless of size, so that a subscriber with the maximum number of
/// unacknowledged frames needs no replay.
const CHUNKS_MIN: usize = 2 * FRAME_CREDITS;

/// Contiguous chunks from `tail` to `head`.
#[derive(Clone, Debug)]
pub(super) struct ChunkRing {
    tail: PartitionPosition,
    head: PartitionPosition,
    chunks: VecDeque<Arc<DecodedChunk>>,
    /// The total size of the chunks' rows.
    pub(super) bytes: usize,
    pub(super) bytes_max: usize,
}

impl ChunkRing {
    pub(super) fn new(start: PartitionPosition) -> Self {
        Self { tail: start.clone(), head: start, chunks: VecDeque::new(), bytes: 0, bytes_max: usize::MAX }
    }

    /// Where the oldest chunk begins.
    pub(super) fn tail(&self) -> Offset {
        self.tail.next
    }

    /// Where the next chunk begins.
    pub(super) fn head(&self) -> &PartitionPosition {
        &self.head
    }

    /// Appends the chunk that begins at the head; drops the oldest if the buffer is full.
    pub(super) fn push(&mut self, chunk: Arc<DecodedChunk>) {
        debug_assert!(chunk.from == self.head.next, "chunks come without a hole");
        // Count the new chunk's size first, so that the loop makes room for it.
        self.bytes += chunk.rows.bytes();
        while self.is_full()
            && let Some(oldest) = self.chunks.pop_front()
        {
            self.bytes -= oldest.rows.bytes();
            oldest.advance(&mut self.tail);
        }

        chunk.advance(&mut self.head);
        self.chunks.push_back(chunk);
    }

    fn is_full(&self) -> bool {
        let is_too_large = self.bytes > self.bytes_max && self.chunks.len() >= CHUNKS_MIN;
        is_too_large || self.chunks.len() == RING_CHUNKS_MAX
    }

    pub(super) fn len(&self) -> usize {
        self.chunks.len()
    }

    /// The remainder of the chunk that contains `position`. A chunk can be split anywhere, because the position
    /// supplies the preceding maximum event time and counters. Returns `None` if the position contradicts the chunk or
    /// is outside the buffer.
    pub(super) fn remainder(&self, position: &PartitionPosition) -> Option<Arc<DecodedChunk>> {
        let chunk_number = self.chunks.partition_point(|chunk| chunk.to <= position.next);
        let chunk = self.chunks.get(chunk_number)?;
        if chunk.from == position.next {
            return Some(Arc::clone(chunk));
        }
        let fits = chunk.from < position.next && (chunk.max_before..=chunk.max_after).contains(&position.max);
        if !fits && !mutations::enabled(Mutation::A2IncludedFrom) {
            return None;
        }

        // The remainder's counter increments are the counters at the chunk's end minus those at `position`.
        let mut end = self.tail.clone();
        for buffered in self.chunks.range(..=chunk_number) {
            buffered.advance(&mut end);
        }
        let deltas = end.counters.since(&position.counters)?;

        let mut rows = RowBatch::default();
        for row in chunk.rows.iter().filter(|row| row.head.place.offset() >= position.next) {
            rows.copy(&row);
        }
        let DecodedChunk { index: control_index, to, max_after, last_after, .. } = **chunk;
        Some(Arc::new(DecodedChunk {
            index: control_index,
            from: position.next,
            to,
            max_before: position.max,
            max_after,
            last_before: last_before(chunk, position),
            last_after,
            deltas,
            rows,
        }))
    }

    /// Drops the chunks that end after `at`; returns whether the head was past `at`. The tail never moves back.
    pub(super) fn truncate(&mut self, at: Offset) -> bool {
        if self.head.next <= at {
            return false;
        }

        let retained = self.chunks.partition_point(|chunk| chunk.to <= at);
        for dropped in self.chunks.drain(retained..) {
            self.bytes -= dropped.rows.bytes();
        }
        self.head = self.tail.clone();
        for chunk in &self.chunks {
            chunk.advance(&mut self.head);
        }
        true
    }
}

/// The fingerprint of the last record before a position inside the chunk. The subscriber compares the result with its
/// own fingerprint, to detect that the two have read different logs.
fn last_before(chunk: &DecodedChunk, position: &PartitionPosition) -> Option<RecordFingerprint> {
    let last_in_chunk = chunk.last_after?;
    let claimed = position.last?;
    if last_in_chunk.offset < position.next {
        // The position is after all records of the chunk.
        Some(last_in_chunk)
    } else if claimed.offset < chunk.from {
        // The position is before all records of the chunk.
        chunk.last_before
    } else {
        // The position is between two records, and a chunk stores no fingerprints of its inner records. Only the Kafka
        // leader epoch is known, because all records of a chunk share it. The other fields repeat the subscriber's
        // claim, so that just the epoch is compared.
        Some(RecordFingerprint { leader_epoch: last_in_chunk.leader_epoch, ..claimed })
    }
}

#[cfg(test)]
mod tests;
