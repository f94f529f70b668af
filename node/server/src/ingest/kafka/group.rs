//! Offsets of a consumer group that nobody is in: what tools that watch lag read. featuregrid never reads them.

use std::sync::OnceLock;

use featuregrid_protocol::position::OffsetVector;
use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer};
use rdkafka::error::KafkaError;
use rdkafka::topic_partition_list::TopicPartitionList;

use super::{Cluster, Topics, unavailable};
use crate::clock;
use crate::ingest::LogError;

/// Which group tells how far state is durable.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum GroupName {
    /// `featuregrid-PROJECT`
    #[default]
    OfProject,
    /// Another one.
    Named(String),
    /// None.
    Off,
}

/// The group of one project.
pub(super) struct Group {
    name: String,
    /// Made by the first commit.
    client: OnceLock<BaseConsumer>,
}

impl Group {
    /// The group of a project, if it is to have one.
    pub(super) fn of(name: &GroupName, project: &str) -> Option<Self> {
        let name = match name {
            GroupName::OfProject => format!("featuregrid-{project}"),
            GroupName::Named(name) => name.clone(),
            GroupName::Off => return None,
        };
        Some(Self { name, client: OnceLock::new() })
    }

    /// Commits these offsets by hand, and when that was beside each; blocks until the group's broker has answered.
    ///
    /// # Errors
    /// [`LogError::Unavailable`].
    pub(super) fn commit(&self, cluster: &Cluster, topics: &Topics, next: &OffsetVector) -> Result<(), LogError> {
        let what = || format!("offsets of the group `{}` at {}", self.name, cluster.brokers());
        let client = match self.client.get() {
            Some(client) => client,
            None => {
                let made = cluster.consumer().set("group.id", &self.name).create().map_err(unavailable(what))?;
                self.client.get_or_init(|| made)
            }
        };
        let commit = || -> Result<(), KafkaError> {
            let mut offsets = TopicPartitionList::with_capacity(next.0.len());
            let note = format!("snapshot at {}", clock::wall());
            for (partition, next) in &next.0 {
                let (topic, number) = (topics.name(*partition), partition.number() as i32);
                offsets.add_partition_offset(topic, number, rdkafka::Offset::Offset(*next as i64))?;
                if let Some(mut element) = offsets.find_partition(topic, number) {
                    element.set_metadata(&note);
                }
            }
            client.commit(&offsets, CommitMode::Sync)
        };
        commit().map_err(unavailable(what))
    }
}
