//! Deletes old dead letters from the dead-letter file.
//!
//! An *entry* of the file holds several dead letters of one partition, and is rewritten without the expired ones.
//!
//! The age of a dead letter normally follows from its record's timestamp. If that is missing or in the future, the dead
//! letter is *undated*, and its age counts from the first call of `expire` that has seen it.
//!
//! For that, `expire` leaves *notes* in the table `first_seen`, such as "the offsets before 120 in partition 3 were
//! seen on Monday". With a retention of seven days, these offsets expire on the next Monday.

use std::ops::Bound;
use std::sync::atomic::{AtomicBool, Ordering};

use featuregrid_protocol::ids::PartitionId;
use featuregrid_protocol::position::OffsetVector;
use featuregrid_protocol::time::{Span, Timestamp};
use redb::{Database, ReadableDatabase, ReadableTable};

use super::{
    DEAD_LETTERS, DeadLetter, DeadLetterError, DeadLetterFile, FIRST_SEEN, damaged, decode, entry, file_error, insert,
};
use crate::disk::database;

/// The total size of the entries that one transaction examines. Writes of new dead letters wait during a deletion.
const BATCH_BYTES: usize = 4 << 20;

/// The partition of an entry, and the offset of its last dead letter.
type EntryKey = (u32, u64);

#[derive(Default)]
struct ExaminedEntries {
    /// The entries that contain an expired dead letter.
    expired: Vec<EntryKey>,
    /// For each partition, the offset after the last undated dead letter that has not expired.
    undated_ends: OffsetVector,
    /// The last examined entry, or `None` if the end of the file was reached.
    last: Option<EntryKey>,
}

struct ExpiryLimit {
    now: Timestamp,
    /// Dead letters from before this time have expired.
    cutoff: Timestamp,
    /// The dead letters before these offsets were first seen before the cutoff, so even undated ones have expired.
    expired_ends: OffsetVector,
}

impl ExpiryLimit {
    fn read(database: &Database, now: Timestamp, keep: Span) -> Result<Self, redb::Error> {
        let cutoff = now - keep;
        let mut expired_ends = OffsetVector::default();
        for noted in database.begin_read()?.open_table(FIRST_SEEN)?.iter()? {
            let (key, seen) = noted?;
            let (partition, end) = key.value();
            if Timestamp(seen.value()) < cutoff {
                expired_ends.0.insert(PartitionId(partition), end);
            }
        }
        Ok(Self { now, cutoff, expired_ends })
    }

    fn has_expired(&self, dead_letter: &DeadLetter) -> bool {
        dead_letter.timestamp < self.cutoff || dead_letter.offset < self.expired_ends.get(dead_letter.partition)
    }
}

impl DeadLetterFile {
    /// Deletes the dead letters that are older than `keep`.
    pub(crate) fn expire(&self, now: Timestamp, keep: Span, is_cancelled: &AtomicBool) -> Result<(), DeadLetterError> {
        let failed = |error| file_error(self.path.clone(), error);
        let limit = self.file.read(|database| ExpiryLimit::read(database, now, keep)).map_err(failed)?;

        let mut undated_ends = OffsetVector::default();
        let mut from = Bound::Unbounded;
        while !is_cancelled.load(Ordering::Relaxed) {
            let examined = self.file.read(|database| examine(database, from, &limit)).map_err(failed)?;
            if !examined.expired.is_empty() {
                self.file.delete(|database| self.delete_in(database, &examined.expired, &limit)).map_err(failed)?;
            }
            undated_ends.raise(&examined.undated_ends);

            let Some(last) = examined.last else {
                // The whole file is examined. `note_first_seen` also removes old notes, and every removal must go
                // through `delete`.
                let note = |database: &Database| note_first_seen(database, &undated_ends, now, limit.cutoff);
                return self.file.delete(note).map_err(failed);
            };
            from = Bound::Excluded(last);
        }
        Ok(())
    }

    fn delete_in(&self, database: &Database, entries: &[EntryKey], limit: &ExpiryLimit) -> Result<(), redb::Error> {
        let transaction = database.begin_write()?;
        let mut table = transaction.open_table(DEAD_LETTERS)?;
        for &(partition, last) in entries {
            let letters = match table.remove((partition, last))? {
                Some(stored) => entry::decode(PartitionId(partition), last, stored.value()).map_err(damaged)?,
                None => continue,
            };
            let retained: Vec<_> = letters.iter().filter(|dead_letter| !limit.has_expired(dead_letter)).collect();
            insert(&mut table, &retained, (self.level)())?;
        }
        drop(table);
        database::commit(database, transaction)
    }
}

fn examine(database: &Database, from: Bound<EntryKey>, limit: &ExpiryLimit) -> Result<ExaminedEntries, redb::Error> {
    let table = database.begin_read()?.open_table(DEAD_LETTERS)?;
    let mut examined = ExaminedEntries::default();
    let mut bytes = 0;
    for stored in table.range((from, Bound::Unbounded))? {
        let (key, value) = stored?;
        let letters = decode(&key, value.value())?;
        if letters.iter().any(|dead_letter| limit.has_expired(dead_letter)) {
            examined.expired.push(key.value());
        }
        // A missing timestamp is stored as `Timestamp::MAX`.
        let is_undated = |dead_letter: &DeadLetter| dead_letter.timestamp > limit.now;
        if let Some(undated) = letters.iter().rfind(|candidate| is_undated(candidate) && !limit.has_expired(candidate))
        {
            examined.undated_ends.0.insert(undated.partition, undated.offset + 1);
        }

        bytes += value.value().len();
        if bytes >= BATCH_BYTES {
            examined.last = Some(key.value());
            break;
        }
    }
    Ok(examined)
}

/// Records that the undated dead letters before `ends` were seen by `now`. Also removes the notes from before `cutoff`,
/// whose dead letters have been deleted.
fn note_first_seen(
    database: &Database,
    ends: &OffsetVector,
    now: Timestamp,
    cutoff: Timestamp,
) -> Result<(), redb::Error> {
    let transaction = database.begin_write()?;
    let mut table = transaction.open_table(FIRST_SEEN)?;
    table.retain(|_, seen| Timestamp(seen) >= cutoff)?;
    for (partition, end) in &ends.0 {
        if table.get((partition.0, *end))?.is_none() {
            table.insert((partition.0, *end), now.0)?;
        }
    }
    drop(table);
    database::commit(database, transaction)
}

#[cfg(test)]
mod tests {
    use featuregrid_protocol::format_level::FormatLevel;

    use super::super::tests::undated;
    use super::*;
    use crate::ingest::dead_letters::DeadLetterStore;

    #[test]
    fn dead_letter_without_a_timestamp_ages_from_its_first_pass_even_across_an_erasure() {
        let folder = tempfile::tempdir().unwrap();
        let file = DeadLetterFile::open(&folder.path().join("letters"), || FormatLevel::NEWEST).unwrap();
        let left_at = |now| {
            file.expire(Timestamp(now), Span(10), &AtomicBool::new(false)).unwrap();
            let mut offsets = Vec::new();
            let mut take = |dead_letter: DeadLetter| {
                offsets.push(dead_letter.offset);
                true
            };
            file.for_each(&mut take).unwrap();
            offsets
        };
        file.write(&[1, 2].map(undated)).unwrap();
        assert_eq!(left_at(100), [1, 2]);
        file.write(&[undated(3)]).unwrap();
        assert_eq!(left_at(105), [1, 2, 3]);

        file.rewrite(|dead_letter| Ok(Some(dead_letter))).unwrap();
        assert_eq!(left_at(111), [3]);
        assert!(left_at(116).is_empty());
    }
}
