//! An event log in a redb file, for the demo, tests and installations without Kafka.
//!
//! The table `meta` holds `version`, `partitions` (of each source) and `topic` (16 random bytes). Each partition has a
//! table that maps offsets to records (see `layout`). Partition N is named `p<N>` in the first source, and `s<M>p<N>`
//! in source M. A source that has replaced another on the same topic uses the tables of the first of them.
//!
//! `rewrite` replaces records after an erasure, `trim` deletes old events, and `compaction` deletes replaced rows.

mod compaction;
mod layout;
mod rewrite;
mod trim;

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use featuregrid_actors::decode::{RawRecord, RecordHeaders};
use featuregrid_base::log::{
    EventLog, LocalLog, LogConsumer, LogError, LogEvent, NewRecord, OpenLog, POLL_RECORDS_MAX, PartitionBounds,
};
use featuregrid_base::memory;
use featuregrid_protocol::ids::{Offset, PartitionId, SourceId, TopicId};
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::position::OffsetVector;
use featuregrid_protocol::row::Position;
use parking_lot::{Condvar, Mutex, RwLock};
use redb::{Database, ReadableDatabase, ReadableTable, TableDefinition};

use crate::disk::database::{self, DatabaseFile};

/// Partitions of a new log: as many as the reference workload, and enough readers for a small machine.
pub const PARTITIONS: u32 = 4;
const VERSION: u64 = 1;
/// Set by the first record with headers, which a release that reads only [`VERSION`] would take for payload.
const VERSION_WITH_HEADERS: u64 = 2;
/// Page cache size. Access is sequential, so a small cache suffices.
const CACHE_BYTES_MAX: usize = 64 << 20;
/// The page cache takes at most the node's memory limit divided by this number.
const CACHE_MEMORY_DIVISOR: usize = 64;
const HELP: &str = "check the free space and the permissions of node.data";
const DAMAGE_HELP: &str = "restore the data folder from a backup, or start a new cluster with another --data";

const META: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("meta");

fn table(name: &str) -> TableDefinition<'_, u64, &'static [u8]> {
    TableDefinition::new(name)
}

fn table_name(partition: PartitionId) -> String {
    partition.to_string()
}

/// A log in one file.
#[derive(Clone)]
pub struct EmbeddedLog {
    shared: Arc<LogFile>,
    origins: LogOrigins,
}

/// For each source that shares the log of an earlier one, the source under which its records are stored. Each plan gets
/// its own, because a plan that is only proposed may use an id that another source gets later.
#[derive(Clone, Default)]
struct LogOrigins(Arc<RwLock<BTreeMap<SourceId, SourceId>>>);

impl LogOrigins {
    fn follow(&self, plan: &Plan) {
        let of_events = plan.sources.ids().filter(|source| !plan.sources.is_derived(*source));
        let origins = of_events.map(|source| (source, plan.sources.log_origin(source)));
        self.0.write().extend(origins.filter(|(source, origin)| source != origin));
    }

    fn of(&self, source: SourceId) -> SourceId {
        self.0.read().get(&source).copied().unwrap_or(source)
    }

    fn stored(&self, partition: PartitionId) -> PartitionId {
        partition.in_source(self.of(partition.source()))
    }
}

struct LogFile {
    name: String,
    topic: TopicId,
    /// Partitions per source.
    partitions: u32,
    file: DatabaseFile,
    /// Held during a write transaction, which assigns offsets. Locked before `ends` and separate from it, so that
    /// consumers never wait for a disk write. The flag is true after a failed write, which may still have been
    /// committed.
    appending: Mutex<bool>,
    /// Next offset per partition, changed after the commit; readers that caught up wait here.
    ends: Mutex<BTreeMap<PartitionId, Offset>>,
    grown: Condvar,
    /// The first retained offset per partition, changed before the records are deleted.
    earliest: Mutex<OffsetVector>,
}

impl EmbeddedLog {
    /// Verifies the file, or creates it with [`PARTITIONS`] partitions for each of `sources` sources.
    ///
    /// # Errors
    /// [`LogError::Unavailable`] if the file is damaged, of a newer version, or open elsewhere.
    pub fn open(path: &Path, sources: usize) -> Result<Self, LogError> {
        let failed = |error| unavailable(&format!("log file {}", path.display()), &error);
        let file = DatabaseFile::open(path, memory::share(CACHE_MEMORY_DIVISOR, CACHE_BYTES_MAX)).map_err(failed)?;
        let (topic, partitions) = file.write(read_or_create_meta).map_err(failed)?;
        let log_ends = file.write(|database| stored_ends(database, sources, partitions)).map_err(failed)?;
        let earliest = file.read(|database| trim::earliest(database, partitions)).map_err(failed)?;
        Ok(Self {
            shared: Arc::new(LogFile {
                name: path.display().to_string(),
                topic,
                partitions,
                file,
                appending: Mutex::new(false),
                ends: Mutex::new(log_ends),
                grown: Condvar::new(),
                earliest: Mutex::new(earliest),
            }),
            origins: LogOrigins::default(),
        })
    }

    /// The same log, extended to `sources` sources.
    ///
    /// # Errors
    /// [`LogError::Unavailable`] if the file cannot be written.
    pub fn with_sources(&self, sources: usize) -> Result<Self, LogError> {
        if sources <= self.shared.sources() {
            return Ok(self.clone());
        }

        let _appending = self.shared.appending.lock();
        let found = self.shared.file.write(|database| stored_ends(database, sources, self.shared.partitions));
        let found = found.map_err(|error| unavailable(&format!("log file {}", self.shared.name), &error))?;
        let mut ends = self.shared.ends.lock();
        for (partition, end) in found {
            ends.entry(partition).or_insert(end);
        }
        drop(ends);
        Ok(self.clone())
    }

    /// Returns a function that opens this log for any plan.
    pub fn for_plans(self) -> Box<OpenLog> {
        Box::new(move |plan| {
            let log = Self { shared: Arc::clone(&self.shared), origins: LogOrigins::default() };
            log.follow(plan)?;
            Ok(Arc::new(log))
        })
    }

    /// Next offset of every partition.
    #[must_use]
    pub fn ends(&self) -> OffsetVector {
        OffsetVector(self.shared.ends.lock().clone())
    }
}

impl LogFile {
    fn sources(&self) -> usize {
        self.ends.lock().len() / self.partitions as usize
    }

    /// Reloads the end offsets after a failed commit. If the commit did take effect, its offsets must not be assigned
    /// again.
    fn reread_ends(&self, database: &Database) -> Result<(), redb::Error> {
        let found = OffsetVector(stored_ends(database, self.sources(), self.partitions)?);
        let mut ends = self.ends.lock();
        if !found.covers(&OffsetVector(ends.clone())) {
            return Err(redb::Error::Corrupted("it has lost records".to_owned()));
        }
        *ends = found.0;
        Ok(())
    }

    /// Writes in one durable transaction, then advances `ends`. The caller holds `appending`. `is_in_doubt` is set at
    /// the start of the commit, because the records may be stored even if the commit fails.
    fn write(
        &self,
        database: &Database,
        records: &[NewRecord],
        origins: &LogOrigins,
        is_in_doubt: &mut bool,
    ) -> Result<Vec<Position>, redb::Error> {
        // Assign an offset to each record.
        let old_ends = self.ends.lock().clone();
        let mut positions = Vec::with_capacity(records.len());
        let mut by_partition: BTreeMap<PartitionId, Vec<&NewRecord>> = BTreeMap::new();
        let mut new_ends = old_ends.clone();
        for record in records {
            let partition = PartitionId::of(origins.of(record.source), record.partition(self.partitions));
            let known = partition.and_then(|partition| Some((partition, new_ends.get_mut(&partition)?)));
            let Some((partition, end)) = known else {
                return Err(redb::Error::TableDoesNotExist(record.source.to_string()));
            };
            positions.push(Position { partition: partition.in_source(record.source), offset: *end });
            *end += 1;
            by_partition.entry(partition).or_default().push(record);
        }

        let transaction = database.begin_write()?;
        if records.iter().any(|record| !record.headers.is_empty()) {
            transaction.open_table(META)?.insert("version", VERSION_WITH_HEADERS.to_le_bytes().as_slice())?;
        }
        let mut bytes = Vec::new();
        for (partition, records) in by_partition {
            let name = table_name(partition);
            let mut rows = transaction.open_table(table(&name))?;
            let first = old_ends.get(&partition).copied().unwrap_or(0);
            for (offset, record) in (first..).zip(records) {
                layout::encode(record, &mut bytes);
                rows.insert(offset, bytes.as_slice())?;
            }
        }

        *is_in_doubt = true;
        database::commit(database, transaction)?;
        *self.ends.lock() = new_ends;
        Ok(positions)
    }

    fn end(&self, partition: PartitionId) -> Offset {
        let ends = self.ends.lock();
        ends.get(&partition).copied().unwrap_or(0)
    }
}

fn unavailable(what: &str, error: &redb::Error) -> LogError {
    let (state, help) = if database::is_damage(error) { (" is damaged", DAMAGE_HELP) } else { ("", HELP) };
    LogError::Unavailable { what: format!("{what}{state}"), why: error.to_string(), help }
}

fn truncated(partition: PartitionId, offset: Offset) -> redb::Error {
    redb::Error::Corrupted(format!("record {offset} of {partition} is shorter than its header"))
}

/// Returns the topic id and partition count, initializing them in a new file.
fn read_or_create_meta(database: &Database) -> Result<(TopicId, u32), redb::Error> {
    let transaction = database.begin_write()?;
    let topic_and_partitions = {
        let mut meta = transaction.open_table(META)?;
        if meta.get("version")?.is_none() {
            meta.insert("topic", featuregrid_base::entropy::bytes().as_slice())?;
            meta.insert("partitions", PARTITIONS.to_le_bytes().as_slice())?;
            meta.insert("version", VERSION.to_le_bytes().as_slice())?;
        }

        let read_entry = |name: &str| -> Result<Vec<u8>, redb::Error> {
            Ok(meta.get(name)?.map(|bytes| bytes.value().to_vec()).unwrap_or_default())
        };
        let version = read_entry("version")?;
        let damaged = |what: &str| redb::Error::Corrupted(what.to_owned());
        if version != VERSION.to_le_bytes() && version != VERSION_WITH_HEADERS.to_le_bytes() {
            return Err(std::io::Error::other("the log was written by a newer release; upgrade first").into());
        }
        let topic = read_entry("topic")?.try_into().map_err(|_| damaged("topic id"))?;
        let partitions = read_entry("partitions")?.try_into().map_err(|_| damaged("number of partitions"))?;
        (TopicId(topic), u32::from_le_bytes(partitions))
    };
    transaction.commit()?;
    Ok(topic_and_partitions)
}

/// Returns the next offset of each partition, and creates the tables that are missing.
fn stored_ends(
    database: &Database,
    sources: usize,
    partitions: u32,
) -> Result<BTreeMap<PartitionId, Offset>, redb::Error> {
    let transaction = database.begin_write()?;
    let mut ends = BTreeMap::new();
    let all = (0..sources).flat_map(|source| (0..partitions).map(move |number| (SourceId(source as u16), number)));
    for partition in all.filter_map(|(source, number)| PartitionId::of(source, number)) {
        let name = table_name(partition);
        let rows = transaction.open_table(table(&name))?;
        let end = rows.last()?.map_or(0, |(offset, _)| offset.value() + 1);
        ends.insert(partition, end);
    }
    transaction.commit()?;
    Ok(ends)
}

impl EventLog for EmbeddedLog {
    fn is_embedded(&self) -> bool {
        true
    }

    fn local(&self) -> Option<&dyn LocalLog> {
        Some(self)
    }

    fn follow(&self, plan: &Plan) -> Result<(), LogError> {
        self.origins.follow(plan);
        self.with_sources(plan.sources.len()).map(drop)
    }

    fn name(&self, _: PartitionId) -> String {
        self.shared.name.clone()
    }

    fn topic(&self, _: PartitionId) -> TopicId {
        self.shared.topic
    }

    fn partitions(&self) -> Result<Vec<PartitionId>, LogError> {
        Ok(self.ends().0.into_keys().filter(|partition| !partition.source().is_reserved()).collect())
    }

    fn bounds(&self, partition: PartitionId) -> Result<PartitionBounds, LogError> {
        let partition = self.origins.stored(partition);
        let earliest = self.shared.earliest.lock().get(partition);
        Ok(PartitionBounds { earliest, end: self.shared.end(partition) })
    }

    fn open(&self, from: &[(PartitionId, Offset)]) -> Result<Box<dyn LogConsumer>, LogError> {
        let mut reader = EmbeddedConsumer {
            shared: Arc::clone(&self.shared),
            origins: self.origins.clone(),
            assigned: Vec::new(),
            turn: 0,
            paused: false,
        };
        reader.assign(from)?;
        Ok(Box::new(reader))
    }

    fn append(&self, records: &[NewRecord]) -> Result<Vec<Position>, LogError> {
        let shared = &self.shared;
        let failed = |error| unavailable(&format!("log file {}", shared.name), &error);
        let mut last_write_failed = shared.appending.lock();
        if *last_write_failed {
            shared.file.read(|database| shared.reread_ends(database)).map_err(failed)?;
        }

        // If the failure comes before the commit, nothing was stored. Otherwise the caller must learn that a retry may
        // duplicate the records.
        let mut is_in_doubt = false;
        let written = shared
            .file
            .write(|database| shared.write(database, records, &self.origins, &mut is_in_doubt))
            .map_err(failed);
        *last_write_failed = written.is_err();
        shared.grown.notify_all();
        written.map_err(|error| if is_in_doubt { error.unconfirmed() } else { error })
    }
}

#[derive(Clone, Copy)]
struct AssignedPartition {
    partition: PartitionId,
    /// The partition whose table has the records.
    stored: PartitionId,
    /// The next offset to read.
    next: Offset,
    /// The offset of the last `LogEvent::End`, so that no end is reported twice.
    reported_end: Option<Offset>,
}

struct EmbeddedConsumer {
    shared: Arc<LogFile>,
    origins: LogOrigins,
    assigned: Vec<AssignedPartition>,
    /// The index in `assigned` of the partition that the next poll tries first.
    turn: usize,
    paused: bool,
}

/// The outcome of reading a batch of records.
enum ReadEnd {
    /// The offset at which the next read continues.
    Next(Offset),
    /// Nothing was read, because the first records are deleted.
    Trimmed { earliest: Offset },
}

impl EmbeddedConsumer {
    /// Delivers records below `end` from the assigned partition at index `at`. A partition whose next record was
    /// deleted is unassigned.
    fn deliver_batch(&mut self, at: usize, end: Offset, sink: &mut dyn FnMut(LogEvent<'_>)) -> Result<(), LogError> {
        let AssignedPartition { partition, stored, next, .. } = self.assigned[at];
        let take = |record: RawRecord<'_>| sink(LogEvent::Record(partition, record));
        let read = self.shared.file.read(|database| Self::read(database, stored, next..end, take));
        let read = read.map_err(|error| LogError::Unavailable {
            what: format!("{partition} of {}", self.shared.name),
            why: error.to_string(),
            help: HELP,
        })?;

        // The next poll begins with the following partition, so that this one does not starve the others.
        self.turn = (at + 1) % self.assigned.len();
        match read {
            ReadEnd::Next(offset) => self.assigned[at].next = offset,
            ReadEnd::Trimmed { earliest } => {
                self.assigned.remove(at);
                let topic = self.shared.name.clone();
                return Err(LogError::Retention { topic, partition, wanted: next, earliest });
            }
        }
        Ok(())
    }

    fn read(
        database: &Database,
        partition: PartitionId,
        Range { start: from, end }: Range<Offset>,
        mut take: impl FnMut(RawRecord<'_>),
    ) -> Result<ReadEnd, redb::Error> {
        let transaction = database.begin_read()?;
        let name = table_name(partition);
        let rows = transaction.open_table(table(&name))?;
        let mut next = from;
        for row in rows.range(from..)?.take(POLL_RECORDS_MAX) {
            let (offset, value) = row?;
            let offset = offset.value();
            // Trimming leaves a marker in the place of the last deleted record.
            if value.value() == trim::MARKER {
                return Ok(ReadEnd::Trimmed { earliest: offset + 1 });
            }
            if offset >= end {
                return Ok(ReadEnd::Next(end));
            }
            let (record, headers) =
                layout::decode(offset, value.value()).ok_or_else(|| truncated(partition, offset))?;
            take(RawRecord { headers: RecordHeaders::new(&headers), ..record });
            next = offset + 1;
        }
        Ok(ReadEnd::Next(next))
    }
}

impl LogConsumer for EmbeddedConsumer {
    fn assign(&mut self, from: &[(PartitionId, Offset)]) -> Result<(), LogError> {
        for (partition, wanted) in from.iter().copied() {
            let end = self.shared.end(self.origins.stored(partition));
            if wanted > end {
                return Err(LogError::Truncated { topic: self.shared.name.clone(), partition, wanted, end });
            }
        }
        self.assigned = from
            .iter()
            .map(|&(partition, next)| AssignedPartition {
                partition,
                stored: self.origins.stored(partition),
                next,
                reported_end: None,
            })
            .collect();
        Ok(())
    }

    /// Delivers one batch from the first partition in turn that has records. If none has any, waits for an append.
    fn poll(&mut self, wait: Duration, sink: &mut dyn FnMut(LogEvent<'_>)) -> Result<(), LogError> {
        let count = self.assigned.len();
        for step in 0..count {
            let at = (self.turn + step) % count;
            let AssignedPartition { partition, stored, next, reported_end } = self.assigned[at];
            let end = self.shared.end(stored);
            if next < end && !self.paused {
                return self.deliver_batch(at, end, sink);
            }
            if next >= end && reported_end != Some(end) {
                self.assigned[at].reported_end = Some(end);
                sink(LogEvent::End(partition, end));
            }
        }

        let mut ends = self.shared.ends.lock();
        let has_records =
            self.assigned.iter().any(|assigned| ends.get(&assigned.stored).is_some_and(|end| *end > assigned.next));
        if !has_records || self.paused {
            // The caller polls again, whatever ended the wait.
            self.shared.grown.wait_for(&mut ends, wait);
        }
        Ok(())
    }

    fn pause(&mut self, paused: bool) -> Result<(), LogError> {
        self.paused = paused;
        Ok(())
    }
}

#[cfg(test)]
mod tests;
