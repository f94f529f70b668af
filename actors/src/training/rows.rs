//! Stores the rows of the queried entities in buckets of consecutive entities, for locality during replay.

use std::ops::Range;

use featuregrid_protocol::ids::PartitionId;
use featuregrid_protocol::row::{PackedTexts, RowPlace};
use featuregrid_protocol::time::Timestamp;

/// Small enough that the tails of all buckets stay in the CPU cache while rows are appended.
const BUCKETS_MAX: usize = 256;
/// Rows per chunk of a bucket. Chunks keep reallocation and unused capacity small.
const CHUNK_ROWS: usize = 1 << 7;

/// An accepted row of a queried entity.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct RetainedRow {
    pub(super) ts: Timestamp,
    pub(super) place: RowPlace,
    pub(super) present: u64,
    pub(super) bad: u64,
    pub(super) partition: PartitionId,
    pub(super) entity: u32,
    /// The chunk that holds the row's numbers and texts. Their offsets follow.
    chunk: u32,
    numbers: u32,
    texts: u32,
    number_len: u16,
    text_len: u16,
}

impl RetainedRow {
    /// A row without its numbers and texts.
    pub(super) fn new(partition: PartitionId, entity: u32, ts: Timestamp, place: RowPlace, marks: (u64, u64)) -> Self {
        let (present, bad) = marks;
        Self { ts, place, present, bad, partition, entity, ..Self::default() }
    }
}

#[derive(Debug, Default)]
struct RowChunk {
    held: Vec<RetainedRow>,
    numbers: Vec<i64>,
    texts: String,
}

/// The rows of consecutive entities.
#[derive(Debug)]
pub(super) struct RowBucket {
    pub(super) entities: Range<usize>,
    chunks: Vec<RowChunk>,
    len: usize,
}

#[derive(Debug)]
pub(super) struct RetainedRows {
    buckets: Vec<RowBucket>,
    /// Entities of each bucket; the last may have fewer.
    entities_per_bucket: usize,
    len: usize,
    numbers: usize,
    text_bytes: usize,
}

impl RetainedRows {
    pub(super) fn new(entities: usize) -> Self {
        let entities_per_bucket = entities.div_ceil(BUCKETS_MAX).max(1);
        let bucket = |first: usize| RowBucket {
            entities: first..(first + entities_per_bucket).min(entities),
            chunks: Vec::new(),
            len: 0,
        };
        let buckets = (0..entities).step_by(entities_per_bucket).map(bucket).collect();
        Self { buckets, entities_per_bucket, len: 0, numbers: 0, text_bytes: 0 }
    }

    pub(super) fn push(&mut self, held: RetainedRow, numbers: &[i64], texts: PackedTexts<'_>) {
        let bucket = &mut self.buckets[held.entity as usize / self.entities_per_bucket];
        if bucket.len.is_multiple_of(CHUNK_ROWS) {
            // A bucket that has filled a chunk will probably fill another.
            let like = bucket.chunks.last().map(|full| (full.held.len(), full.numbers.len(), full.texts.len()));
            let (held, numbers, texts) = like.unwrap_or_default();
            bucket.chunks.push(RowChunk {
                held: Vec::with_capacity(held),
                numbers: Vec::with_capacity(numbers),
                texts: String::with_capacity(texts),
            });
        }
        let chunk = bucket.chunks.len() as u32 - 1;
        let Some(last) = bucket.chunks.last_mut() else { return };
        let number_len = numbers.len() as u16;
        let text_len = texts.packed().len() as u16;
        let numbers_at = last.numbers.len() as u32;
        let texts_at = last.texts.len() as u32;
        last.numbers.extend_from_slice(numbers);
        last.texts.push_str(texts.packed());
        last.held.push(RetainedRow { chunk, numbers: numbers_at, texts: texts_at, number_len, text_len, ..held });
        bucket.len += 1;
        self.len += 1;
        self.numbers += numbers.len();
        self.text_bytes += texts.packed().len();
    }

    /// The index that the entity's next row gets in its bucket.
    pub(super) fn next_index(&self, entity: u32) -> usize {
        self.buckets[entity as usize / self.entities_per_bucket].len
    }

    /// Moves a row past every evaluation time, so that a replay in order of time never reaches it.
    pub(super) fn discard(&mut self, entity: u32, index: usize) {
        let bucket = &mut self.buckets[entity as usize / self.entities_per_bucket];
        bucket.chunks[index / CHUNK_ROWS].held[index % CHUNK_ROWS].ts = Timestamp::MAX;
    }

    /// Memory use, including the sort indexes.
    pub(super) fn bytes(&self) -> usize {
        self.len * (size_of::<RetainedRow>() + size_of::<u32>()) + self.numbers * size_of::<i64>() + self.text_bytes
    }

    /// In entity order.
    pub(super) fn buckets(&self) -> &[RowBucket] {
        &self.buckets
    }

    pub(super) fn numbers(&self, held: &RetainedRow) -> &[i64] {
        let from = held.numbers as usize;
        &self.chunk(held).numbers[from..from + usize::from(held.number_len)]
    }

    pub(super) fn texts(&self, held: &RetainedRow) -> PackedTexts<'_> {
        let from = held.texts as usize;
        PackedTexts::of(&self.chunk(held).texts[from..from + usize::from(held.text_len)])
    }

    fn chunk(&self, held: &RetainedRow) -> &RowChunk {
        &self.buckets[held.entity as usize / self.entities_per_bucket].chunks[held.chunk as usize]
    }
}

impl RowBucket {
    /// In the order they were appended.
    pub(super) fn iter(&self) -> impl Iterator<Item = &RetainedRow> + Clone {
        self.chunks.iter().flat_map(|chunk| &chunk.held)
    }

    /// The row at index `at`, in append order.
    pub(super) fn get(&self, at: usize) -> RetainedRow {
        self.chunks[at / CHUNK_ROWS].held[at % CHUNK_ROWS]
    }
}

#[cfg(test)]
mod tests {
    use featuregrid_protocol::row::TextBuffer;

    use super::*;

    #[test]
    fn rows_keep_order_and_values_across_chunks_and_buckets() {
        for entities in [1, 2, BUCKETS_MAX - 1, BUCKETS_MAX, BUCKETS_MAX + 1, 3 * BUCKETS_MAX + 7] {
            let mut rows = RetainedRows::new(entities);
            let count = 3 * CHUNK_ROWS.max(entities) + 3;
            let mut text = TextBuffer::default();
            for at in 0..count {
                let held = RetainedRow::new(
                    PartitionId(1),
                    (at % entities) as u32,
                    Timestamp(at as i64),
                    RowPlace::of(0),
                    (1, 0),
                );
                text.clear();
                (0..at % 2).for_each(|_| text.push(&at.to_string()));
                rows.push(held, &[at as i64, -1][..usize::from(at.is_multiple_of(3)) * 2], text.texts());
            }
            assert_eq!(rows.len, count);
            assert!(rows.buckets().len() <= BUCKETS_MAX);
            let of_buckets = rows.buckets().iter().flat_map(|bucket| bucket.entities.clone());
            assert!(of_buckets.eq(0..entities), "every entity once");
            let mut seen = vec![None; entities];
            for bucket in rows.buckets() {
                for (place, held) in bucket.iter().enumerate() {
                    let entity = held.entity as usize;
                    let at = held.ts.0 as usize;
                    assert!(bucket.entities.contains(&entity) && bucket.get(place).ts == held.ts);
                    assert!(seen[entity].replace(at) < Some(at), "in order");
                    assert_eq!(rows.numbers(held), if at.is_multiple_of(3) { vec![at as i64, -1] } else { vec![] });
                    let text = if at % 2 == 1 { at.to_string() } else { String::new() };
                    assert_eq!(rows.texts(held).collect::<String>(), text);
                }
            }
        }
    }
}
