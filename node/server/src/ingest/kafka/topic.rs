//! Creates topics and finds missing ones.

use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use rdkafka::admin::{AdminClient, AdminOptions, NewTopic, TopicReplication};
use rdkafka::client::DefaultClientContext;
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::error::RDKafkaErrorCode;

use super::KafkaCluster;

/// How long a new topic may take to be known everywhere.
const APPEAR_MAX: Duration = Duration::from_secs(60);

/// Creates a topic with broker defaults and unlimited retention, and waits until its partitions have leaders. Returns
/// `false` if it already exists.
///
/// # Errors
/// The brokers reject the request or are unreachable.
pub async fn create_topic(cluster: impl Into<KafkaCluster>, topic: &str, partitions: u32) -> anyhow::Result<bool> {
    let cluster = cluster.into();
    let brokers = cluster.brokers();
    let admin: AdminClient<DefaultClientContext> = cluster.client().create().context("Kafka admin client")?;
    let new = NewTopic::new(topic, partitions as i32, TopicReplication::Fixed(-1)).set("retention.ms", "-1");
    let options = AdminOptions::new().operation_timeout(Some(Duration::from_secs(30)));
    let results =
        admin.create_topics([&new], &options).await.with_context(|| format!("creating `{topic}` at {brokers}"))?;
    match results.into_iter().next() {
        Some(Ok(_)) => {}
        Some(Err((_, RDKafkaErrorCode::TopicAlreadyExists))) => return Ok(false),
        Some(Err((_, code))) => bail!("creating `{topic}` at {brokers}: {code}"),
        None => bail!("creating `{topic}` at {brokers}: no answer"),
    }
    // Metadata takes a moment to propagate from the controller.
    let deadline = Instant::now() + APPEAR_MAX;
    while !is_known(&admin, topic, partitions) {
        if Instant::now() >= deadline {
            bail!("`{topic}` was created at {brokers}, but is still missing; check the logs of the brokers");
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    Ok(true)
}

/// The topics that do not exist or have a partition without a leader; blocks.
///
/// # Errors
/// The brokers are unreachable.
pub fn missing_topics(cluster: &KafkaCluster, topics: &[String]) -> anyhow::Result<Vec<String>> {
    // A consumer's metadata request does not auto-create the topic.
    let client: BaseConsumer = cluster.consumer().create().context("Kafka client")?;
    let is_ready = |topic: &String| {
        let metadata = client.fetch_metadata(Some(topic), super::REQUEST_TIMEOUT);
        let metadata = metadata.with_context(|| format!("asking for topic `{topic}` at {}", cluster.brokers()))?;
        let is_led = |topic: &rdkafka::metadata::MetadataTopic| {
            !topic.partitions().is_empty() && topic.partitions().iter().all(|partition| partition.leader() >= 0)
        };
        Ok(metadata.topics().iter().any(is_led))
    };
    let mut missing = Vec::new();
    for topic in topics {
        let there: anyhow::Result<bool> = is_ready(topic);
        if !there? {
            missing.push(topic.clone());
        }
    }
    Ok(missing)
}

fn is_known(admin: &AdminClient<DefaultClientContext>, topic: &str, partitions: u32) -> bool {
    let Ok(metadata) = admin.inner().fetch_metadata(Some(topic), Duration::from_secs(5)) else { return false };
    let led = |topic: &rdkafka::metadata::MetadataTopic| topic.partitions().iter().filter(|p| p.leader() >= 0).count();
    metadata.topics().iter().any(|topic| led(topic) >= partitions as usize)
}
