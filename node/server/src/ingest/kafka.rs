//! The event log on Kafka, through librdkafka: manual partition assignment, committed records only, no offset reset. It
//! joins no consumer group and commits offsets only for lag monitoring.
//!
//! Configuration: `cluster`, `settings`. Records: `consumer`, `batch`, `producer`. Offsets: `bounds`, `group`. Topics:
//! `topic`, `identity`, `native`. Startup checks: `topic_config`, `advice`, `append_time`.

mod advice;
mod append_time;
mod batch;
mod bounds;
mod cluster;
mod topic_config;
mod group;
mod identity;
mod native;
mod producer;
mod consumer;
pub mod settings;
mod topic;

use std::collections::BTreeMap;
use std::ffi::CStr;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use featuregrid_protocol::ids::{Offset, PartitionId, SourceId, TopicId};
use featuregrid_protocol::partitioner;
use featuregrid_protocol::plan::{Plan, SourcePlan};
use featuregrid_protocol::position::OffsetVector;
use featuregrid_protocol::row::Position;
use featuregrid_protocol::time::Timestamp;
use parking_lot::Mutex;
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::error::{KafkaError, RDKafkaErrorCode};

pub use self::append_time::AppendTimeError;
pub use self::cluster::KafkaCluster;
use self::consumer::KafkaConsumer;
use self::group::ConsumerGroup;
pub use self::group::GroupName;
use self::producer::{HeaderRef, KafkaProducer, OutgoingRecord};
pub(crate) use self::settings::HIDDEN;
pub use self::settings::{KafkaSettings, KafkaSettingsError};
pub use self::topic::{create_topic, missing_topics};
pub use self::topic_config::check_topics;
use super::{EventLog, LogConsumer, LogError, NewRecord, OpenLog, PartitionBounds, RecordHeader, TopicIdentity};

/// Timeout of broker requests; long enough for a broker restart.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);

/// How long appends cache the partition list, and so how long a new partition may wait for its first record. Kafka's
/// own producers default to five minutes.
const PARTITIONS_AGE_MAX: Duration = Duration::from_secs(2);

/// A header that lets a replayed dead letter pass the lateness check.
pub const ADMIT_HEADER: &str = "featuregrid-admit";
const ADMIT_HEADER_C: &CStr = c"featuregrid-admit";

/// The header of an admitted record.
const ADMITTED: HeaderRef<'static> = (ADMIT_HEADER, Some(b"1"));

/// The topics of a project's sources.
pub struct KafkaLog {
    cluster: KafkaCluster,
    topics: SourceTopics,
    client: BaseConsumer,
    /// The first id seen for each topic.
    identities: Mutex<BTreeMap<SourceId, TopicId>>,
    /// The latest partition lists, with the time they were fetched.
    partitions: Mutex<BTreeMap<SourceId, (Instant, Vec<PartitionId>)>>,
    /// Made by the first append.
    producer: OnceLock<KafkaProducer>,
    /// The consumer group to which snapshotted offsets are committed.
    group: Option<ConsumerGroup>,
}

/// A dead letter as a record.
pub(crate) struct DeadLetterRecord<'a> {
    pub(crate) key: Option<&'a [u8]>,
    pub(crate) timestamp: Timestamp,
    pub(crate) payload: Option<&'a [u8]>,
    pub(crate) headers: Vec<RecordHeader>,
}

/// The topic of each source. No two sources share a topic.
#[derive(Clone, Debug)]
pub struct SourceTopics(Arc<[(SourceId, String)]>);

impl SourceTopics {
    #[must_use]
    pub fn of(plan: &Plan) -> Self {
        let source = |(at, source): (usize, &SourcePlan)| (SourceId(at as u16), source.topic.clone());
        Self(plan.sources.iter().enumerate().map(source).collect())
    }

    /// The one topic of the first source.
    #[must_use]
    pub fn one(topic: &str) -> Self {
        Self(Arc::new([(SourceId(0), topic.to_owned())]))
    }

    fn name(&self, partition: PartitionId) -> &str {
        let found = self.0.iter().find(|(source, _)| *source == partition.source());
        found.map_or("(no topic)", |(_, name)| name)
    }

    fn partition(&self, topic: &[u8], number: i32) -> Option<PartitionId> {
        let (source, _) = self.0.iter().find(|(_, name)| name.as_bytes() == topic)?;
        PartitionId::of(*source, u32::try_from(number).ok()?)
    }

    fn source(&self, topic: &str) -> Option<SourceId> {
        self.0.iter().find(|(_, name)| name == topic).map(|(source, _)| *source)
    }

    fn names(&self) -> String {
        self.0.iter().map(|(_, name)| name.as_str()).collect::<Vec<_>>().join(", ")
    }
}

impl KafkaLog {
    /// Creates the client. Unreachable brokers are detected only by the first request.
    ///
    /// # Errors
    /// [`LogError::Unavailable`] if the settings are refused.
    pub fn new(cluster: impl Into<KafkaCluster>, topics: SourceTopics) -> Result<Self, LogError> {
        let cluster = cluster.into();
        let client = cluster.consumer().create();
        let client = client.map_err(unavailable(|| format!("Kafka client for {}", cluster.brokers())))?;
        Ok(Self {
            cluster,
            topics,
            client,
            identities: Mutex::default(),
            partitions: Mutex::default(),
            producer: OnceLock::new(),
            group: None,
        })
    }

    fn partitions_of(&self, source: SourceId, name: &str) -> Result<Vec<PartitionId>, LogError> {
        let what = || format!("partitions of topic `{name}` at {}", self.cluster.brokers());
        let metadata = self.client.fetch_metadata(Some(name), REQUEST_TIMEOUT).map_err(unavailable(what))?;
        let found = metadata.topics().iter().flat_map(|topic| topic.partitions());
        let number = |found: &rdkafka::metadata::MetadataPartition| u32::try_from(found.id()).ok();
        let mut partitions: Vec<PartitionId> =
            found.filter_map(|found| PartitionId::of(source, number(found)?)).collect();
        partitions.sort_unstable();
        if partitions.is_empty() {
            let why = "the topic does not exist; create it, or correct `kafka: { topic: ... }`".to_owned();
            return Err(LogError::Unavailable { what: what(), why });
        }
        let mut known = self.partitions.lock();
        known.insert(source, (Instant::now(), partitions.clone()));
        Ok(partitions)
    }

    /// The partitions of a topic, cached: a recent list is good enough to place a record.
    fn recent_partitions_of(&self, source: SourceId, name: &str) -> Result<Vec<PartitionId>, LogError> {
        let known = self.partitions.lock().get(&source).cloned();
        match known.filter(|(fetched_at, _)| fetched_at.elapsed() < PARTITIONS_AGE_MAX) {
            Some((_, partitions)) => Ok(partitions),
            None => self.partitions_of(source, name),
        }
    }

    /// Appends dead letters to the one topic of this log.
    ///
    /// # Errors
    /// [`LogError::TooLarge`], [`LogError::Unavailable`].
    pub(crate) fn append_dead_letters(&self, dead_letters: &[DeadLetterRecord<'_>]) -> Result<(), LogError> {
        let Some((source, name)) = self.topics.0.first() else { return Ok(()) };
        let partitions = self.recent_partitions_of(*source, name)?.len() as u32;
        let mut headers: Vec<Vec<HeaderRef<'_>>> = Vec::with_capacity(dead_letters.len());
        for dead_letter in dead_letters {
            headers.push(dead_letter.headers.iter().map(|(name, value)| (name.as_str(), value.as_deref())).collect());
        }
        let outgoing: Vec<OutgoingRecord<'_>> = dead_letters
            .iter()
            .zip(&headers)
            .map(|(dead_letter, headers)| OutgoingRecord {
                partition: partitioner::partition(dead_letter.key.unwrap_or_default(), partitions) as i32,
                key: dead_letter.key,
                timestamp: dead_letter.timestamp.0.div_euclid(1000),
                payload: dead_letter.payload,
                headers,
            })
            .collect();
        self.producer()?.append(name, &outgoing).map(drop).map_err(refused(name))
    }

    fn producer(&self) -> Result<&KafkaProducer, LogError> {
        if let Some(producer) = self.producer.get() {
            return Ok(producer);
        }
        let made = KafkaProducer::new(&self.cluster.producer());
        let made = made.map_err(unavailable(|| format!("Kafka producer for {}", self.cluster.brokers())))?;
        Ok(self.producer.get_or_init(|| made))
    }

    /// Returns a function that opens the topics of any plan and commits snapshotted offsets to `group`.
    #[must_use]
    pub fn for_plans(cluster: impl Into<KafkaCluster>, group: GroupName) -> Box<OpenLog> {
        let cluster = cluster.into();
        Box::new(move |plan| {
            let log = Self::new(&cluster, SourceTopics::of(plan))?;
            Ok(Arc::new(Self { group: ConsumerGroup::of(&group, &plan.project), ..log }))
        })
    }
}

impl EventLog for KafkaLog {
    fn name(&self, partition: PartitionId) -> &str {
        self.topics.name(partition)
    }

    fn topic(&self, partition: PartitionId) -> TopicId {
        let identities = self.identities.lock();
        identities.get(&partition.source()).copied().unwrap_or_default()
    }

    fn identities(&self) -> Result<Vec<TopicIdentity>, LogError> {
        let names: Vec<&str> = self.topics.0.iter().map(|(_, name)| name.as_str()).collect();
        let what = || format!("topic ids of {} at {}", self.topics.names(), self.cluster.brokers());
        let found = native::topic_ids(self.client.client(), &names, REQUEST_TIMEOUT).map_err(unavailable(what))?;
        let mut known = self.identities.lock();
        let mut identities = Vec::new();
        for (source, name) in self.topics.0.iter() {
            // Consumers detect a deleted topic. Brokers before 2.8 have no topic ids.
            let reported = found.get(name).copied().flatten().filter(|id| *id != TopicId::default());
            if let Some(id) = reported {
                known.entry(*source).or_insert(id);
                identities.push(TopicIdentity { source: *source, name: name.clone(), id });
            }
        }
        Ok(identities)
    }

    fn partitions(&self) -> Result<Vec<PartitionId>, LogError> {
        let mut partitions = Vec::new();
        for (source, name) in self.topics.0.iter() {
            partitions.extend(self.partitions_of(*source, name)?);
        }
        partitions.sort_unstable();
        Ok(partitions)
    }

    fn bounds(&self, partition: PartitionId) -> Result<PartitionBounds, LogError> {
        bounds::bounds(&self.client, self.topics.name(partition), partition)
    }

    fn ends(&self, partitions: &[PartitionId]) -> Result<OffsetVector, LogError> {
        bounds::ends(&self.client, &self.topics, partitions)
    }

    fn commit_durable_offsets(&self, next: &OffsetVector) -> Result<(), LogError> {
        self.group.as_ref().map_or(Ok(()), |group| group.commit(&self.cluster, &self.topics, next))
    }

    fn open(&self, from: &[(PartitionId, Offset)]) -> Result<Box<dyn LogConsumer>, LogError> {
        let identities = self.identities.lock().clone();
        Ok(Box::new(KafkaConsumer::open(&self.cluster, &self.topics, identities, from)?))
    }

    fn append(&self, records: &[NewRecord]) -> Result<Vec<Position>, LogError> {
        let mut positions = vec![Position::default(); records.len()];
        for (source, name) in self.topics.0.iter() {
            let own: Vec<usize> = (0..records.len()).filter(|at| records[*at].source == *source).collect();
            if own.is_empty() {
                continue;
            }
            let all = self.recent_partitions_of(*source, name)?;
            let partitions: Vec<PartitionId> =
                own.iter().map(|at| all[records[*at].partition(all.len() as u32) as usize]).collect();
            let headers: Vec<_> = own.iter().map(|at| outgoing_headers(&records[*at])).collect();
            let outgoing: Vec<OutgoingRecord<'_>> = own
                .iter()
                .zip(&partitions)
                .zip(&headers)
                .map(|((at, partition), headers)| {
                    let NewRecord { key, timestamp, payload, .. } = &records[*at];
                    OutgoingRecord {
                        partition: partition.number() as i32,
                        key: key.as_deref(),
                        timestamp: timestamp.0.div_euclid(1000),
                        payload: payload.as_deref(),
                        headers,
                    }
                })
                .collect();
            let offsets = self.producer()?.append(name, &outgoing).map_err(refused(name))?;
            for ((at, partition), offset) in own.into_iter().zip(partitions).zip(offsets) {
                positions[at] = Position { partition, offset };
            }
        }
        Ok(positions)
    }
}

fn outgoing_headers(record: &NewRecord) -> Vec<HeaderRef<'_>> {
    let own = record.headers.iter().map(|(name, value)| (name.as_str(), value.as_deref()));
    own.filter(|(name, _)| *name != ADMIT_HEADER).chain(record.admit.then_some(ADMITTED)).collect()
}

fn refused(topic: &str) -> impl FnOnce(KafkaError) -> LogError + use<'_> {
    move |error| match error.rdkafka_error_code() {
        Some(RDKafkaErrorCode::MessageSizeTooLarge | RDKafkaErrorCode::InvalidMessageSize) => {
            LogError::TooLarge { topic: topic.to_owned() }
        }
        _ => unavailable(|| format!("append to `{topic}`"))(error),
    }
}

fn unavailable(what: impl FnOnce() -> String) -> impl FnOnce(KafkaError) -> LogError {
    |error| LogError::Unavailable { what: what(), why: error.to_string() }
}
