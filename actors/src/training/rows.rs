//! Stores the decoded rows of a training set in buckets by key, in order of arrival. The rows spill to a temporary file
//! when they exceed their memory budget.
//!
//! Each bucket is a *list* of rows, stored in *chunks* of about 16 KiB. A chunk is either *held* in memory or *spilled*
//! to the file. Each row has a *tag* with the caller's data about it, such as its `RowOrigin`. The *replay* later
//! applies the rows of each bucket to compute the features.

use std::borrow::Cow;
use std::fmt::Debug;
use std::io;
use std::sync::Arc;

use featuregrid_protocol::codec;
use featuregrid_protocol::ids::PartitionId;
use featuregrid_protocol::key::KeyHash;
use featuregrid_protocol::row::{EventId, Row, RowBatch, RowHead};
use featuregrid_protocol::time::Timestamp;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// Chunks keep reallocation and unused capacity small.
const CHUNK_BYTES: usize = 16 << 10;
/// The name of a chunk in codec errors.
const CHUNK: &str = "chunk of rows";

/// A temporary file that only grows. Several threads use it at the same time.
pub trait SpillFile: Debug + Send + Sync {
    /// Returns the position of the bytes.
    ///
    /// # Errors
    /// The disk is full or broken.
    fn append(&self, bytes: &[u8]) -> io::Result<u64>;

    /// Fills `bytes` from this position on.
    ///
    /// # Errors
    /// The disk is broken.
    fn read(&self, position: u64, bytes: &mut [u8]) -> io::Result<()>;
}

/// Assigns keys to buckets.
#[derive(Clone, Copy, Debug)]
pub struct KeyBuckets {
    count: u32,
    /// An odd multiplier. Local and distributed buckets use different ones, so that the keys of one distributed bucket
    /// spread over all local buckets.
    mixer: u64,
}

impl KeyBuckets {
    /// The buckets within one process. There are so few that the ends of all lists stay in the CPU cache while rows are
    /// appended.
    pub const LOCAL: Self = Self { count: 256, mixer: 0x9E37_79B9_7F4A_7C15 };

    /// Buckets that different processes replay.
    #[must_use]
    pub fn distributed(count: u32) -> Self {
        Self { count, mixer: 0xD6E8_FEB8_6659_FD93 }
    }

    #[must_use]
    pub fn count(self) -> usize {
        self.count as usize
    }

    #[inline]
    #[must_use]
    pub fn of(self, key: KeyHash) -> usize {
        // Scales the top 32 bits of the mixed hash to `0..count`, without a division.
        (((key.0.wrapping_mul(self.mixer) >> 32) * u64::from(self.count)) >> 32) as usize
    }
}

/// How to determine whether a row is a duplicate.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum DuplicateRule {
    /// The first row to arrive with an event id counts, as in serving.
    FirstToArrive,
    /// The earliest row with an event id counts, as if the events had arrived in order of time.
    Earliest,
    /// The row is always a duplicate, and its event id is ignored.
    Always,
    /// The row is always a duplicate, because an import replaces it. As in serving, its event id is still recorded.
    AlwaysWithId,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct RowOrigin {
    pub(super) partition: PartitionId,
    /// When the row became visible to reads.
    pub(super) applied_at: Timestamp,
    pub(super) rule: DuplicateRule,
}

/// Rows, each with a tag.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct RowChunk<T> {
    rows: RowBatch,
    tags: Vec<T>,
}

impl<T: Copy> RowChunk<T> {
    pub(super) fn iter(&self) -> impl Iterator<Item = (T, Row<'_>)> {
        self.tags.iter().copied().zip(&self.rows)
    }
}

#[derive(Clone, Debug)]
enum StoredChunk<T> {
    Held(RowChunk<T>),
    Spilled { position: u64, len: usize },
}

#[derive(Clone, Debug)]
pub(super) struct RowList<T> {
    chunks: Vec<StoredChunk<T>>,
    /// The bytes that the last chunk may still take.
    room: usize,
    pub(super) rows: usize,
    /// The rows with an event id.
    pub(super) ids: usize,
    /// The memory that all rows would need.
    pub(super) bytes: usize,
}

impl<T: Copy + DeserializeOwned> RowList<T> {
    /// All chunks in order. Spilled chunks are read back from `file`.
    pub(super) fn chunks<'a>(
        &'a self,
        file: &'a dyn SpillFile,
    ) -> impl Iterator<Item = io::Result<Cow<'a, RowChunk<T>>>> {
        let mut bytes = Vec::new();
        self.chunks.iter().map(move |chunk| match *chunk {
            StoredChunk::Held(ref chunk) => Ok(Cow::Borrowed(chunk)),
            StoredChunk::Spilled { position, len } => {
                bytes.resize(len, 0);
                file.read(position, &mut bytes)?;
                codec::decode_unbounded(&bytes, CHUNK).map(Cow::Owned).map_err(io::Error::other)
            }
        })
    }
}

/// Lists that share a budget.
#[derive(Debug)]
pub(super) struct RowLists<T> {
    pub(super) lists: Vec<RowList<T>>,
    pub(super) file: Arc<dyn SpillFile>,
    budget: usize,
    /// The bytes of the rows that are in memory.
    held: usize,
}

/// The memory of a row with a tag.
#[inline]
pub(super) fn row_bytes<T>(row: &Row<'_>) -> usize {
    let id = row.id.map_or(0, |_| size_of::<(u32, EventId)>());
    size_of::<(RowHead, T)>() + row.key.len() + size_of_val(row.numbers) + row.texts.packed().len() + id
}

impl<T: Copy + Serialize> RowLists<T> {
    pub(super) fn new(count: usize, budget: usize, file: Arc<dyn SpillFile>) -> Self {
        let empty = RowList { chunks: Vec::new(), room: 0, rows: 0, ids: 0, bytes: 0 };
        Self { lists: vec![empty; count], file, budget, held: 0 }
    }

    #[inline]
    pub(super) fn push(&mut self, index: usize, tag: T, row: &Row<'_>) {
        let list = &mut self.lists[index];
        if list.room == 0 {
            // A list that has filled a chunk will probably fill another.
            let chunk = match list.chunks.last() {
                Some(StoredChunk::Held(full)) => {
                    RowChunk { rows: full.rows.empty_like(), tags: Vec::with_capacity(full.tags.len()) }
                }
                _ => RowChunk { rows: RowBatch::default(), tags: Vec::new() },
            };
            list.chunks.push(StoredChunk::Held(chunk));
            list.room = CHUNK_BYTES;
        }

        let Some(StoredChunk::Held(chunk)) = list.chunks.last_mut() else { unreachable!("a chunk with room is held") };
        chunk.rows.copy(row);
        chunk.tags.push(tag);

        let bytes = row_bytes::<T>(row);
        list.room = list.room.saturating_sub(bytes);
        list.rows += 1;
        list.ids += usize::from(row.id.is_some());
        list.bytes += bytes;
        self.held += bytes;
    }

    /// Moves all rows to the file if they exceed the budget.
    pub(super) fn spill_if_full(&mut self) -> io::Result<()> {
        // The last chunk of each list may have allocated twice what it uses.
        let spare_capacity = self.held.min(self.lists.len() * CHUNK_BYTES);
        if self.held.saturating_add(spare_capacity) <= self.budget {
            return Ok(());
        }

        for list in &mut self.lists {
            // The chunks in memory are the last ones of a list.
            for stored in list.chunks.iter_mut().rev() {
                let StoredChunk::Held(chunk) = stored else { break };
                let bytes = codec::encode_unbounded(chunk, CHUNK).map_err(io::Error::other)?;
                *stored = StoredChunk::Spilled { position: self.file.append(&bytes)?, len: bytes.len() };
            }
            list.room = 0;
        }
        self.held = 0;
        Ok(())
    }
}

/// Rows in transit from the process that decoded them to the one that replays them.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct EventChunk(RowChunk<RowOrigin>);

/// The rows of the queried keys, by bucket.
#[derive(Debug)]
pub struct RowBuckets {
    pub(super) buckets: KeyBuckets,
    pub(super) rows: RowLists<RowOrigin>,
    /// The memory budget of the replay.
    pub(super) replay_memory: usize,
}

impl RowBuckets {
    /// The rows and their replay use about `memory` bytes, and `file` for the rest.
    #[must_use]
    pub fn new(buckets: KeyBuckets, memory: usize, file: Arc<dyn SpillFile>) -> Self {
        Self { buckets, rows: RowLists::new(buckets.count(), memory / 2, file), replay_memory: memory / 2 }
    }

    #[inline]
    pub(super) fn push(&mut self, origin: RowOrigin, row: &Row<'_>) {
        self.rows.push(self.buckets.of(row.head.hash), origin, row);
    }

    /// Adds the rows that another process has decoded. The rows of one partition must arrive in order.
    ///
    /// # Errors
    /// An I/O error of the spill file.
    pub fn add(&mut self, EventChunk(chunk): &EventChunk) -> io::Result<()> {
        for (origin, row) in chunk.iter() {
            self.push(origin, &row);
        }
        self.rows.spill_if_full()
    }

    /// All rows in order, each chunk with its bucket.
    pub fn chunks(&self) -> impl Iterator<Item = io::Result<(usize, EventChunk)>> {
        self.rows.lists.iter().enumerate().flat_map(|(bucket, list)| {
            list.chunks(&*self.rows.file).map(move |chunk| Ok((bucket, EventChunk(chunk?.into_owned()))))
        })
    }
}
