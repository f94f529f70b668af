//! Reads sources that share a topic, as a source and its successor do during a replacement.
//!
//! A client of librdkafka has one position in each partition. So every source gets a *lane*, a consumer in which no
//! other source has its topic. Usually all sources fit into the first lane.

use std::collections::BTreeMap;
use std::time::Duration;

use featuregrid_base::log::{LastRecords, LogConsumer, LogError, LogEvent};
use featuregrid_protocol::ids::{Offset, PartitionId, SourceId, TopicId};

use super::consumer::KafkaConsumer;
use super::{BoundTopics, KafkaCluster, SourceTopics};

pub(super) struct ConsumerLanes {
    cluster: KafkaCluster,
    topics: SourceTopics,
    /// The expected id of each source's topic.
    identities: BTreeMap<SourceId, TopicId>,
    /// Never empty.
    lanes: Vec<KafkaConsumer>,
    /// The index of each assigned source's lane. A source stays there, so that its fetches are not interrupted.
    lane_of: BTreeMap<SourceId, usize>,
    is_paused: bool,
}

impl ConsumerLanes {
    pub(super) fn open(
        cluster: &KafkaCluster,
        topics: &SourceTopics,
        identities: BTreeMap<SourceId, TopicId>,
        from: &[(PartitionId, Offset)],
    ) -> Result<Self, LogError> {
        let mut consumer = Self {
            cluster: cluster.clone(),
            topics: topics.clone(),
            identities,
            lanes: Vec::new(),
            lane_of: BTreeMap::new(),
            is_paused: false,
        };
        consumer.assign(from)?;
        Ok(consumer)
    }
}

/// Gives each of `sources` that has no lane the first one without its topic.
fn choose_lanes(
    lane_of: &mut BTreeMap<SourceId, usize>,
    sources: impl Iterator<Item = SourceId>,
    topics: &BoundTopics,
) {
    for source in sources {
        if lane_of.contains_key(&source) {
            continue;
        }
        let topic = topics.of_source(source);
        let rivals = lane_of.iter().filter(|(other, _)| topic.is_some() && topics.of_source(**other) == topic);
        let taken = Vec::from_iter(rivals.map(|(_, lane)| *lane));
        lane_of.insert(source, (0..).find(|lane| !taken.contains(lane)).unwrap_or_default());
    }
}

impl LogConsumer for ConsumerLanes {
    fn assign(&mut self, from: &[(PartitionId, Offset)]) -> Result<(), LogError> {
        self.assign_after(from, &LastRecords::new())
    }

    fn assign_after(&mut self, from: &[(PartitionId, Offset)], last: &LastRecords) -> Result<(), LogError> {
        let sources = || from.iter().map(|(partition, _)| partition.source());
        self.lane_of.retain(|known, _| sources().any(|source| source == *known));
        choose_lanes(&mut self.lane_of, sources(), &self.topics.current());

        let count = self.lane_of.values().max().map_or(1, |last| last + 1);
        self.lanes.truncate(count);
        while self.lanes.len() < count {
            let mut lane = KafkaConsumer::open(&self.cluster, &self.topics, self.identities.clone())?;
            lane.pause(self.is_paused)?;
            self.lanes.push(lane);
        }

        for (index, lane) in self.lanes.iter_mut().enumerate() {
            let own = from.iter().copied().filter(|(partition, _)| self.lane_of[&partition.source()] == index);
            lane.assign_after(&Vec::from_iter(own), last)?;
        }
        Ok(())
    }

    fn take_unverified(&mut self) -> u64 {
        self.lanes.iter_mut().map(KafkaConsumer::take_unverified).sum()
    }

    /// Only the first lane waits. A message for any lane ends that wait, because all wake the same thread.
    fn poll(&mut self, mut wait: Duration, sink: &mut dyn FnMut(LogEvent<'_>)) -> Result<(), LogError> {
        for lane in &mut self.lanes[1..] {
            lane.poll(Duration::ZERO, &mut |event| {
                wait = Duration::ZERO;
                sink(event);
            })?;
        }
        self.lanes[0].poll(wait, sink)
    }

    fn pause(&mut self, paused: bool) -> Result<(), LogError> {
        self.is_paused = paused;
        self.lanes.iter_mut().try_for_each(|lane| lane.pause(paused))
    }

    fn is_retrying(&self) -> bool {
        self.lanes.iter().any(KafkaConsumer::is_retrying)
    }
}
