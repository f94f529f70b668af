//! Opens the log at startup: finds its partitions and their offsets. A node that starts while the brokers are
//! unreachable takes its partitions from the object store, and connects to the brokers in the background.
//!
//! The *rebuild* is the replay of the log up to the end offsets found at startup. A *halted* partition is no longer
//! read. A source with a *fault*, such as a deleted topic, is left out of the rebuild.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use featuregrid_actors::decode::LogEndSample;
use featuregrid_actors::ports::MonotonicTime;
use featuregrid_base::clock;
use featuregrid_base::log::outage::OutagePolicy;
use featuregrid_base::log::{EventLog, LogError, SourceFault, TopicIdentity};
use featuregrid_base::obstacles::{ObstacleCause, ObstacleReporter};
use featuregrid_base::tasks::{self, TaskHandle, TaskKind};
use featuregrid_kafka::{KafkaCluster, check_topics, ensure_topic, wait_for_leaders};
use featuregrid_object_store::object::ObjectStore;
use featuregrid_object_store::record::RecordError;
use featuregrid_protocol::ids::{PartitionId, SourceId, TopicId};
use featuregrid_protocol::plan::{Plan, SourcePlan};
use featuregrid_protocol::position::OffsetVector;
use futures_util::future::try_join_all;

use super::actors::ActorDependencies;
use super::{DeadLetterTopicName, NodeStartError};
use crate::cluster::snapshots::inventory::{InventoryError, RangeInventory, inventory};
use crate::ingest::faults::FaultWatch;
use crate::ingest::log_ends;
use crate::ingest::log_start::partitions_of_each;
use crate::ingest::start_offsets::StartOffsets;
use crate::ingest::topics::{KnownTopics, id_in_force};
use crate::ingest::watch::{self, TopicWatcher};
use crate::services::bounds;
use crate::state::plans::PlanRegistry;
use crate::state::progress::IngestProgress;

pub(super) struct LogOpening {
    pub(super) log: Arc<dyn EventLog>,
    pub(super) progress: Arc<IngestProgress>,
    pub(super) plans: Arc<PlanRegistry>,
    pub(super) objects: Arc<dyn ObjectStore>,
    /// The offsets at which the cluster began to read, as recorded with its definitions in the control log. The start
    /// offsets of partitions that were found later are in `StartOffsets`.
    pub(super) v0: OffsetVector,
    pub(super) started_at: MonotonicTime,
}

impl LogOpening {
    /// Finds the partitions: in the log, or during an outage in the store.
    pub(super) async fn begin(&self, outage_policy: OutagePolicy) -> Result<(), NodeStartError> {
        // Load the end offsets that earlier processes stored before any partition can halt, because they still bound
        // the staleness of a halted partition.
        let samples = log_ends::load(&*self.objects).await?;
        for sample in &samples {
            self.progress.record_log_ends(sample.clone());
        }

        let plan = self.plans.latest();
        self.progress.follow(&plan);
        let has_started_without_brokers = self.progress.outage().is_some();
        if has_started_without_brokers {
            Ok(self.add_stored_partitions(plan.sources.followed().map(|(id, _)| id)).await?)
        } else {
            self.inspect(outage_policy, &samples).await
        }
    }

    /// Registers the partitions whose start offsets are stored. Partitions are numbered consecutively, so the first one
    /// without a start offset ends its source.
    async fn add_stored_partitions(&self, sources: impl Iterator<Item = SourceId>) -> Result<(), RecordError> {
        let stored = StartOffsets::of(Arc::clone(&self.objects));
        for source in sources {
            for partition in (0..).map_while(|number| PartitionId::of(source, number)) {
                let first = match self.v0.0.get(&partition) {
                    Some(first) => Some(*first),
                    None => stored.get(partition).await?,
                };
                let Some(first) = first else { break };
                self.progress.add(partition, first);
            }
        }
        Ok(())
    }

    /// Finds the partitions and their offsets, and halts those of topics that were re-created.
    async fn inspect(&self, outage_policy: OutagePolicy, samples: &[LogEndSample]) -> Result<(), NodeStartError> {
        let log = Arc::clone(&self.log);
        let plan = self.plans.latest();
        self.progress.follow(&plan);
        let expected_ids = self.expect_topics(&plan).await?;
        let request_plan = Arc::clone(&plan);
        let request = move || LogInspection::of(&*log, &request_plan, &expected_ids, outage_policy);
        // The policy decides whether to wait for brokers that do not answer.
        let LogInspection { inspected_at, earliest_offsets, mut ends, topic_ids, faults, unlisted } =
            outage_policy.spawn_request(request).await?;

        let stored = StartOffsets::of(Arc::clone(&self.objects));
        // A partition starts at its offset in the control log, or else at the one that was recorded when a node first
        // found it.
        for (partition, earliest) in earliest_offsets.0 {
            let first = match self.v0.0.get(&partition) {
                Some(first) => *first,
                None => stored.discover(&self.plans, partition, earliest).await?,
            };
            self.progress.add(partition, first);
        }

        ends.raise(&self.start_without(&plan, &unlisted, &faults, outage_policy).await?);
        if self.log.is_embedded() {
            require_records(&*self.log, &plan, &ends, samples, &self.objects).await?;
        }
        watch::check_topic_ids(&mut KnownTopics::of(Arc::clone(&self.objects)), &plan, topic_ids, &self.progress)
            .await?;

        self.progress.record_ends_under(&plan, LogEndSample { at: inspected_at, ends: ends.clone() });
        // The rebuild need not wait for a source that a backfill is still adding, because no read depends on it.
        ends.0.retain(|partition, _| plan.source(partition.source()).is_some_and(|source| !source.past.is_pending));
        self.progress.rebuild.begin(self.started_at, ends);
        Ok(())
    }

    /// Tells the log the id of each source's first topic, and returns the ids of the topics that are read now.
    async fn expect_topics(&self, plan: &Plan) -> Result<BTreeMap<SourceId, TopicId>, RecordError> {
        if self.log.is_embedded() {
            return Ok(BTreeMap::new());
        }

        let known_topics = &KnownTopics::of(Arc::clone(&self.objects));
        let in_kafka = Vec::from_iter(plan.sources.followed().filter(|(_, source)| !source.has_segments()));
        let first_ids = try_join_all(in_kafka.iter().map(|(_, source)| known_topics.first_id(source))).await?;

        let mut expected_ids = BTreeMap::new();
        for ((id, source), first_id) in in_kafka.into_iter().zip(first_ids) {
            if let Some(first_id) = first_id {
                self.log.expect_topic(id, first_id);
            }
            expected_ids.extend(id_in_force(source, first_id).map(|topic_id| (id, topic_id)));
        }
        Ok(expected_ids)
    }

    /// Registers the `unlisted` sources from the store. Returns the ends that are known without their topics: those of
    /// stopped sources and of derived logs.
    async fn start_without(
        &self,
        plan: &Plan,
        unlisted: &BTreeSet<SourceId>,
        faults: &BTreeMap<SourceId, SourceFault>,
        outage_policy: OutagePolicy,
    ) -> Result<OffsetVector, NodeStartError> {
        self.add_stored_partitions(unlisted.iter().copied()).await?;
        for (source, fault) in faults {
            self.progress.set_fault(*source, Some(fault.clone()));
            if plan.sources[*source].stop_offsets().is_none() {
                self.progress.faults.start_without_ends(*source);
            }
        }

        let log = Arc::clone(&self.log);
        let mut derived = self.progress.readable_partitions();
        derived
            .retain(|partition| unlisted.contains(&partition.source()) && plan.sources.is_derived(partition.source()));
        let (_, mut ends) = outage_policy.spawn_request(move || bounds(&*log, &derived)).await?;
        for stop_offsets in plan.sources.iter().filter_map(SourcePlan::stop_offsets) {
            ends.raise(stop_offsets);
        }
        Ok(ends)
    }

    /// Watches the topics, as soon as the log has answered. `kafka` and `dead_letters` are needed only after a start
    /// without brokers, to run the checks that were skipped then.
    pub(super) fn watch(
        self,
        parts: &ActorDependencies,
        readers: usize,
        kafka: Option<KafkaCluster>,
        dead_letters: Option<DeadLetterTopicName>,
    ) -> TaskHandle {
        let watcher = TopicWatcher {
            log: Arc::clone(&self.log),
            plans: Arc::clone(&self.plans),
            followed: None,
            known: KnownTopics::of(Arc::clone(&self.objects)),
            start_offsets: StartOffsets::of(Arc::clone(&self.objects)),
            progress: Arc::clone(&self.progress),
            reader_channels: parts.listeners.clone(),
            readers,
            faults: FaultWatch::default(),
        };

        let recovery = Arc::clone(&parts.recovery);
        // `inspect` begins the rebuild, so the brokers have answered if the rebuild has begun.
        let awaited_kafka = if self.progress.rebuild.has_begun() { None } else { kafka };
        tasks::spawn_once(TaskKind::LogOpening, async move {
            if let Some(kafka) = awaited_kafka
                && let Err(error) = self.await_brokers(&kafka, dead_letters).await
            {
                // The topics or the settings are wrong, so this is a failed start rather than a failed task.
                let _ = recovery.failure.set(format!("{error:#}"));
                return Ok(());
            }
            // The task never ends, and so owns the watcher's threads until it is cancelled.
            let _threads = watcher.start()?;
            std::future::pending::<std::io::Result<()>>().await
        })
    }

    async fn await_brokers(
        &self,
        kafka: &KafkaCluster,
        dead_letters: Option<DeadLetterTopicName>,
    ) -> anyhow::Result<()> {
        let obstacle = ObstacleReporter::new(ObstacleCause::Log);
        obstacle.report(
            format!("the brokers at {}, without which this node has only its snapshots", kafka.brokers()),
            "check the brokers; until then, reads need `max_staleness` or serve.outage_staleness",
        );

        let plan = self.plans.latest();
        wait_for_leaders(kafka, &source_topics(&plan)).await?;
        check_topics(kafka, &plan).await?;
        if let Some(topic) = dead_letters {
            topic.create_if_missing(OutagePolicy::Wait).await?;
        }
        self.inspect(OutagePolicy::Wait, &[]).await?;
        obstacle.clear();
        Ok(())
    }
}

/// What the log has answered at the start.
struct LogInspection {
    inspected_at: MonotonicTime,
    earliest_offsets: OffsetVector,
    ends: OffsetVector,
    topic_ids: Vec<TopicIdentity>,
    faults: BTreeMap<SourceId, SourceFault>,
    /// The sources whose partitions the log cannot tell.
    unlisted: BTreeSet<SourceId>,
}

impl LogInspection {
    /// Blocks. Only a server starts without a source, because a command needs the whole log.
    fn of(
        log: &dyn EventLog,
        plan: &Plan,
        expected_ids: &BTreeMap<SourceId, TopicId>,
        outage_policy: OutagePolicy,
    ) -> Result<Self, LogError> {
        log.follow(plan)?;
        let inspected_at = clock::monotonic();
        let mut faults = BTreeMap::new();
        if outage_policy == OutagePolicy::Wait {
            for (source, _) in plan.sources.followed() {
                faults.extend(log.fault(source)?.map(|fault| (source, fault)));
            }
        }

        // A topic with another id is another topic, and the topic of a stopped source may be one.
        let topic_ids = log.identities()?;
        let is_replaced = |source| {
            let found = topic_ids.iter().find(|topic| topic.source == source);
            found.zip(expected_ids.get(&source)).is_some_and(|(topic, expected)| topic.id != *expected)
        };
        let is_own_topic = |source| {
            !faults.contains_key(&source) && plan.sources[source].stop_offsets().is_none() && !is_replaced(source)
        };
        // A derived source has the partitions of its parent.
        let (listed, unlisted): (BTreeSet<SourceId>, _) = plan
            .sources
            .followed()
            .map(|(source, _)| source)
            .partition(|source| is_own_topic(*source) && is_own_topic(plan.sources.root_source(*source)));

        let (earliest_offsets, ends) = bounds(log, &partitions_of_each(log, listed)?)?;
        Ok(Self { inspected_at, earliest_offsets, ends, topic_ids, faults, unlisted })
    }
}

#[must_use]
pub fn source_topics(plan: &Plan) -> Vec<String> {
    plan.sources.event_sources().map(|source| source.topic.clone()).collect()
}

impl DeadLetterTopicName {
    pub async fn create_if_missing(&self, outage_policy: OutagePolicy) -> Result<(), NodeStartError> {
        if ensure_topic(self.cluster.clone(), self.name.clone(), 1, outage_policy).await? {
            tracing::info!(topic = self.name, "created the dead-letter topic");
        }
        Ok(())
    }
}

/// Checks that the log has every record that the store knows of. Otherwise new events would get the offsets of the lost
/// ones, and be skipped. Sources with segments are exempt: their logs are in the store, and were checked with it.
async fn require_records(
    log: &dyn EventLog,
    plan: &Plan,
    ends: &OffsetVector,
    samples: &[LogEndSample],
    objects: &Arc<dyn ObjectStore>,
) -> Result<(), NodeStartError> {
    let snapshots = match inventory(objects).await {
        Err(InventoryError::Empty(_)) => Vec::new(),
        listed => listed?,
    };

    let snapshot_offsets = snapshots.iter().map(RangeInventory::offsets);
    let sampled_ends = samples.iter().map(|sample| sample.ends.clone());
    for offsets in snapshot_offsets.chain(sampled_ends) {
        for (partition, needed) in offsets.0 {
            let end = ends.get(partition);
            let is_exempt = |source: &SourcePlan| source.has_segments() || source.has_ended();
            if !plan.source(partition.source()).is_some_and(is_exempt) && needed > end {
                let file = log.name(partition);
                return Err(NodeStartError::ShortLog { file, partition, end, needed });
            }
        }
    }
    Ok(())
}
