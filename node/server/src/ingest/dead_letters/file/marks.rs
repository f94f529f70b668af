//! Deletes obsolete replay marks. A mark records that a dead letter was replayed, and so prevents a second replay.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};

use featuregrid_protocol::ids::{Offset, PartitionId};
use redb::{Database, ReadableDatabase, ReadableTable};

use super::{DeadLetter, DeadLetterError, DeadLetterFile, DeadLetterStore, REPLAYED, file_error};
use crate::disk::database;

impl DeadLetterFile {
    /// Deletes the marks that are no longer needed. A mark is needed while this file or `store` contains its dead
    /// letter, and while the log retains its record, which may be read and rejected again. `earliest` holds the first
    /// retained offsets of the log.
    pub(crate) fn delete_unused_marks(
        &self,
        earliest: BTreeMap<PartitionId, Offset>,
        store: &dyn DeadLetterStore,
        is_cancelled: &AtomicBool,
    ) -> Result<(), DeadLetterError> {
        let failed = |error| file_error(self.path.clone(), error);
        if !self.file.read(|database| has_marks_before(database, &earliest)).map_err(failed)? {
            return Ok(());
        }

        let mut needed_from = earliest;
        let mut keep_mark = |DeadLetter { partition, offset, .. }| {
            needed_from.entry(partition).and_modify(|first| *first = offset.min(*first));
            !is_cancelled.load(Ordering::Relaxed)
        };
        self.for_each(&mut keep_mark)?;
        let is_this_file = std::ptr::addr_eq(store, self);
        if !is_this_file {
            store.for_each(&mut keep_mark)?;
        }

        if is_cancelled.load(Ordering::Relaxed) {
            return Ok(());
        }
        self.file.delete(|database| delete_marks_before(database, &needed_from)).map_err(failed)
    }
}

fn has_marks_before(database: &Database, ends: &BTreeMap<PartitionId, Offset>) -> Result<bool, redb::Error> {
    let marks = database.begin_read()?.open_table(REPLAYED)?;
    for (partition, end) in ends {
        if marks.range((partition.0, 0)..(partition.0, *end))?.next().is_some() {
            return Ok(true);
        }
    }
    Ok(false)
}

fn delete_marks_before(database: &Database, ends: &BTreeMap<PartitionId, Offset>) -> Result<(), redb::Error> {
    let transaction = database.begin_write()?;
    let mut marks = transaction.open_table(REPLAYED)?;
    for (partition, end) in ends {
        marks.retain_in((partition.0, 0)..(partition.0, *end), |_, ()| false)?;
    }
    drop(marks);
    database::commit(database, transaction)
}

#[cfg(test)]
mod tests {
    use featuregrid_protocol::format_level::FormatLevel;

    use super::super::tests::{PARTITION, undated};
    use super::*;

    #[test]
    fn mark_stays_while_its_record_or_its_dead_letter_exists() {
        let folder = tempfile::tempdir().unwrap();
        let [file, topic] = ["file", "topic"]
            .map(|name| DeadLetterFile::open(&folder.path().join(name), || FormatLevel::NEWEST).unwrap());
        file.set_replayed(&[1, 2, 3].map(|offset| (PARTITION, offset))).unwrap();
        topic.write(&[undated(3)]).unwrap();
        let marks_with_log_from = |earliest| {
            file.delete_unused_marks([(PARTITION, earliest)].into(), &topic, &AtomicBool::new(false)).unwrap();
            [1, 2, 3].map(|offset| file.is_replayed(PARTITION, offset).unwrap())
        };
        assert_eq!(marks_with_log_from(2), [false, true, true]);
        assert_eq!(marks_with_log_from(9), [false, false, true]);
    }
}
