//! Implements `LocalLog` for the embedded log: scans, rewrites, trimming and compaction.
//!
//! A rewrite copies the file and replaces erased records on the way. Records are still appended meanwhile, so the copy
//! is made in passes, each of which continues where the previous one ended.

use std::collections::BTreeMap;
use std::io;

use featuregrid_actors::decode::{RawRecord, RecordHeaders};
use featuregrid_base::log::{LocalLog, LogError, NewRecord, VisitRecord};
use featuregrid_protocol::ids::{Offset, PartitionId, SourceId};
use featuregrid_protocol::table_log::TableRecord;
use featuregrid_protocol::time::{Span, Timestamp};
use redb::{Database, ReadTransaction, ReadableDatabase, ReadableTable, TableError};

use super::{
    EmbeddedConsumer, EmbeddedLog, META, ReadEnd, VERSION_WITH_HEADERS, compaction, layout, table, table_name, trim,
    unavailable,
};
use crate::disk::database;

/// The bytes copied in one transaction. The size is limited because its commit shares the disk with those of pushes.
const COMMIT_BYTES: usize = 32 << 20;

struct LogCopy<'a, 'f> {
    /// The number of partitions per source.
    partitions: u32,
    /// The next offset to copy in each partition.
    next: BTreeMap<PartitionId, Offset>,
    /// Returns the new content of a record, or `None` to leave the record unchanged.
    replace: &'a mut VisitRecord<'f, Option<TableRecord>>,
}

impl LocalLog for EmbeddedLog {
    fn for_each(&self, source: SourceId, visit: &mut VisitRecord<'_, ()>) -> anyhow::Result<()> {
        for (partition, end) in self.ends().0.into_iter().filter(|(partition, _)| partition.source() == source) {
            let mut next = 0;
            while next < end {
                let mut visited = Ok(());
                let take = |record: RawRecord<'_>| {
                    if visited.is_ok() {
                        visited = visit(partition, &record);
                    }
                };
                let read = self.shared.file.read(|file| EmbeddedConsumer::read(file, partition, next..end, take));
                next = match read.map_err(|error| self.failed(&error))? {
                    ReadEnd::Next(next) => next,
                    ReadEnd::Trimmed { earliest } => earliest,
                };
                visited?;
            }
        }
        Ok(())
    }

    fn rewrite(&self, replace: &mut VisitRecord<'_, Option<TableRecord>>) -> Result<(), LogError> {
        let mut copy = LogCopy { partitions: self.shared.partitions, next: BTreeMap::new(), replace };
        self.shared.file.replace(|old, new| copy.pass(old, new)).map_err(|error| self.failed(&error))
    }

    fn trim(&self, partition: PartitionId, needed_from: Offset, cutoff: Timestamp) -> Result<u64, LogError> {
        let partition = self.origins.stored(partition);
        let file = &self.shared.file;
        let batch = file.read(|database| trim::next_batch(database, partition, needed_from, cutoff));
        let offsets = batch.map_err(|error| self.failed(&error))?;
        let Some(&last) = offsets.last() else { return Ok(0) };

        // Publish the new start first, so that the partition's bounds never include deleted records.
        self.shared.earliest.lock().0.insert(partition, last + 1);
        file.delete(|database| trim::delete_through(database, partition, last)).map_err(|error| self.failed(&error))?;
        Ok(offsets.len() as u64)
    }

    fn compact(&self, partition: PartitionId, offsets: &[Offset], retention: Span) -> Result<u64, LogError> {
        let deleted = self.shared.file.delete(|database| compaction::delete(database, partition, offsets, retention));
        deleted.map_err(|error| self.failed(&error))
    }

    fn tombstone_retention(&self) -> Result<Option<Span>, LogError> {
        self.shared.file.read(compaction::tombstone_retention).map_err(|error| self.failed(&error))
    }
}

impl EmbeddedLog {
    fn failed(&self, error: &redb::Error) -> LogError {
        unavailable(&format!("log file {}", self.shared.name), error)
    }
}

impl LogCopy<'_, '_> {
    /// Transfers the records that were appended since the last pass, and returns their size.
    fn pass(&mut self, old: &Database, new: &Database) -> Result<usize, redb::Error> {
        let reading = old.begin_read()?;
        let mut total = 0;
        loop {
            let bytes = self.commit_next(&reading, new)?;
            total += bytes;
            if bytes < COMMIT_BYTES {
                return Ok(total);
            }
        }
    }

    /// Transfers about `COMMIT_BYTES` of records in one transaction, and returns their size.
    fn commit_next(&mut self, reading: &ReadTransaction, new: &Database) -> Result<usize, redb::Error> {
        let writing = new.begin_write()?;
        let mut meta = writing.open_table(META)?;
        for entry in reading.open_table(META)?.iter()? {
            let (name, value) = entry?;
            meta.insert(name.value(), value.value())?;
        }
        // Replacements may have headers.
        meta.insert("version", VERSION_WITH_HEADERS.to_le_bytes().as_slice())?;
        drop(meta);

        let mut bytes = 0;
        let per_source = self.partitions;
        // The file may have more sources than this process has asked for. So enumerate all possible partitions, first
        // those of source 0, then those of source 1 and so on, and stop at the first that has no table.
        let nth_partition = |n: u32| PartitionId::of(SourceId((n / per_source) as u16), n % per_source);
        for partition in (0..).map_while(nth_partition) {
            let name = table_name(partition);
            let original = match reading.open_table(table(&name)) {
                Err(TableError::TableDoesNotExist(_)) => break,
                opened => opened?,
            };

            let mut copied = writing.open_table(table(&name))?;
            let mut rows = original.range(self.next.get(&partition).copied().unwrap_or(0)..)?;
            while bytes < COMMIT_BYTES
                && let Some((offset, stored)) = rows.next().transpose()?
            {
                let replaced = self.replacement(partition, offset.value(), stored.value())?;
                copied.insert(offset.value(), replaced.as_deref().unwrap_or(stored.value()))?;
                self.next.insert(partition, offset.value() + 1);
                bytes += stored.value().len();
            }
        }
        database::commit(new, writing).map(|()| bytes)
    }

    /// Returns the encoded replacement of a stored record, or `None` if the record stays unchanged.
    fn replacement(
        &mut self,
        partition: PartitionId,
        offset: Offset,
        stored: &[u8],
    ) -> Result<Option<Vec<u8>>, redb::Error> {
        // The marker that trimming leaves is not a record.
        if stored == trim::MARKER {
            return Ok(None);
        }

        let (record, headers) = layout::decode(offset, stored).ok_or_else(|| super::truncated(partition, offset))?;
        let content = (self.replace)(partition, &RawRecord { headers: RecordHeaders::new(&headers), ..record });
        let content = content.map_err(|error| io::Error::other(format!("{error:#}")))?;
        Ok(content.map(|TableRecord { key, payload, headers }| {
            let RawRecord { log_timestamp: timestamp, admit, .. } = record;
            let mut bytes = Vec::new();
            layout::encode(&NewRecord { key, payload, headers, timestamp, admit, ..NewRecord::default() }, &mut bytes);
            bytes
        }))
    }
}
