//! The event log on Kafka, through librdkafka: manual partition assignment, committed records only, no offset reset. It
//! joins no consumer group and commits offsets only for lag monitoring.
//!
//! Connections: `cluster`, `settings`, `client`. Reading: `consumer`, `fetch`, `batch`, `waker`. Writing:
//! `append`, `producer`. Offsets: `bounds`, `group`. Topics: `source_topics`, `topic`, `identity`, `native`.
//! Startup checks: `topic_config`, `advice`, `append_time`. For sinks: `sink_producer`, `whole_topic`.

mod advice;
mod append;
mod append_time;
mod batch;
mod bounds;
mod client;
mod cluster;
mod fetch;
mod topic_config;
mod group;
mod identity;
mod lanes;
mod native;
mod producer;
mod consumer;
pub mod settings;
mod sign_in;
pub mod sink_producer;
mod source_topics;
mod whole_topic;
mod topic;
mod waker;

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::CStr;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use featuregrid_base::log::{
    EventLog, LogConsumer, LogError, NewRecord, OpenLog, PartitionBounds, SourceFault, SourceFaultKind, TopicIdentity,
};
use featuregrid_protocol::ids::{Offset, PartitionId, SourceId, TopicId};
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::position::OffsetVector;
use featuregrid_protocol::row::Position;
use featuregrid_protocol::time::Timestamp;
use parking_lot::Mutex;
use rdkafka::consumer::Consumer;

pub use self::append::DeadLetterRecord;
use self::client::{ConsumerClient, not_created};
pub use self::cluster::KafkaCluster;
use self::group::ConsumerGroup;
pub use self::group::GroupName;
use self::lanes::ConsumerLanes;
use self::native::DescribedTopic;
use self::producer::KafkaProducer;
pub use self::settings::HIDDEN;
pub use self::settings::{KafkaSettings, KafkaSettingsError};
use self::source_topics::BoundTopics;
pub use self::source_topics::SourceTopics;
pub use self::topic::create_if_missing;
pub use self::topic::{
    create_topic, delete_topics, ensure_topic, missing_topics, probe_brokers, require_topic, unknown_topics,
    wait_for_leaders, wait_for_topics,
};
pub use self::topic_config::{TopicCleanup, batch_limit, check_topics, topic_cleanup};
pub use self::whole_topic::{read_newest, read_topic};

/// Timeout of broker requests; long enough for a broker restart.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);

/// How long appends cache the partition list, and so how long a new partition may wait for its first record. Kafka's
/// own producers default to five minutes.
const PARTITIONS_AGE_MAX: Duration = Duration::from_secs(2);

/// A header that lets a replayed dead letter pass the lateness check.
pub const ADMIT_HEADER: &str = "featuregrid-admit";
const ADMIT_HEADER_C: &CStr = c"featuregrid-admit";

/// The topics of a project's sources.
pub struct KafkaLog {
    cluster: KafkaCluster,
    topics: SourceTopics,
    client: ConsumerClient,
    /// The client for end offsets that include open transactions, created on first use.
    watermark_client: OnceLock<ConsumerClient>,
    /// The id of each source's first topic.
    identities: Mutex<BTreeMap<SourceId, TopicId>>,
    /// The latest partition lists, with the time they were fetched.
    partitions: Mutex<BTreeMap<SourceId, (Instant, Vec<PartitionId>)>>,
    producer: KafkaProducer,
    /// The consumer group to which snapshotted offsets are committed.
    group: Option<ConsumerGroup>,
}

impl KafkaLog {
    /// Creates the client. Unreachable brokers are detected only by the first request.
    ///
    /// # Errors
    /// [`LogError::Unavailable`] if the settings are refused.
    pub fn new(cluster: impl Into<KafkaCluster>, topics: SourceTopics) -> Result<Self, LogError> {
        let cluster = cluster.into();
        let client = cluster.metadata_client().map_err(not_created)?;
        Ok(Self {
            cluster,
            topics,
            client,
            identities: Mutex::default(),
            partitions: Mutex::default(),
            watermark_client: OnceLock::new(),
            producer: KafkaProducer::default(),
            group: None,
        })
    }

    fn fetch_partitions(&self, source: SourceId, name: &str) -> Result<Vec<PartitionId>, LogError> {
        let Some(layout) = topic::describe_topic(&self.client, &self.cluster, name)? else {
            return Err(LogError::Unavailable {
                what: format!("topic `{name}` at {}", self.cluster.brokers()),
                why: "the topic does not exist".to_owned(),
                help: "create it, or correct its name",
            });
        };
        Ok(self.cache_partitions(source, layout.partitions))
    }

    fn cache_partitions(&self, source: SourceId, count: u32) -> Vec<PartitionId> {
        let partitions: Vec<_> = (0..count).filter_map(|number| PartitionId::of(source, number)).collect();
        self.partitions.lock().insert(source, (Instant::now(), partitions.clone()));
        partitions
    }

    /// The partitions of a topic, cached: a recent list is good enough to place a record.
    fn recent_partitions_of(&self, source: SourceId, name: &str) -> Result<Vec<PartitionId>, LogError> {
        let known = self.partitions.lock().get(&source).cloned();
        match known.filter(|(fetched_at, _)| fetched_at.elapsed() < PARTITIONS_AGE_MAX) {
            Some((_, partitions)) => Ok(partitions),
            None => self.fetch_partitions(source, name),
        }
    }

    fn watermark_client(&self) -> Result<&ConsumerClient, LogError> {
        if let Some(client) = self.watermark_client.get() {
            return Ok(client);
        }
        let made = self.cluster.watermark_client().map_err(not_created)?;
        Ok(self.watermark_client.get_or_init(|| made))
    }

    /// The current topics, after the brokers have confirmed the ids of the resumed ones among `sources`.
    fn verified_topics(&self, sources: impl Iterator<Item = SourceId> + Clone) -> Result<Arc<BoundTopics>, LogError> {
        let unverified = |topics: &BoundTopics| {
            sources.clone().find(|source| topics.get(*source).is_some_and(|topic| topic.is_unverified))
        };
        if unverified(&self.topics.current()).is_some() {
            self.identities()?;
        }

        let topics = self.topics.current();
        match unverified(&topics).and_then(|source| topics.of_source(source)) {
            None => Ok(topics),
            Some(name) => Err(LogError::Unavailable {
                what: format!("topic `{name}` at {}", self.cluster.brokers()),
                why: "it is not the topic on which its source was resumed".to_owned(),
                help: "check --brokers of this node",
            }),
        }
    }

    fn ends_at(&self, client: &ConsumerClient, partitions: &[PartitionId]) -> Result<OffsetVector, LogError> {
        let topics = self.verified_topics(partitions.iter().map(|partition| partition.source()))?;
        bounds::ends(client, &topics, partitions)
    }

    /// The first offset whose log timestamp is at least `time`; `None` if there is none. Blocks.
    ///
    /// # Errors
    /// [`LogError::Unavailable`].
    pub fn offset_at(&self, partition: PartitionId, time: Timestamp) -> Result<Option<Offset>, LogError> {
        bounds::offset_at(&self.client, &self.topics.current(), partition, time)
    }

    /// Returns a function that opens the topics of any plan and commits snapshotted offsets to `group`.
    pub fn for_plans(cluster: impl Into<KafkaCluster>, group: GroupName) -> Box<OpenLog> {
        let cluster = cluster.into();
        Box::new(move |plan| {
            let group = ConsumerGroup::of(&group, &plan.project);
            let cluster = cluster.with_group(group.as_ref().map(|group| group.name.as_str()));
            Ok(Arc::new(Self { group, ..Self::new(cluster, SourceTopics::of(plan))? }))
        })
    }
}

impl EventLog for KafkaLog {
    fn follow(&self, plan: &Plan) -> Result<(), LogError> {
        self.topics.follow(plan);
        // A successor has the first topic of its predecessor, whose id is part of the ids that sinks send.
        let mut identities = self.identities.lock();
        for (source, _) in plan.sources.followed().filter(|(_, source)| !source.has_segments()) {
            if let Some(id) = plan.sources.sharing_log(source).find_map(|earlier| identities.get(&earlier).copied()) {
                identities.entry(source).or_insert(id);
            }
        }
        Ok(())
    }

    fn name(&self, partition: PartitionId) -> String {
        self.topics.current().name(partition).to_owned()
    }

    fn topic(&self, partition: PartitionId) -> TopicId {
        let identities = self.identities.lock();
        identities.get(&partition.source()).copied().unwrap_or_default()
    }

    fn identities(&self) -> Result<Vec<TopicIdentity>, LogError> {
        let topics = self.topics.current();
        let names = Vec::from_iter(BTreeSet::from_iter(topics.iter().map(|(_, name)| name)));
        // librdkafka's mock cluster answers no admin requests.
        if names.is_empty() || self.cluster.is_mock {
            return Ok(Vec::new());
        }

        let what = || format!("the topic ids of {} at {}", topics.names(), self.cluster.brokers());
        let found = native::describe_topics(self.client.client(), &names, REQUEST_TIMEOUT)
            .map_err(|error| self.client.unavailable(what(), &error))?;

        let mut known = self.identities.lock();
        let mut identities = Vec::new();
        for (source, name) in topics.iter() {
            // A deleted topic is skipped, because the consumers detect the deletion.
            let Some(DescribedTopic { id, partitions }) = found.get(name).copied().flatten() else { continue };
            // Brokers older than 2.8 have no topic ids.
            if id == TopicId::default() {
                continue;
            }

            self.topics.verify(source, id);
            if topics.get(source).is_some_and(|topic| topic.binding.resumed.is_none()) {
                known.entry(source).or_insert(id);
            }
            self.cache_partitions(source, partitions as u32);
            identities.push(TopicIdentity { source, name: name.to_owned(), id, partitions });
        }
        Ok(identities)
    }

    fn partitions(&self) -> Result<Vec<PartitionId>, LogError> {
        let mut partitions = Vec::new();
        for (source, name) in self.topics.current().iter() {
            partitions.extend(self.fetch_partitions(source, name)?);
        }
        partitions.sort_unstable();
        Ok(partitions)
    }

    fn partitions_of(&self, source: SourceId) -> Result<Vec<PartitionId>, LogError> {
        self.topics.current().of_source(source).map_or(Ok(Vec::new()), |name| self.fetch_partitions(source, name))
    }

    fn fault(&self, source: SourceId) -> Result<Option<SourceFault>, LogError> {
        self.topics
            .current()
            .of_source(source)
            .map_or(Ok(None), |name| topic::fault_of(&self.client, &self.cluster, name))
    }

    fn reader_fault(&self, source: SourceId) -> Option<SourceFault> {
        let topics = self.topics.current();
        let name = topics.of_source(source).filter(|_| self.topics.is_denied(source))?;
        let why = format!("topic `{name}` at {} may not be read by this user", self.cluster.brokers());
        Some(SourceFault { kind: SourceFaultKind::Denied, why })
    }

    fn expect_topic(&self, source: SourceId, id: TopicId) {
        self.identities.lock().insert(source, id);
    }

    fn bounds(&self, partition: PartitionId) -> Result<PartitionBounds, LogError> {
        let topics = self.verified_topics([partition.source()].into_iter())?;
        Ok(topics.bounds(partition, bounds::bounds(&self.client, topics.name(partition), partition)?))
    }

    fn ends(&self, partitions: &[PartitionId]) -> Result<OffsetVector, LogError> {
        self.ends_at(&self.client, partitions)
    }

    fn uncommitted_ends(&self, partitions: &[PartitionId]) -> Result<OffsetVector, LogError> {
        self.ends_at(self.watermark_client()?, partitions)
    }

    fn commit_durable_offsets(&self, next: &OffsetVector) -> Result<(), LogError> {
        self.group.as_ref().map_or(Ok(()), |group| group.commit(&self.cluster, &self.topics.current(), next))
    }

    fn open(&self, from: &[(PartitionId, Offset)]) -> Result<Box<dyn LogConsumer>, LogError> {
        let identities = self.identities.lock().clone();
        Ok(Box::new(ConsumerLanes::open(&self.cluster, &self.topics, identities, from)?))
    }

    fn append(&self, records: &[NewRecord]) -> Result<Vec<Position>, LogError> {
        self.append_records(records)
    }
}
