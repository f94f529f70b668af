//! Which topic each source reads, and how its offsets map to those of Kafka.
//!
//! A resumed source may read another topic than before, with other offsets. This crate translates them, so that the rest
//! of the program sees one log with rising offsets (`docs/internals/protocols.md`, section M).

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use featuregrid_base::log::PartitionBounds;
use featuregrid_protocol::ids::{ControlIndex, Offset, PartitionId, SourceId, TopicId};
use featuregrid_protocol::plan::{Plan, SourcePlan, TopicBinding};
use featuregrid_protocol::position::OffsetVector;
use featuregrid_protocol::source_change::PartitionBinding;
use parking_lot::{Mutex, RwLock};

/// The topics of the sources that are read from Kafka. Clones see later changes.
#[derive(Clone, Debug)]
pub struct SourceTopics(Arc<SharedTopics>);

#[derive(Debug, Default)]
struct SharedTopics {
    current: RwLock<Arc<BoundTopics>>,
    /// For each source, a token that consumers hold while the brokers deny them its records.
    denials: Mutex<BTreeMap<SourceId, Weak<()>>>,
}

/// The topics under one plan. Only a source and its successor can share a topic.
#[derive(Clone, Debug, Default)]
pub(super) struct BoundTopics {
    /// The index of that plan.
    index: ControlIndex,
    topics: BTreeMap<SourceId, BoundTopic>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct BoundTopic {
    pub(super) binding: TopicBinding,
    /// Set while the source is stopped.
    limit: Option<OffsetVector>,
    /// Whether the brokers have yet to confirm the id in `binding`. This node may use other brokers than the one that
    /// resumed the source, and find another topic under the same name (trace M3).
    pub(super) is_unverified: bool,
}

impl SourceTopics {
    #[must_use]
    pub fn of(plan: &Plan) -> Self {
        Self::with(BoundTopics::default().after(plan))
    }

    /// A single topic, which belongs to source 0.
    #[must_use]
    pub fn one(topic: &str) -> Self {
        let binding = TopicBinding { topic: topic.to_owned(), ..TopicBinding::default() };
        let topics = [(SourceId(0), BoundTopic { binding, ..BoundTopic::default() })].into();
        Self::with(BoundTopics { topics, ..BoundTopics::default() })
    }

    fn with(topics: BoundTopics) -> Self {
        Self(Arc::new(SharedTopics { current: RwLock::new(Arc::new(topics)), ..SharedTopics::default() }))
    }

    pub(super) fn current(&self) -> Arc<BoundTopics> {
        Arc::clone(&self.0.current.read())
    }

    /// Takes the topics of `plan`, unless those of a later one are known.
    pub(super) fn follow(&self, plan: &Plan) {
        let mut current = self.0.current.write();
        if plan.index >= current.index {
            let next = current.after(plan);
            if next.index > current.index || next.topics != current.topics {
                *current = Arc::new(next);
            }
        }
    }

    /// Records that the brokers have the source's topic under this id.
    pub(super) fn verify(&self, source: SourceId, id: TopicId) {
        let mut current = self.0.current.write();
        let is_awaited = |topic: &BoundTopic| topic.is_unverified && topic.binding.id == Some(id);
        if current.get(source).is_some_and(is_awaited) {
            Arc::make_mut(&mut current).topics.entry(source).and_modify(|topic| topic.is_unverified = false);
        }
    }

    /// Marks the source as denied, until the result is dropped.
    pub(super) fn deny(&self, source: SourceId) -> Arc<()> {
        let mut denials = self.0.denials.lock();
        let token = denials.get(&source).and_then(Weak::upgrade).unwrap_or_default();
        denials.insert(source, Arc::downgrade(&token));
        token
    }

    pub(super) fn is_denied(&self, source: SourceId) -> bool {
        self.0.denials.lock().get(&source).is_some_and(|token| token.strong_count() > 0)
    }
}

impl BoundTopics {
    /// The topics of `plan`. An id that is verified stays so.
    fn after(&self, plan: &Plan) -> Self {
        let bind = |(id, source): (SourceId, &SourcePlan)| {
            let unbound = || TopicBinding { topic: source.topic.clone(), ..TopicBinding::default() };
            let binding = source.stream().binding.clone().unwrap_or_else(unbound);
            let was_verified = self.get(id).is_some_and(|known| known.binding.id == binding.id && !known.is_unverified);
            let is_unverified = binding.id.is_some() && !was_verified;
            (id, BoundTopic { binding, limit: source.stop_offsets().cloned(), is_unverified })
        };
        let in_kafka = plan.sources.followed().filter(|(_, source)| !source.has_segments());
        Self { index: plan.index, topics: in_kafka.map(bind).collect() }
    }

    pub(super) fn get(&self, source: SourceId) -> Option<&BoundTopic> {
        self.topics.get(&source)
    }

    /// The sources, each with the name of its topic.
    pub(super) fn iter(&self) -> impl Iterator<Item = (SourceId, &str)> {
        self.topics.iter().map(|(source, topic)| (*source, topic.binding.topic.as_str()))
    }

    pub(super) fn of_source(&self, source: SourceId) -> Option<&str> {
        self.get(source).map(|topic| topic.binding.topic.as_str())
    }

    pub(super) fn name(&self, partition: PartitionId) -> &str {
        self.of_source(partition.source()).unwrap_or("(no topic)")
    }

    /// A partition of Kafka, as that of each source which reads it.
    pub(super) fn partitions(&self, topic: &[u8], number: i32) -> impl Iterator<Item = PartitionId> {
        let sources = self.iter().filter(move |(_, name)| name.as_bytes() == topic);
        sources.filter_map(move |(source, _)| PartitionId::of(source, u32::try_from(number).ok()?))
    }

    pub(super) fn names(&self) -> String {
        self.iter().map(|(_, name)| name).collect::<Vec<_>>().join(", ")
    }

    pub(super) fn binding(&self, partition: PartitionId) -> PartitionBinding {
        self.get(partition.source()).map(|topic| topic.binding.of(partition)).unwrap_or_default()
    }

    /// The offset from which no record may be read. That is 0 for a source without a topic.
    pub(super) fn limit(&self, partition: PartitionId) -> Offset {
        let Some(topic) = self.get(partition.source()) else { return 0 };
        topic.limit.as_ref().map_or(Offset::MAX, |limit| limit.get(partition))
    }

    /// The end of a partition that Kafka reports at `kafka_end`.
    pub(super) fn end(&self, partition: PartitionId, kafka_end: Offset) -> Offset {
        self.binding(partition).offset(kafka_end).min(self.limit(partition))
    }

    pub(super) fn bounds(&self, partition: PartitionId, in_kafka: PartitionBounds) -> PartitionBounds {
        let earliest = self.binding(partition).earliest(in_kafka.earliest);
        PartitionBounds { earliest, end: self.end(partition, in_kafka.end) }
    }
}
