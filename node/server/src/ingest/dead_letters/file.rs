//! Dead letters in a redb file, and which of them were replayed.
//!
//! Layout (version 1): table `letters` maps (partition, offset) to a bincode record in the envelope of the codec; table
//! `replayed` holds (partition, offset). A record that is read again writes the same row again, so replays change
//! nothing.

use std::path::Path;

use featuregrid_base::log::RecordHeader;
use featuregrid_base::memory;
use featuregrid_protocol::codec::{self, CodecError, StoredRecord};
use featuregrid_protocol::ids::{Offset, PartitionId};
use featuregrid_protocol::time::Timestamp;
use redb::{Database, ReadableDatabase, ReadableTable, TableDefinition};
use serde::{Deserialize, Serialize};

use super::{DeadLetter, DeadLetterError, DeadLetterStore};
use crate::disk::database::{self, DatabaseFile};

/// Page cache size. The file is written sequentially and rarely read.
const CACHE_BYTES_MAX: usize = 16 << 20;
const DEAD_LETTERS: TableDefinition<'_, (u32, u64), &[u8]> = TableDefinition::new("letters");
const REPLAYED: TableDefinition<'_, (u32, u64), ()> = TableDefinition::new("replayed");

/// A dead letter without its position (the row key) and its payload (which follows in the row).
#[derive(Debug, Serialize, Deserialize)]
struct Head {
    reason: String,
    timestamp: Timestamp,
    key: Option<Vec<u8>>,
    headers: Vec<RecordHeader>,
    has_payload: bool,
}

impl StoredRecord for Head {
    const KIND: u16 = 5;
    const VERSION: u16 = 1;
    const NAME: &'static str = "dead letter";
}

#[derive(Debug)]
pub struct DeadLetterFile {
    path: String,
    file: DatabaseFile,
}

impl DeadLetterFile {
    /// Opens or creates the file.
    ///
    /// # Errors
    /// [`DeadLetterError::File`].
    pub fn open(path: &Path) -> Result<Self, DeadLetterError> {
        let path_text = path.display().to_string();
        let create_tables = |database: &Database| {
            let transaction = database.begin_write()?;
            transaction.open_table(DEAD_LETTERS)?;
            transaction.open_table(REPLAYED)?;
            Ok(transaction.commit()?)
        };
        let opened = DatabaseFile::open(path, memory::share(256, CACHE_BYTES_MAX));
        match opened.and_then(|file| file.write(create_tables).map(|()| file)) {
            Ok(file) => Ok(Self { path: path_text, file }),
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
            database::commit(database, transaction)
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
    fn write(&self, dead_letters: &[DeadLetter]) -> Result<(), DeadLetterError> {
        let write = |database: &Database| {
            let transaction = database.begin_write()?;
            {
                let mut table = transaction.open_table(DEAD_LETTERS)?;
                for dead_letter in dead_letters {
                    let head = Head {
                        reason: dead_letter.reason.clone().into_owned(),
                        timestamp: dead_letter.timestamp,
                        key: dead_letter.key.clone(),
                        headers: dead_letter.headers.clone(),
                        has_payload: dead_letter.payload.is_some(),
                    };
                    let head = codec::encode(&head).map_err(damaged)?;
                    let payload = dead_letter.payload.as_deref().unwrap_or_default();
                    let length = HEAD_LENGTH + head.len() + payload.len();
                    let mut value = table.insert_reserve((dead_letter.partition.0, dead_letter.offset), length)?;
                    let (own_length, rest) = value.as_mut().split_at_mut(HEAD_LENGTH);
                    own_length.copy_from_slice(&(head.len() as u32).to_le_bytes());
                    let (own_head, own_payload) = rest.split_at_mut(head.len());
                    own_head.copy_from_slice(&head);
                    own_payload.copy_from_slice(payload);
                }
            }
            database::commit(database, transaction)
        };
        self.file.write(write).map_err(|error| file_error(self.path.clone(), error))
    }

    fn for_each(&self, take: &mut dyn FnMut(DeadLetter) -> bool) -> Result<(), DeadLetterError> {
        let each = |database: &Database| {
            let table = database.begin_read()?.open_table(DEAD_LETTERS)?;
            for row in table.iter()? {
                let (key, value) = row?;
                let (partition, offset) = key.value();
                if !take(decode(PartitionId(partition), offset, value.value())?) {
                    break;
                }
            }
            Ok(())
        };
        self.file.read(each).map_err(|error| file_error(self.path.clone(), error))
    }
}

/// Bytes of the length before a head.
const HEAD_LENGTH: usize = 4;

fn decode(partition: PartitionId, offset: Offset, value: &[u8]) -> Result<DeadLetter, redb::Error> {
    let short = || redb::Error::Corrupted(format!("the dead letter of {partition} {offset} is truncated"));
    let (length, rest) = value.split_first_chunk::<HEAD_LENGTH>().ok_or_else(short)?;
    let (head, payload) = rest.split_at_checked(u32::from_le_bytes(*length) as usize).ok_or_else(short)?;
    let Head { reason, timestamp, key, headers, has_payload } = codec::decode(head).map_err(damaged)?;
    let payload = has_payload.then(|| payload.to_vec());
    Ok(DeadLetter { partition, offset, reason: reason.into(), timestamp, key, headers, payload, explanation: None })
}

fn damaged(error: CodecError) -> redb::Error {
    redb::Error::Corrupted(error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replay_changes_nothing() {
        let folder = tempfile::tempdir().unwrap();
        let file = DeadLetterFile::open(&folder.path().join("letters")).unwrap();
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
