//! Stores the records that are evicted from memory in redb, an embedded key-value database. Each record is identified
//! by a number that the caller assigns. The cost of redb is per value, not per byte, so consecutive records are packed
//! into *blocks* of about one page.
//!
//! Removing a record only marks it in memory. A block is rewritten when half of its records are removed, so removed
//! records never outnumber the others.

use std::collections::BTreeMap;

use redb::{Database, ReadOnlyTable, ReadableDatabase as _, ReadableTable as _, Table, TableDefinition};

/// The blocks, keyed by the number of their first record. Each record has a length prefix. When a block is rewritten, a
/// removed record remains as a length of 0.
const BLOCKS: TableDefinition<'_, u64, &[u8]> = TableDefinition::new("blocks");
/// Leaves room for the headers in a page of redb.
const BLOCK_BYTES: usize = 4000;
/// The bytes that one call of `take_from` copies, which takes about a millisecond.
const SLICE_BYTES: usize = 128 << 10;
const LENGTH_BYTES: usize = size_of::<u32>();

/// Bit masks in which bit `n` represents record `n` of a block, so a block has at most 64 records.
#[derive(Clone, Copy, Debug)]
struct BlockRecords {
    /// The records whose bytes are in the stored block.
    stored: u64,
    /// The records that have not been removed.
    live: u64,
}

#[derive(Debug)]
pub(super) struct RecordBlocks {
    /// A read transaction that is reused until the next write.
    reading: Option<ReadOnlyTable<u64, &'static [u8]>>,
    database: Database,
    /// The masks of each stored block, under the same key as in `BLOCKS`.
    blocks: BTreeMap<u64, BlockRecords>,
    bytes: u64,
}

impl RecordBlocks {
    pub(super) fn new(database: Database) -> Self {
        Self { reading: None, database, blocks: BTreeMap::new(), bytes: 0 }
    }

    /// The size of the stored records, with the removed ones that still take space.
    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Adds records with consecutive numbers, and removes others.
    pub(super) fn write(&mut self, records: &[(u64, Vec<u8>)], removed: &[u64]) -> Result<(), redb::Error> {
        self.reading = None;
        let writing = self.database.begin_write()?;
        let mut table = writing.open_table(BLOCKS)?;
        self.add(&mut table, records)?;
        for number in removed {
            self.remove(&mut table, *number)?;
        }
        drop(table);
        Ok(writing.commit()?)
    }

    /// Packs the records into new blocks.
    fn add(&mut self, table: &mut Table<'_, u64, &[u8]>, records: &[(u64, Vec<u8>)]) -> Result<(), redb::Error> {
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
                self.bytes += record.len() as u64;
            }
            table.insert(first, &*block)?;
            self.blocks.insert(first, BlockRecords { stored: live, live });
        }
        Ok(())
    }

    fn remove(&mut self, table: &mut Table<'_, u64, &[u8]>, number: u64) -> Result<(), redb::Error> {
        let Some((first, masks)) = self.find(number) else { return Ok(()) };
        let live = masks.live & !(1 << (number - first));
        // While more than half of the stored records are live, only the mask changes.
        if 2 * live.count_ones() > masks.stored.count_ones() {
            self.blocks.insert(first, BlockRecords { live, ..masks });
            return Ok(());
        }

        let mut smaller = Vec::new();
        if let Some(block) = table.get(first)? {
            smaller = only_live(block.value(), live);
            self.bytes -= (block.value().len() - smaller.len()) as u64;
        }
        if live == 0 {
            table.remove(first)?;
            self.blocks.remove(&first);
        } else {
            table.insert(first, &*smaller)?;
            self.blocks.insert(first, BlockRecords { stored: live, live });
        }
        Ok(())
    }

    /// The records with these ascending numbers; `None` if one is missing.
    pub(super) fn read(&mut self, numbers: &[u64]) -> Result<Option<Vec<Vec<u8>>>, redb::Error> {
        if numbers.is_empty() {
            return Ok(Some(Vec::new()));
        }

        // For each record, the key of its block and its index in the block.
        let located = numbers.iter().map(|number| self.find(*number).map(|(first, _)| (first, number - first)));
        let Some(located) = located.collect::<Option<Vec<_>>>() else { return Ok(None) };
        let table = match &mut self.reading {
            Some(table) => table,
            closed => closed.insert(self.database.begin_read()?.open_table(BLOCKS)?),
        };

        let mut records = Vec::with_capacity(numbers.len());
        for same_block in located.chunk_by(|(key, _), (next_key, _)| key == next_key) {
            let (key, _) = same_block[0];
            let Some(block) = table.get(key)? else { return Ok(None) };
            let mut stored = (0_u64..).zip(split(block.value()));
            for (_, wanted) in same_block {
                if let Some((_, record)) = stored.find(|(index, _)| index == wanted) {
                    records.push(record.to_vec());
                }
            }
        }
        Ok((records.len() == numbers.len()).then_some(records))
    }

    /// Moves the last blocks of `older` into this file, without their removed records. Returns whether `older` has more
    /// blocks.
    pub(super) fn take_from(&mut self, older: &mut Self) -> Result<bool, redb::Error> {
        self.reading = None;
        let reading = older.database.begin_read()?;
        let writing = self.database.begin_write()?;
        let mut table = writing.open_table(BLOCKS)?;

        let mut bytes = 0;
        while bytes < SLICE_BYTES
            && let Some((first, BlockRecords { live, .. })) = older.blocks.pop_last()
        {
            let stored = reading.open_table(BLOCKS)?;
            let block = stored.get(first)?.ok_or_else(|| redb::Error::Corrupted("a block is missing".to_owned()))?;
            let smaller = only_live(block.value(), live);
            table.insert(first, &*smaller)?;
            self.blocks.insert(first, BlockRecords { stored: live, live });
            self.bytes += record_bytes(&smaller);
            older.bytes -= record_bytes(block.value());
            bytes += block.value().len();
        }

        drop(table);
        writing.commit()?;
        Ok(!older.blocks.is_empty())
    }

    pub(super) fn holds(&self, number: u64) -> bool {
        self.find(number).is_some()
    }

    /// The key and the masks of the block that contains a record, or `None` if the record is absent or removed.
    fn find(&self, number: u64) -> Option<(u64, BlockRecords)> {
        let (first, masks) = self.blocks.range(..=number).next_back()?;
        let is_live = number - first < u64::BITS.into() && (masks.live >> (number - first)) & 1 == 1;
        is_live.then_some((*first, *masks))
    }
}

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
    use redb::backends::InMemoryBackend;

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
            let database = Database::builder().create_with_backend(InMemoryBackend::new()).unwrap();
            let mut blocks = RecordBlocks::new(database);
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
                prop_assert_eq!(blocks.read(&numbers).unwrap(), Some(records));
                prop_assert!(removed.iter().all(|number| blocks.read(&[*number]).unwrap().is_none()));
                let stored: u32 = blocks.blocks.values().map(|block| block.stored.count_ones()).sum();
                prop_assert!(stored as usize <= 2 * model.len());
            }
            blocks.write(&[], &model.into_keys().collect::<Vec<_>>()).unwrap();
            prop_assert_eq!((blocks.bytes(), blocks.blocks.len()), (0, 0));
        }
    }
}
