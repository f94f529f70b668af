//! Tests of lookup, overflow and truncation of the ring buffer.

use featuregrid_protocol::time::Timestamp;

use super::*;
use crate::feed::tests::{chunk, position_at};

fn filled(chunks: u64) -> ChunkRing {
    let mut ring = ChunkRing::new(PartitionPosition::start(0));
    for n in 0..chunks {
        ring.push(Arc::new(chunk(n * 10, n * 10 + 10, n as i64, n as i64 + 1)));
    }
    ring
}

#[test]
fn finds_chunks_by_start_and_inner_offset() {
    let ring = filled(3);
    let rest = |next: Offset| {
        ring.remainder(&position_at(next, next as i64 / 10 + 1)).map(|chunk| (chunk.from, chunk.to, chunk.rows.len()))
    };
    assert_eq!((rest(10), rest(11), rest(19)), (Some((10, 20, 10)), Some((11, 20, 9)), Some((19, 20, 1))));
    assert_eq!((rest(30), rest(31)), (None, None));
}

#[test]
fn overflow_drops_the_oldest_chunk_and_advances_the_tail() {
    let mut ring = filled(RING_CHUNKS_MAX as u64);
    assert_eq!(ring.tail(), 0);
    ring.push(Arc::new(chunk(2560, 2570, 256, 257)));
    assert_eq!((ring.tail(), ring.tail.max, ring.tail.counters.records), (10, Timestamp(1), 10));
    assert_eq!((ring.head.next, ring.head.counters.records), (2570, 2570));
}

#[test]
fn truncation_drops_whole_chunks() {
    let mut ring = filled(3);
    assert!(!ring.truncate(30));
    assert!(ring.truncate(25));
    assert_eq!((ring.head.next, ring.head.max, ring.head.counters.records), (20, Timestamp(2), 20));
    let mut ring = filled(RING_CHUNKS_MAX as u64 + 3);
    assert!(ring.truncate(5));
    assert_eq!((ring.tail(), ring.head.next, ring.chunks.len()), (30, 30, 0), "the tail is as far back as it can go");
}

#[test]
fn limit_of_bytes_drops_chunks_down_to_the_minimum() {
    let mut ring = filled(100);
    let each = ring.bytes / 100;
    for (next, chunks, retained) in [(100, 40, 40), (101, 1, CHUNKS_MIN)] {
        ring.bytes_max = chunks * each;
        ring.push(Arc::new(chunk(next * 10, next * 10 + 10, next as i64, next as i64 + 1)));
        assert_eq!(
            (ring.len(), ring.bytes, ring.tail()),
            (retained, retained * each, (next + 1 - retained as u64) * 10)
        );
    }
}
