//! Searches a topic for the last records that the cluster has read.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use featuregrid_actors::decode::{RawRecord, RecordDecoder};
use featuregrid_actors::resumption::{FoundPartition, ReadPartition};
use featuregrid_base::error::ClassifiedError;
use featuregrid_base::log::{EventLog, LogEvent, PartitionBounds};
use featuregrid_kafka::{KafkaCluster, KafkaLog, SourceTopics, require_topic};
use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::ids::{Offset, PartitionId, SourceId, TopicId};
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::position::{LogCursor, RecordFingerprint};
use featuregrid_protocol::time::Timestamp;

use crate::ingest::retrying_consumer::RetryingConsumer;
use crate::schemas::SchemaCatalog;

const POLL_WAIT: Duration = Duration::from_millis(100);
/// How long the brokers or the schema registry may deliver nothing.
const STALL_MAX: Duration = Duration::from_secs(30);
/// How far the search goes on after the first new event. A mirror that retries writes its copies within this distance.
const RECORDS_AFTER: Offset = 10_000;

/// A topic, with Kafka's own offsets. All methods block.
pub(super) struct TopicSearch<'a> {
    log: Arc<KafkaLog>,
    plan: &'a Arc<Plan>,
    schemas: &'a Arc<SchemaCatalog>,
    is_cancelled: &'a AtomicBool,
}

/// The id of a partition in a log of one topic.
fn in_topic(partition: PartitionId) -> PartitionId {
    partition.in_source(SourceId(0))
}

fn fingerprint(record: &RawRecord<'_>) -> Option<RecordFingerprint> {
    record.fingerprint(FormatLevel::NEWEST)
}

impl<'a> TopicSearch<'a> {
    pub(super) fn open(
        cluster: &KafkaCluster,
        topic: &str,
        plan: &'a Arc<Plan>,
        schemas: &'a Arc<SchemaCatalog>,
        is_cancelled: &'a AtomicBool,
    ) -> Result<Self, ClassifiedError> {
        require_topic(cluster, topic)?;
        let log = Arc::new(KafkaLog::new(cluster, SourceTopics::one(topic))?);
        Ok(Self { log, plan, schemas, is_cancelled })
    }

    /// `None` if the brokers have no topic ids.
    pub(super) fn id(&self) -> Result<Option<TopicId>, ClassifiedError> {
        Ok(self.log.identities()?.pop().map(|topic| topic.id))
    }

    pub(super) fn partition_count(&self) -> Result<usize, ClassifiedError> {
        Ok(self.log.partitions()?.len())
    }

    /// The end of a partition, including open transactions.
    pub(super) fn uncommitted_end(&self, partition: PartitionId) -> Result<Offset, ClassifiedError> {
        Ok(self.log.uncommitted_ends(&[in_topic(partition)])?.get(in_topic(partition)))
    }

    /// `has_same_id` tells whether this is the topic that was read.
    pub(super) fn find(
        &self,
        partition: PartitionId,
        read: &ReadPartition,
        has_same_id: bool,
    ) -> Result<FoundPartition, ClassifiedError> {
        let PartitionBounds { earliest, end } = self.log.bounds(in_topic(partition))?;
        let mut found = FoundPartition { earliest, end, ..FoundPartition::default() };
        found.is_same_log = has_same_id && self.is_intact(partition, read, &found)?;
        if !found.is_same_log {
            self.scan(partition, read, &mut found)?;
        }
        Ok(found)
    }

    /// The log timestamp of the first record from `offset` on.
    pub(super) fn time_at(&self, partition: PartitionId, offset: Offset) -> Result<Option<Timestamp>, ClassifiedError> {
        self.find_first(partition, offset, |record| Some(record.log_timestamp))
    }

    /// Whether this mirror has the first record that `original` has from `offset` on, or can still get it. That is for
    /// a partition from which nothing was read, so the record must be the mirror's first.
    pub(super) fn begins_with(
        &self,
        original: &Self,
        partition: PartitionId,
        offset: Offset,
    ) -> Result<bool, ClassifiedError> {
        let offset = offset.max(original.log.bounds(in_topic(partition))?.earliest);
        let Some(first) = original.find_first(partition, offset, fingerprint)? else { return Ok(true) };
        if partition.number() as usize >= self.partition_count()? {
            return Ok(false);
        }
        let earliest = self.log.bounds(in_topic(partition))?.earliest;
        if earliest == 0 {
            return Ok(true);
        }
        Ok(self.find_first(partition, earliest, fingerprint)?.is_some_and(|copy| first.is_copied_by(copy)))
    }

    /// The first value that `extract` returns for a record from `offset` on.
    fn find_first<T>(
        &self,
        partition: PartitionId,
        offset: Offset,
        extract: impl Fn(&RawRecord<'_>) -> Option<T>,
    ) -> Result<Option<T>, ClassifiedError> {
        let mut first = None;
        self.read(partition, offset, Offset::MAX, &mut |record| {
            first = extract(record);
            Ok(first.is_none())
        })?;
        Ok(first)
    }

    /// Whether the partition has not been truncated. Retention and compaction leave it intact.
    fn is_intact(
        &self,
        partition: PartitionId,
        read: &ReadPartition,
        found: &FoundPartition,
    ) -> Result<bool, ClassifiedError> {
        let binding = read.binding;
        if found.end < binding.kafka_offset(read.furthest().next.max(read.limit)) {
            return Ok(false);
        }

        let mut own_records = read.last_records().into_values().filter(|last| last.offset >= binding.foreign_before);
        let Some(last) = own_records.next_back() else { return Ok(true) };
        let at = binding.kafka_offset(last.offset);
        let mut is_intact = true;
        if at >= found.earliest {
            self.read(partition, at, at + 1, &mut |record| {
                is_intact =
                    fingerprint(record).is_none_or(|it| last.matches(RecordFingerprint { offset: last.offset, ..it }));
                Ok(false)
            })?;
        }
        Ok(is_intact)
    }

    /// Finds the copies of the last records, and the first event after all that were read.
    fn scan(
        &self,
        partition: PartitionId,
        read: &ReadPartition,
        found: &mut FoundPartition,
    ) -> Result<(), ClassifiedError> {
        // No event is more than `max_skew` ahead of its record, so earlier records have only older events.
        let from_time = read.oldest_time() - self.plan.sources[partition.source()].max_skew;
        let from = self.log.offset_at(in_topic(partition), from_time)?.unwrap_or(found.earliest);

        let wanted = read.last_records();
        let max = read.furthest().max;
        let mut decoder =
            RecordDecoder::without_views(Arc::clone(self.plan), partition, LogCursor { next: from, max }.into());
        self.read(partition, from, found.end, &mut |record| {
            let Some(copy) = fingerprint(record) else { return Ok(true) };
            for last in wanted.values().filter(|last| last.is_copied_by(copy)) {
                found.copies.entry(last.offset).or_default().push(record.offset);
            }

            if found.first_newer.is_none() {
                self.load_schemas(&mut decoder, record)?;
                decoder.record(record);
                found.first_newer = (decoder.position().max > max).then_some(record.offset);
            }
            Ok(found.first_newer.is_none_or(|first| record.offset < first + RECORDS_AFTER))
        })
    }

    fn load_schemas(&self, decoder: &mut RecordDecoder, record: &RawRecord<'_>) -> Result<(), ClassifiedError> {
        let deadline = Instant::now() + STALL_MAX;
        while let Err(pending) = decoder.schemas().load(record, |needed| self.schemas.get(needed)) {
            if Instant::now() >= deadline {
                return Err(self.schemas.classify(&pending));
            }
            std::thread::park_timeout(POLL_WAIT);
        }
        Ok(())
    }

    /// Passes the records from `from` on to `visit`, until that returns false, or up to `until` or the end of the log.
    fn read(
        &self,
        partition: PartitionId,
        from: Offset,
        until: Offset,
        visit: &mut dyn FnMut(&RawRecord<'_>) -> Result<bool, ClassifiedError>,
    ) -> Result<(), ClassifiedError> {
        let mut consumer = RetryingConsumer::new(Arc::clone(&self.log) as _);
        consumer.assign(vec![(in_topic(partition), from)]);

        let mut wants_more = Ok(from < until);
        let mut advanced_at = Instant::now();
        while matches!(wants_more, Ok(true)) {
            if advanced_at.elapsed() >= STALL_MAX || self.is_cancelled.load(Ordering::Relaxed) {
                let topic = self.log.name(in_topic(partition));
                let message =
                    format!("the records of `{topic}` did not arrive in time; check the brokers, and try again");
                return Err(ClassifiedError::unavailable(message));
            }
            consumer.poll(POLL_WAIT, &mut |event| match event {
                _ if !matches!(wants_more, Ok(true)) => {}
                LogEvent::Record(_, record) if record.offset < until => {
                    wants_more = visit(&record);
                    advanced_at = Instant::now();
                }
                LogEvent::Record(..) | LogEvent::End(..) => wants_more = Ok(false),
            })?;
        }
        wants_more.map(drop)
    }
}
