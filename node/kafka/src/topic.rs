//! Creates and deletes topics, and finds missing ones.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use featuregrid_base::error::ClassifiedError;
use featuregrid_base::log::outage::OutagePolicy;
use featuregrid_base::log::{LogError, SourceFault, SourceFaultKind};
use featuregrid_base::obstacles::{ObstacleCause, ObstacleReporter};
use featuregrid_base::retry::RetryPolicy;
use rdkafka::admin::{AdminOptions, NewTopic, TopicReplication};
use rdkafka::consumer::Consumer;
use rdkafka::error::{KafkaError, RDKafkaErrorCode as Code};

use super::client::{ConsumerClient, not_created};
use super::{KafkaCluster, REQUEST_TIMEOUT};

/// A fixed interval without backoff, because the operator who creates the missing topic is waiting for the node.
const TOPIC_POLL_INTERVAL: Duration = Duration::from_millis(500);

const PROBE_TIMEOUT: Duration = Duration::from_secs(3);

/// How long a new topic may take to be known everywhere.
const APPEAR_MAX: Duration = Duration::from_secs(60);

/// How long a start waits for leaders, which all topics lack for a moment after the brokers have restarted.
const ELECTION_MAX: Duration = Duration::from_secs(30);

/// Creates a topic with broker defaults and unlimited retention, and waits until its partitions have leaders. Returns
/// `false` if it already exists.
///
/// # Errors
/// The brokers reject the request or are unreachable.
pub async fn create_topic(cluster: impl Into<KafkaCluster>, topic: &str, partitions: u32) -> Result<bool, LogError> {
    ensure_topic(cluster.into(), topic.to_owned(), partitions, OutagePolicy::Fail).await
}

/// Like [`create_topic`], but `policy` decides whether an error is returned or retried.
pub async fn ensure_topic(
    cluster: KafkaCluster,
    topic: String,
    partitions: u32,
    policy: OutagePolicy,
) -> Result<bool, LogError> {
    policy.spawn_request(move || create_if_missing(&cluster, &topic, partitions, &[("retention.ms", "-1")])).await
}

/// Creates a topic with these settings, and blocks until its partitions have leaders. Returns `false` if it already
/// exists.
pub fn create_if_missing(
    cluster: &KafkaCluster,
    topic: &str,
    partitions: u32,
    config: &[(&str, &str)],
) -> Result<bool, LogError> {
    // Look for the topic first, because Kafka checks the permission to create it even if it exists.
    let client = cluster.metadata_client().map_err(not_created)?;
    if describe_topic(&client, cluster, topic)?.is_some() {
        return Ok(false);
    }

    let what = format!("the creation of topic `{topic}` at {}", cluster.brokers());
    let admin = cluster.admin_client().map_err(not_created)?;
    // A replication factor of -1 selects the brokers' default.
    let new =
        NewTopic { config: config.to_vec(), ..NewTopic::new(topic, partitions as i32, TopicReplication::Fixed(-1)) };
    let options = AdminOptions::new().operation_timeout(Some(Duration::from_secs(30)));
    let results = tokio::runtime::Handle::current().block_on(admin.create_topics([&new], &options));
    match results.map_err(|error| admin.unavailable(what.clone(), &error))?.pop() {
        Some(Err((_, Code::TopicAlreadyExists))) => return Ok(false),
        Some(Err((_, code))) => {
            let help = "create the topic, or allow this user to create it";
            return Err(LogError::Unavailable { what, why: code.to_string(), help });
        }
        Some(Ok(_)) | None => {}
    }

    // Metadata takes a moment to propagate from the controller.
    let deadline = Instant::now() + APPEAR_MAX;
    let mut backoff = RetryPolicy::TRANSITION.backoff();
    loop {
        if let Ok(Some(layout)) = describe_topic(&client, cluster, topic)
            && layout.has_leaders
            && layout.partitions >= partitions
        {
            return Ok(true);
        }
        if Instant::now() >= deadline {
            return Err(client.unavailable(what, &KafkaError::MetadataFetch(Code::LeaderNotAvailable)));
        }
        backoff.pause_thread();
    }
}

/// # Errors
/// The brokers reject the request or are unreachable.
pub async fn delete_topics(cluster: &KafkaCluster, topics: &[&str]) -> Result<(), LogError> {
    let what = || format!("the deletion of {} at {}", topics.join(", "), cluster.brokers());
    let admin = cluster.admin_client().map_err(not_created)?;
    let options = AdminOptions::new().operation_timeout(Some(Duration::from_secs(30)));
    let results = admin.delete_topics(topics, &options).await.map_err(|error| admin.unavailable(what(), &error))?;
    let Some((_, code)) = results.into_iter().find_map(Result::err) else { return Ok(()) };
    Err(LogError::Unavailable { what: what(), why: code.to_string(), help: "delete them with Kafka's tools" })
}

#[derive(Clone, Copy, Debug)]
pub(super) struct TopicLayout {
    /// The number of partitions, which is at least one.
    pub(super) partitions: u32,
    has_leaders: bool,
}

/// Fetches a topic's layout; blocks. Returns `None` if the topic does not exist yet.
pub(super) fn describe_topic(
    client: &ConsumerClient,
    cluster: &KafkaCluster,
    topic: &str,
) -> Result<Option<TopicLayout>, LogError> {
    fetch_layout(client, topic).map_err(|error| not_described(client, cluster, topic, &error))
}

fn not_described(client: &ConsumerClient, cluster: &KafkaCluster, topic: &str, error: &KafkaError) -> LogError {
    client.unavailable(format!("topic `{topic}` at {}", cluster.brokers()), error)
}

fn fetch_layout(client: &ConsumerClient, topic: &str) -> Result<Option<TopicLayout>, KafkaError> {
    let metadata = client.fetch_metadata(Some(topic), REQUEST_TIMEOUT)?;
    let Some(found) = metadata.topics().first() else { return Ok(None) };
    match found.error().map(Code::from) {
        // These errors mean that the topic is missing or not ready, which its partitions show below.
        None | Some(Code::UnknownTopicOrPartition | Code::LeaderNotAvailable) => {}
        Some(code) => return Err(KafkaError::MetadataFetch(code)),
    }

    let partitions = found.partitions().len() as u32;
    let has_leaders = found.partitions().iter().all(|partition| partition.leader() >= 0);
    Ok((partitions > 0).then_some(TopicLayout { partitions, has_leaders }))
}

/// Why a topic cannot be read although the brokers answer; blocks.
pub(super) fn fault_of(
    client: &ConsumerClient,
    cluster: &KafkaCluster,
    topic: &str,
) -> Result<Option<SourceFault>, LogError> {
    let (kind, problem) = match fetch_layout(client, topic) {
        Ok(Some(layout)) if layout.has_leaders => return Ok(None),
        Ok(Some(_)) => (SourceFaultKind::NoLeader, "has a partition without a leader"),
        Ok(None) => (SourceFaultKind::MissingTopic, "does not exist"),
        Err(KafkaError::MetadataFetch(Code::TopicAuthorizationFailed)) => {
            (SourceFaultKind::Denied, "may not be described by this user")
        }
        Err(error) => return Err(not_described(client, cluster, topic, &error)),
    };
    Ok(Some(SourceFault { kind, why: format!("topic `{topic}` at {} {problem}", cluster.brokers()) }))
}

/// The topics among `topics` that cannot be read, each with the reason; blocks.
pub(super) fn faults_of(
    cluster: &KafkaCluster,
    topics: &[String],
) -> Result<BTreeMap<String, SourceFaultKind>, LogError> {
    let client = cluster.metadata_client().map_err(not_created)?;
    let mut faults = BTreeMap::new();
    for topic in topics {
        faults.extend(fault_of(&client, cluster, topic)?.map(|fault| (topic.clone(), fault.kind)));
    }
    Ok(faults)
}

/// Waits until the brokers answer, and then for a limited time until the existing topics have leaders. Returns the
/// topics that do not exist.
pub async fn wait_for_leaders(cluster: &KafkaCluster, topics: &[String]) -> Result<Vec<String>, LogError> {
    let mut first_answer = None;
    loop {
        let cluster = cluster.clone();
        let topics = topics.to_vec();
        let faults = OutagePolicy::Wait.spawn_request(move || faults_of(&cluster, &topics)).await?;
        let waited = first_answer.get_or_insert_with(Instant::now).elapsed();
        if waited >= ELECTION_MAX || !faults.values().any(|kind| *kind == SourceFaultKind::NoLeader) {
            let missing = faults.into_iter().filter(|(_, kind)| *kind == SourceFaultKind::MissingTopic);
            return Ok(missing.map(|(topic, _)| topic).collect());
        }
        tokio::time::sleep(TOPIC_POLL_INTERVAL).await;
    }
}

/// Asks the brokers for a topic, and does not wait long; blocks.
///
/// # Errors
/// No broker has answered. Any answer counts as success, even one with an error for the topic.
pub fn probe_brokers(cluster: &KafkaCluster, topic: &str) -> Result<(), LogError> {
    let client = cluster.metadata_client().map_err(not_created)?;
    let failed = |error| client.unavailable(format!("the brokers at {}", cluster.brokers()), &error);
    client.fetch_metadata(Some(topic), PROBE_TIMEOUT).map(drop).map_err(failed)
}

/// The topics that do not exist or have a partition without a leader; blocks.
///
/// # Errors
/// The brokers are unreachable, or do not allow this user to describe a topic.
pub fn missing_topics(cluster: &KafkaCluster, topics: &[String]) -> Result<Vec<String>, LogError> {
    let client = cluster.metadata_client().map_err(not_created)?;
    let mut missing = Vec::new();
    for topic in topics {
        if !describe_topic(&client, cluster, topic)?.is_some_and(|found| found.has_leaders) {
            missing.push(topic.clone());
        }
    }
    Ok(missing)
}

/// The topics that do not exist. Unlike [`missing_topics`], this ignores leaders, which every topic lacks for a moment
/// after an outage, and topics that are hidden from this user.
pub fn unknown_topics(cluster: &KafkaCluster, topics: &[String]) -> Result<Vec<String>, LogError> {
    let faults = faults_of(cluster, topics)?;
    Ok(topics.iter().filter(|topic| faults.get(*topic) == Some(&SourceFaultKind::MissingTopic)).cloned().collect())
}

/// Checks that a topic exists and that all its partitions have leaders; blocks.
///
/// # Errors
/// Refused if the topic does not exist. Unavailable if a partition has no leader, or like [`missing_topics`].
pub fn require_topic(cluster: &KafkaCluster, topic: &str) -> Result<(), ClassifiedError> {
    let client = cluster.metadata_client().map_err(not_created)?;
    let error = match describe_topic(&client, cluster, topic)? {
        Some(found) if found.has_leaders => return Ok(()),
        Some(_) => ClassifiedError::unavailable("a partition has no leader; check the brokers, then try again"),
        None => ClassifiedError::refused("the topic does not exist; create it, or correct its name"),
    };
    Err(error.context(format!("topic `{topic}` at {}", cluster.brokers())))
}

/// Waits until the brokers answer and have all topics: producers may create them after the node starts.
pub async fn wait_for_topics(cluster: &KafkaCluster, topics: &[String]) -> Result<(), LogError> {
    let obstacle = ObstacleReporter::new(ObstacleCause::Log);
    loop {
        let cluster = cluster.clone();
        let topics = topics.to_vec();
        let missing = OutagePolicy::Wait.spawn_request(move || missing_topics(&cluster, &topics)).await?;
        if missing.is_empty() {
            obstacle.clear();
            return Ok(());
        }
        obstacle.report(
            format!("missing topics: {}", missing.join(", ")),
            "create them, or correct `kafka: { topic: ... }`",
        );
        tokio::time::sleep(TOPIC_POLL_INTERVAL).await;
    }
}
