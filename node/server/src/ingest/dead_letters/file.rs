//! Stores dead letters in a redb file, and records which of them were replayed.
//!
//! An [entry] holds one or more dead letters (unusable records) of a partition. The table `letters` stores each entry
//! under its partition and its last offset. The entries of a partition never overlap, and a record that is read again
//! replaces its dead letter. The table `replayed` has a *replay mark*, the partition and offset, for each dead letter
//! that was replayed.
//!
//! `rewrite` removes dead letters after an erasure, `expiry` removes old ones, and `marks` removes unused replay marks.

mod expiry;
mod marks;
mod rewrite;

use std::path::Path;

use featuregrid_base::memory;
use featuregrid_protocol::codec::CodecError;
use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::ids::{Offset, PartitionId};
use parking_lot::Mutex;
use redb::{AccessGuard, Database, ReadableDatabase, ReadableTable, Table, TableDefinition};

use self::rewrite::WrittenOffsets;
use super::{DeadLetter, DeadLetterError, DeadLetterStore, entry};
use crate::disk::database::{self, DatabaseFile};

/// Page cache size. The file is written sequentially and rarely read.
const CACHE_BYTES_MAX: usize = 16 << 20;
const DEAD_LETTERS: TableDefinition<'_, (u32, u64), &[u8]> = TableDefinition::new("letters");
const REPLAYED: TableDefinition<'_, (u32, u64), ()> = TableDefinition::new("replayed");
/// When dead letters without a usable timestamp were first seen, so that they can expire too.
const FIRST_SEEN: TableDefinition<'_, (u32, u64), i64> = TableDefinition::new("first_seen");

pub struct DeadLetterFile {
    path: String,
    file: DatabaseFile,
    level: Box<dyn Fn() -> FormatLevel + Send + Sync>,
    /// The recent writes to `letters`, which a concurrent rewrite has to copy in its next pass.
    written_entries: Mutex<WrittenOffsets>,
    /// The recent writes to `replayed`, for the same purpose.
    written_marks: Mutex<WrittenOffsets>,
}

impl DeadLetterFile {
    /// Opens or creates the file. `level` returns the format level in force.
    ///
    /// # Errors
    /// [`DeadLetterError::File`].
    pub fn open(path: &Path, level: impl Fn() -> FormatLevel + Send + Sync + 'static) -> Result<Self, DeadLetterError> {
        let path_text = path.display().to_string();
        let create_tables = |database: &Database| {
            let transaction = database.begin_write()?;
            transaction.open_table(DEAD_LETTERS)?;
            transaction.open_table(REPLAYED)?;
            transaction.open_table(FIRST_SEEN)?;
            Ok(transaction.commit()?)
        };

        let opened = DatabaseFile::open(path, memory::share(256, CACHE_BYTES_MAX));
        match opened.and_then(|file| file.write(create_tables).map(|()| file)) {
            Ok(file) => Ok(Self {
                path: path_text,
                file,
                level: Box::new(level),
                written_entries: Mutex::default(),
                written_marks: Mutex::default(),
            }),
            Err(error) => Err(file_error(path_text, error)),
        }
    }

    /// Whether a dead letter was replayed, from this file or from a topic.
    ///
    /// # Errors
    /// [`DeadLetterError::File`].
    pub fn is_replayed(&self, partition: PartitionId, offset: Offset) -> Result<bool, DeadLetterError> {
        let find = |database: &Database| {
            let table = database.begin_read()?.open_table(REPLAYED)?;
            Ok(table.get((partition.0, offset))?.is_some())
        };
        self.file.read(find).map_err(|error| file_error(self.path.clone(), error))
    }

    /// Marks dead letters as replayed.
    ///
    /// # Errors
    /// [`DeadLetterError::File`].
    pub fn set_replayed(&self, dead_letters: &[(PartitionId, Offset)]) -> Result<(), DeadLetterError> {
        let write = |database: &Database| {
            let transaction = database.begin_write()?;
            {
                let mut table = transaction.open_table(REPLAYED)?;
                for (partition, offset) in dead_letters {
                    table.insert((partition.0, *offset), ())?;
                }
            }
            database::commit(database, transaction)?;
            self.written_marks.lock().add(dead_letters.iter().copied());
            Ok(())
        };
        self.file.write(write).map_err(|error| file_error(self.path.clone(), error))
    }
}

fn file_error(path: String, error: redb::Error) -> DeadLetterError {
    if database::is_damage(&error) {
        DeadLetterError::Damaged { path, error }
    } else {
        DeadLetterError::File { path, error }
    }
}

impl DeadLetterStore for DeadLetterFile {
    fn write(&self, dead_letters: &[DeadLetter]) -> Result<usize, DeadLetterError> {
        let mut sorted: Vec<&DeadLetter> = dead_letters.iter().collect();
        sorted.sort_by_key(|dead_letter| (dead_letter.partition, dead_letter.offset));

        let write = |database: &Database| {
            let transaction = database.begin_write()?;
            let mut table = transaction.open_table(DEAD_LETTERS)?;
            let mut entries = 0;
            for letters in sorted.chunk_by(|one, other| one.partition == other.partition) {
                entries += insert(&mut table, letters, (self.level)())?;
            }
            drop(table);
            database::commit(database, transaction)?;
            self.written_entries
                .lock()
                .add(dead_letters.iter().map(|dead_letter| (dead_letter.partition, dead_letter.offset)));
            Ok(entries)
        };
        self.file.write(write).map_err(|error| file_error(self.path.clone(), error))
    }

    fn for_each(&self, take: &mut dyn FnMut(DeadLetter) -> bool) -> Result<(), DeadLetterError> {
        let each = |database: &Database| {
            let table = database.begin_read()?.open_table(DEAD_LETTERS)?;
            for row in table.iter()? {
                let (key, value) = row?;
                for dead_letter in decode(&key, value.value())? {
                    if !take(dead_letter) {
                        return Ok(());
                    }
                }
            }
            Ok(())
        };
        self.file.read(each).map_err(|error| file_error(self.path.clone(), error))
    }
}

/// Stores sorted dead letters of one partition, merged with the entries that they overlap. Returns how many entries it
/// has inserted.
fn insert(
    table: &mut Table<'_, (u32, u64), &[u8]>,
    added: &[&DeadLetter],
    level: FormatLevel,
) -> Result<usize, redb::Error> {
    let (Some(first), Some(last)) = (added.first(), added.last()) else { return Ok(0) };
    let partition = first.partition.0;
    let overlapped = take_overlapping(table, partition, first.offset, last.offset)?;

    // The sort is stable, so an added dead letter replaces a stored one with the same offset.
    let mut merged: Vec<&DeadLetter> = added.iter().copied().chain(overlapped.iter().flatten()).collect();
    merged.sort_by_key(|dead_letter| dead_letter.offset);
    merged.dedup_by_key(|dead_letter| dead_letter.offset);

    // Older releases can read only entries with a single dead letter.
    let allows_batches = level >= FormatLevel::DEAD_LETTER_BATCHES;
    let mut remaining = merged.as_slice();
    let mut bytes = Vec::new();
    let mut entries = 0;
    while !remaining.is_empty() {
        let count = if allows_batches { entry::batch_len(remaining) } else { 1 };
        let (batch, rest) = remaining.split_at(count);
        entry::encode(batch, &mut bytes).map_err(damaged)?;
        table.insert((partition, batch[count - 1].offset), bytes.as_slice())?;
        entries += 1;
        remaining = rest;
    }
    Ok(entries)
}

/// Removes the entries that overlap the offsets `first..=last`, and returns the dead letters of each.
fn take_overlapping(
    table: &mut Table<'_, (u32, u64), &[u8]>,
    partition: u32,
    first: Offset,
    last: Offset,
) -> Result<Vec<Vec<DeadLetter>>, redb::Error> {
    let mut overlapped = Vec::new();
    // A key tells only where its entry ends. So read on until an entry turns out to begin after `last`.
    for stored in table.range((partition, first)..=(partition, Offset::MAX))? {
        let (key, value) = stored?;
        let letters = decode(&key, value.value())?;
        if letters.first().is_some_and(|dead_letter| dead_letter.offset > last) {
            break;
        }
        overlapped.push(letters);
    }

    for last_of_entry in overlapped.iter().filter_map(|letters| letters.last()) {
        table.remove((partition, last_of_entry.offset))?;
    }
    Ok(overlapped)
}

fn decode(key: &AccessGuard<'_, (u32, u64)>, entry: &[u8]) -> Result<Vec<DeadLetter>, redb::Error> {
    let (partition, last) = key.value();
    entry::decode(PartitionId(partition), last, entry).map_err(damaged)
}

fn damaged(error: CodecError) -> redb::Error {
    redb::Error::Corrupted(error.to_string())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use featuregrid_protocol::time::Timestamp;
    use rand::{RngExt, SeedableRng};

    use super::*;

    pub(super) const PARTITION: PartitionId = PartitionId(1);

    pub(super) fn undated(offset: Offset) -> DeadLetter {
        DeadLetter {
            partition: PARTITION,
            offset,
            reason: "late".into(),
            timestamp: Timestamp::MAX,
            key: None,
            headers: Vec::new(),
            payload: None,
            explanation: None,
        }
    }

    #[test]
    fn overlapping_writes_of_both_levels_list_each_dead_letter_once_and_in_order() {
        let folder = tempfile::tempdir().unwrap();
        let mut random = rand::rngs::StdRng::seed_from_u64(82);
        let mut expected = BTreeMap::new();
        for level in [FormatLevel::THREE, FormatLevel::FOUR, FormatLevel::FOUR] {
            let file = DeadLetterFile::open(&folder.path().join("letters"), move || level).unwrap();
            for round in 0..8 {
                let from = random.random_range(0..200);
                let dead_letter = |offset| DeadLetter {
                    partition: PartitionId(random.random_range(0..2)),
                    offset,
                    reason: "late".into(),
                    timestamp: Timestamp(round),
                    key: (offset % 3 > 0).then(|| vec![1; offset as usize % 5]),
                    headers: Vec::new(),
                    payload: (offset % 7 > 0)
                        .then(|| vec![offset as u8; if offset == 100 { 300_000 } else { random.random_range(0..50) }]),
                    explanation: None,
                };
                let letters: Vec<_> = (from..from + 60).map(dead_letter).collect();
                let entries = file.write(&letters).unwrap();
                assert!(if level == FormatLevel::THREE { entries >= 60 } else { entries <= 6 }, "{entries}");
                expected.extend(letters.into_iter().map(|it| ((it.partition, it.offset), it)));
                let mut left = expected.values();
                file.for_each(&mut |dead_letter| {
                    assert!(left.next() == Some(&dead_letter), "at {}", dead_letter.offset);
                    true
                })
                .unwrap();
                assert_eq!(left.len(), 0);
            }
        }
    }

    #[test]
    fn a_replay_changes_nothing() {
        let folder = tempfile::tempdir().unwrap();
        let file = DeadLetterFile::open(&folder.path().join("letters"), || FormatLevel::NEWEST).unwrap();
        let dead_letter = |offset, reason: &'static str, payload: Option<&[u8]>| DeadLetter {
            partition: PartitionId(1),
            offset,
            reason: reason.into(),
            timestamp: Timestamp(5),
            key: Some(b"u1".to_vec()),
            headers: vec![("traceparent".to_owned(), None), ("x".to_owned(), Some(vec![1]))],
            payload: payload.map(<[u8]>::to_vec),
            explanation: None,
        };
        let dead_letters = [dead_letter(9, "late", Some(b"{}")), dead_letter(3, "undecodable", None)];
        file.write(&dead_letters).unwrap();
        file.write(&dead_letters).unwrap();
        let mut read = Vec::new();
        file.for_each(&mut |dead_letter| {
            read.push(dead_letter);
            true
        })
        .unwrap();
        assert_eq!(read, [dead_letters[1].clone(), dead_letters[0].clone()]);
        assert!(!file.is_replayed(PartitionId(1), 9).unwrap());
        file.set_replayed(&[(PartitionId(1), 9)]).unwrap();
        assert!(file.is_replayed(PartitionId(1), 9).unwrap());
    }
}
