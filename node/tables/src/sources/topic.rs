//! Reads the topic of a table, from Kafka or from the embedded log, for the table's loader.

use std::sync::Arc;
use std::time::{Duration, Instant};

use featuregrid_actors::decode::RawRecord;
use featuregrid_actors::tables::{BEFORE_COMPACTION, LoadError, TopicFingerprints, TopicOffsets, TopicState};
use featuregrid_base::log::{EventLog, LogConsumer, LogError, LogEvent};
use featuregrid_kafka::{KafkaCluster, TopicCleanup, topic_cleanup};
use featuregrid_protocol::ids::{PartitionId, SourceId, TopicId};
use featuregrid_protocol::plan::Plan;
use parking_lot::RecursiveRwLock;

use super::{TableSources, waiting};

/// A poll ends with the first record, so this only bounds how late its loop sees a deadline or a stop.
const POLL_WAIT: Duration = Duration::from_millis(50);
/// A read fails if no record arrives for this long.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);
/// How long the topic's retention settings are cached.
const SETTINGS_AGE_MAX: Duration = Duration::from_secs(300);

/// An open topic. Reopen it after an error, because its clients cache the id of the topic.
pub struct TopicSource {
    log: Arc<dyn EventLog>,
    source: SourceId,
    kafka: Option<KafkaCluster>,
    /// The cached retention settings of the Kafka topic, and when they were fetched.
    cleanup: Option<(Instant, TopicCleanup)>,
    /// When the settings were last used.
    cleanup_used: Instant,
    consumer: Option<Box<dyn LogConsumer>>,
    /// Held during a read, to block compaction of the embedded log.
    reading: Arc<RecursiveRwLock<()>>,
}

/// An error that halts a partition means that the read cannot continue at its offsets. All others are retried.
fn failed(error: LogError) -> LoadError {
    if error.halted().is_some() { LoadError::RecordsLost } else { waiting(error) }
}

impl TopicSource {
    pub fn open(sources: &TableSources, plan: &Plan, table: SourceId) -> Result<Self, LoadError> {
        let (log, source) = sources.open_topic(plan, table).map_err(failed)?;
        let reading = Arc::clone(&sources.reading);
        let kafka = sources.kafka.clone();
        Ok(Self { log, source, kafka, cleanup: None, cleanup_used: Instant::now(), consumer: None, reading })
    }

    fn partitions(&self) -> Result<Vec<PartitionId>, LoadError> {
        Ok(self
            .log
            .partitions()
            .map_err(failed)?
            .into_iter()
            .filter(|partition| partition.source() == self.source)
            .collect())
    }

    pub fn state(&mut self) -> Result<TopicState, LoadError> {
        let partitions = self.partitions()?;
        let (id, ends) = self.ends_of(&partitions)?;
        let cleanup = self.current_cleanup(partitions.first().copied().unwrap_or_default())?;
        Ok(TopicState {
            id,
            ends,
            tombstone_retention: cleanup.tombstone_retention,
            has_retention: cleanup.has_retention,
        })
    }

    /// The id and the end offsets of the topic. Unlike [`Self::state`], this does not request its settings.
    pub fn ends(&self) -> Result<(TopicId, TopicOffsets), LoadError> {
        self.ends_of(&self.partitions()?)
    }

    fn ends_of(&self, partitions: &[PartitionId]) -> Result<(TopicId, TopicOffsets), LoadError> {
        let ends = self.log.ends(partitions).map_err(failed)?;
        // `current` is the topic's identity at the brokers, and `id` the one that the log has cached. With Kafka, this
        // log has only the table's topic.
        let current = self.log.identities().map_err(failed)?.pop();
        let first = partitions.first().copied().unwrap_or_default();
        let id = self.log.topic(first);
        // A different id means that the topic was deleted and created again.
        if current.is_some_and(|current| current.id != id) {
            return Err(LoadError::RecordsLost);
        }
        Ok((id, ends.0.into_iter().map(|(partition, end)| (partition.number(), end)).collect()))
    }

    /// How the topic of `partition` loses records. Kafka's settings are fetched if the cached ones have expired.
    fn current_cleanup(&mut self, partition: PartitionId) -> Result<TopicCleanup, LoadError> {
        // After an absence, the settings tell whether tombstones may have expired, so they must be current.
        let was_away = self.cleanup_used.elapsed() > BEFORE_COMPACTION.to_duration();
        if was_away || self.cleanup.is_some_and(|(fetched_at, _)| fetched_at.elapsed() >= SETTINGS_AGE_MAX) {
            self.cleanup = None;
        }
        if self.cleanup.is_none()
            && let Some(cluster) = &self.kafka
        {
            self.cleanup = Some((Instant::now(), topic_cleanup(cluster, &self.log.name(partition)).map_err(waiting)?));
        }
        self.cleanup_used = Instant::now();

        let cleanup = match self.log.local() {
            // A source with `row_key` can share its records with an event source. The embedded log may have trimmed
            // these records before the sharing began, so always assume that old records can be missing.
            Some(log) => {
                let tombstone_retention = log.tombstone_retention().map_err(failed)?;
                TopicCleanup { tombstone_retention, has_retention: true }
            }
            None => self.cleanup.map(|(_, cleanup)| cleanup).unwrap_or_default(),
        };
        Ok(cleanup)
    }

    pub fn earliest_offsets(&mut self) -> Result<TopicOffsets, LoadError> {
        // Make the next `state` fetch the retention settings again.
        self.cleanup = None;
        let earliest =
            |partition: PartitionId| Ok((partition.number(), self.log.bounds(partition).map_err(failed)?.earliest));
        self.partitions()?.into_iter().map(earliest).collect()
    }

    /// Passes the records between the offsets `from` and `until` to `take`, with their partition numbers. `last` has
    /// the fingerprints of the records before `from`, to detect a changed log. `check` runs before each poll, and
    /// aborts the read by returning an error.
    pub fn read(
        &mut self,
        from: &TopicOffsets,
        last: &TopicFingerprints,
        until: &TopicOffsets,
        check: impl Fn() -> Result<(), LoadError>,
        take: &mut dyn FnMut(u32, &RawRecord<'_>) -> Result<(), LoadError>,
    ) -> Result<(), LoadError> {
        // The end offsets of the partitions that still have records to read.
        let mut unfinished = until.clone();
        unfinished.retain(|number, end| from.get(number).is_some_and(|next| next < end));
        if unfinished.is_empty() {
            return Ok(());
        }

        // Unlike `RwLock::read`, this does not queue behind a compaction that waits for the long load of another table.
        let _reading = self.reading.read();
        let place = |(number, next): (&u32, &u64)| Some((PartitionId::of(self.source, *number)?, *next));
        let starts: Vec<_> = from.iter().filter_map(place).collect();
        let fingerprints = last
            .iter()
            .filter_map(|(number, fingerprint)| Some((PartitionId::of(self.source, *number)?, *fingerprint)));
        let consumer = match &mut self.consumer {
            Some(consumer) => consumer,
            none => none.insert(self.log.open(&[]).map_err(failed)?),
        };
        consumer.assign_after(&starts, &fingerprints.collect()).map_err(failed)?;

        let mut progressed = Instant::now();
        // The first error of `take`, which the poll callback cannot return.
        let mut take_result = Ok(());
        while !unfinished.is_empty() && take_result.is_ok() {
            check()?;
            let polled = consumer.poll(POLL_WAIT, &mut |event| {
                let (partition, next) = match event {
                    LogEvent::Record(partition, record) => {
                        if take_result.is_ok()
                            && unfinished.get(&partition.number()).is_some_and(|end| record.offset < *end)
                        {
                            take_result = take(partition.number(), &record);
                            progressed = Instant::now();
                        }
                        (partition, record.offset + 1)
                    }
                    LogEvent::End(partition, end) => (partition, end),
                };
                if unfinished.get(&partition.number()).is_some_and(|end| next >= *end) {
                    unfinished.remove(&partition.number());
                }
            });

            let is_stalled = progressed.elapsed() >= STALL_TIMEOUT;
            if let Err(error) = polled {
                // Errors that the consumer retries are tolerated, so that a leader change does not restart a long load.
                let is_tolerated = error.halted().is_none() && !is_stalled && consumer.is_retrying();
                if !is_tolerated {
                    return Err(failed(error));
                }
            }
            if is_stalled {
                return Err(waiting("the topic delivers no records, although it has more; check the brokers"));
            }
        }
        take_result
    }
}
