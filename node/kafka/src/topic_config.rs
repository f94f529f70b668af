//! Fetches the configuration of topics, and runs the checks on it at startup.

use std::collections::BTreeMap;

use anyhow::Context as _;
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::time::Span;
use rdkafka::admin::{AdminOptions, ConfigResource, ResourceSpecifier};
use rdkafka::error::{KafkaError, RDKafkaErrorCode};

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

/// If the brokers refuse to tell, the topic counts as one with retention and with Kafka's default compaction. Blocks.
///
/// # Errors
/// The request has failed for another reason, and should be repeated.
pub fn topic_cleanup(cluster: &KafkaCluster, topic: &str) -> anyhow::Result<TopicCleanup> {
    if cluster.is_mock {
        return Ok(TopicCleanup::of(&TopicConfig::new()));
    }
    let described = tokio::runtime::Handle::current().block_on(describe(cluster, vec![topic]));
    let settings = settings_or_refusal(described).with_context(|| format!("the settings of topic `{topic}`"))?;
    if settings.is_empty() {
        tracing::warn!(
            topic,
            advice = "allow DescribeConfigs",
            "the settings of a table's topic cannot be read; tombstones are assumed to stay for 24 hours"
        );
    }
    Ok(TopicCleanup::of(&settings))
}

/// A refusal gives no settings. The client library reports that of a single topic in that way too.
fn settings_or_refusal(described: anyhow::Result<Vec<TopicConfigResult>>) -> anyhow::Result<TopicConfig> {
    use RDKafkaErrorCode::*;
    match described {
        Ok(mut all) => Ok(all.pop().and_then(Result::ok).unwrap_or_default()),
        Err(error) => match error.downcast_ref() {
            Some(KafkaError::AdminOp(
                TopicAuthorizationFailed | ClusterAuthorizationFailed | UnsupportedVersion | UnsupportedFeature,
            )) => Ok(TopicConfig::new()),
            _ => Err(error),
        },
    }
}

impl TopicCleanup {
    fn of(settings: &TopicConfig) -> Self {
        let has = |word: &str| settings.get("cleanup.policy").is_none_or(|policy| policy.contains(word));
        let millis: i64 = settings.get("delete.retention.ms").and_then(|it| it.parse().ok()).unwrap_or(86_400_000);
        Self {
            tombstone_retention: has("compact").then_some(Span(millis.saturating_mul(1000))),
            has_retention: has("delete"),
        }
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_refusal_takes_the_default_settings() {
        let failed = |code| settings_or_refusal(Err(KafkaError::AdminOp(code).into())).ok();
        assert_eq!(failed(RDKafkaErrorCode::OperationTimedOut), None);
        assert_eq!(failed(RDKafkaErrorCode::BrokerTransportFailure), None);
        assert_eq!(failed(RDKafkaErrorCode::TopicAuthorizationFailed), Some(TopicConfig::new()));
    }
}
