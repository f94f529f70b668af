//! A Kafka consumer of manually assigned partitions. It tracks the next offsets itself and never uses the client's
//! position.
//!
//! Since Kafka 3.1, a fetch carries the latest topic id known to the client. A record of a re-created topic can
//! therefore only arrive after the client has seen the new id, which it reports only in its log.

use std::collections::{BTreeMap, VecDeque};
use std::ffi::CStr;
use std::sync::Arc;
use std::time::Duration;

use featuregrid_actors::decode::{RawRecord, RecordHeaders};
use featuregrid_protocol::ids::{Offset, PartitionId, SourceId, TopicId};
use featuregrid_protocol::time::Timestamp;
use rdkafka::config::RDKafkaLogLevel;
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use rdkafka::topic_partition_list::TopicPartitionList;

use super::batch::{self, BatchQueue, KafkaMessage, NoMessage, PollHandler};
use super::bounds::bounds;
use super::identity::{self, TopicIdChange};
use super::{KafkaCluster, SourceTopics, unavailable};
use crate::ingest::{LogConsumer, LogError, LogEvent, PartitionBounds};

/// The next offset of partitions.
type NextOffsets = BTreeMap<PartitionId, Offset>;

pub(super) struct KafkaConsumer {
    topics: SourceTopics,
    queue: BatchQueue,
    consumer: Arc<BaseConsumer>,
    /// Excludes halted partitions.
    next: NextOffsets,
    paused: bool,
    /// The expected topic ids.
    identities: BTreeMap<SourceId, TopicId>,
    /// Errors of halted partitions that have not been returned yet.
    halted: VecDeque<LogError>,
}

/// Processes the results of one poll.
struct PollState<'h, 's> {
    topics: &'h SourceTopics,
    identities: &'h BTreeMap<SourceId, TopicId>,
    next: &'h mut NextOffsets,
    halted: &'h mut VecDeque<LogError>,
    failed: Option<RDKafkaErrorCode>,
    sink: &'h mut (dyn FnMut(LogEvent<'_>) + 's),
}

impl KafkaConsumer {
    pub(super) fn open(
        cluster: &KafkaCluster,
        topics: &SourceTopics,
        identities: BTreeMap<SourceId, TopicId>,
        from: &[(PartitionId, Offset)],
    ) -> Result<Self, LogError> {
        let what = || format!("consumer of {}", topics.names());
        let mut config = cluster.consumer();
        identity::enable_metadata_logging(&mut config);
        config.set_log_level(RDKafkaLogLevel::Debug);
        let consumer: BaseConsumer = config.create().map_err(unavailable(what))?;
        let consumer = Arc::new(consumer);
        let no_queue = || LogError::Unavailable { what: what(), why: "the consumer has no queue".to_owned() };
        let queue = BatchQueue::new(Arc::clone(&consumer)).ok_or_else(no_queue)?;
        let next = from.iter().copied().collect();
        let topics = topics.clone();
        let halted = VecDeque::new();
        let reader = Self { topics, queue, consumer, next, paused: false, identities, halted };
        reader.consumer.assign(&reader.assignment()).map_err(unavailable(what))?;
        Ok(reader)
    }

    fn assignment(&self) -> TopicPartitionList {
        self.list(&self.next)
    }

    fn list<'p>(&self, places: impl IntoIterator<Item = (&'p PartitionId, &'p Offset)>) -> TopicPartitionList {
        let mut list = TopicPartitionList::new();
        for (partition, next) in places {
            let offset = rdkafka::Offset::Offset(*next as i64);
            if let Err(error) =
                list.add_partition_offset(self.topics.name(*partition), partition.number() as i32, offset)
            {
                tracing::error!(%partition, %error, "an offset is out of range for Kafka");
            }
        }
        list
    }

    /// The entries of `these` that are not in `others`.
    fn only_in(&self, these: &NextOffsets, others: &NextOffsets) -> Option<TopicPartitionList> {
        let list = self.list(these.iter().filter(|(partition, next)| others.get(partition) != Some(next)));
        (list.count() > 0).then_some(list)
    }

    /// Reassigns every partition at its next offset, or unassigns all while paused.
    ///
    /// librdkafka's own pause resumes at the client's position, which is one too high after a batch that reached the
    /// end of a partition (2.12). The next record would be lost.
    fn assign_all(&self) -> Result<(), KafkaError> {
        if self.paused { self.consumer.unassign() } else { self.consumer.assign(&self.assignment()) }
    }

    /// Finds the partition whose offset is out of range, which librdkafka does not report.
    fn find_reset(&mut self) -> LogError {
        for (partition, wanted) in self.next.clone() {
            let topic = self.topics.name(partition).to_owned();
            let PartitionBounds { earliest, end } = match bounds(&self.consumer, &topic, partition) {
                Ok(bounds) => bounds,
                Err(error) => return error,
            };
            let halt = if wanted < earliest {
                LogError::Retention { topic, partition, wanted, earliest }
            } else if wanted > end {
                LogError::Truncated { topic, partition, wanted, end }
            } else {
                continue;
            };
            self.next.remove(&partition);
            if let Err(error) = self.assign_all() {
                return unavailable(|| format!("assignment without {partition}"))(error);
            }
            return halt;
        }
        // The bounds changed between the failed fetch and this check; fetch again.
        match self.assign_all() {
            Ok(()) => LogError::Unavailable { what: self.topics.names(), why: "an offset was out of range".to_owned() },
            Err(error) => unavailable(|| format!("assignment of {}", self.topics.names()))(error),
        }
    }
}

impl LogConsumer for KafkaConsumer {
    fn assign(&mut self, from: &[(PartitionId, Offset)]) -> Result<(), LogError> {
        let wanted: NextOffsets = from.iter().copied().collect();
        let gone = self.only_in(&self.next, &wanted);
        let new = self.only_in(&wanted, &self.next);
        self.next = wanted;
        if self.paused {
            return Ok(());
        }
        // A partition must be unassigned before it is assigned at another offset.
        let gone = gone.map_or(Ok(()), |gone| self.consumer.incremental_unassign(&gone));
        let done = gone.and_then(|()| new.map_or(Ok(()), |new| self.consumer.incremental_assign(&new)));
        // The incremental change may have been applied partially.
        let done = done.or_else(|_| self.assign_all());
        done.map_err(unavailable(|| format!("assignment of {}", self.topics.names())))
    }

    fn poll(&mut self, wait: Duration, sink: &mut dyn FnMut(LogEvent<'_>)) -> Result<(), LogError> {
        let Self { topics, identities, next, halted, queue, .. } = &mut *self;
        let mut state = PollState { topics, identities, next, halted, failed: None, sink };
        queue.poll(wait, &mut state);
        let failed = state.failed;
        if let Some(error) = self.halted.pop_front() {
            self.assign_all().map_err(unavailable(|| format!("assignment of {}", self.topics.names())))?;
            return Err(error);
        }
        match failed {
            None => Ok(()),
            Some(RDKafkaErrorCode::AutoOffsetReset) => Err(self.find_reset()),
            Some(code) => {
                Err(LogError::Unavailable { what: format!("reading {}", self.topics.names()), why: code.to_string() })
            }
        }
    }

    fn pause(&mut self, paused: bool) -> Result<(), LogError> {
        if paused == self.paused {
            return Ok(());
        }
        self.paused = paused;
        self.assign_all().map_err(unavailable(|| format!("pausing {}", self.topics.names())))
    }
}

impl PollHandler for &mut PollState<'_, '_> {
    fn on_log_line(&mut self, level: i32, text: &str) {
        batch::log_line(level, text);
        let Some(TopicIdChange { topic, is }) = identity::parse_id_change(text) else { return };
        let Some(source) = self.topics.source(topic) else { return };
        let Some(was) = self.identities.get(&source).filter(|was| **was != is) else { return };
        let of_topic: Vec<PartitionId> = self.next.keys().copied().filter(|own| own.source() == source).collect();
        for partition in of_topic {
            self.next.remove(&partition);
            self.halted.push_back(LogError::recreated(topic, partition, *was, is));
        }
    }

    fn on_message(&mut self, topic: &CStr, number: i32, found: Result<KafkaMessage<'_>, NoMessage>) {
        let partition = self.topics.partition(topic.to_bytes(), number);
        match (found, partition.and_then(|partition| Some((partition, self.next.get_mut(&partition)?)))) {
            (Ok(message), Some((partition, next))) => {
                let record = record(&message);
                if record.offset < *next {
                    return; // fetched before a pause, and again after it
                }
                *next = record.offset + 1;
                (self.sink)(LogEvent::Record(partition, record));
            }
            (Err(NoMessage::End(end)), Some((partition, next))) => {
                *next = (*next).max(end.max(0) as Offset);
                (self.sink)(LogEvent::End(partition, *next));
            }
            // Fetched before the partition halted.
            (Ok(_) | Err(NoMessage::End(_)), None) => {}
            (Err(NoMessage::Error(code)), _) => self.failed = Some(code),
        }
    }
}

/// A message as a record; payload bytes stay where librdkafka has them.
fn record<'m>(message: &'m KafkaMessage<'_>) -> RawRecord<'m> {
    // Only brokers of ten years ago leave the timestamp out; such a record is never in the future.
    let log_timestamp = message.timestamp.map_or(Timestamp::MAX, |ms| Timestamp(ms.saturating_mul(1000)));
    let KafkaMessage { offset, payload, admit, key, .. } = *message;
    RawRecord {
        offset: offset as Offset,
        log_timestamp,
        admit,
        payload,
        key,
        headers: RecordHeaders::new(&message.headers),
    }
}
