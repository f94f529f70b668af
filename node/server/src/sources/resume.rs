//! Resumes stopped or halted sources on the topics that their definitions name.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use featuregrid_actors::resumption::{PartitionDecision, ReadPartition, ResumeBasis, ResumeChoice, decide_source};
use featuregrid_base::error::ClassifiedError;
use featuregrid_base::retry::RetryPolicy;
use featuregrid_base::{background, clock};
use featuregrid_kafka::{KafkaCluster, check_topics};
use featuregrid_protocol::ids::{Offset, PartitionId, SourceId, TopicId};
use featuregrid_protocol::plan::{Plan, SourcePlan};
use featuregrid_protocol::source_change::{Resumption, SourceChange};
use featuregrid_protocol::time::{Span, Timestamp};
use tonic::Code;

use super::SourceCommands;
use super::search::TopicSearch;
use crate::ingest::topics::{KnownTopics, id_in_force};
use crate::services::{DEFAULT_ACTIVATION, NodeServices};

/// New records may still be dated before an erasure that is younger than this.
const RECENT_ERASURE: Span = Span::seconds(86_400);

#[derive(Clone, Debug, Default)]
pub(crate) struct ResumeOptions {
    pub(crate) start: StartChoice,
    pub(crate) allow_gap: bool,
    pub(crate) is_complete: bool,
    /// Whether the operator states that a mirror has, or will get, all records of the old topic.
    pub(crate) trusts_mirror: bool,
    pub(crate) is_dry_run: bool,
}

/// Where to continue a topic that lacks the last record that was read.
#[derive(Clone, Debug, Default)]
pub(crate) enum StartChoice {
    #[default]
    ByContent,
    Earliest,
    /// Kafka's offsets, by partition number. The other partitions are decided by their content.
    Offsets(BTreeMap<u32, Offset>),
}

#[derive(Debug)]
pub(crate) struct ResumedSource {
    pub(crate) source: SourceId,
    id: Option<TopicId>,
    pub(crate) partitions: BTreeMap<u32, PartitionDecision>,
    pub(crate) newest_lost: Option<Timestamp>,
}

impl SourceCommands {
    /// Resumes those of `sources` that are stopped or cannot be read. Also returns the warnings of the stop.
    pub(crate) async fn resume(
        &mut self,
        mut sources: BTreeSet<SourceId>,
        options: &ResumeOptions,
    ) -> Result<(Vec<ResumedSource>, Vec<String>), ClassifiedError> {
        sources.retain(|source| self.services.progress.is_source_blocked(&self.plan, *source));
        if sources.is_empty() {
            return Ok((Vec::new(), Vec::new()));
        }
        self.require_no_backfill()?;
        if let Some(cluster) = &self.services.kafka {
            check_topics(cluster, &self.plan).await?;
        }

        // A refusal must leave a halted source as it is, because its other partitions may still be read.
        let is_any_running = sources.iter().any(|source| self.plan.sources[*source].stop_offsets().is_none());
        if is_any_running || options.is_dry_run {
            let continued = self.decide(&sources, options).await?;
            if options.is_dry_run {
                return Ok((continued, Vec::new()));
            }
            self.require_consent(&continued, options)?;
        }

        let mut warnings = self.stop(&sources).await?;
        let deadline = Instant::now() + DEFAULT_ACTIVATION.remaining();
        let mut backoff = RetryPolicy::TRANSITION.backoff();
        // An attempt is aborted if a snapshot has advanced meanwhile, so each one finds the place anew.
        let continued = loop {
            let continued = self.decide(&sources, options).await?;
            self.require_consent(&continued, options)?;
            let resumptions = continued.iter().map(|resumed| (resumed.source, resumed.entry(&self.plan)));
            match self.activate(SourceChange::Resume(resumptions.collect())).await {
                Ok(()) => break continued,
                Err(error) if error.code() == Code::DeadlineExceeded && backoff.pause_before(deadline).await => {}
                Err(error) => return Err(error),
            }
        };
        for resumed in continued.iter().filter(|resumed| resumed.is_in_mirror() && !options.trusts_mirror) {
            let name = &self.plan.sources[resumed.source].name;
            warnings.push(format!(
                "`{name}` no longer reads its old topic; keep the mirror running until the producers have switched, or their records are lost"
            ));
        }
        if let Some(erasure) = self.plan.erasures.all().last()
            && clock::wall() < erasure.request.time + RECENT_ERASURE
        {
            let time = erasure.request.time;
            warnings.push(format!(
                "unread records of erased keys are skipped if they are dated before their erasure, the last at {time}"
            ));
        }

        // The loaders of derived sources pass a gap when the history has recorded it.
        self.services.history_flush.store(true, Ordering::Relaxed);
        Ok((continued, warnings))
    }

    async fn decide(
        &self,
        sources: &BTreeSet<SourceId>,
        options: &ResumeOptions,
    ) -> Result<Vec<ResumedSource>, ClassifiedError> {
        let mut positions = self.positions(sources).await?;
        let known_topics = KnownTopics::of(Arc::clone(&self.services.objects));
        let is_empty = |source: &SourceId| {
            positions.iter().all(|(partition, read)| partition.source() != *source || read.has_read_nothing())
        };
        let (empty, others): (Vec<SourceId>, Vec<SourceId>) = sources.iter().copied().partition(is_empty);

        let mut continued: Vec<ResumedSource> = Vec::new();
        for &source in others.iter().chain(&empty) {
            // A source without records gives no evidence, so its topic counts as a mirror if that of another one is.
            let has_mirror = options.trusts_mirror || continued.iter().any(ResumedSource::is_in_mirror);
            let is_mirrored = empty.contains(&source) && has_mirror;
            let search = SourceSearch {
                services: Arc::clone(&self.services),
                plan: Arc::clone(&self.plan),
                source,
                read_id: id_in_force(
                    &self.plan.sources[source],
                    known_topics.first_id(&self.plan.sources[source]).await?,
                ),
                partitions: positions.extract_if(.., |partition, _| partition.source() == source).collect(),
                options: options.clone(),
                is_mirrored,
            };
            let searched = background::run_cancellable(move |is_cancelled| search.run(is_cancelled)).await;
            let name = &self.plan.sources[source].name;
            let searched = searched.map_err(ClassifiedError::internal).flatten();
            continued.push(searched.map_err(|error| error.context(format!("source `{name}`")))?);
        }
        Ok(continued)
    }

    /// Refuses a gap that the operator has not allowed.
    fn require_consent(&self, continued: &[ResumedSource], options: &ResumeOptions) -> Result<(), ClassifiedError> {
        let mut with_gaps = continued.iter().filter(|resumed| resumed.newest_lost.is_some() && !options.allow_gap);
        // A known loss comes first, because --complete cannot excuse it.
        let known_loss = with_gaps.clone().find_map(|resumed| {
            Some((resumed, resumed.partitions.iter().find(|(_, decision)| decision.basis.has_gap())?))
        });
        let Some((resumed, (number, decision))) = known_loss else {
            let Some(resumed) = with_gaps.next() else { return Ok(()) };
            return Err(ClassifiedError::refused(format!(
                "source `{}`: its old topic has unread records, or cannot be checked for them, and such records may have reached neither the nodes nor the mirror; if the mirror has them or will get them, add --trust-mirror; with --allow-gap instead, the features have partial_coverage until their windows have passed this time",
                self.plan.sources[resumed.source].name
            )));
        };

        let SourcePlan { name, topic, .. } = &self.plan.sources[resumed.source];
        let (problem, alternative) = match decision.basis {
            ResumeBasis::Expired => ("has deleted records that were not read", ""),
            ResumeBasis::PartialMirror => ("lacks records that a snapshot or the event history still needs", ""),
            _ => (
                "lacks the last record that was read, has it more than once, or no record was ever read",
                "; if it is a mirror, wait until it has caught up, and use --trust-mirror; if it has exactly the events that were not read yet, and the old topic has none, use --complete",
            ),
        };
        Err(ClassifiedError::refused(format!(
            "source `{name}`: partition {number} of `{topic}` {problem}; with --allow-gap, the source continues, and its features have partial_coverage until their windows have passed the gap{alternative}"
        )))
    }
}

impl ResumedSource {
    fn is_in_mirror(&self) -> bool {
        self.partitions.values().any(|decision| decision.basis == ResumeBasis::Mirror)
    }

    fn entry(&self, plan: &Plan) -> Resumption {
        Resumption {
            topic: plan.sources[self.source].topic.clone(),
            id: self.id,
            partitions: self.partitions.iter().map(|(number, it)| (*number, it.resumption.clone())).collect(),
            newest_lost: self.newest_lost,
        }
    }
}

/// What the brokers show of the topic that a source has read until its stop.
enum OldTopic {
    /// The topic has nothing after the stop.
    Ended,
    /// This partition has records or an open transaction from this offset of Kafka on.
    Continued { number: u32, offset: Offset },
    /// The topic is deleted, or on other brokers.
    Unknown,
}

/// The search for the place at which one source continues.
struct SourceSearch {
    services: Arc<NodeServices>,
    plan: Arc<Plan>,
    source: SourceId,
    /// The id of the topic that was read.
    read_id: Option<TopicId>,
    partitions: BTreeMap<PartitionId, ReadPartition>,
    options: ResumeOptions,
    /// Whether the source has no records by which to recognize a mirror, but its topic is known to be one.
    is_mirrored: bool,
}

impl SourceSearch {
    /// Blocks.
    fn run(self, is_cancelled: &AtomicBool) -> Result<ResumedSource, ClassifiedError> {
        let Self { services, plan, source, read_id, partitions, options, is_mirrored } = &self;
        let _runtime = services.runtime.enter();
        let cluster = services.kafka.as_ref().ok_or_else(|| ClassifiedError::refused("this node has no --brokers"))?;
        let topic_name = &plan.sources[*source].topic;
        let topic = TopicSearch::open(cluster, topic_name, plan, &services.schemas, is_cancelled)?;
        self.check_partitions(topic.partition_count()?)?;

        let id = topic.id()?;
        let mut inputs = BTreeMap::new();
        for (partition, read) in partitions {
            let found = topic.find(*partition, read, id.is_some() && id == *read_id)?;
            let at = match &options.start {
                StartChoice::ByContent => None,
                StartChoice::Earliest => Some(found.earliest),
                StartChoice::Offsets(offsets) => offsets.get(&partition.number()).copied(),
            };
            let is_complete =
                options.is_complete || *is_mirrored || (options.trusts_mirror && read.is_quiet_since_move());
            inputs.insert(partition.number(), (read.clone(), found, ResumeChoice { at, is_complete }));
        }

        let decisions = decide_source(&inputs).map_err(|(number, refusal)| {
            ClassifiedError::refused(format!("partition {number} of `{topic_name}`: {refusal}"))
        })?;
        let is_successor = decisions.values().all(|decision| decision.basis == ResumeBasis::Successor);
        let old = self.open_old_topic(cluster, is_cancelled)?;
        let old_topic = old.as_ref().map_or(Ok(OldTopic::Unknown), |old| self.inspect_old_topic(old))?;
        if is_successor && !partitions.values().all(ReadPartition::has_read_nothing) {
            self.check_successor(id)?;
        }
        if options.is_complete
            && let OldTopic::Continued { number, offset } = old_topic
        {
            return Err(ClassifiedError::refused(format!(
                "partition {number} of the old topic `{}` has unread records or an open transaction from offset {offset} on; resume the source on that topic and stop it again, or replace --complete with --allow-gap, or with --trust-mirror if a mirror copies them",
                plan.sources[*source].bound_topic()
            )));
        }

        let mut newest_lost = None;
        if options.trusts_mirror
            && let Some(old) = &old
            && let Some(number) = self.partition_with_a_loss(old, &topic, &decisions)?
        {
            if !options.allow_gap {
                return Err(ClassifiedError::refused(format!(
                    "partition {number} of `{topic_name}` is missing, or lacks the first unread record of the old topic; add the partition and wait for the mirror, or add --allow-gap"
                )));
            }
            newest_lost = Some(clock::wall() + plan.sources[*source].max_skew);
        }
        for (partition, read) in partitions {
            let decision = &decisions[&partition.number()];
            newest_lost = newest_lost.max(self.newest_lost(&topic, &old_topic, *partition, read, decision)?);
        }
        Ok(ResumedSource { source: *source, id, partitions: decisions, newest_lost })
    }

    /// Refuses `--complete` where the brokers show that it is wrong. `id` is that of the new topic.
    fn check_successor(&self, id: Option<TopicId>) -> Result<(), ClassifiedError> {
        let source = &self.plan.sources[self.source];
        let was_read = source.stream().former_topics.contains(&source.topic) || (id.is_some() && id == self.read_id);
        if was_read && !matches!(self.options.start, StartChoice::Offsets(_)) {
            let advice = "name the first new records with --at PARTITION=OFFSET, or use --allow-gap";
            return Err(ClassifiedError::refused(format!("it has read `{}` before; {advice}", source.topic)));
        }
        Ok(())
    }

    /// The topic that was read until the stop, unless it is the present one, is deleted, or is on other brokers.
    fn open_old_topic<'a>(
        &'a self,
        cluster: &KafkaCluster,
        is_cancelled: &'a AtomicBool,
    ) -> Result<Option<TopicSearch<'a>>, ClassifiedError> {
        let source = &self.plan.sources[self.source];
        if source.bound_topic() == source.topic {
            return Ok(None);
        }
        match TopicSearch::open(cluster, source.bound_topic(), &self.plan, &self.services.schemas, is_cancelled) {
            Ok(old) if old.id()? == self.read_id => Ok(Some(old)),
            _ => Ok(None),
        }
    }

    /// Kafka's offset of the stop in each partition of the old topic, which may have got further partitions since.
    fn stop_offsets(&self, old: &TopicSearch<'_>) -> Result<Vec<(PartitionId, Offset)>, ClassifiedError> {
        let all = (0..old.partition_count()? as u32).filter_map(|number| PartitionId::of(self.source, number));
        let offset =
            |partition| self.partitions.get(&partition).map_or(0, |read| read.binding.kafka_offset(read.limit));
        Ok(all.map(|partition| (partition, offset(partition))).collect())
    }

    fn inspect_old_topic(&self, old: &TopicSearch<'_>) -> Result<OldTopic, ClassifiedError> {
        for (partition, offset) in self.stop_offsets(old)? {
            if old.uncommitted_end(partition)? > offset {
                return Ok(OldTopic::Continued { number: partition.number(), offset });
            }
        }
        Ok(OldTopic::Ended)
    }

    /// A partition in which no copy marks the place, and whose mirror is seen to lack unread records.
    fn partition_with_a_loss(
        &self,
        old: &TopicSearch<'_>,
        mirror: &TopicSearch<'_>,
        decisions: &BTreeMap<u32, PartitionDecision>,
    ) -> Result<Option<u32>, ClassifiedError> {
        for (partition, offset) in self.stop_offsets(old)? {
            let is_unmarked = decisions.get(&partition.number()).is_none_or(|it| it.basis == ResumeBasis::Successor);
            if is_unmarked && !mirror.begins_with(old, partition, offset)? {
                return Ok(Some(partition.number()));
            }
        }
        Ok(None)
    }

    fn check_partitions(&self, in_topic: usize) -> Result<(), ClassifiedError> {
        let topic = &self.plan.sources[self.source].topic;
        let needed = self.partitions.len();
        if in_topic < needed {
            let message =
                format!("topic `{topic}` has {in_topic} partitions, and the source has {needed}; add partitions");
            return Err(ClassifiedError::refused(message));
        }
        if let StartChoice::Offsets(offsets) = &self.options.start
            && let Some(number) = offsets.keys().find(|number| **number as usize >= needed)
        {
            return Err(ClassifiedError::invalid(format!(
                "--at names partition {number}, which the source does not have"
            )));
        }
        Ok(())
    }

    /// An upper bound on the times of the events that a partition loses; `None` if it has no gap.
    fn newest_lost(
        &self,
        topic: &TopicSearch<'_>,
        old_topic: &OldTopic,
        partition: PartitionId,
        read: &ReadPartition,
        decision: &PartitionDecision,
    ) -> Result<Option<Timestamp>, ClassifiedError> {
        let now = clock::wall();
        // A source that is not stopped yet is one that cannot be read.
        let source = &self.plan.sources[self.source];
        let has_unknown_end = source.stream().has_unknown_end || source.stop_offsets().is_none();
        let may_have_unread = has_unknown_end || !matches!(old_topic, OldTopic::Ended);
        let is_vouched_for = self.options.is_complete || self.options.trusts_mirror;
        let newest_record = match decision.basis {
            // The last records of the old topic may have reached neither the nodes nor the mirror.
            ResumeBasis::Mirror | ResumeBasis::Successor if may_have_unread && !is_vouched_for => now,
            ResumeBasis::SameLog | ResumeBasis::Mirror | ResumeBasis::Successor => return Ok(None),
            // Only records that another range has read are skipped.
            ResumeBasis::PartialMirror => Timestamp::MIN,
            ResumeBasis::Expired => topic.time_at(partition, decision.kafka_offset)?.map_or(now, |time| time.min(now)),
            // The old topic may have got records until now.
            ResumeBasis::Unmatched => now,
        };
        Ok(Some((newest_record + source.max_skew).max(read.furthest().max)))
    }
}
