//! Writes a snapshot part block by block, and reads it whole or by byte range.
//!
//! A *part* is one file in the snapshot of a range of keys:
//!
//! ```text
//! magic    the bytes FGRP
//! blocks   pages (entity states) in order of key hash; each block is compressed by itself
//! head     the range's log positions and counters, compressed
//! index    for each block: its first hash, its lengths, its number of pages and its checksum
//! footer   the lengths and checksums of head and index, the version, and the magic again
//! ```
//!
//! A reader begins at the end: the footer locates the head and the index, and the index locates the blocks. In names,
//! `raw` means uncompressed, and `stored` compressed.

use std::io::{self, Read as _};
use std::ops::Range;

use thiserror::Error;
use zstd::bulk;
use zstd::stream::read::Decoder;

use super::head::RangeHead;
use super::page::SnapshotPage;
use crate::key::KeyHash;
use crate::limits::{BLOCK_BYTES, HEAD_BYTES_MAX, PAGE_RECORD_BYTES_MAX};
use crate::range::RangeId;
use crate::varint::{ByteReader, CorruptState, put};

const MAGIC: [u8; 4] = *b"FGRP";
const VERSION: u32 = 1;
/// Bytes before the first block: they have no checksum, see [`check_start`].
pub const HEADER_BYTES: u64 = 4;
pub const FOOTER_BYTES: u64 = 28;
/// zstd level. Pages are dense integers, so higher levels gain little and cost much more time.
const LEVEL: i32 = 1;

/// A part cannot be read. `snapshot verify` lists such parts, and the disaster recovery page explains how to restore.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum PartError {
    /// Not a snapshot part, or truncated.
    #[error("it is not part of a snapshot, or is truncated")]
    Foreign,
    /// Written by a newer release.
    #[error("its version {0} was written by a newer release; upgrade first")]
    Version(u32),
    /// Corrupted at rest or in transit.
    #[error("the checksum of {0} does not match")]
    Checksum(PartSection),
    /// The checksum matches, but the content is invalid.
    #[error("{0}: {1}")]
    Body(PartSection, CorruptState),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PartSection {
    Head,
    Index,
    /// One block, by number.
    Block(usize),
}

impl std::fmt::Display for PartSection {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Head => write!(f, "the head"),
            Self::Index => write!(f, "the index"),
            Self::Block(number) => write!(f, "block {number}"),
        }
    }
}

/// One block of pages.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartBlock {
    /// The hash of the block's first key.
    pub first: KeyHash,
    /// The block's byte range in the part.
    pub stored: Range<u64>,
    /// The length before compression.
    pub raw: u64,
    /// The number of pages.
    pub pages: u64,
    crc32c: u32,
}

#[derive(Debug)]
pub struct PartWriter {
    out: Vec<u8>,
    blocks: Vec<PartBlock>,
    /// The pages of the current block, and its first and last key hash.
    raw: Vec<u8>,
    first: KeyHash,
    last: KeyHash,
    pages: u64,
}

impl Default for PartWriter {
    fn default() -> Self {
        Self { out: MAGIC.to_vec(), blocks: Vec::new(), raw: Vec::new(), first: KeyHash(0), last: KeyHash(0), pages: 0 }
    }
}

impl PartWriter {
    /// Adds a page; pages come in [`SnapshotPage::order`].
    ///
    /// # Errors
    /// When memory for compression runs out.
    pub fn push(&mut self, page: &SnapshotPage) -> io::Result<()> {
        let hash = KeyHash::of(&page.key);
        // The pages of one key share a block, so that one read fetches them all.
        if self.raw.len() >= BLOCK_BYTES && hash != self.last {
            self.flush_block()?;
        }
        if self.pages == 0 {
            self.first = hash;
        }
        page.put(&mut self.raw);
        self.last = hash;
        self.pages += 1;
        Ok(())
    }

    /// Appends head, index and footer, and returns the part.
    ///
    /// # Errors
    /// As [`Self::push`].
    pub fn finish(mut self, head: &RangeHead) -> io::Result<Vec<u8>> {
        if self.pages > 0 {
            self.flush_block()?;
        }

        let mut raw_head = Vec::new();
        head.put(&mut raw_head);
        let stored_head = bulk::compress(&raw_head, LEVEL)?;

        let mut index = Vec::new();
        put(&mut index, self.blocks.len() as u128);
        for block in &self.blocks {
            index.extend_from_slice(&block.first.0.to_le_bytes());
            put(&mut index, (block.stored.end - block.stored.start).into());
            put(&mut index, block.raw.into());
            put(&mut index, block.pages.into());
            index.extend_from_slice(&block.crc32c.to_le_bytes());
        }

        let footer = [
            stored_head.len() as u32,
            raw_head.len() as u32,
            crc32c::crc32c(&stored_head),
            index.len() as u32,
            crc32c::crc32c(&index),
            VERSION,
            u32::from_le_bytes(MAGIC),
        ];
        self.out.extend_from_slice(&stored_head);
        self.out.extend_from_slice(&index);
        for field in footer {
            self.out.extend_from_slice(&field.to_le_bytes());
        }
        Ok(self.out)
    }

    fn flush_block(&mut self) -> io::Result<()> {
        let stored = bulk::compress(&self.raw, LEVEL)?;
        let at = self.out.len() as u64;
        self.blocks.push(PartBlock {
            first: self.first,
            stored: at..at + stored.len() as u64,
            raw: self.raw.len() as u64,
            pages: std::mem::take(&mut self.pages),
            crc32c: crc32c::crc32c(&stored),
        });
        self.out.extend_from_slice(&stored);
        self.raw.clear();
        Ok(())
    }
}

/// The last [`FOOTER_BYTES`] of a part.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartFooter {
    head: Range<u64>,
    head_raw: u64,
    head_crc32c: u32,
    index: Range<u64>,
    index_crc32c: u32,
}

impl PartFooter {
    /// Parses the footer of a part of length `part_bytes`.
    pub fn read(bytes: &[u8], part_bytes: u64) -> Result<Self, PartError> {
        let (fields, []) = bytes.as_chunks::<4>() else { return Err(PartError::Foreign) };
        let [head_length, head_raw, head_crc32c, index_length, index_crc32c, version, magic] = *fields else {
            return Err(PartError::Foreign);
        };
        let field = |bytes| u64::from(u32::from_le_bytes(bytes));
        let version = u32::from_le_bytes(version);
        if magic != MAGIC || version == 0 || field(head_raw) > HEAD_BYTES_MAX {
            return Err(PartError::Foreign);
        }
        if version > VERSION {
            return Err(PartError::Version(version));
        }

        let end = part_bytes.checked_sub(FOOTER_BYTES).ok_or(PartError::Foreign)?;
        let index_at = end.checked_sub(field(index_length)).ok_or(PartError::Foreign)?;
        let head_at =
            index_at.checked_sub(field(head_length)).filter(|at| *at >= HEADER_BYTES).ok_or(PartError::Foreign)?;
        Ok(Self {
            head: head_at..index_at,
            head_raw: field(head_raw),
            head_crc32c: u32::from_le_bytes(head_crc32c),
            index: index_at..end,
            index_crc32c: u32::from_le_bytes(index_crc32c),
        })
    }

    /// The byte range from which a `PartIndex` is parsed. This range covers the head as well as the block index.
    #[must_use]
    pub fn index(&self) -> Range<u64> {
        self.head.start..self.index.end
    }

    /// The byte range of the head or the index. For a block, see [`PartBlock::stored`].
    #[must_use]
    pub fn find(&self, section: PartSection) -> Option<Range<u64>> {
        match section {
            PartSection::Head => Some(self.head.clone()),
            PartSection::Index => Some(self.index.clone()),
            PartSection::Block(_) => None,
        }
    }
}

/// The head and block index of a part.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartIndex {
    pub head: RangeHead,
    /// In order of hash.
    pub blocks: Vec<PartBlock>,
}

impl PartIndex {
    /// Parses the bytes at [`PartFooter::index`].
    pub fn read(footer: &PartFooter, bytes: &[u8]) -> Result<Self, PartError> {
        let head_length = usize::try_from(footer.head.end - footer.head.start).ok();
        let (stored_head, index) =
            head_length.and_then(|head_length| bytes.split_at_checked(head_length)).ok_or(PartError::Foreign)?;
        if crc32c::crc32c(index) != footer.index_crc32c {
            return Err(PartError::Checksum(PartSection::Index));
        }
        if crc32c::crc32c(stored_head) != footer.head_crc32c {
            return Err(PartError::Checksum(PartSection::Head));
        }

        let blocks =
            take_blocks(index, footer.head.start).map_err(|damaged| PartError::Body(PartSection::Index, damaged))?;
        let head =
            take_head(stored_head, footer.head_raw).map_err(|damaged| PartError::Body(PartSection::Head, damaged))?;
        Ok(Self { head, blocks })
    }

    /// The block that holds the pages of a key, if one does.
    #[must_use]
    pub fn find(&self, hash: KeyHash) -> Option<usize> {
        self.blocks.partition_point(|block| block.first <= hash).checked_sub(1)
    }

    /// Verifies and decodes block `number`.
    pub fn read_block(&self, number: usize, bytes: &[u8]) -> Result<Vec<SnapshotPage>, PartError> {
        let section = PartSection::Block(number);
        let block = self.blocks.get(number).ok_or(PartError::Foreign)?;
        if crc32c::crc32c(bytes) != block.crc32c {
            return Err(PartError::Checksum(section));
        }
        take_pages(self.head.range, block, bytes).map_err(|damaged| PartError::Body(section, damaged))
    }
}

/// Checks the magic at the start of a part, which no checksum covers.
pub fn check_start(bytes: &[u8]) -> Result<(), PartError> {
    if bytes.starts_with(&MAGIC) { Ok(()) } else { Err(PartError::Foreign) }
}

/// Checks that the pages of block `number` sort after `last`, the last page of the previous block.
pub fn check_order(number: usize, last: Option<&SnapshotPage>, pages: &[SnapshotPage]) -> Result<(), PartError> {
    match (last, pages.first()) {
        (Some(last), Some(next)) if last.order() >= next.order() => {
            Err(PartError::Body(PartSection::Block(number), OUT_OF_ORDER))
        }
        _ => Ok(()),
    }
}

/// Reads the head and the index of a whole part.
///
/// # Errors
/// The part is damaged, or was written by a newer release.
pub fn read_index(bytes: &[u8]) -> Result<PartIndex, PartError> {
    check_start(bytes)?;
    let footer_bytes = bytes.last_chunk::<{ FOOTER_BYTES as usize }>().ok_or(PartError::Foreign)?;
    let footer = PartFooter::read(footer_bytes, bytes.len() as u64)?;
    PartIndex::read(&footer, within(bytes, &footer.index())?)
}

fn within<'b>(bytes: &'b [u8], range: &Range<u64>) -> Result<&'b [u8], PartError> {
    bytes.get(range.start as usize..range.end as usize).ok_or(PartError::Foreign)
}

/// Reads a whole part.
pub fn read_part(bytes: &[u8]) -> Result<(RangeHead, Vec<SnapshotPage>), PartError> {
    let index = read_index(bytes)?;
    let mut pages: Vec<SnapshotPage> = Vec::new();
    for (number, block) in index.blocks.iter().enumerate() {
        let read = index.read_block(number, within(bytes, &block.stored)?)?;
        check_order(number, pages.last(), &read)?;
        pages.extend(read);
    }
    Ok((index.head, pages))
}

const OUT_OF_ORDER: CorruptState = CorruptState("pages are not sorted");

fn take_head(stored: &[u8], raw_length: u64) -> Result<RangeHead, CorruptState> {
    let raw = decompress(stored, raw_length)?;
    let mut input = ByteReader(&raw);
    let head = RangeHead::take(&mut input)?;
    expect_end(&input)?;
    Ok(head)
}

/// Parses the block index. The blocks must exactly fill the part from its header up to the byte offset `end`.
fn take_blocks(index: &[u8], end: u64) -> Result<Vec<PartBlock>, CorruptState> {
    let mut input = ByteReader(index);
    let mut at = HEADER_BYTES;
    let mut blocks = Vec::<PartBlock>::new();
    for _ in 0..input.count()? {
        let first = KeyHash(u64::from_le_bytes(input.array()?));
        let length: u64 = input.small()?;
        let raw: u64 = input.small()?;
        let pages: u64 = input.small()?;
        let next = at.checked_add(length).ok_or(CorruptState("a block ends after the end of the part"))?;
        let is_ordered = blocks.last().is_none_or(|last| last.first < first);
        if !is_ordered || raw > PAGE_RECORD_BYTES_MAX || pages == 0 {
            return Err(CorruptState("its blocks are unsorted, empty or too large"));
        }
        let crc32c = u32::from_le_bytes(input.array()?);
        blocks.push(PartBlock { first, stored: at..next, raw, pages, crc32c });
        at = next;
    }

    expect_end(&input)?;
    if at == end { Ok(blocks) } else { Err(CorruptState("the size of its blocks does not match")) }
}

fn take_pages(range: RangeId, block: &PartBlock, stored: &[u8]) -> Result<Vec<SnapshotPage>, CorruptState> {
    let raw = decompress(stored, block.raw)?;
    let mut input = ByteReader(&raw);
    let mut pages: Vec<SnapshotPage> = Vec::new();
    for _ in 0..block.pages {
        let page = SnapshotPage::take(&mut input)?;
        let hash = KeyHash::of(&page.key);
        if !range.contains(hash) || (pages.is_empty() && hash != block.first) {
            return Err(CorruptState("a page belongs to another block"));
        }
        if pages.last().is_some_and(|last| last.order() >= page.order()) {
            return Err(OUT_OF_ORDER);
        }
        pages.push(page);
    }
    expect_end(&input).map(|()| pages)
}

fn expect_end(input: &ByteReader<'_>) -> Result<(), CorruptState> {
    if input.0.is_empty() { Ok(()) } else { Err(CorruptState("it has trailing bytes")) }
}

/// Decompresses to exactly `raw` bytes. Allocation follows the actual output, not the declared length.
fn decompress(stored: &[u8], raw: u64) -> Result<Vec<u8>, CorruptState> {
    const REFUSED: CorruptState = CorruptState("its decompressed length is wrong");
    let mut out = Vec::new();
    let decoder = Decoder::with_buffer(stored).map_err(|_| REFUSED)?;
    // One extra byte reveals an output that is too long.
    decoder.take(raw + 1).read_to_end(&mut out).map_err(|_| REFUSED)?;
    if out.len() as u64 == raw { Ok(out) } else { Err(REFUSED) }
}
