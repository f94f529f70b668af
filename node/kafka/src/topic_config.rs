//! Fetches the configuration of topics, and runs the checks on it at startup.

use std::collections::{BTreeMap, BTreeSet};

use featuregrid_base::error::ClassifiedError;
use featuregrid_base::log::outage::OutagePolicy;
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::time::Span;
use rdkafka::admin::{AdminOptions, ConfigResource, ResourceSpecifier};
use rdkafka::error::{KafkaError, RDKafkaErrorCode};

use super::append_time::check_append_time;
use super::topic::faults_of;
use super::{KafkaCluster, REQUEST_TIMEOUT, advice};

/// Selects whether producers or brokers set record timestamps.
pub(super) const TIMESTAMP_TYPE: &str = "message.timestamp.type";

/// The settings of a topic by name.
pub(super) type TopicConfig = BTreeMap<String, String>;

/// The settings of a topic, or why they could not be read.
pub(super) type TopicConfigResult = Result<TopicConfig, ClassifiedError>;

/// Rejects topics that do not meet their source's requirements, and warns about risky settings. A topic that cannot be
/// read is skipped, so that it does not keep a node from serving the others.
pub async fn check_topics(cluster: &KafkaCluster, plan: &Plan) -> Result<(), ClassifiedError> {
    let all_topics: Vec<String> = plan.sources.event_sources().map(|source| source.topic.clone()).collect();
    let asked = cluster.clone();
    // If the brokers do not answer, the next request fails too.
    let faults = OutagePolicy::Fail.spawn_request(move || faults_of(&asked, &all_topics)).await.unwrap_or_default();
    let sources = Vec::from_iter(plan.sources.event_sources().filter(|source| !faults.contains_key(&source.topic)));
    if sources.is_empty() {
        return Ok(());
    }

    // If the whole request fails, its error becomes the result of every topic.
    let topics = sources.iter().map(|source| source.topic.as_str()).collect();
    let described = describe(cluster, topics).await.unwrap_or_else(|error| vec![Err(error); sources.len()]);
    check_append_time(&sources, &described)?;
    advice::warn_of_settings(plan, &sources, &described);
    Ok(())
}

/// `max.message.bytes`, which bounds a whole batch of records. `None` if this user may not read it. Blocks.
pub fn batch_limit(cluster: &KafkaCluster, topic: &str) -> Option<usize> {
    describe_one(cluster, topic).ok()?.get("max.message.bytes")?.parse().ok()
}

/// How a topic loses records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TopicCleanup {
    /// `delete.retention.ms`, if the topic is compacted.
    pub tombstone_retention: Option<Span>,
    /// Whether the cleanup policy includes `delete`, which removes old records.
    pub has_retention: bool,
}

/// Fetches a topic's cleanup policy; blocks. If access is denied, assumes both retention and Kafka's default
/// compaction.
///
/// # Errors
/// The request has failed for another reason, and should be repeated.
pub fn topic_cleanup(cluster: &KafkaCluster, topic: &str) -> Result<TopicCleanup, ClassifiedError> {
    if cluster.is_mock {
        return Ok(TopicCleanup::of(&TopicConfig::new()));
    }

    let settings = match describe_one(cluster, topic) {
        Ok(settings) => settings,
        // A refusal arrives in two forms: as a permanent error for the whole request, or as empty settings for a single
        // topic. Convert the first form to the second, so that both get the warning below.
        Err(error) if error.is_permanent() => TopicConfig::new(),
        Err(error) => return Err(error.context(format!("the settings of topic `{topic}`"))),
    };
    if settings.is_empty() {
        tracing::warn!(
            topic,
            advice = "allow DescribeConfigs",
            "the settings of a table's topic cannot be read; tombstones are assumed to stay for 24 hours"
        );
    }
    Ok(TopicCleanup::of(&settings))
}

impl TopicCleanup {
    fn of(settings: &TopicConfig) -> Self {
        // An unknown policy is assumed to both compact and delete. Kafka retains tombstones for one day by default.
        let policy_includes = |word: &str| settings.get("cleanup.policy").is_none_or(|policy| policy.contains(word));
        let millis: i64 = settings.get("delete.retention.ms").and_then(|text| text.parse().ok()).unwrap_or(86_400_000);
        Self {
            tombstone_retention: policy_includes("compact").then_some(Span(millis.saturating_mul(1000))),
            has_retention: policy_includes("delete"),
        }
    }
}

fn describe_one(cluster: &KafkaCluster, topic: &str) -> TopicConfigResult {
    let described = tokio::runtime::Handle::current().block_on(describe(cluster, vec![topic]))?;
    described.into_iter().next().unwrap_or_else(|| Ok(TopicConfig::new()))
}

/// Fetches the settings of the topics, in their order.
async fn describe(cluster: &KafkaCluster, topics: Vec<&str>) -> Result<Vec<TopicConfigResult>, ClassifiedError> {
    if cluster.is_mock {
        return Err(ClassifiedError::refused("the mock cluster has no settings"));
    }

    let admin = cluster.admin_client().map_err(classify)?;
    // librdkafka refuses a request that names a topic twice, and returns results in request order.
    let distinct = BTreeSet::from_iter(topics.iter().copied());
    let resources = Vec::from_iter(distinct.iter().copied().map(ResourceSpecifier::Topic));
    let options = AdminOptions::new().request_timeout(Some(REQUEST_TIMEOUT));
    let answers = admin.describe_configs(&resources, &options).await.map_err(classify)?;
    let results = answers.into_iter().map(|answer| answer.map(settings).map_err(ClassifiedError::refused));
    let by_topic = BTreeMap::from_iter(distinct.into_iter().zip(results));
    Ok(topics.iter().map_while(|topic| by_topic.get(topic).cloned()).collect())
}

fn classify(error: KafkaError) -> ClassifiedError {
    use RDKafkaErrorCode::*;
    match error {
        KafkaError::AdminOp(
            TopicAuthorizationFailed | ClusterAuthorizationFailed | UnsupportedVersion | UnsupportedFeature,
        ) => ClassifiedError::refused(error),
        _ => ClassifiedError::unavailable(error),
    }
}

fn settings(resource: ConfigResource) -> TopicConfig {
    resource.entries.into_iter().filter_map(|entry| Some((entry.name, entry.value?))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_refusal_takes_the_default_settings() {
        let is_refusal = |code| classify(KafkaError::AdminOp(code)).is_permanent();
        assert!(!is_refusal(RDKafkaErrorCode::OperationTimedOut));
        assert!(!is_refusal(RDKafkaErrorCode::BrokerTransportFailure));
        assert!(is_refusal(RDKafkaErrorCode::TopicAuthorizationFailed));
    }
}
