//! Fetches the configuration of topics, and runs the checks on it at startup.

use std::collections::BTreeMap;

use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::time::Span;
use rdkafka::admin::{AdminOptions, ConfigResource, ResourceSpecifier};

use super::append_time::{AppendTimeError, check_append_time};
use super::{KafkaCluster, REQUEST_TIMEOUT, advice};

/// Selects whether producers or brokers set record timestamps.
pub(super) const TIMESTAMP_TYPE: &str = "message.timestamp.type";

/// The settings of a topic by name.
pub(super) type TopicConfig = BTreeMap<String, String>;

/// The settings of a topic, or why they could not be read.
pub(super) type TopicConfigResult = Result<TopicConfig, String>;

/// Rejects topics that do not meet their source's requirements, and warns about risky settings.
pub async fn check_topics(cluster: &KafkaCluster, plan: &Plan) -> Result<(), AppendTimeError> {
    let topics: Vec<&str> = plan.event_sources().map(|source| source.topic.as_str()).collect();
    if topics.is_empty() {
        return Ok(());
    }
    let described = match describe(cluster, topics).await {
        Ok(described) => described,
        Err(error) => vec![Err(error.to_string()); plan.sources.len()],
    };
    check_append_time(plan, &described)?;
    advice::warn_of_settings(plan, &described);
    Ok(())
}

/// `max.message.bytes`, which bounds a whole batch of records. `None` if this user may not read it. Blocks.
pub fn batch_limit(cluster: &KafkaCluster, topic: &str) -> Option<usize> {
    describe_one(cluster, topic)?.get("max.message.bytes")?.parse().ok()
}

/// How a topic loses records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TopicCleanup {
    /// `delete.retention.ms`, if it is compacted.
    pub tombstone_retention: Option<Span>,
    pub has_retention: bool,
}

/// If this user may not read the settings, the topic counts as one with retention and with Kafka's default compaction.
/// Blocks.
#[must_use]
pub fn topic_cleanup(cluster: &KafkaCluster, topic: &str) -> TopicCleanup {
    let settings = describe_one(cluster, topic).unwrap_or_default();
    let has = |word: &str| settings.get("cleanup.policy").is_none_or(|policy| policy.contains(word));
    let millis: i64 = settings.get("delete.retention.ms").and_then(|it| it.parse().ok()).unwrap_or(86_400_000);
    TopicCleanup {
        tombstone_retention: has("compact").then_some(Span(millis.saturating_mul(1000))),
        has_retention: has("delete"),
    }
}

fn describe_one(cluster: &KafkaCluster, topic: &str) -> Option<TopicConfig> {
    tokio::runtime::Handle::current().block_on(describe(cluster, vec![topic])).ok()?.pop()?.ok()
}

/// Fetches the settings of the topics, in their order.
async fn describe(cluster: &KafkaCluster, topics: Vec<&str>) -> anyhow::Result<Vec<TopicConfigResult>> {
    anyhow::ensure!(!cluster.is_mock, "the mock cluster has no settings");
    let admin = cluster.admin_client()?;
    let topics: Vec<ResourceSpecifier<'_>> = topics.into_iter().map(ResourceSpecifier::Topic).collect();
    let options = AdminOptions::new().request_timeout(Some(REQUEST_TIMEOUT));
    // librdkafka returns results in request order.
    let answers = admin.describe_configs(&topics, &options).await?;
    Ok(answers.into_iter().map(|answer| answer.map(settings).map_err(|code| code.to_string())).collect())
}

fn settings(of: ConfigResource) -> TopicConfig {
    of.entries.into_iter().filter_map(|entry| Some((entry.name, entry.value?))).collect()
}
