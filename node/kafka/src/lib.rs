//! The event log on Kafka, through librdkafka: manual partition assignment, committed records only, no offset reset. It
//! joins no consumer group and commits offsets only for lag monitoring.
//!
//! Connections: `cluster`, `settings`, `client`. Reading: `consumer`, `fetch`, `batch`, `waker`. Writing:
//! `append`, `producer`. Offsets: `bounds`, `group`. Topics: `topic`, `identity`, `native`. Startup checks:
//! `topic_config`, `advice`, `append_time`. For sinks: `sink_producer`, `whole_topic`.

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
mod native;
mod producer;
mod consumer;
pub mod settings;
mod sign_in;
pub mod sink_producer;
mod whole_topic;
mod topic;
mod waker;

use std::collections::BTreeMap;
use std::ffi::CStr;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use featuregrid_base::log::{
    EventLog, LogConsumer, LogError, NewRecord, OpenLog, PartitionBounds, SourceFault, TopicIdentity,
};
use featuregrid_protocol::ids::{Offset, PartitionId, SourceId, TopicId};
use featuregrid_protocol::limits::SOURCES_MAX;
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::position::OffsetVector;
use featuregrid_protocol::row::Position;
use parking_lot::Mutex;
use rdkafka::consumer::Consumer;

pub use self::append::DeadLetterRecord;
use self::client::{ConsumerClient, not_created};
pub use self::cluster::KafkaCluster;
use self::consumer::KafkaConsumer;
use self::group::ConsumerGroup;
pub use self::group::GroupName;
use self::native::DescribedTopic;
use self::producer::KafkaProducer;
pub use self::settings::HIDDEN;
pub use self::settings::{KafkaSettings, KafkaSettingsError};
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
    /// The first id seen for each topic.
    identities: Mutex<BTreeMap<SourceId, TopicId>>,
    /// The latest partition lists, with the time they were fetched.
    partitions: Mutex<BTreeMap<SourceId, (Instant, Vec<PartitionId>)>>,
    producer: KafkaProducer,
    /// The consumer group to which snapshotted offsets are committed.
    group: Option<ConsumerGroup>,
}

/// The topic of each source, indexed by source id. The name is empty for a source that is read from segments in the
/// object store, such as a table. No two sources share a topic. Clones see the sources that are added later.
#[derive(Clone, Debug)]
pub struct SourceTopics(Arc<[OnceLock<String>; SOURCES_MAX]>);

impl SourceTopics {
    #[must_use]
    pub fn of(plan: &Plan) -> Self {
        let topics = Self(Arc::new([const { OnceLock::new() }; _]));
        topics.follow(plan);
        topics
    }

    /// A single topic, which belongs to source 0.
    #[must_use]
    pub fn one(topic: &str) -> Self {
        let slots = [const { OnceLock::new() }; SOURCES_MAX];
        slots[0].get_or_init(|| topic.to_owned());
        Self(Arc::new(slots))
    }

    /// Adds the topics of the plan's new sources.
    fn follow(&self, plan: &Plan) {
        for (topic, source) in self.0.iter().zip(&plan.sources) {
            topic.get_or_init(|| if source.has_segments() { String::new() } else { source.topic.clone() });
        }
    }

    /// The sources that have a topic, each with the name of its topic.
    fn iter(&self) -> impl Iterator<Item = (SourceId, &str)> {
        // Slots are filled in order, so the first unset slot ends the list.
        let names = self.0.iter().map_while(|slot| slot.get().map(String::as_str));
        let sources = (0..).map(SourceId);
        sources.zip(names).filter(|(_, name)| !name.is_empty())
    }

    fn of_source(&self, source: SourceId) -> Option<&str> {
        self.iter().find(|(id, _)| *id == source).map(|(_, name)| name)
    }

    fn name(&self, partition: PartitionId) -> &str {
        self.of_source(partition.source()).unwrap_or("(no topic)")
    }

    fn partition(&self, topic: &[u8], number: i32) -> Option<PartitionId> {
        let (source, _) = self.iter().find(|(_, name)| name.as_bytes() == topic)?;
        PartitionId::of(source, u32::try_from(number).ok()?)
    }

    fn source(&self, topic: &str) -> Option<SourceId> {
        self.iter().find(|(_, name)| *name == topic).map(|(source, _)| source)
    }

    fn names(&self) -> String {
        self.iter().map(|(_, name)| name).collect::<Vec<_>>().join(", ")
    }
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

    /// Returns a function that opens the topics of any plan and commits snapshotted offsets to `group`.
    #[must_use]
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
        Ok(())
    }

    fn name(&self, partition: PartitionId) -> &str {
        self.topics.name(partition)
    }

    fn topic(&self, partition: PartitionId) -> TopicId {
        let identities = self.identities.lock();
        identities.get(&partition.source()).copied().unwrap_or_default()
    }

    fn identities(&self) -> Result<Vec<TopicIdentity>, LogError> {
        let names: Vec<&str> = self.topics.iter().map(|(_, name)| name).collect();
        // librdkafka's mock cluster answers no admin requests.
        if names.is_empty() || self.cluster.is_mock {
            return Ok(Vec::new());
        }

        let what = || format!("the topic ids of {} at {}", self.topics.names(), self.cluster.brokers());
        let found = native::describe_topics(self.client.client(), &names, REQUEST_TIMEOUT)
            .map_err(|error| self.client.unavailable(what(), &error))?;

        let mut known = self.identities.lock();
        let mut identities = Vec::new();
        for (source, name) in self.topics.iter() {
            // A deleted topic is skipped, because the consumers detect the deletion.
            let Some(DescribedTopic { id, partitions }) = found.get(name).copied().flatten() else { continue };
            // Brokers older than 2.8 have no topic ids.
            if id == TopicId::default() {
                continue;
            }

            known.entry(source).or_insert(id);
            self.cache_partitions(source, partitions as u32);
            identities.push(TopicIdentity { source, name: name.to_owned(), id, partitions });
        }
        Ok(identities)
    }

    fn partitions(&self) -> Result<Vec<PartitionId>, LogError> {
        let mut partitions = Vec::new();
        for (source, name) in self.topics.iter() {
            partitions.extend(self.fetch_partitions(source, name)?);
        }
        partitions.sort_unstable();
        Ok(partitions)
    }

    fn partitions_of(&self, source: SourceId) -> Result<Vec<PartitionId>, LogError> {
        self.topics.of_source(source).map_or(Ok(Vec::new()), |name| self.fetch_partitions(source, name))
    }

    fn fault(&self, source: SourceId) -> Result<Option<SourceFault>, LogError> {
        self.topics.of_source(source).map_or(Ok(None), |name| topic::fault_of(&self.client, &self.cluster, name))
    }

    fn expect_topic(&self, source: SourceId, id: TopicId) {
        self.identities.lock().insert(source, id);
    }

    fn bounds(&self, partition: PartitionId) -> Result<PartitionBounds, LogError> {
        bounds::bounds(&self.client, self.topics.name(partition), partition)
    }

    fn ends(&self, partitions: &[PartitionId]) -> Result<OffsetVector, LogError> {
        bounds::ends(&self.client, &self.topics, partitions)
    }

    fn uncommitted_ends(&self, partitions: &[PartitionId]) -> Result<OffsetVector, LogError> {
        bounds::ends(self.watermark_client()?, &self.topics, partitions)
    }

    fn commit_durable_offsets(&self, next: &OffsetVector) -> Result<(), LogError> {
        self.group.as_ref().map_or(Ok(()), |group| group.commit(&self.cluster, &self.topics, next))
    }

    fn open(&self, from: &[(PartitionId, Offset)]) -> Result<Box<dyn LogConsumer>, LogError> {
        let identities = self.identities.lock().clone();
        Ok(Box::new(KafkaConsumer::open(&self.cluster, &self.topics, identities, from)?))
    }

    fn append(&self, records: &[NewRecord]) -> Result<Vec<Position>, LogError> {
        self.append_records(records)
    }
}
