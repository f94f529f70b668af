//! Fetches the configuration of topics, and runs the checks on it at startup.

use std::collections::BTreeMap;

use featuregrid_protocol::plan::Plan;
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
    let described = match describe(cluster, plan.sources.iter().map(|source| source.topic.as_str()).collect()).await {
        Ok(described) => described,
        Err(error) => vec![Err(error.to_string()); plan.sources.len()],
    };
    check_append_time(plan, &described)?;
    advice::warn_of_settings(plan, &described);
    Ok(())
}

/// `max.message.bytes`, which bounds a whole batch of records. `None` if this user may not read it. Blocks.
pub fn batch_limit(cluster: &KafkaCluster, topic: &str) -> Option<usize> {
    let described = tokio::runtime::Handle::current().block_on(describe(cluster, vec![topic]));
    described.ok()?.pop()?.ok()?.get("max.message.bytes")?.parse().ok()
}

/// Fetches the settings of the topics, in their order.
async fn describe(cluster: &KafkaCluster, topics: Vec<&str>) -> anyhow::Result<Vec<TopicConfigResult>> {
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
