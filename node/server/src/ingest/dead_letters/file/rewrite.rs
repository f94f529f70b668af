//! Rewrites the dead-letter file without the erased dead letters, while new ones are still being written.
//!
//! The file is copied in passes. The first pass copies everything, and each later pass copies what was written during
//! the previous one.

use std::collections::BTreeMap;
use std::io;
use std::ops::RangeInclusive;

use featuregrid_protocol::ids::{Offset, PartitionId};
use redb::{Database, ReadableDatabase, ReadableTable};

use super::{
    DEAD_LETTERS, DeadLetter, DeadLetterError, DeadLetterFile, FIRST_SEEN, REPLAYED, decode, file_error, insert,
};
use crate::disk::database;

/// The lowest offset of each partition that was written to one table since the last pass of a copy.
#[derive(Default)]
pub(super) struct WrittenOffsets(BTreeMap<PartitionId, Offset>);

impl WrittenOffsets {
    /// Records written offsets. Must be called after the commit, so that a pass that takes the offsets also sees the
    /// data.
    pub(super) fn add(&mut self, places: impl Iterator<Item = (PartitionId, Offset)>) {
        for (partition, offset) in places {
            self.0.entry(partition).and_modify(|lowest| *lowest = offset.min(*lowest)).or_insert(offset);
        }
    }

    /// Returns the ranges of (partition, offset) keys that a pass must copy, and clears the recorded offsets.
    fn take(&mut self, is_first: bool) -> Vec<RangeInclusive<(u32, u64)>> {
        let written = std::mem::take(&mut self.0).into_iter();
        match is_first {
            true => vec![(0, 0)..=(u32::MAX, Offset::MAX)],
            false => written.map(|(partition, lowest)| (partition.0, lowest)..=(partition.0, Offset::MAX)).collect(),
        }
    }
}

impl DeadLetterFile {
    /// Replaces each dead letter by what `filter` returns. The *marks*, which record the dead letters that were
    /// replayed, are all retained, because they also apply to a dead-letter topic.
    pub(crate) fn rewrite(
        &self,
        mut filter: impl FnMut(DeadLetter) -> anyhow::Result<Option<DeadLetter>>,
    ) -> Result<(), DeadLetterError> {
        let mut is_first = true;
        // `replace` runs the passes, and blocks the writers during the last one. A pass returns the bytes that it has
        // copied.
        let pass = |old: &Database, new: &Database| {
            let entries = self.written_entries.lock().take(is_first);
            let marks = self.written_marks.lock().take(is_first);
            is_first = false;

            let reading = old.begin_read()?;
            let writing = new.begin_write()?;
            let mut bytes = 0;
            for keys in entries {
                let mut table = writing.open_table(DEAD_LETTERS)?;
                for entry in reading.open_table(DEAD_LETTERS)?.range(keys)? {
                    let (key, value) = entry?;
                    let mut retained = Vec::new();
                    for dead_letter in decode(&key, value.value())? {
                        let filtered = filter(dead_letter).map_err(|error| io::Error::other(format!("{error:#}")))?;
                        retained.extend(filtered);
                    }
                    insert(&mut table, &Vec::from_iter(&retained), (self.level)())?;
                    bytes += value.value().len();
                }
            }

            for keys in marks {
                let mut table = writing.open_table(REPLAYED)?;
                for mark in reading.open_table(REPLAYED)?.range(keys)? {
                    table.insert(mark?.0.value(), ())?;
                    bytes += size_of::<(u32, u64)>();
                }
            }

            // `FIRST_SEEN` lets dead letters without a timestamp expire. Each pass copies all of this small table.
            let mut first_seen = writing.open_table(FIRST_SEEN)?;
            for noted in reading.open_table(FIRST_SEEN)?.iter()? {
                let (key, seen) = noted?;
                first_seen.insert(key.value(), seen.value())?;
            }
            drop(first_seen);
            database::commit(new, writing).map(|()| bytes)
        };
        self.file.replace(pass).map_err(|error| file_error(self.path.clone(), error))
    }
}

#[cfg(test)]
mod tests {
    use featuregrid_protocol::format_level::FormatLevel;
    use featuregrid_protocol::time::Timestamp;

    use super::*;
    use crate::ingest::dead_letters::DeadLetterStore;

    #[test]
    fn rewrite_leaves_no_byte_of_a_dead_letter_and_loses_no_write() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("letters");
        let has_payload = || std::fs::read(&path).unwrap().windows(9).any(|it| it == b"payload 9");
        let file = DeadLetterFile::open(&path, || FormatLevel::NEWEST).unwrap();
        let partition = PartitionId(1);
        let dead_letter = |offset| DeadLetter {
            partition,
            offset,
            reason: "late".into(),
            timestamp: Timestamp(5),
            key: None,
            headers: Vec::new(),
            payload: Some(format!("payload {offset}").into()),
            explanation: None,
        };
        file.write(&[3, 5, 9].map(dead_letter)).unwrap();
        file.set_replayed(&[(partition, 5)]).unwrap();
        assert!(has_payload());
        let mut is_first = true;
        file.rewrite(|stored| {
            if std::mem::take(&mut is_first) {
                file.write(&[1, 4, 12].map(dead_letter))?;
                file.set_replayed(&[(partition, 3)])?;
            }
            Ok((stored.offset != 9).then_some(stored))
        })
        .unwrap();
        assert!(!has_payload());
        let mut left = Vec::new();
        file.for_each(&mut |stored| {
            left.push(stored);
            true
        })
        .unwrap();
        assert_eq!(left, [1, 3, 4, 5, 12].map(dead_letter));
        assert_eq!([3, 4, 5].map(|offset| file.is_replayed(partition, offset).unwrap()), [true, false, true]);
    }
}
