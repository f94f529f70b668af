//! Stores the records that are evicted from memory in a file. Each record is identified by a number that the caller
//! assigns. Consecutive records are packed into *blocks* of about one page, and the index of the blocks is in memory. So
//! reading a record takes one system call.
//!
//! Removing a record only marks it in memory. A block is rewritten when half of its records are removed, so removed
//! records never outnumber the others.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;

use super::extents::{FileExtent, FreeExtents};

/// The usual size of a page of the file system.
const BLOCK_BYTES: usize = 4096;
/// The bytes that one call of `take_from` copies, which takes less than a millisecond.
const SLICE_BYTES: usize = 128 << 10;
/// Free extents of this size or more are given back to the file system.
const RETURNED_BYTES_MIN: u64 = 1 << 20;
const LENGTH_BYTES: usize = size_of::<u32>();

/// In a block, each record has a length prefix. When a block is rewritten, a removed record remains as a length of 0.
#[derive(Clone, Copy, Debug)]
struct StoredBlock {
    offset: u64,
    length: u32,
    /// The number of records whose bytes are in the block.
    records: u32,
    /// Bit `n` is set if record `n` of the block has not been removed, so a block has at most 64 records.
    live: u64,
}

#[derive(Debug)]
pub(super) struct RecordBlocks {
    file: File,
    free: FreeExtents,
    /// By the number of their first record.
    blocks: BTreeMap<u64, StoredBlock>,
    bytes: u64,
}

impl RecordBlocks {
    /// `file` must be empty.
    pub(super) fn new(file: File) -> Self {
        Self { file, free: FreeExtents::default(), blocks: BTreeMap::new(), bytes: 0 }
    }

    /// The size of the stored records, with the removed ones that still take space.
    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Adds records with consecutive numbers, and removes others.
    pub(super) fn write(&mut self, records: &[(u64, Vec<u8>)], removed: &[u64]) -> io::Result<()> {
        self.add(records)?;
        removed.iter().try_for_each(|number| self.remove(*number))
    }

    /// Packs the records into new blocks.
    fn add(&mut self, records: &[(u64, Vec<u8>)]) -> io::Result<()> {
        let mut remaining = records.iter().peekable();
        let mut block = Vec::new();
        while let Some(&&(first, _)) = remaining.peek() {
            block.clear();
            let mut live: u64 = 0;
            while let Some(&(number, record)) = remaining.peek() {
                let fits_mask = number - first < u64::from(u64::BITS);
                // The first record of a block is accepted whatever its size.
                let fits_block = block.is_empty() || block.len() + LENGTH_BYTES + record.len() <= BLOCK_BYTES;
                if !fits_mask || !fits_block {
                    break;
                }

                remaining.next();
                append(&mut block, record);
                live |= 1 << (number - first);
            }
            self.store(first, live, &mut block)?;
        }
        Ok(())
    }

    /// Writes a block to a free extent. `content` may get padding.
    fn store(&mut self, first: u64, live: u64, content: &mut Vec<u8>) -> io::Result<()> {
        let length = u32::try_from(content.len()).map_err(|_| io::ErrorKind::FileTooLarge)?;
        let extent = self.free.allocate(content.len()).ok_or(io::ErrorKind::FileTooLarge)?;
        self.bytes += record_bytes(content);
        self.blocks.insert(first, StoredBlock { offset: extent.offset, length, records: live.count_ones(), live });

        // The kernel would have to read a page from the disk before it could change only a part of it.
        content.resize(content.len().next_multiple_of(BLOCK_BYTES).min(extent.bytes as usize), 0);
        self.file.write_all_at(content, extent.offset)
    }

    fn load(&self, block: StoredBlock, content: &mut Vec<u8>) -> io::Result<()> {
        content.resize(block.length as usize, 0);
        self.file.read_exact_at(content, block.offset)
    }

    /// Removes a block from the index, and returns it without its removed records.
    fn take(&mut self, first: u64, block: StoredBlock) -> io::Result<Vec<u8>> {
        let mut content = Vec::new();
        self.load(block, &mut content)?;
        self.blocks.remove(&first);
        self.bytes = self.bytes.saturating_sub(record_bytes(&content));
        Ok(only_live(&content, block.live))
    }

    fn remove(&mut self, number: u64) -> io::Result<()> {
        let Some((first, mut block)) = self.find(number) else { return Ok(()) };
        block.live &= !(1 << (number - first));
        // While more than half of the stored records are live, only the mask changes.
        if 2 * block.live.count_ones() > block.records {
            self.blocks.insert(first, block);
            return Ok(());
        }

        let mut smaller = self.take(first, block)?;
        let freed = self.free.release(FileExtent::holding(block.offset, block.length as usize));
        if freed.bytes >= RETURNED_BYTES_MIN {
            return_space(&self.file, freed);
        }
        if block.live == 0 { Ok(()) } else { self.store(first, block.live, &mut smaller) }
    }

    /// The records with these ascending numbers. Fails with `NotFound` if one is missing.
    pub(super) fn read(&self, numbers: &[u64]) -> io::Result<Vec<Vec<u8>>> {
        let mut records = Vec::with_capacity(numbers.len());
        let mut content = Vec::new();
        let mut loaded = None;
        for number in numbers {
            let (first, block) = self.find(*number).ok_or(io::ErrorKind::NotFound)?;
            if loaded.replace(first) != Some(first) {
                self.load(block, &mut content)?;
            }
            let record = split(&content).nth((number - first) as usize).ok_or(io::ErrorKind::InvalidData)?;
            records.push(record.to_vec());
        }
        Ok(records)
    }

    /// Moves the last blocks of `older` into this file, without their removed records. Returns whether `older` has more
    /// blocks.
    pub(super) fn take_from(&mut self, older: &mut Self) -> io::Result<bool> {
        let mut bytes = 0;
        while bytes < SLICE_BYTES
            && let Some((&first, &block)) = older.blocks.last_key_value()
        {
            self.store(first, block.live, &mut older.take(first, block)?)?;
            bytes += block.length as usize;
        }
        Ok(!older.blocks.is_empty())
    }

    pub(super) fn holds(&self, number: u64) -> bool {
        self.find(number).is_some()
    }

    /// The block that contains a record, with the number of its first one. `None` if the record is absent or removed.
    fn find(&self, number: u64) -> Option<(u64, StoredBlock)> {
        let (first, block) = self.blocks.range(..=number).next_back()?;
        let is_live = number - first < u64::BITS.into() && (block.live >> (number - first)) & 1 == 1;
        is_live.then_some((*first, *block))
    }
}

/// Makes the extent a hole in the file. If the file system cannot do that, the space stays for later records.
#[cfg(target_os = "linux")]
fn return_space(file: &File, extent: FileExtent) {
    use rustix::fs::{FallocateFlags, fallocate};

    // The free extent at the end of the file is longer than file systems allow.
    let length = file.metadata().map_or(0, |it| it.len().saturating_sub(extent.offset).min(extent.bytes));
    let _ = fallocate(file, FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE, extent.offset, length);
}

#[cfg(not(target_os = "linux"))]
fn return_space(_: &File, _: FileExtent) {}

/// Returns the block with its removed records emptied, so that the others retain their indexes.
fn only_live(block: &[u8], live: u64) -> Vec<u8> {
    let mut smaller = Vec::new();
    for (at, record) in split(block).enumerate() {
        append(&mut smaller, if (live >> at) & 1 == 1 { record } else { &[] });
    }
    smaller
}

fn record_bytes(block: &[u8]) -> u64 {
    split(block).map(|record| record.len() as u64).sum()
}

fn append(block: &mut Vec<u8>, record: &[u8]) {
    block.extend_from_slice(&(record.len() as u32).to_le_bytes());
    block.extend_from_slice(record);
}

fn split(mut block: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let (length, rest) = block.split_first_chunk()?;
        let (record, rest) = rest.split_at_checked(u32::from_le_bytes(*length) as usize)?;
        block = rest;
        Some(record)
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(32))]
        #[test]
        fn blocks_behave_like_a_map_and_free_their_space(
            turns in prop::collection::vec(
                (prop::collection::vec(prop_oneof![9 => 1..90_usize, 1 => 1..6000_usize], 0..150), any::<u64>()),
                1..6,
            ),
        ) {
            let mut blocks = RecordBlocks::new(tempfile::tempfile().unwrap());
            let mut model = BTreeMap::new();
            let mut next = 0..;
            for (sizes, choice) in turns {
                let record = |(size, number): (usize, u64)| (number, vec![number as u8; size]);
                let added: Vec<_> = sizes.into_iter().zip(&mut next).map(record).collect();
                model.extend(added.iter().cloned());
                let removed = model.extract_if(.., |number, _| choice >> (number % 64) & 1 == 1);
                let removed: Vec<u64> = removed.map(|(number, _)| number).collect();
                blocks.write(&added, &removed).unwrap();
                let (numbers, records): (Vec<u64>, Vec<Vec<u8>>) = model.clone().into_iter().unzip();
                prop_assert_eq!(blocks.read(&numbers).unwrap(), records);
                let is_missing = |number| blocks.read(&[number]).is_err_and(|it| it.kind() == io::ErrorKind::NotFound);
                prop_assert!(removed.iter().copied().all(is_missing));
                let stored: u32 = blocks.blocks.values().map(|block| block.records).sum();
                prop_assert!(stored as usize <= 2 * model.len());
            }
            blocks.write(&[], &model.into_keys().collect::<Vec<_>>()).unwrap();
            prop_assert_eq!((blocks.bytes(), blocks.blocks.len()), (0, 0));
        }
    }

    #[test]
    fn file_does_not_grow_while_records_are_replaced() {
        let mut blocks = RecordBlocks::new(tempfile::tempfile().unwrap());
        let mut live = Vec::new();
        for turn in 0..300 {
            let added = Vec::from_iter((100 * turn..100 * (turn + 1)).map(|number| (number, vec![1; 200])));
            // Some records stay for long, and keep a part of their block.
            let count = if live.len() < 2000 { 0 } else { 100 };
            let removed = Vec::from_iter(
                (0..count).map(|nth| live.swap_remove((turn as usize + 1) * (nth + 1) * 7919 % live.len())),
            );
            blocks.write(&added, &removed).unwrap();
            live.extend(added.into_iter().map(|(number, _)| number));
        }
        assert!(blocks.file.metadata().unwrap().len() < 3 * 2000 * 200);
    }
}
