//! Commits offsets to a consumer group without members, for lag monitoring tools. featuregrid never reads them.

use std::sync::OnceLock;

use featuregrid_base::clock;
use featuregrid_base::log::LogError;
use featuregrid_protocol::position::OffsetVector;
use rdkafka::consumer::{CommitMode, Consumer};
use rdkafka::error::KafkaError;
use rdkafka::topic_partition_list::TopicPartitionList;

use super::client::{ConsumerClient, not_created};
use super::{BoundTopics, KafkaCluster};

/// The consumer group to which snapshotted offsets are committed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum GroupName {
    /// `featuregrid-PROJECT`
    #[default]
    OfProject,
    Named(String),
    /// No offsets are committed.
    Off,
}

/// The group of one project.
pub(super) struct ConsumerGroup {
    pub(super) name: String,
    /// The client, which is created by the first commit.
    client: OnceLock<ConsumerClient>,
}

impl ConsumerGroup {
    /// `None` if the group is disabled.
    pub(super) fn of(name: &GroupName, project: &str) -> Option<Self> {
        let name = match name {
            GroupName::OfProject => format!("featuregrid-{project}"),
            GroupName::Named(name) => name.clone(),
            GroupName::Off => return None,
        };
        Some(Self { name, client: OnceLock::new() })
    }

    /// Commits the offsets with the current time as metadata; blocks until the group coordinator replies.
    ///
    /// # Errors
    /// [`LogError::Unavailable`].
    pub(super) fn commit(
        &self,
        cluster: &KafkaCluster,
        topics: &BoundTopics,
        next: &OffsetVector,
    ) -> Result<(), LogError> {
        let what = || format!("a commit to the group `{}` at {}", self.name, cluster.brokers());
        let client = match self.client.get() {
            Some(client) => client,
            None => {
                let made = cluster.commit_client(&self.name).map_err(not_created)?;
                self.client.get_or_init(|| made)
            }
        };

        let commit = || -> Result<(), KafkaError> {
            let mut offsets = TopicPartitionList::with_capacity(next.0.len());
            let note = format!("snapshot at {}", clock::wall());
            for (partition, offset) in &next.0 {
                let topic = topics.name(*partition);
                let number = partition.number() as i32;
                // A successor comes after its predecessor, whose offsets count until the switch.
                if offsets.find_partition(topic, number).is_some() {
                    continue;
                }
                let offset = topics.binding(*partition).kafka_offset(*offset);
                offsets.add_partition_offset(topic, number, rdkafka::Offset::Offset(offset as i64))?;
                if let Some(mut element) = offsets.find_partition(topic, number) {
                    element.set_metadata(&note);
                }
            }
            client.commit(&offsets, CommitMode::Sync)
        };
        commit().map_err(|error| client.unavailable(what(), &error))
    }
}
