//! Deletes old dead letters from the dead-letter file.
//!
//! Replay marks stay. A record that is read again becomes a dead letter again, and must not be replayed twice.

use std::ops::Bound;
use std::sync::atomic::{AtomicBool, Ordering};

use featuregrid_protocol::ids::PartitionId;
use featuregrid_protocol::time::Timestamp;
use redb::{Database, ReadableDatabase};

use super::{DEAD_LETTERS, DeadLetterError, DeadLetterFile, damaged, decode, entry, file_error, insert};
use crate::disk::database;

/// The entries that one transaction examines. New dead letters wait while the expired ones are deleted.
const BATCH_BYTES: usize = 4 << 20;

type EntryKey = (u32, u64);

#[derive(Default)]
struct ExaminedEntries {
    /// The entries that contain an expired dead letter.
    expired: Vec<EntryKey>,
    /// `None` at the end of the file.
    last: Option<EntryKey>,
}

impl DeadLetterFile {
    /// Deletes the dead letters whose log timestamp is before `cutoff`.
    pub(crate) fn delete_before(&self, cutoff: Timestamp, is_cancelled: &AtomicBool) -> Result<(), DeadLetterError> {
        let failed = |error| file_error(self.path.clone(), error);
        let mut from = Bound::Unbounded;
        while !is_cancelled.load(Ordering::Relaxed) {
            let ExaminedEntries { expired, last } =
                self.file.read(|database| examine(database, from, cutoff)).map_err(failed)?;
            if !expired.is_empty() {
                self.file.delete(|database| self.delete_in(database, &expired, cutoff)).map_err(failed)?;
            }
            let Some(last) = last else { break };
            from = Bound::Excluded(last);
        }
        Ok(())
    }

    fn delete_in(&self, database: &Database, entries: &[EntryKey], cutoff: Timestamp) -> Result<(), redb::Error> {
        let transaction = database.begin_write()?;
        let mut table = transaction.open_table(DEAD_LETTERS)?;
        for &(partition, last) in entries {
            let letters = match table.remove((partition, last))? {
                Some(stored) => entry::decode(PartitionId(partition), last, stored.value()).map_err(damaged)?,
                None => continue,
            };
            let retained: Vec<_> = letters.iter().filter(|dead_letter| dead_letter.timestamp >= cutoff).collect();
            insert(&mut table, &retained, (self.level)())?;
        }
        drop(table);
        database::commit(database, transaction)
    }
}

fn examine(database: &Database, from: Bound<EntryKey>, cutoff: Timestamp) -> Result<ExaminedEntries, redb::Error> {
    let table = database.begin_read()?.open_table(DEAD_LETTERS)?;
    let mut examined = ExaminedEntries::default();
    let mut bytes = 0;
    for stored in table.range::<EntryKey>((from, Bound::Unbounded))? {
        let (key, value) = stored?;
        if decode(&key, value.value())?.iter().any(|dead_letter| dead_letter.timestamp < cutoff) {
            examined.expired.push(key.value());
        }
        bytes += value.value().len();
        if bytes >= BATCH_BYTES {
            examined.last = Some(key.value());
            break;
        }
    }
    Ok(examined)
}
